//! The state that the actor, the handle and the runs of a schedule share on one replica. They read and change
//! the ledger through it.
//!
//! The *ledger* is the store's record of which slots (due times) were run or skipped. A *lane* is a lease
//! that allows one run at a time; a schedule has several only if its runs may overlap.

use super::{
    failure::{Failure, FailureHook},
    job::{Job, JobVersion},
    limited::TimeLimitedLedgers,
};
use crate::{
    health::WeakHealth,
    leaders::election::Position,
    node::context::Context,
    observe::{event::Happening, telemetry},
    term::Term,
};
use leasehold_core::{
    LeaseName, NameError, StoreError, Verb,
    internal::{Deploy, sync::lock},
    schedule::{
        Author, Definition, Ledger, SkippedRange, Slot, SlotOutcome, SlotReport, StoredLedger, change,
    },
};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// The longest sleep, so that a change of the system clock, or a suspend, is noticed within this time.
pub(super) const LONGEST_SLEEP: Duration = Duration::from_secs(30);
/// A series of skipped slots longer than this is logged as a single summary line.
const MAX_SKIPS_LOGGED_SINGLY: usize = 10;
/// The lane that every schedule has. Manual and externally triggered runs use only this one.
pub(super) const FIRST_LANE: u8 = 0;

/// One replica's configuration of a schedule, and its access to the ledger.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) ctx: Context,
    /// The name of the schedule, which is also the name of its lease.
    pub(super) name: LeaseName,
    /// The ttl of the leases of its lanes.
    pub(super) ttl: Duration,
    pub(super) job: Job,
    pub(super) version: Option<JobVersion>,
    /// The ledger that this replica creates for a new schedule. It holds this replica's definition.
    pub(super) initial_ledger: Ledger,
    /// The pause before the first retry of a failed slot; `None` for the default.
    pub(super) retry_pause: Option<Duration>,
    pub(super) on_failure: Option<FailureHook>,
    /// Only the leader of this election runs slots.
    pub(super) led_by: Option<watch::Receiver<Position>>,
    /// The health of the election of `led_by`, for which the resources of the runs count.
    pub(super) election_health: Option<WeakHealth>,
    /// Becomes `true` once this replica begins no more slots.
    pub(super) ending: watch::Sender<bool>,
    /// The newest ledger that was seen. It replaces one that the store has lost.
    pub(super) newest_ledger: Mutex<Option<Arc<Ledger>>>,
}

/// The result of one edit of the ledger. It is acted on only after the edit has been stored.
struct Decision<A> {
    output: A,
    reports: Vec<SlotReport>,
    /// Skipped slots that were too many to get a report each.
    skipped_range: Option<SkippedRange>,
}

impl Settings {
    /// Returns the wall-clock time, in whole seconds.
    pub(super) fn now(&self) -> Slot {
        Slot::at(self.ctx.wall_clock.time())
    }

    /// Returns the wall-clock time of `lag` ago, in whole seconds.
    pub(super) fn now_behind(&self, lag: Duration) -> Slot {
        Slot::at(self.ctx.wall_clock.time() - lag)
    }

    /// Returns this replica's definition, which need not be the one in force.
    pub(super) const fn definition(&self) -> &Definition {
        &self.initial_ledger.definition
    }

    /// Returns this replica's definition and job version, as the ledger identifies them.
    pub(super) fn deploy(&self) -> Deploy {
        Deploy::new(self.definition(), self.version.as_ref().map(|version| version.hash as u32))
    }

    /// Returns whether this replica's definition is in force, and no other version of the job.
    pub(super) fn is_in_force(&self, ledger: &Ledger) -> bool {
        ledger.definition == *self.definition() && !ledger.deploy().has_other_job(self.deploy())
    }

    /// Returns the author of a change under the lease of a lane.
    pub(super) fn author(lane: u8, term: &Term, now: Slot) -> Author {
        Author { replica: term.replica().clone(), fence: term.fence(), lane, now }
    }

    /// Awaits `request`, with the store's timeout for `verb`.
    pub(super) async fn with_timeout<T>(
        &self,
        verb: Verb,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.ctx.store.ask(verb, || request).await
    }

    /// Reads the ledger without writing to the store. Also caches the ledger and its fencing tokens, in case
    /// the store loses them; see [`remember`](Self::remember).
    pub(super) async fn read(&self) -> Result<Option<StoredLedger>, StoreError> {
        let read = self.with_timeout(Verb::ReadSchedule, self.ctx.store.shared().ledger(&self.name)).await?;
        Ok(read.inspect(|stored| self.remember(&stored.ledger)))
    }

