//! Knows the ttl of a lease that a server has lost, which can be longer than that of the next request.
//!
//! The version of a lease ends with the ttl of its last term, so a snapshot has it too. It is written as two
//! digits and a letter for their power of ten, in milliseconds: `30j` is 30 s. The letters follow those of
//! hexadecimal digits, so a version that is all random has no ttl.

use leasehold_core::{
    BootClock, Clock, Moment,
    driver::{Collection, Key, Version},
    internal::sync::lock,
};
use std::{
    collections::HashMap,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// How many characters of a version stay random.
const RANDOM_LEN: usize = 13;
/// The letter for the exponent 0.
const FIRST_EXPONENT: u8 = b'g';
/// With so many leases, all are forgotten. Those that have waiters are soon seen again.
const MAX_LEASES: usize = 4_096;

/// Replaces the end of a random version by `ttl`, rounded up to two digits.
pub(crate) fn stamp(version: &str, ttl: Duration) -> Version {
    let mut digits = ttl.as_nanos().div_ceil(1_000_000);
    let mut exponent = FIRST_EXPONENT;
    while digits > 99 {
        digits = digits.div_ceil(10);
        exponent += 1;
    }
    format!("{version:.RANDOM_LEN$}{digits:02}{}", char::from(exponent)).into()
}

/// Returns the ttl at the end of a version, or zero if it has none.
pub(crate) fn stamped(version: &str) -> Duration {
    let read = || {
        let digits: u64 = version.get(RANDOM_LEN..RANDOM_LEN + 2)?.parse().ok()?;
        let exponent = version.as_bytes().get(RANDOM_LEN + 2)?.checked_sub(FIRST_EXPONENT)?;
        digits.checked_mul(10_u64.checked_pow(exponent.into())?)
    };
    Duration::from_millis(read().unwrap_or(0))
}

/// The leases that this process has seen with a longer ttl than it asks for itself. Usually there are none.
#[derive(Default)]
pub(crate) struct LongTtls {
    /// The shortest ttl that this process has asked for, in milliseconds, or 0 before its first request.
    shortest_ms: AtomicU64,
    by_lease: Mutex<HashMap<Box<str>, Seen>>,
}

/// The longest ttl that was seen of one lease.
struct Seen {
    ttl: Duration,
    /// When a shorter one was first seen in its place, and the longest since then.
    replaced: Option<(Moment, Duration)>,
}

impl Seen {
    /// A shorter ttl may be from an older state of the server. But the long term cannot be renewed once it is
    /// replaced, so it is over a ttl later.
    fn longest(&self, now: Moment) -> Duration {
        match self.replaced {
            Some((at, later)) if now.since(at) > self.ttl => later,
            _ => self.ttl,
        }
    }

    fn add(&mut self, ttl: Duration, now: Moment) {
        let longest = self.longest(now);
        let replaced = match self.replaced {
            _ if ttl >= longest => None,
            Some((at, later)) if longest == self.ttl => Some((at, ttl.max(later))),
            _ => Some((now, ttl)),
        };
        *self = Self { ttl: ttl.max(longest), replaced };
    }
}

impl LongTtls {
    /// Records a request for a lease, and returns the longest ttl that this lease is known to have had.
    pub(crate) fn on_request(&self, lease: &Key, ttl: Duration) -> Duration {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let lower = |shortest_ms| (shortest_ms == 0 || ttl_ms < shortest_ms).then_some(ttl_ms);
        let _ = self.shortest_ms.try_update(Relaxed, Relaxed, lower);
        lock(&self.by_lease).get(&*lease.group).map_or(ttl, |seen| ttl.max(seen.longest(BootClock.now())))
    }

    /// Records a version that the server has shown.
    pub(crate) fn on_seen(&self, key: &Key, version: &str) {
        if key.collection != Collection::Lease {
            return;
        }
        let ttl = stamped(version);
        let mut by_lease = lock(&self.by_lease);
        if let Some(seen) = by_lease.get_mut(&*key.group) {
            seen.add(ttl, BootClock.now());
        } else if ttl > Duration::from_millis(self.shortest_ms.load(Relaxed)) {
            if by_lease.len() == MAX_LEASES {
                by_lease.clear();
            }
            by_lease.insert(Box::from(&*key.group), Seen { ttl, replaced: None });
        }
    }

    /// Forgets the earlier terms of a lease that this process has been granted.
    pub(crate) fn on_granted(&self, lease: &Key) {
        lock(&self.by_lease).remove(&*lease.group);
    }
}

#[test]
fn a_version_keeps_its_length_and_rounds_its_ttl_up() {
    let random = "0123456789abc99f";
    assert_eq!(stamped(random), Duration::ZERO);
    for (ttl_ms, stored_ms) in
        [(50, 50), (101, 110), (995, 1_000), (30_000, 30_000), (86_400_000, 87_000_000)]
    {
        let version = stamp(random, Duration::from_millis(ttl_ms));
        assert_eq!((version.len(), stamped(&version)), (random.len(), Duration::from_millis(stored_ms)));
    }
}
