//! Decides when a relay runs a round, what that asks for, and when the relay ends. It has no clock and no I/O.
//!
//! # Rules
//! 1. A call has one of `at_once` places, and a key has at most one call. Calls begin only after a known commit, which
//!    has stored all outcomes that the round had. Until then, these are sent again (I37).
//! 2. Retries get at most half of the places, or every second turn of a single one. A retry that fails keeps its place
//!    until a second after its beginning. That is all that prevents a storm.
//! 3. The pause of a failed record doubles from a second to five minutes. One that the call has chosen is kept
//!    between a second and an hour.
//! 4. A round is due when there are outcomes or new records, when a kept place is free, and otherwise each second.
//! 5. Ten failed rounds in a row end the relay. An outage is no such failure, because a round waits for its end.
//! 6. A stop begins no call. It waits for first attempts for two fifths of its time, and for retries for at most two
//!    seconds, or a key that always hangs would hold up each handoff. It stores all outcomes that it can.
//! 7. While another lease has calls under way, no round runs, and none counts as failed. The relay asks each second.

#[cfg(test)]
mod tests;

use super::call::CallFailure;
use leasehold_core::{
    backoff::doubled,
    internal::feed::relay::{Delivery, Due, Failure, Outcome},
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Rows become due by the database's clock and by operators, which wakes nobody.
const POLL: Duration = Duration::from_secs(1);
const MIN_RETRY_TIME: Duration = Duration::from_secs(1);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(5);
const MAX_RETRY_IN: Duration = Duration::from_hours(1);
pub(super) const MAX_FAILED_ROUNDS: u32 = 10;
const MIN_ROUND_PAUSE: Duration = Duration::from_millis(200);
const MAX_ROUND_PAUSE: Duration = Duration::from_secs(5);
const STOP_TIME_OF_RETRIES: Duration = Duration::from_secs(2);
/// The databases count failures in 32 bits with a sign.
const MAX_FAILURES: u32 = i32::MAX.cast_unsigned();

pub(super) struct Machine {
    at_once: usize,
    /// The calls under way, by key.
    running: BTreeMap<String, Running>,
    /// Until when each failed retry keeps its place.
    kept_places: Vec<Instant>,
    /// The outcomes that are not known to be stored.
    outcomes: Vec<Outcome>,
    /// Whether a retry had the only place last.
    is_turn_of_first_attempts: bool,
    /// When a round is due, if nothing happens before.
    next_round: Instant,
    failed_rounds: u32,
    /// The end of the pause after a failed round.
    paused_until: Instant,
    /// Whether another lease had calls under way when the relay last asked.
    has_rival: bool,
    /// Whether a round has claimed the relay for calls that a stop has dropped. The next round ends that claim.
    has_unused_claim: bool,
    stop: Option<Stop>,
}

struct Running {
    number: u64,
    id: String,
    failures: u32,
    began: Instant,
}

#[derive(Clone, Copy)]
struct Stop {
    /// Half of the worker's time is over. From then on, it waits for the database only briefly.
    halfway: Instant,
    first_attempts_until: Instant,
    retries_until: Instant,
}

/// How many calls a round may return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Places {
    pub(super) all: usize,
    pub(super) retries: usize,
}

impl Machine {
    pub(super) const fn new(at_once: usize, now: Instant) -> Self {
        Self {
            at_once,
            running: BTreeMap::new(),
            kept_places: Vec::new(),
            outcomes: Vec::new(),
            is_turn_of_first_attempts: false,
            next_round: now,
            failed_rounds: 0,
            paused_until: now,
            has_rival: false,
            has_unused_claim: false,
            stop: None,
        }
    }

    pub(super) fn outcomes(&self) -> &[Outcome] {
        &self.outcomes
    }

    pub(super) fn running_keys(&self) -> Vec<String> {
        self.running.keys().cloned().collect()
    }

