//! Decides which strikes and pauses this replica stores and withdraws for the shards that it holds.
//!
//! A *suspect* is a shard that may crash its holders. Its holder stores a *strike* in advance, which stays if
//! it dies. From the second strike on, it also stores a *pause*, which then keeps the shard vacant for a
//! while.
//!
//! Each term is a *trial* of its shard: if the worker runs for [`PROVEN_AFTER`], the shard is no longer a
//! suspect. This module does no I/O.

use super::{
    follows_loss,
    stored::{Entry, Kind, STRIKES_TO_PAUSE, Suspects},
};
use crate::support::seed;
use leasehold_core::{AttemptId, Fence, Predecessor};
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A shard loses its strikes once its worker has run for this long.
const PROVEN_AFTER: Duration = Duration::from_mins(2);
/// How long a strike is stored. It must outlast the longest pause, and the restart of all members.
const STRIKE_TTL: Duration = Duration::from_hours(1);
/// The upper bound of the first pause.
const FIRST_PAUSE_SECONDS: u16 = 30;
/// How many times a pause can double. The longest pause is therefore 16 minutes.
const MAX_DOUBLINGS: u16 = 5;
/// How many earlier strikes of a shard stay stored. One is not enough, because its writer may be alive, and
/// withdraw it.
const KEPT_STRIKES: usize = 2;

/// A running term of a shard on this replica.
pub(super) struct Trial {
    fence: Fence,
    /// Whether the last term that did any work has expired or crashed.
    follows_loss: bool,
    /// The fencing token of the previous term, if its holder released it. That holder has survived the shard,
    /// so its strike is ignored, even if it exited before it could withdraw the strike.
    released_fence: Option<Fence>,
    started_at: Instant,
    strike_id: AttemptId,
    pause_id: AttemptId,
}

impl Trial {
    pub(super) fn new(fence: Fence, predecessor: &Predecessor, now: Instant) -> Self {
        let is_released = matches!(predecessor, Predecessor::Released(_) | Predecessor::HandedOff(_));
        Self {
            fence,
            follows_loss: follows_loss(predecessor),
            released_fence: if is_released { predecessor.fence() } else { None },
            started_at: now,
            strike_id: AttemptId::random(),
            pause_id: AttemptId::random(),
        }
    }

    /// Returns the length of the pause for a shard with this number of `strikes`.
    ///
    /// The maximum is 30 s at the second strike, and doubles with each further strike, up to 16 minutes. The
    /// length is random, between half of the maximum and all of it. Shards that crashed together therefore
    /// resume at different times, which isolates the faulty one.
    ///
    /// `shared_strikes` is the count that most shards have reached. Those strikes point to a fault of the
    /// whole program, so only strikes beyond them double the maximum.
    fn pause_seconds(&self, strikes: u16, shared_strikes: u16) -> u16 {
        let doublings = strikes.saturating_sub(shared_strikes.max(STRIKES_TO_PAUSE)).min(MAX_DOUBLINGS);
        let max_seconds = FIRST_PAUSE_SECONDS << doublings;
        let jitter = (seed::of(self.pause_id) % u64::from(max_seconds / 2 + 1)) as u16;
        max_seconds - jitter
    }
}

/// The trials of all shards that this replica holds.
pub(super) struct Trials {
    /// The id of this process's entry in the roster of members.
    pub(super) member: AttemptId,
    /// How long the lease of a dead holder lasts. This is added to the ttl of a pause entry.
    ttl: Duration,
    /// The number of shards in the whole group.
    pub(super) shard_count: usize,
    /// The running terms, by the hash of their shard.
    pub(super) running: BTreeMap<u64, Trial>,
}

/// The writes that bring the roster of suspects up to date.
#[derive(Default)]
pub(super) struct Changes {
    /// The entries to store, each with its ttl.
    pub(super) store: Vec<(Entry, Duration)>,
    pub(super) withdraw: Vec<Entry>,
}

impl Trials {
    pub(super) const fn new(member: AttemptId, ttl: Duration) -> Self {
        Self { member, ttl, shard_count: 0, running: BTreeMap::new() }
    }

    /// Returns what must change in the roster. The result depends on no earlier call, so it also repairs
    /// requests that were lost or late.
    ///
    /// If `may_pause` is false, only strikes are stored, and this replica's pauses are withdrawn.
    pub(super) fn changes(&self, stored: &Suspects, may_pause: bool, now: Instant) -> Changes {
        let shared_strikes = stored.shared_strikes(self.shard_count);
        let is_from_ended_term =
            |entry: &&Entry| entry.member == self.member && !self.running.contains_key(&entry.shard);
        let mut changes = Changes::default();
        changes.withdraw.extend(stored.entries().filter(is_from_ended_term));

        for (&shard, trial) in &self.running {
            let entries = stored.of(shard);
            let is_unproven = now < trial.started_at + PROVEN_AFTER;
            let mut valid_entries =
                if is_unproven { self.earlier_strikes(trial, entries) } else { Vec::new() };
            let is_suspect = is_unproven && (trial.follows_loss || !valid_entries.is_empty());
            if is_suspect {
                let entry = |id, kind| Entry { id, shard, fence: trial.fence, member: self.member, kind };
                let count = valid_entries.first().and_then(Entry::strikes).unwrap_or(0).saturating_add(1);
                let strike = entry(trial.strike_id, Kind::Strike { count });
                valid_entries.push(strike);
                if !entries.contains(&strike) {
                    changes.store.push((strike, STRIKE_TTL));
                }
                if count >= STRIKES_TO_PAUSE && may_pause {
                    let seconds = trial.pause_seconds(count, shared_strikes);
                    let pause = entry(trial.pause_id, Kind::Pause { seconds });
                    valid_entries.push(pause);
                    // Unlike the strike, the pause is stored again in each round, so that it runs from the
                    // death of this process.
                    changes.store.push((pause, self.ttl + Duration::from_secs(seconds.into())));
                }
            }

            // Withdraw all other entries, except those of a later term, which belong to a new holder.
            let is_outdated = |entry: &&Entry| {
                entry.fence <= trial.fence && valid_entries.iter().all(|valid| valid.id != entry.id)
            };
            changes.withdraw.extend(entries.iter().filter(is_outdated));
        }
        changes
    }

