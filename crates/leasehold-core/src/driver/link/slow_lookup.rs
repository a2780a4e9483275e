//! Names a lookup that is stuck as the cause of a timeout.
//!
//! A request that waits for the resolver only sees that connecting takes too long, and its error would blame the
//! server. So `leasehold-net` registers each lookup that a connection waits for, and errors consult that list.

use crate::{BootClock, Clock, Moment, sync::lock};
use std::{collections::BTreeMap, sync::Mutex, time::Duration};

/// A lookup that takes at least this long counts as slow. This is half of the shortest connect timeout.
pub const SLOW_THRESHOLD: Duration = Duration::from_millis(500);

/// When the lookup of each host began.
static AWAITED: Mutex<BTreeMap<String, Moment>> = Mutex::new(BTreeMap::new());

/// Registers the lookup of a host until it is dropped. A host must have at most one at a time.
#[derive(Debug)]
pub struct AwaitedLookup(String);

impl AwaitedLookup {
    /// Records that connections to `host` wait for the resolver from now on.
    #[must_use]
    pub fn begin(host: &str) -> Self {
        lock(&AWAITED).insert(host.to_owned(), BootClock.now());
        Self(host.to_owned())
    }
}

impl Drop for AwaitedLookup {
    fn drop(&mut self) {
        lock(&AWAITED).remove(&self.0);
    }
}

/// An error that names a slow DNS lookup as the reason why a store cannot connect.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the lookup of the name {host} has had no answer for {waited:.1?}; check the DNS servers of this host"
)]
pub struct SlowLookup {
    host: String,
    waited: Duration,
}

/// Returns a slow lookup that keeps a store from connecting to one of the hosts in its address.
#[must_use]
pub fn slow_lookup(address: &str) -> Option<SlowLookup> {
    let awaited = lock(&AWAITED);
    // The first part is the scheme, which may equal a host name.
    address.split(['/', ',', ':', '@']).skip(1).find_map(|host| {
        let waited = BootClock.now().since(*awaited.get(host)?);
        (waited >= SLOW_THRESHOLD).then(|| SlowLookup { host: host.to_owned(), waited })
    })
}
