//! Stores leases in Redis and Valkey: on one server, behind Sentinel, or in a Cluster.
//!
//! Start with [`RedisStore`]. [`Config`] is a parsed address, and [`migrate`] converts the keys that earlier
//! versions of leasehold wrote.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_redis::RedisStore::open("redis://127.0.0.1/0").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//!
//! | Deployment | Scheme | With TLS |
//! |---|---|---|
//! | One server | `redis://` | `rediss://` |
//! | One server, by its Unix socket | `redis+unix://` | |
//! | The primary that the sentinels name | `redis+sentinel://` | `rediss+sentinel://` |
//! | A Cluster | `redis+cluster://` | `rediss+cluster://` |
//!
//! [`docs/stores/redis.md`](https://docs.rs/crate/leasehold-redis/latest/source/docs/stores/redis.md)
//! explains how to set the server up, and [`Config`] lists all parameters. The sections below have the exact
//! behaviour.
//!
//! # Guarantees
//! * Each change is one script, so a lease, its fencing token and its expiry are set together or not at all.
//! * A delayed copy of an old request changes nothing, because the version that it expects is gone. An
//!   attempt whose term has ended is not granted again during the next two terms.
//! * Tokens still rise after `FLUSHALL`, a restart without persistence or a failover, because they follow the
//!   server's clock. If that clock is behind, the next token is still higher than the last one that the
//!   acquiring process has seen.
//! * No lease is granted by a server that [may evict it](crate#eviction), nor by one that
//!   [may have lost it](crate#restarts) while it is still held.
//! * At the memory limit, existing leases are renewed, released and handed over. A new lease is refused, and
//!   so is the lock of `leasehold fence check`, whose command then does not run.
//! * A release is published with the lease's new state, so waiting processes need no request to learn of it.
//! * Every call ends by its caller's deadline.
//!
//! # Eviction
//! A server with a memory limit grants no lease, and accepts no token of `leasehold fence check`, unless its
//! policy is `noeviction` or `volatile-*`. The error is `Config` if that has been so since the store was opened,
//! which ends an election. Otherwise it is `NotWriting`, and candidates wait for the repair. Reads, renewals and
//! releases go on. In a Cluster, this concerns only the leases of that server.
//!
//! The `volatile-*` policies evict only waiters and messages, which delays handoffs.
//!
//! # Restarts
//! After a restart that may have lost writes, a grant fails with `Restarted` until the server has run for the
//! lease's ttl, and up to a second more. That ttl is the longest of the request's, the last stored term's, and
//! any that this process has seen and that may still be in use. The last two are rounded up to two digits.
//!
//! A server that has restarted is spared the wait in two cases:
//!
//! * It has completed a sync with a primary. After a promotion, a sync that broke half-way can look complete.
//! * It was no replica, has loaded an append-only file that it has not yet rewritten, and `CONFIG GET` shows
//!   `appendfsync always`. A process that knew it before the restart must have seen that setting then, too.
//!
//! A process waits even then if the key `server` has changed since it last looked, or if it is still waiting
//! after an earlier restart. The wait still counts from the server's start.
//!
//! A new process knows only what the server shows, so it does not wait in these cases:
//!
//! * The server has come back empty, and no process that knew it has asked for a lease since. In a Cluster, no
//!   process leaves such a warning.
//! * A node of a Cluster has loaded no keys from a snapshot, and has rewritten its append-only file since.
//! * A server with `appendfsync always` has lost data, and has then restarted once more. Or it has got that
//!   setting only with the restart, or from `CONFIG SET` since.
//!
//! Nothing is noticed without `INFO`. If only scripts cannot call it, as on Redis Cloud and Redis Software, each
//! grant and each change of a schedule costs one more request, which reads it. A grant that the server should not
//! have made is then undone before the caller learns of it, but watchers may see it.
//!
//! The wait does not bring lost writes back. A resource's highest token, the lock of `leasehold fence check` or
//! the pause of a schedule may be gone.
//!
//! # Permissions
//! The page above has a complete `ACL SETUSER` command. If you want to grant less:
//!
//! * Keep the channel pattern in the form `&PREFIX*`, because Redis compares the pattern of a subscription
//!   with it literally.
//! * `+mget +mset +exists +setrange +sadd +srem +sunion +sscan +hrandfield` only save time and memory.
//! * `+scan` reveals the names of all keys on the server. It is needed only by `leasehold prune --retired`,
//!   by [`migrate`], for listings on a sharded Redis, and to remove the highest tokens that resources have
//!   recorded for forgotten names.
//! * Without `+config|get`, a restart is followed by a wait even with `appendfsync always`.
//! * `+bgsave` is used once for each prefix, and only if the server has snapshots but no append-only file.
//! * With Sentinel, keep `+wait` even if the URL has no `wait` parameter, because the driver asks the
//!   replicas when too few sentinels respond.
//! * Without `+publish`, changes are still made, but waiting processes notice them only when the ttl is over.
//!   Without `PSUBSCRIBE`, a watch of all leases reads them once a second.
//!
//! A missing permission refuses the whole request. So no lease exists without its token, and a lease whose
//! release was refused has not ended. If the user may neither complete nor undo a write, its outcome is
//! reported as unknown. A missing permission for one lease affects no other lease: the requests of a refused
//! batch are sent again one by one, and a refused channel is replaced by polling.
//!
//! # Failover
//! With `wait=N`, a new lease counts only after N replicas have confirmed it, and is undone otherwise.
//! Changes of a schedule's record and the writes of `leasehold fence check` wait too. If too few replicas
//! confirm these, their outcome is unknown, and the job or command does not run. Renewals and releases do not
//! wait.
//!
//! In a Cluster, `CLUSTER FAILOVER` loses nothing, but with `FORCE` or `TAKEOVER` it is like a failure of the
//! primary.
//!
//! ## With Sentinel
//! The driver confirms each request with the sentinels, which costs one more round trip. Leases go on while
//! at least half of the sentinels respond and agree on the primary, because the others cannot elect a new
//! one. If more than half are lost, a write counts only when all replicas confirm it. Otherwise its outcome
//! is unknown, so the leases end. A process that has lost its connection needs at least one sentinel to
//! connect again.
//!
//! Requests wait while a replica is promoted, and watches move to the new primary within about a second. If a
//! promotion hangs, the outcome of every request is unknown until the sentinel's `failover-timeout`. A silent
//! sentinel is waited for once, for an eighth of the shortest ttl and at most 3 s.
//!
//! A lease can still get two holders in these cases:
//!
//! * **The URL does not list all sentinels.** At first, only the sentinel that leads a failover knows of it.
//!   If that one is not listed or does not respond, a lease that is granted in the first seconds can be lost.
//!   And if the URL lists only the sentinels of a zone that is cut off, they can pass for a majority.
//!   `leasehold doctor` reports sentinels that are unlisted or unusable.
//! * **The new primary lacks a confirmed write**, because replication is asynchronous. If the old primary had
//!   lost its replicas before it failed, all writes since then are gone. `wait=N` protects new leases, and
//!   `min-replicas-to-write` limits that period.
//! * **The primary is cut off together with a replica.** Once the primary has dropped its other replicas, the
//!   remaining one looks like all of them. That happens after `repl-timeout`, 60 s by default, or at once if
//!   the others were down or their connections were reset. A process counts the replicas at its first write
//!   that too few sentinels confirm. If the others are dropped by then, it renews and acquires leases there
//!   for as long as the partition lasts. With the defaults, a ttl above 3 minutes is enough for that, because
//!   a holder renews after a third of it. To prevent it, set `min-replicas-to-write` above the number of
//!   replicas in the primary's zone.
//!
//! # Proxies
//! Use `redis://` for a service or a proxy that hides several shards behind one endpoint. The driver detects
//! the shards, and then sends one request for each lease. The proxy must pass `TIME` on, and must refuse
//! unknown commands without closing the connection, which rules out twemproxy. Listings need `SCAN`. Fenced
//! writes and [`migrate`] need a proxy that routes by hash tags.
//!
//! In a Cluster and behind such a proxy, renewals have the same timeout as other requests, and not the longer
//! one that they get on a single server. A batch is answered as a whole, so one silent shard would otherwise
//! cost the leases on all others. Choose a longer ttl if such a store is slow.