    /// Returns up to [`KEPT_STRIKES`] strikes of earlier holders that are presumed dead, highest count first.
    fn earlier_strikes(&self, trial: &Trial, entries: &[Entry]) -> Vec<Entry> {
        let is_from_dead_holder =
            |entry: &Entry| entry.member != self.member && Some(entry.fence) != trial.released_fence;
        let mut strikes = entries.to_vec();
        strikes.retain(|entry| {
            entry.strikes().is_some() && entry.fence < trial.fence && is_from_dead_holder(entry)
        });
        strikes.sort_by_key(|entry| Reverse(entry.strikes()));
        strikes.truncate(KEPT_STRIKES);
        strikes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{Ended, ReplicaId, WorkEnd};

    /// The roster of a group of four shards.
    #[derive(Default)]
    struct Roster {
        entries: Vec<Entry>,
        terms: u64,
    }

    impl Roster {
        /// Starts a process that holds the first `shards` shards. `after` sets how their previous terms
        /// ended.
        fn start_holder(&mut self, shards: u64, after: fn(Ended) -> Predecessor) -> Trials {
            self.terms += 1;
            let replica = ReplicaId::new("a").unwrap();
            let predecessor = after(Ended::new(Fence::new(self.terms).unwrap(), replica, WorkEnd::Unknown));
            let fence = Fence::new(self.terms + 1).unwrap();
            let mut trials = Trials::new(AttemptId::random(), Duration::ZERO);
            trials.shard_count = 4;
            trials
                .running
                .extend((0..shards).map(|shard| (shard, Trial::new(fence, &predecessor, Instant::now()))));
            self.exchange(&trials, Duration::ZERO);
            trials
        }

        fn exchange(&mut self, trials: &Trials, age: Duration) {
            let changes =
                trials.changes(&Suspects::new(self.entries.iter().copied()), true, Instant::now() + age);
            for (entry, _) in changes.store {
                self.entries.retain(|other| other.id != entry.id);
                self.entries.push(entry);
            }
            self.entries.retain(|entry| !changes.withdraw.contains(entry));
        }

        fn longest_pause(&self) -> u64 {
            self.entries.iter().filter_map(Entry::pause).max().unwrap_or_default().as_secs()
        }
    }

    #[test]
    fn pauses_double_from_second_strike_and_clear_after_stable_run() {
        let mut roster = Roster::default();
        roster.start_holder(1, Predecessor::HandedOff);
        assert_eq!(roster.entries, []);
        for max_seconds in [0, 30, 60, 120, 240, 480, 960, 960] {
            roster.start_holder(1, Predecessor::Expired);
            assert!(
                (max_seconds / 2..=max_seconds).contains(&roster.longest_pause()),
                "{:?}",
                roster.entries
            );
            assert!(roster.entries.len() <= 4);
        }
        let last = roster.start_holder(1, Predecessor::Crashed);
        roster.exchange(&last, PROVEN_AFTER);
        assert_eq!(roster.entries, []);
    }

    #[test]
    fn surviving_holder_withdraws_its_strike() {
        let mut roster = Roster::default();
        let mut first = roster.start_holder(1, Predecessor::Expired);
        let second = roster.start_holder(1, Predecessor::Expired);
        assert!(roster.longest_pause() > 0);
        first.running.clear();
        roster.exchange(&first, Duration::ZERO);
        roster.exchange(&second, Duration::ZERO);
        assert_eq!(roster.longest_pause(), 0);
    }

    #[test]
    fn terms_without_work_between_the_crashes_do_not_prevent_a_pause() {
        let mut roster = Roster::default();
        let passed_on = |ended: Ended| {
            Predecessor::HandedOff(Ended::new(ended.fence, ended.replica, WorkEnd::Unconfirmed))
        };
        roster.start_holder(1, passed_on);
        // The term without work has a token of its own.
        roster.terms += 1;
        roster.start_holder(1, passed_on);
        assert!(roster.longest_pause() > 0);
    }

    #[test]
    fn a_handoff_neither_adds_a_strike_nor_clears_one() {
        let mut roster = Roster::default();
        roster.start_holder(1, Predecessor::Expired);
        roster.start_holder(1, Predecessor::Expired);
        for _ in 0..3 {
            roster.start_holder(1, Predecessor::HandedOff);
            assert_eq!(roster.entries.iter().filter_map(Entry::strikes).max(), Some(2));
        }
    }

    #[test]
    fn strikes_that_most_shards_share_keep_the_pauses_short() {
        let mut roster = Roster::default();
        for _ in 0..10 {
            roster.start_holder(3, Predecessor::Expired);
        }
        assert!((15..=60).contains(&roster.longest_pause()));
    }
}
