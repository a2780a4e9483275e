//! Lets the other replicas try a new slot first while this replica's last run has failed. The fault may be
//! local to this host, and the host whose clock is furthest ahead would otherwise get every slot.
//!
//! The replica *defers*: it waits out the jitter of the others, and then up to a second more. The more slots
//! have passed since its failure, the shorter that wait, down to half. So replicas that have all failed take
//! turns, and the first that is mended keeps the slots.
//!
//! The wait must cost no slot if no other replica is there. So the run that follows has a *lag*: it changes the
//! ledger as if the clock were behind by that wait. It then overlaps the same slots, and is retried at the same
//! times, as a run that has begun on time.
//!
//! Slots that are overdue get no wait, because a backlog must not grow. The exception is the slot after the
//! first of a series of failures, so that a broken replica does not use up a backlog beside healthy ones.

use leasehold_core::schedule::{LATE, Ledger, Slot, Timetable};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// Covers the usual differences between the clocks of hosts, and between their distances to the store.
const MAX_HEAD_START: Duration = Duration::from_secs(1);
/// A failure counts as at most this many slots old, which bounds the cost of counting them.
const MAX_AGE: u32 = 16;

/// What this replica remembers of its last run.
#[derive(Default)]
pub(super) struct Deference {
    /// Set until a run succeeds.
    failure: Option<LastFailure>,
    /// The lag of the last attempt at a new slot.
    lag: Duration,
}

struct LastFailure {
    /// The latest slot that was decided at the end of the run.
    through: Slot,
    /// When the run ended, if the wait for an overdue slot counts from then.
    ended_at: Option<Instant>,
}

impl Deference {
    /// Records a failed run. `ledger` is as the run has left it.
    pub(super) fn on_failure(&mut self, ledger: &Ledger, time: SystemTime) {
        let timetable = &ledger.definition.timetable;
        let is_in_a_row =
            self.failure.as_ref().is_some_and(|last| timetable.next(last.through) >= Some(ledger.through));
        let has_backlog = timetable.next(ledger.through).is_some_and(|slot| slot.since(time) > self.lag);
        let ended_at = if has_backlog && !is_in_a_row { Some(Instant::now()) } else { None };
        self.failure = Some(LastFailure { through: ledger.through, ended_at });
    }

    pub(super) const fn on_success(&mut self) {
        self.failure = None;
    }

    /// Returns how much longer this replica leaves the next new slot, which is due, to the others. They try
    /// it within `jitter`.
    pub(super) fn remaining_wait(&self, ledger: &Ledger, jitter: Duration, time: SystemTime) -> Duration {
        let timetable = &ledger.definition.timetable;
        let Some(failure) = &self.failure else { return Duration::ZERO };
        let Some(slot) = timetable.next(ledger.through) else { return Duration::ZERO };
        let half = head_start(timetable, slot) / 2;
        let wait = half + half / age(timetable, failure.through, slot);
        if let Some(ended_at) = failure.ended_at
            && ended_at.elapsed() < wait
        {
            return wait.saturating_sub(ended_at.elapsed());
        }
        (capped_jitter(timetable, slot, jitter) + wait).saturating_sub(slot.since(time))
    }

    /// Returns the lag of an attempt at the next new slot. It outlasts a success for as long as the runs
    /// follow each other too closely to make up for the wait.
    pub(super) fn next_lag(&mut self, ledger: &Ledger, jitter: Duration, time: SystemTime) -> Duration {
        let timetable = &ledger.definition.timetable;
        let Some(slot) = timetable.next(ledger.through) else { return Duration::ZERO };
        if self.failure.is_some() {
            self.lag = capped_jitter(timetable, slot, jitter) + head_start(timetable, slot);
        }
        // With a longer lag, the attempt would not see the slot for which it is made, and be repeated at once.
        let latest = timetable.latest(ledger.through, Slot::at(time)).unwrap_or(slot);
        self.lag = self.lag.min(latest.since(time));
        self.lag
    }
}

/// Returns the time from `slot` to the next one.
fn interval(timetable: &Timetable, slot: Slot) -> Duration {
    timetable.next(slot).map_or(Duration::MAX, |next| next.until(slot.time()))
}

/// Keeps the whole wait below the interval, and below the time after which a slot is missed.
fn capped_jitter(timetable: &Timetable, slot: Slot, jitter: Duration) -> Duration {
    jitter.min(interval(timetable, slot) / 4).min(LATE / 2)
}

/// Returns the longest head start that the other replicas get for `slot`.
fn head_start(timetable: &Timetable, slot: Slot) -> Duration {
    MAX_HEAD_START.min(interval(timetable, slot) / 2)
}

/// Returns how many slots `slot` is after `through`, from 1 to [`MAX_AGE`].
fn age(timetable: &Timetable, mut through: Slot, slot: Slot) -> u32 {
    for age in 1..MAX_AGE {
        match timetable.next(through) {
            Some(next) if next < slot => through = next,
            _ => return age,
        }
    }
    MAX_AGE
}
