//! Finds out whether the runs of a schedule that are recorded as in progress still are.
//!
//! The *ledger*, the store's record of a schedule, learns of a crash only when another replica takes the run
//! over. Until then, only the run's lease shows that its holder is gone.

use futures_util::future::join_all;
use leasehold::{LeaseName, ReplicaId, SharedStore, schedule::Slot};
use leasehold_core::{
    LeaseRecord, StoreError,
    schedule::{Ledger, OpenRun},
};

const MAX_CONCURRENT_READS: usize = 32;

/// A schedule's ledger, with what the leases of its runs say.
pub(crate) struct Schedule {
    pub(crate) name: LeaseName,
    pub(crate) ledger: Ledger,
    /// Empty until [`read_leases`](Self::read_leases) fills it.
    attempts: Vec<Attempt>,
}

/// The attempt that the ledger has as in progress for a slot.
pub(crate) struct Attempt {
    slot: Slot,
    /// The replica that began it, if the lease still tells.
    pub(crate) replica: Option<ReplicaId>,
    /// Whether its term has ended without an outcome, and nobody holds the lease.
    pub(crate) has_crashed: bool,
}

impl Schedule {
    pub(crate) const fn new(name: LeaseName, ledger: Ledger) -> Self {
        Self { name, ledger, attempts: Vec::new() }
    }

    /// Reads the leases of the runs in progress. If one of them is not held, this also reads the ledger again.
    pub(crate) async fn read_leases(&mut self, store: &SharedStore) -> Result<(), StoreError> {
        let mut leases = Vec::new();
        for run in self.ledger.runs.iter().filter(|run| run.retry_at.is_none()) {
            // Overlapping runs hold the leases `NAME~1`, `NAME~2` and so on.
            let lease = match run.lane {
                0 => Ok(self.name.clone()),
                lane => LeaseName::from_stored(format!("{}~{lane}", self.name.as_str())),
            };
            if let Ok(lease) = lease {
                leases.push((run.clone(), store.inspect(&lease).await?));
            }
        }
        // A run may have finished since the ledger was read. It records that before it releases its lease.
        if leases.iter().any(|(_, lease)| lease.claim().is_none()) {
            let Some(stored) = store.ledger(&self.name).await? else { return Ok(()) };
            self.ledger = (*stored.ledger).clone();
        }
        leases.retain(|(run, _)| self.ledger.runs.contains(run));
        self.attempts = leases.iter().map(|(run, lease)| Attempt::of(run, lease)).collect();
        Ok(())
    }

    /// Returns the attempt that is in progress for `run`, or has crashed unnoticed.
    pub(crate) fn attempt(&self, run: &OpenRun) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| attempt.slot == run.slot)
    }

    /// Returns an attempt that has crashed, and that no replica has taken over.
    pub(crate) fn crashed_attempt(&self) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| attempt.has_crashed)
    }
}

impl Attempt {
    fn of(run: &OpenRun, lease: &LeaseRecord) -> Self {
        let present = lease.claim().map(|claim| (claim.fence, &claim.replica));
        let previous = lease.predecessor.ended().map(|ended| (ended.fence, &ended.replica));
        let term = present.into_iter().chain(previous).find(|(fence, _)| Some(*fence) == run.fence);
        Self {
            slot: run.slot,
            replica: term.map(|(_, replica)| replica.clone()),
            has_crashed: lease.claim().is_none(),
        }
    }
}

/// Returns the name of the schedule whose runs would hold this lease.
pub(crate) fn schedule_of(lease: &str) -> &str {
    match lease.rsplit_once('~') {
        Some((schedule, lane)) if lane.parse::<u32>().is_ok() => schedule,
        _ => lease,
    }
}

/// The schedules of a listing.
#[derive(Default)]
pub(crate) struct Schedules {
    pub(crate) readable: Vec<Schedule>,
    /// Why ledgers, or the leases of their runs, could not be read.
    pub(crate) errors: Vec<StoreError>,
}

impl Schedules {
    /// Reads the schedules whose names begin with `prefix`, with the leases of their runs.
    pub(crate) async fn read(store: &SharedStore, prefix: &str) -> Result<Self, StoreError> {
        let mut all = Self::default();
        for (name, result) in store.ledgers(prefix).await? {
            match result {
                Ok(ledger) => all.readable.push(Schedule::new(name, ledger)),
                Err(error) => all.errors.push(error),
            }
        }
        let mut open = Vec::from_iter(all.readable.iter_mut().filter(|one| !one.ledger.runs.is_empty()));
        for batch in open.chunks_mut(MAX_CONCURRENT_READS) {
            let reads = Vec::from_iter(batch.iter_mut().map(|schedule| schedule.read_leases(store)));
            all.errors.extend(join_all(reads).await.into_iter().filter_map(Result::err));
        }
        Ok(all)
    }
}
