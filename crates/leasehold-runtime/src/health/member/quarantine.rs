//! Decides for how long a replica takes no new shards after it has crashed, its terms have expired, or its
//! workers have failed.
//!
//! That time is its *quarantine*. It doubles with each repetition, and is cut short if other members are in
//! quarantine too, because the cause is then probably not this replica.

use crate::health::{
    fitness::times::{COMMON_CAUSE_AFTER, FORGOTTEN_AFTER, MIN_PENALTY, next_penalty},
    member::evidence::Peers,
};
use std::time::Duration;
use tokio::time::Instant;

/// The number of faults that begins a quarantine.
const FAULT_THRESHOLD: u32 = 3;
/// The number of crashes in a row that begins a quarantine. A single crash may be bad luck.
const CRASH_THRESHOLD: usize = 2;

/// Evidence that this replica is worse than the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A shard failed on this replica, and works on another.
    Failure,
    /// Terms expired on this replica, and not on the one that took over.
    Expiry,
}

/// Why a quarantine began.
#[derive(Default)]
enum Cause {
    #[default]
    Crashes,
    /// Repeated faults, of which this was the last.
    Faults(Fault),
}

/// This replica's recent faults, and its current or last quarantine.
#[derive(Default)]
pub(super) struct Quarantine {
    faults: u32,
    last_fault_at: Option<Instant>,
    /// What began the last quarantine.
    begun_by: Cause,
    /// The end of the current or last quarantine; `None` if there was none.
    until: Option<Instant>,
    /// The full length of that quarantine, from which the next is derived.
    length: Duration,
    /// Since when enough other members have been in quarantine too to suggest a common cause.
    shared_since: Option<Instant>,
}

impl Quarantine {
    /// Creates the state of a process that starts after `crashes` crashes in a row. A quarantine begins at
    /// [`CRASH_THRESHOLD`], and doubles with each further crash.
    pub(super) fn after_crashes(crashes: usize, now: Instant) -> Self {
        let mut length = Duration::ZERO;
        for _ in CRASH_THRESHOLD..=crashes {
            length = next_penalty(length);
        }
        let until = if length.is_zero() { None } else { Some(now + length) };
        Self { until, length, ..Self::default() }
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Describes the current quarantine for operators. Returns `None` if there is none.
    pub(super) fn cause(&self, now: Instant) -> Option<&str> {
        if !self.is_active(now) {
            return None;
        }
        Some(match &self.begun_by {
            Cause::Crashes => "it has crashed several times in a row",
            Cause::Faults(Fault::Failure) => "shards fail here that work on other replicas",
            Cause::Faults(Fault::Expiry) => "its leases keep expiring, while those of other replicas do not",
        })
    }

    /// Shortens this replica's quarantine once either condition has held for [`COMMON_CAUSE_AFTER`]:
    ///
    /// - Other members are in quarantine, and none is active. The quarantine ends now, because the others may
    ///   be unhealthy, which would make this replica the best choice.
    /// - The quarantine is for crashes, and at least two members, making up half of the group or more, are in
    ///   quarantine. It ends within [`MIN_PENALTY`], because the cause is probably a bad release or a shard.
    ///   Faults need no such rule: they count only after a comparison with other members.
    pub(super) fn on_peers(&mut self, peers: Peers, now: Instant) {
        let quarantined_with_self = peers.quarantined + 1;
        let is_widespread = matches!(self.begun_by, Cause::Crashes) && quarantined_with_self >= peers.active;
        let is_shared = peers.quarantined > 0 && (peers.active == 0 || is_widespread);
        if !is_shared || !self.is_active(now) {
            self.shared_since = None;
            return;
        }
        let shared_since = *self.shared_since.get_or_insert(now);
        if now >= shared_since + COMMON_CAUSE_AFTER {
            let end = if peers.active == 0 { now } else { now + MIN_PENALTY };
            self.until = self.until.min(Some(end));
        }
    }

    /// Counts a fault. If that begins a quarantine, returns its length.
    pub(super) fn add_fault(&mut self, fault: Fault, now: Instant) -> Option<Duration> {
        if self.last_fault_at.max(self.until).is_some_and(|last| now > last + FORGOTTEN_AFTER) {
            *self = Self::default();
        }
        self.last_fault_at = Some(now);
        self.faults = self.faults.saturating_add(1);
        if self.faults < FAULT_THRESHOLD || self.is_active(now) {
            return None;
        }
        self.begun_by = Cause::Faults(fault);
        self.length = next_penalty(self.length);
        self.until = Some(now + self.length);
        Some(self.length)
    }
}
