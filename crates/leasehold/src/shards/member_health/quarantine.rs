//! Keeps further shards from a replica that keeps crashing or stalling, that cannot warm up, or whose workers fail where those of others do not.

use crate::shards::evidence::Peers;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const FAULTS: u32 = 3;
/// One crash may be bad luck.
const CRASHES: usize = 2;
const SHORTEST: Duration = Duration::from_secs(60);
const LONGEST: Duration = Duration::from_secs(16 * 60);
/// After this long without a fault or a quarantine, the earlier ones no longer count.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10 * 60);
/// A quarantine ends if all members have been in one for so long.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// Evidence that this replica is worse than the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A shard failed here, and works on another replica.
    Failure,
    /// Terms expired here, and not on the replica that took over.
    Stall,
}

#[derive(Default)]
enum Cause {
    #[default]
    Crashes,
    /// With the last of them.
    Faults(Fault),
    /// In words, with the user's error.
    WarmUps(Arc<str>),
}

#[derive(Default)]
pub(super) struct Quarantine {
    faults: u32,
    last_fault: Option<Instant>,
    /// What began the last quarantine.
    begun_by: Cause,
    until: Option<Instant>,
    length: Duration,
    shared_since: Option<Instant>,
}

impl Quarantine {
    /// The quarantine of a process that follows so many crashes in a row. It doubles with each.
    pub(super) fn after(crashes: usize, now: Instant) -> Self {
        let length = (CRASHES..=crashes).fold(Duration::ZERO, |length, _| Self::double(length));
        Self { until: (!length.is_zero()).then(|| now + length), length, ..Self::default() }
    }

    fn double(length: Duration) -> Duration {
        (length * 2).clamp(SHORTEST, LONGEST)
    }

    pub(super) fn is_on(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    pub(super) fn cause(&self, now: Instant) -> Option<&str> {
        self.is_on(now).then_some(match &self.begun_by {
            Cause::Crashes => "it has crashed several times in a row",
            Cause::Faults(Fault::Failure) => "shards fail here that work on other replicas",
            Cause::Faults(Fault::Stall) => "its leases keep expiring, while those of other replicas do not",
            Cause::WarmUps(text) => text,
        })
    }

    pub(super) fn is_for_warm_ups(&self, now: Instant) -> bool {
        self.is_on(now) && matches!(self.begun_by, Cause::WarmUps(_))
    }

    pub(super) fn on_warmed_up(&mut self, now: Instant) {
        if self.is_for_warm_ups(now) {
            self.until = Some(now);
        }
    }

    /// If the other members are in quarantine too, they may be unfit, and this one is then the best.
    pub(super) fn on_peers(&mut self, peers: Peers, now: Instant) {
        let is_shared = peers.active == 0 && peers.quarantined > 0;
        self.shared_since = (is_shared && self.is_on(now)).then(|| self.shared_since.unwrap_or(now));
        if self.shared_since.is_some_and(|since| now >= since + SHARED_FOR) {
            self.until = Some(now);
        }
    }

    /// Returns the length of the quarantine that this begins.
    pub(super) fn add_fault(&mut self, fault: Fault, now: Instant) -> Option<Duration> {
        self.add_faults(1, Cause::Faults(fault), now)
    }

    /// Like [`Self::add_fault`], after several warm-ups have failed in a row.
    pub(super) fn blame_warm_ups(&mut self, error: &str, now: Instant) -> Option<Duration> {
        self.add_faults(FAULTS, Cause::WarmUps(format!("its warm-ups fail: {error}").into()), now)
    }

    fn add_faults(&mut self, count: u32, cause: Cause, now: Instant) -> Option<Duration> {
        if self.last_fault.max(self.until).is_some_and(|last| now > last + FORGOTTEN_AFTER) {
            *self = Self::default();
        }
        self.last_fault = Some(now);
        self.faults = self.faults.saturating_add(count);
        (self.faults >= FAULTS && !self.is_on(now)).then(|| {
            self.begun_by = cause;
            self.length = Self::double(self.length);
            self.until = Some(now + self.length);
            self.length
        })
    }
}
