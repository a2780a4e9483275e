//! Lets fencing tokens follow this host's wall clock where the store reports no time of day, as on SQLite and
//! etcd. Otherwise a restored store, or a second one, would issue the same tokens again.
//!
//! This clock only raises tokens. Hosts may disagree, and a clock may be set back. So the counter and the
//! [floor](super::floor) of forgotten names keep tokens rising, and nothing is removed by the age of its token.

mod platform;

use crate::{Fence, Reach, SystemWallClock, WallClock, fenced::MAX_JUMP, format::checksum};
use std::time::{SystemTime, UNIX_EPOCH};

/// The tokens of a file are behind the clock by fewer milliseconds than this.
const MAX_LAG_MILLIS: u32 = 1_000;
/// A later time, which is in the year 2109, is taken for a broken clock. A resource would refuse its token as
/// stray, and all later ones too, because the counter never goes back.
const MAX_TIME_MILLIS: u64 = MAX_JUMP / 2;

/// The host's wall clock, as the tokens of one store follow it.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostClock {
    lag_millis: u64,
}

impl HostClock {
    /// Returns `None` for a store in memory, whose tokens are only counted, so that simulations repeat.
    pub(super) fn of(reach: Reach, address: &str) -> Option<Self> {
        match reach {
            Reach::Process => None,
            Reach::Host => Some(Self::of_file(&platform::host_name(), address)),
            Reach::Network => Some(Self { lag_millis: 0 }),
        }
    }

    /// Containers with a file each often ask for a lease in the same millisecond, and a resource accepts equal
    /// tokens. So each file has its own lag. It is not random, or a restored file could give a lower token.
    fn of_file(host: &str, address: &str) -> Self {
        Self { lag_millis: (checksum(&format!("{host} {address}")) % MAX_LAG_MILLIS).into() }
    }

    /// Returns the number that a new token must exceed now.
    pub(super) fn floor(self) -> Option<Fence> {
        self.floor_at(SystemWallClock.time())
    }

    fn floor_at(self, time: SystemTime) -> Option<Fence> {
        let millis = u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
        if millis > MAX_TIME_MILLIS {
            return None;
        }
        Fence::new(millis.saturating_sub(self.lag_millis + 1)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fenced::compare;
    use std::{collections::BTreeSet, time::Duration};

    fn token_at(clock: HostClock, millis: u64) -> Fence {
        Fence::after(None, clock.floor_at(UNIX_EPOCH + Duration::from_millis(millis))).unwrap()
    }

    #[test]
    fn files_of_other_hosts_or_folders_give_other_tokens_in_the_same_millisecond() {
        let tokens = [("web-1", "/app"), ("web-2", "/app"), ("web-1", "/app2")].map(|(host, folder)| {
            token_at(HostClock::of_file(host, &format!("sqlite:{folder}/leases.db")), 1_800_000_000_000)
        });
        assert_eq!(BTreeSet::from(tokens).len(), 3, "{tokens:?}");
    }

    #[test]
    fn no_clock_gives_a_token_that_a_resource_refuses_as_stray() {
        let clock = HostClock::of(Reach::Network, "etcd://db").unwrap();
        for millis in [0, 1, MAX_TIME_MILLIS, MAX_JUMP + 2, 10 * MAX_JUMP] {
            assert!(compare(Some(Fence::FIRST), token_at(clock, millis)).is_ok(), "at {millis}");
        }
        assert_eq!(token_at(clock, MAX_TIME_MILLIS).get(), MAX_TIME_MILLIS);
        assert_eq!(clock.floor_at(UNIX_EPOCH - Duration::from_secs(1)), None);
    }
}
