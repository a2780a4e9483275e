//! Keeps further shards from a replica that keeps crashing or stalling, that cannot warm up, or whose workers fail where those of others do not.

use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const STRIKES: u32 = 3;
/// One crash may be bad luck.
const CRASHES: usize = 2;
const SHORTEST: Duration = Duration::from_secs(60);
const LONGEST: Duration = Duration::from_secs(16 * 60);
/// After this long without a strike or a quarantine, the earlier ones no longer count.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10 * 60);
/// A quarantine ends if all members have been in one for so long.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// Evidence that this replica is worse than the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strike {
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
    Strikes(Strike),
    /// In words, with the user's error.
    WarmUps(Arc<str>),
}

#[derive(Default)]
pub(super) struct Quarantine {
    strikes: u32,
    last_strike: Option<Instant>,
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
            Cause::Strikes(Strike::Failure) => "shards fail here that work on other replicas",
            Cause::Strikes(Strike::Stall) => "its leases keep expiring, while those of other replicas do not",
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

    /// `is_shared` says that the other members are in quarantine too. They may be unfit, and this one is then the best.
    pub(super) fn on_members(&mut self, is_shared: bool, now: Instant) {
        self.shared_since = (is_shared && self.is_on(now)).then(|| self.shared_since.unwrap_or(now));
        if self.shared_since.is_some_and(|since| now >= since + SHARED_FOR) {
            self.until = Some(now);
        }
    }

    /// Returns the length of the quarantine that this begins.
    pub(super) fn strike(&mut self, strike: Strike, now: Instant) -> Option<Duration> {
        self.add_strikes(1, Cause::Strikes(strike), now)
    }

    /// Like [`strike`](Self::strike), after several warm-ups have failed in a row.
    pub(super) fn blame_warm_ups(&mut self, error: &str, now: Instant) -> Option<Duration> {
        self.add_strikes(STRIKES, Cause::WarmUps(format!("its warm-ups fail: {error}").into()), now)
    }

    fn add_strikes(&mut self, count: u32, cause: Cause, now: Instant) -> Option<Duration> {
        if self.last_strike.max(self.until).is_some_and(|last| now > last + FORGOTTEN_AFTER) {
            *self = Self::default();
        }
        self.last_strike = Some(now);
        self.strikes = self.strikes.saturating_add(count);
        (self.strikes >= STRIKES && !self.is_on(now)).then(|| {
            self.begun_by = cause;
            self.length = Self::double(self.length);
            self.until = Some(now + self.length);
            self.length
        })
    }
}