    /// Changes the ledger, and reports the slots that the change decides. Retries for about one ttl.
    /// Returns the last output of `decide`, and the ledger as it is stored now.
    ///
    /// Each report becomes an event, and failures also go to the `on_failure` hook. A missing ledger is
    /// created from [`fallback_ledger`](Self::fallback_ledger), and the stored one is cached.
    ///
    /// `decide` gets the ledger to edit and the current time, and may run several times. `cached_ledger` is
    /// the caller's copy of the ledger, and `term` the lease that it holds, if any.
    pub(super) async fn change<A: Send>(
        &self,
        cached_ledger: Option<StoredLedger>,
        term: Option<&Term>,
        mut decide: impl FnMut(&mut Ledger, Slot) -> (A, Vec<SlotReport>) + Send,
    ) -> Result<(A, StoredLedger), StoreError> {
        // An atomic and not a `Cell`, so that this future is `Send`.
        let was_lost = AtomicBool::new(false);
        // Called if the store has no ledger. If this replica has seen one before, the store has lost it.
        let create = || {
            was_lost.store(lock(&self.newest_ledger).is_some(), Ordering::Relaxed);
            self.fallback_ledger()
        };
        let edit = |ledger: &mut Ledger| {
            let before = ledger.clone();
            let now = self.now();
            let (output, reports) = decide(ledger, now);
            if let Some(term) = term {
                ledger.attribute_crashes(&reports, term.predecessor());
            }
            ledger.remember_missed(&reports, &self.ctx.replica, now);
            Decision { output, reports, skipped_range: before.skipped_range(ledger, now) }
        };

        let store = TimeLimitedLedgers::new(self.ctx.store.clone());
        let request = Box::pin(change(&store, &self.name, cached_ledger, create, edit));
        let (Decision { output, reports, skipped_range }, stored) =
            store.limit_change(&self.name, self.ttl, request).await?;

        if was_lost.into_inner() {
            telemetry::ledger_restored(&self.name);
        }
        self.remember(&stored.ledger);
        if let Some(range) = skipped_range {
            self.ctx.events.emit(&self.name, term.map(Term::fence), Happening::SlotsSkipped(range));
        }
        for failure in reports.iter().filter_map(|report| Failure::of(report, &stored.ledger)) {
            self.report_failure(failure);
        }
        self.report(reports, term);
        Ok((output, stored))
    }

    /// Passes `failure` to the user's `on_failure` hook, if there is one.
    pub(super) fn report_failure(&self, failure: Failure) {
        if let Some(hook) = &self.on_failure {
            hook.call(&self.name, failure, &self.ctx.worker_runtime);
        }
    }

    /// Waits until the calls of `on_failure` have returned.
    pub(super) async fn join_failure_hook(&self) {
        if let Some(hook) = &self.on_failure {
            hook.join().await;
        }
    }

    /// Returns the ledger to use if the store has none: normally the newest one seen. If that is ahead of the
    /// clock, a fresh one is returned, because operators repair such a ledger by removing it.
    pub(super) fn fallback_ledger(&self) -> Ledger {
        let now = self.now();
        match lock(&self.newest_ledger).as_deref().unwrap_or(&self.initial_ledger) {
            ledger if ledger.is_ahead(now) => Ledger::new(self.definition().clone(), now),
            ledger => ledger.clone(),
        }
    }

    /// Keeps the ledger for [`fallback_ledger`](Self::fallback_ledger), and notes the fencing tokens in it.
    fn remember(&self, ledger: &Arc<Ledger>) {
        // A store that has lost a lease could issue lower tokens again, with which an unfinished run cannot
        // be taken over. Raising the floor, the highest token seen, makes the next acquisition ask for a
        // higher token.
        for run in &ledger.runs {
            if let Ok(lease) = lease_name(&self.name, run.lane) {
                self.ctx.floors.raise(&lease, run.fence);
            }
        }
        let mut newest = lock(&self.newest_ledger);
        // `through`, the last decided slot, orders the ledgers. One that is ahead of the clock is replaced
        // even by an older one, because it is never restored.
        let should_replace =
            newest.as_ref().is_none_or(|known| known.through <= ledger.through || known.is_ahead(self.now()));
        if should_replace {
            *newest = Some(ledger.clone());
        }
    }

    /// Emits an event for each report. A long series of skipped slots gets one line in the log.
    pub(super) fn report(&self, reports: Vec<SlotReport>, term: Option<&Term>) {
        let is_skipped = |report: &SlotReport| matches!(report.outcome, SlotOutcome::Skipped(_));
        for series in reports.chunk_by(|one, next| is_skipped(one) && one.outcome == next.outcome) {
            let is_summarized = series.len() > MAX_SKIPS_LOGGED_SINGLY;
            if is_summarized && let [first, .., last] = series {
                telemetry::slots_skipped(
                    &self.name,
                    first.slot,
                    last.slot,
                    series.len() as u64,
                    &first.outcome,
                );
            }
            for report in series {
                let fence = term.map(Term::fence);
                let event = Happening::Slot(report.clone());
                if is_summarized {
                    self.ctx.events.emit_unlogged(&self.name, fence, event);
                } else {
                    self.ctx.events.emit(&self.name, fence, event);
                }
            }
        }
    }
}

/// Returns the lease of a lane. The first lane uses the schedule's own name, so a command that an operator
/// runs under that lease delays the schedule.
pub(super) fn lease_name(schedule: &LeaseName, lane: u8) -> Result<LeaseName, NameError> {
    if lane == FIRST_LANE {
        Ok(schedule.clone())
    } else {
        LeaseName::new(format!("{schedule}~{lane}").as_str())
    }
}
