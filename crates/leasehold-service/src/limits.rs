//! The configurable limits of a network and its services, with their defaults, ranges and setters.

use crate::{NetworkError, wire::LARGEST_MESSAGE};
use std::{ops::RangeInclusive, time::Duration};

/// The default timeout of a call. It is long enough to wait for a failover at the default ttl of a lease.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The highest value of each limit that counts calls.
const MAX_CALLS: usize = 16_384;
/// The highest value of each limit on a buffer: 1 GiB.
const MAX_BUFFER_BYTES: usize = 1 << 30;
/// The highest value of `max_connections`.
const MAX_CONNECTIONS: usize = 65_536;

/// The values of all limits. Each is documented at its setter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) message_bytes: usize,
    pub(crate) pending_calls: usize,
    pub(crate) queued_calls: usize,
    pub(crate) admitted_calls: usize,
    pub(crate) event_bytes: usize,
    pub(crate) wait: Option<Duration>,
    pub(crate) drain: Option<Duration>,
    // `buffered_bytes` and `connections` apply to a whole network, and not to one service.
    pub(crate) buffered_bytes: usize,
    pub(crate) connections: usize,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        message_bytes: 1 << 20,
        pending_calls: 1024,
        queued_calls: 8,
        admitted_calls: 1024,
        event_bytes: 4 << 20,
        wait: None,
        drain: None,
        buffered_bytes: 128 << 20,
        connections: 512,
    };

    /// Returns the limits unchanged, or an error that names the setter of the first one that is out of range.
    pub(crate) fn validate(self) -> Result<Self, NetworkError> {
        check_range("max_message_bytes", self.message_bytes, 1..=LARGEST_MESSAGE)?;
        check_range("max_pending_calls", self.pending_calls, 1..=MAX_CALLS)?;
        check_range("max_queued_calls", self.queued_calls, 1..=MAX_CALLS)?;
        check_range("max_admitted_calls", self.admitted_calls, 1..=MAX_CALLS)?;
        check_range("event_buffer_bytes", self.event_bytes, 1..=MAX_BUFFER_BYTES)?;
        check_range("max_buffered_bytes", self.buffered_bytes, self.message_bytes..=MAX_BUFFER_BYTES)?;
        check_range("max_connections", self.connections, 1..=MAX_CONNECTIONS)?;
        Ok(self)
    }
}

fn check_range(name: &str, value: usize, allowed: RangeInclusive<usize>) -> Result<(), NetworkError> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let (min, max) = allowed.into_inner();
    Err(NetworkError::Config(format!("`{name}` is {value}, but must be from {min} to {max}")))
}

/// Gives each limit two setters: one for a network's default, and one for single services.
macro_rules! service_limits {
    ($($(#[$doc:meta])* $name:ident($value:ident: $type:ty) => $field:ident = $stored:expr;)*) => {
        /// The defaults of all services and proxies of the network.
        impl crate::NetworkBuilder {$(
            $(#[$doc])*
            pub const fn $name(mut self, $value: $type) -> Self {
                self.limits.$field = $stored;
                self
            }
        )*}

        /// Per-service overrides of the limits. Each method returns a clone, and applies to the services and
        /// proxies that you make with that clone: `network.max_queued_calls(1).serve_actor(…)`. A value that
        /// is out of range is refused when such a service or proxy is created.
        impl crate::Network {$(
            $(#[$doc])*
            #[must_use = "the limit applies only to the returned clone"]
            pub fn $name(&self, $value: $type) -> Self {
                let mut network = self.clone();
                network.limits.$field = $stored;
                network
            }
        )*}
    };
}

service_limits! {
    /// The largest message that is sent, and the largest request that is served, in bytes of JSON. Default:
    /// 1 MiB. At most 32 MiB.
    max_message_bytes(bytes: usize) => message_bytes = bytes;

    /// The maximum number of unfinished calls of a proxy and its clones; with shards, for each shard. Further
    /// calls fail at once. Default: 1,024. At most 16,384.
    ///
    /// The keys of entities share this limit. One key may have as many unfinished calls as the limit still
    /// has room for, so it gets about half at most. Even beyond the limit, a key may have 16 calls, or half
    /// of the limit if that is less.
    max_pending_calls(calls: usize) => pending_calls = calls;

    /// The maximum number of casts (requests without a reply) that one actor has accepted and not yet begun,
    /// together with the calls between them. Further ones wait in line, and go to the successor in a handoff.
    /// The actor must be able to handle this many before its stop deadline. Default: 8. At most 16,384.
    max_queued_calls(calls: usize) => queued_calls = calls;

    /// The maximum number of unanswered [`Reply`](crate::Reply)s of one actor, including those that it keeps
    /// or has passed on. Long polls do not count, nor do calls that were abandoned at least a second ago.
    /// Further calls wait in line. Default: 1,024. At most 16,384.
    ///
    /// The keys of entities share this limit like [`max_pending_calls`](Self::max_pending_calls), and further
    /// calls are refused.
    max_admitted_calls(calls: usize) => admitted_calls = calls;

    /// The bytes of recent events that each term, and each proxy with subscribers, keeps for subscribers that
    /// are behind. An event counts as its JSON and 64 bytes. Default: 4 MiB. At most 1 GiB.
    event_buffer_bytes(bytes: usize) => event_bytes = bytes;

    /// The longest time that a call waits at the leader for a busy actor. A call that would wait longer is
    /// refused as [`Overloaded`](crate::Reason::Overloaded). Default, and at most: nine tenths of the time
    /// that the call can spare, and three quarters under overload.
    max_wait(wait: Duration) => wait = Some(wait);

    /// The longest time for which unanswered calls delay the stop of an actor. Default, and at most: half of
    /// the time that the actor is given to stop. With [`serve`](crate::Network::serve) and
    /// [`serve_shards`](crate::Network::serve_shards), the default is at most 2 s.
    drain(time: Duration) => drain = Some(time);
}