// driver, script  `RedisDriver`, and the Lua scripts that read and change entries
// names, entry    the keys and channels, and the format of an entry
// session         crash detection: a subscription that ends with this process
// subscription    notifications, by publish and subscribe
// client          finds the primaries, and sends requests to them
// trust, ttls     whether a server may grant a lease, and how long it must wait after a restart
// diagnose        settings that endanger leases
// config, error   the address; failures, and whether a request may have taken effect
mod client;
mod config;
mod diagnose;
mod driver;
mod entry;
mod error;
mod names;
mod script;
mod session;
mod subscription;
mod trust;
mod ttls;

pub use config::Config;
#[doc(hidden)]
pub use config::Target;
pub use driver::{RedisDriver, migrate};
#[doc(hidden)]
pub use subscription::RedisSubscription;

/// Leases on a Redis or Valkey server, behind Sentinels, or in a Cluster.
///
/// `RedisStore::open(address)` waits until the server answers; see [the addresses](crate#addresses). Dropping
/// the last handle does not release held leases: they expire after their ttl.
///
/// # Durability
/// The store reads the server's settings when it is opened, and reports the result in its `Capabilities`:
///
/// | Settings | What a restart can lose | `Durability` |
/// |---|---|---|
/// | `appendonly yes`, `appendfsync always` | nothing | `PowerLoss` |
/// | `appendonly yes`, `appendfsync everysec` | the last second, in a power loss | `ProcessCrash` |
/// | `appendfsync no`, or `no-appendfsync-on-rewrite yes` | the last 30 s, in a power loss | `ProcessCrash` |
/// | snapshots only | all changes since the last snapshot | `Server` |
/// | no persistence | everything | `Server` |
///
/// In a Cluster, the weakest server counts. If the user may not read the settings, or a server does not
/// respond, the store reports `Server`. Settings that endanger leases are logged as warnings, under the
/// target `leasehold::findings`.
pub type RedisStore = leasehold_core::DriverStore<RedisDriver>;

/// Opens a store for `leasehold::connect`. This wrapper is not generic, so the store is monomorphized here
/// rather than in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    RedisStore::open_shared(address)
}
