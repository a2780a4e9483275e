//! What a replica does about each lane when it knows the ledger: try it, stand by, or sleep.

use super::{
    Scheduling, WATCHED_EVERY,
    attempt::{Attempted, head_start},
    lane::{Ended, Lane, StandingBy},
    settings::lease_name,
};
use crate::{
    election::Position,
    error::HoldError,
    lease::{Lease, StopHandle},
};
use leasehold_core::{
    LeaseRecord,
    schedule::{Ledger, Outlook, Slot, StoredLedger},
};
use tokio::sync::watch;

/// The longest time between two reads of the ledger, in seconds.
const READ_EVERY: i64 = 2 * 3_600;

impl Scheduling {
    /// Does what is due now, and sleeps until the next slot.
    pub(super) fn turn(&mut self) {
        if self.is_ending() || self.is_backing_off || self.reading.is_some() {
            return;
        }
        let Some(StoredLedger { ledger, .. }) = self.known.as_ref().filter(|_| self.is_fresh) else {
            return self.read();
        };
        let now = self.args.settings.now();
        let outlook = self.outlook(ledger, now);
        let is_quiet = outlook.due.is_none() && outlook.under_way.is_empty();
        let is_watched = self.is_ahead || ledger.definition != *self.args.settings.definition();
        // A follower does not stand by, so only the ledger tells it how a run ended.
        let latest =
            now.plus(if is_watched || !(is_quiet || self.leads()) { WATCHED_EVERY } else { READ_EVERY });
        let next =
            outlook.next.into_iter().chain(ledger.definition.timetable.next(now)).fold(latest, Slot::min);
        // A manual run on another replica may end the retry that holds a slot back. That must be seen before the next slot replaces it.
        let is_held_back = ledger.paused.is_none()
            && ledger.runs.iter().any(|run| run.retry_at > Some(now))
            && ledger.definition.timetable.next(ledger.through).is_some_and(|slot| slot <= now);
        let next =
            if is_held_back { next.plus(-1).clamp(now.plus(1), now.plus(WATCHED_EVERY)) } else { next };
        self.asleep = Some(now..next);
        self.sleep(next);
        if is_quiet {
            self.backoff.reset();
        }
        if !self.leads() {
            return;
        }
        let due = outlook.due.filter(|lane| self.is_idle(*lane));
        let under_way: Vec<u8> = outlook.under_way.into_iter().filter(|lane| self.is_idle(*lane)).collect();
        for lane in under_way {
            match self.lanes.remove(&lane) {
                // The lane's holder is gone, and has left an unfinished run.
                Some(Lane::Free) => self.attempt(lane),
                _ => self.stand_by(lane),
            }
        }
        if let Some(lane) = due {
            self.attempt(lane);
        }
        self.lanes.retain(|_, lane| !matches!(lane, Lane::Free));
    }

    /// The outlook of a ledger for this replica, which comes later than others for the retry of its own failure.
    fn outlook(&self, ledger: &Ledger, now: Slot) -> Outlook {
        let mut ledger = ledger.clone();
        for run in &mut ledger.runs {
            if run.fence.is_some() && self.failed.get(&run.lane) == Some(&run.fence) {
                run.retry_at = run.retry_at.map(|at| at.plus(head_start(run.attempts)));
            }
        }
        ledger.outlook(now)
    }

    /// Whether this replica is not doing anything about a lane.
    fn is_idle(&self, lane: u8) -> bool {
        matches!(self.lanes.get(&lane), None | Some(Lane::Free))
    }

    fn leads(&self) -> bool {
        let leads = |position: &watch::Receiver<Position>| matches!(*position.borrow(), Position::Leading(_));
        self.args.led_by.as_ref().is_none_or(leads)
    }

    fn attempt(&mut self, lane: u8) {
        let Some(node) = self.args.node.upgrade() else { return self.me.stop(None) };
        let Ok(name) = lease_name(&self.args.settings.name, lane) else { return };
        let lease = Lease::with(node, name, self.args.options.clone()).try_once();
        let lane_of = Lane::attempt(&self.me, &self.args.settings, lease, lane, self.known.clone());
        self.lanes.insert(lane, lane_of);
    }

    fn stand_by(&mut self, lane: u8) {
        let Ok(name) = lease_name(&self.args.settings.name, lane) else { return };
        let standing_by = StandingBy::begin(&self.me, &self.args.settings, name, lane);
        self.lanes.insert(lane, Lane::StandingBy(standing_by));
    }

    pub(super) fn begun(&mut self, lane: u8, begun: StopHandle) {
        if let Some(Lane::Trying { hold, .. }) = self.lanes.get_mut(&lane) {
            *hold = Some(begun);
        }
        if let (Some((within, by)), Some(lane)) = (&self.stopping, self.lanes.get(&lane)) {
            lane.stop(*within, by);
        }
    }

    pub(super) fn ended(&mut self, lane: u8, ended: Ended) {
        self.lanes.remove(&lane);
        if self.is_ending() {
            return self.end_if_idle();
        }
        match ended {
            Ended::Attempted(Ok(Attempted { ledger, failed })) => {
                self.backoff.reset();
                self.failed.insert(lane, failed);
                self.changed(ledger);
            }
            Ended::Attempted(Err(error)) => self.troubled(&error),
            Ended::Busy => {
                self.stand_by(lane);
                self.refresh();
            }
            Ended::Failed(HoldError::Stopped { .. }) => self.me.stop(None),
            Ended::Failed(error) => self.troubled(&error),
        }
    }

    pub(super) fn lease_seen(&mut self, lane: u8, record: &LeaseRecord) {
        if let Some(Lane::StandingBy(standing_by)) = self.lanes.get_mut(&lane)
            && standing_by.seen(record)
        {
            self.lanes.insert(lane, Lane::Free);
            self.refresh();
        }
    }
}
