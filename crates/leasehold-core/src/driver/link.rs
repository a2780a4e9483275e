//! The time limits of requests to a server, and what happens when an answer is late. `leasehold-net` makes the
//! connections.
//!
//! # Timeouts
//! The default timeouts are multiples of *R*, the round-trip limit of [`Limits`]. It is a sixth of the
//! longest ttl that the process has requested, from 1 s (2 s on PostgreSQL) to 10 s, and 5 s before the first
//! request for a lease.
//!
//! | Store | One response | Connecting |
//! |---|---|---|
//! | Redis | R | 2 R, or 3 R with TLS; 4 R to ask the sentinels |
//! | PostgreSQL | R | R for TCP, and 6 R with the login |
//! | etcd | 2 R | 2 R; 60 s for the login, while the member responds to other requests |
//! | ZooKeeper | 2 R | 3 R |
//! | Consul, Kubernetes, S3 | 2 R | counts as part of the response |
//!
//! * `response_timeout` and `timeout` in the URL replace these with fixed timeouts, from 1 ms to 60 s.
//! * A renewal may take 6 R, unless `response_timeout` is set, or Redis is sharded. That costs no time on a
//!   dead connection, because the holder sends its next renewal while the late one is in flight. With a ttl
//!   of 10 s, a lease that is already held therefore outlasts responses of 2.5 s. `cargo xtask test
//!   --extended slow_answers` checks this.
//! * On etcd and ZooKeeper, a renewal takes two round trips, so such responses leave only 0.7 s to spare. A
//!   warning is logged if a renewal takes more than 19% of the ttl.
//! * Consul and S3 need one connection for each concurrent request, so a renewal may have to wait for a
//!   handshake. Kubernetes uses HTTP/2 if the server offers it, and is then limited by the server's
//!   `--http2-max-streams-per-connection`.
//! * A watch or an inbox may take 18 R to open.
//! * If acquiring a lease took more than 3 s and a third of the ttl, it is renewed before the work begins.
//! * A Redis Cluster that responds within 1 s when it is opened keeps that timeout until a response is late.
//! * ZooKeeper must respond within a fifth of its `maxSessionTimeout`, which is 40 s by default.
//!
//! # Late responses
//! While a response is late, another connection is tried, and the first request goes on. On etcd, Consul,
//! Kubernetes and S3, a read is sent on the new connection too, and the first response counts. If the host
//! name has several addresses, the new connection tries the others first, because the kernel of a frozen
//! server still accepts connections.
//!
//! * Redis and PostgreSQL try another connection after an eighth of the ttl for a renewal, and otherwise at
//!   the timeout.
//! * The other stores do so after 1 s. If a ttl is below 8 s, Consul and S3 do so sooner, and so does etcd
//!   for a renewal. That second grows to 2.5 times the recent latency, so that a slow server gets few
//!   additional connections, or to half of `response_timeout` if that is set.
//! * ZooKeeper replaces the old connection only if that is still silent. Consul, Kubernetes and S3 replace
//!   their connections only if none has responded in that time, or if two requests fail in a row. They repeat
//!   a read whose connection closes.
//!
//! # Connecting
//! On Redis, PostgreSQL, etcd and ZooKeeper, a further attempt to connect begins after each second without an
//! outcome, even if the URL sets a timeout. Each attempt looks up the name again, and searches all hosts. At
//! most five run at once, and callers see the failure of the first. Slow handshakes, slow responses or a long
//! `response_timeout` lengthen the interval. If one of several servers refuses the credentials, that is
//! reported only after the others have failed or timed out.
//!
//! A process that leads or waits keeps two connections to Redis or PostgreSQL, three to Consul, and one to
//! etcd, ZooKeeper or Kubernetes. Requests to S3 share a few, which the service closes when they are idle.
//! When an etcd store is opened, it also connects once to each other member in the URL, to read its status.

mod dial;
mod hedge;
mod limits;
mod renewal;
mod slow_lookup;

pub use hedge::{either_ok, first_ok};
pub use limits::Limits;
pub use renewal::{as_renewal, inherit_renewal, is_renewal};
pub use slow_lookup::{AwaitedLookup, SLOW_THRESHOLD, SlowLookup, slow_lookup};

use crate::{AttemptId, backoff::Backoff};
use std::time::Duration;

/// Creates a back-off that grows from `base` to `cap`. Its jitter is randomly seeded, so that processes do
/// not retry in lockstep.
#[must_use]
pub fn backoff(base: Duration, cap: Duration) -> Backoff {
    let mut seed = [0; size_of::<u64>()];
    seed.copy_from_slice(&AttemptId::random().as_bytes()[..size_of::<u64>()]);
    // The process id would be a poor seed, because it is the same in every container.
    Backoff::new(base, cap, u64::from_ne_bytes(seed))
}
