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
//! [`docs/semantics/redis.md`](https://docs.rs/crate/leasehold-redis/latest/source/docs/semantics/redis.md)
//! describes the parameters, and what the store guarantees.

// driver, script  `RedisDriver`, and the Lua scripts that read and change entries
// names, entry    the keys and channels, and the format of an entry
// session         crash detection: a subscription that ends with this process
// subscription    notifications, by publish and subscribe
// client          finds the primaries, and sends requests to them
// diagnose        settings that endanger leases
// config, error   the address; failures, and whether a request may have taken effect
mod client;
#[doc(hidden)]
mod compat;
mod config;
mod diagnose;
mod driver;
mod entry;
mod error;
mod names;
mod script;
mod session;
mod subscription;

#[doc(hidden)]
#[deprecated = "a name of version 0.0.1; see docs/upgrading.md"]
#[doc(no_inline)]
pub use compat::*;
pub use config::Config;
pub use driver::{RedisDriver, migrate};
pub use subscription::RedisSubscription;

/// Leases on a Redis or Valkey server, behind Sentinels, or in a Cluster.
///
/// `RedisStore::open(address)` waits until the server answers; see [the addresses](crate#addresses). Dropping
/// the last handle does not release held leases: they expire after their ttl.
pub type RedisStore = leasehold_core::DriverStore<RedisDriver>;

/// Opens a store for `leasehold::connect`. This wrapper is not generic, so the store is monomorphized here
/// rather than in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    RedisStore::open_shared(address)
}