    /// Returns whether a stop has nothing to wait for.
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty() && !self.owes_round()
    }

    const fn owes_round(&self) -> bool {
        !self.outcomes.is_empty() || self.has_unused_claim
    }

    pub(super) const fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Returns whether the database is left alone, after a failed round.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        now < self.paused_until
    }

    /// Returns when a round is due without new records.
    pub(super) fn round_at(&self) -> Option<Instant> {
        if self.owes_round() {
            return Some(self.paused_until);
        }
        if self.is_stopping() {
            return None;
        }
        let due = self.kept_places.iter().copied().fold(self.next_round, Instant::min);
        Some(due.max(self.paused_until))
    }

    /// Returns the places of the round that begins now.
    pub(super) fn begin_round(&mut self, now: Instant) -> Places {
        self.kept_places.retain(|until| *until > now);
        if self.is_stopping() {
            return Places { all: 0, retries: 0 };
        }
        let kept = self.kept_places.len();
        let all = self.at_once.saturating_sub(self.running.len() + kept);
        let retrying = self.running.values().filter(|call| call.failures > 0).count() + kept;
        let share = if self.is_turn_of_first_attempts { 0 } else { (self.at_once / 2).max(1) };
        Places { all, retries: share.saturating_sub(retrying).min(all) }
    }

    /// The round with these `places` has committed. Returns the calls to begin.
    pub(super) fn on_committed(&mut self, places: Places, mut due: Due, now: Instant) -> Vec<Delivery> {
        self.outcomes.clear();
        self.failed_rounds = 0;
        self.has_unused_claim = self.is_stopping() && self.running.is_empty() && !due.deliveries.is_empty();
        if self.is_stopping() {
            // The stop may be withdrawn.
            self.next_round = now;
            return Vec::new();
        }
        let has_passed_over_retries = self.is_turn_of_first_attempts && places.all > 0;
        if places.all > 0 {
            self.is_turn_of_first_attempts =
                self.at_once == 1 && due.deliveries.iter().any(|delivery| delivery.failures > 0);
        }
        let has_room = due.deliveries.len() < places.all;
        self.next_round =
            if has_room && (due.has_more || has_passed_over_retries) { now } else { now + POLL };
        due.deliveries.retain(|Delivery { key, number, id, failures, .. }| {
            // Only a change of the table by hand makes two rows of a key due.
            if self.running.contains_key(key) {
                return false;
            }
            let call = Running { number: *number, id: id.clone(), failures: *failures, began: now };
            self.running.insert(key.clone(), call);
            true
        });
        due.deliveries
    }

    /// A round has failed, or may have. Returns whether that ends the relay.
    pub(super) fn on_round_failed(&mut self, now: Instant) -> bool {
        let pause = doubled(MIN_ROUND_PAUSE, self.failed_rounds, MAX_ROUND_PAUSE);
        self.paused_until = now + if self.is_stopping() { MIN_ROUND_PAUSE } else { pause };
        self.next_round = now;
        self.failed_rounds += 1;
        self.failed_rounds >= MAX_FAILED_ROUNDS
    }

    pub(super) const fn has_rival(&self) -> bool {
        self.has_rival
    }

    /// The database has said whether another lease has calls under way.
    pub(super) fn on_rival_checked(&mut self, has_rival: bool, now: Instant) {
        self.has_rival = has_rival;
        if has_rival {
            self.failed_rounds = 0;
            self.paused_until = now + POLL;
        }
    }

    /// Takes the result of a key's call, and returns its outcome. It must not be called during a round.
    pub(super) fn on_call_ended(&mut self, key: String, result: Result<(), CallFailure>) -> &Outcome {
        let call = self.running.remove(&key).expect("each call has begun by `on_committed`, and ends once");
        if result.is_err() && call.failures > 0 {
            self.kept_places.push(call.began + MIN_RETRY_TIME);
        }
        let failure = result.err().map(|CallFailure { error, retry_in }| Failure {
            count: call.failures.saturating_add(1).min(MAX_FAILURES),
            error,
            retry_in: match retry_in {
                Some(wait) => wait.clamp(MIN_BACKOFF, MAX_RETRY_IN),
                None => doubled(MIN_BACKOFF, call.failures, MAX_BACKOFF),
            },
        });
        self.outcomes.push(Outcome { key, number: call.number, id: call.id, failure });
        &self.outcomes[self.outcomes.len() - 1]
    }

    /// The term is asked to stop, and half of its time is over at `halfway`. A repetition changes nothing.
    pub(super) fn on_stop(&mut self, halfway: Instant, now: Instant) {
        if self.stop.is_some_and(|stop| stop.halfway == halfway) {
            return;
        }
        let wait = halfway.saturating_duration_since(now) * 4 / 5;
        let retries_until = now + wait.min(STOP_TIME_OF_RETRIES);
        self.stop = Some(Stop { halfway, first_attempts_until: now + wait, retries_until });
        self.paused_until = self.paused_until.min(now + MIN_ROUND_PAUSE);
    }

    pub(super) const fn on_stop_withdrawn(&mut self) {
        self.stop = None;
    }

    /// Returns until when a stop waits for the calls that are under way.
    pub(super) fn waits_for_calls_until(&self) -> Option<Instant> {
        let Stop { first_attempts_until, retries_until, .. } = self.stop?;
        let until = |call: &Running| if call.failures > 0 { retries_until } else { first_attempts_until };
        self.running.values().map(until).max()
    }

    /// Returns whether a stop is complete. `can_store` is false if no round can run, as without a subscription.
    pub(super) fn has_stopped(&self, can_store: bool, now: Instant) -> bool {
        let Some(stop) = self.stop else { return false };
        let has_given_up = !can_store || self.has_rival || self.failed_rounds > 0 && now >= stop.halfway;
        self.waits_for_calls_until().is_none_or(|until| now >= until) && (!self.owes_round() || has_given_up)
    }
}
