//! Stores leases in Redis and Valkey: on one server, behind Sentinel, or in a Cluster.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_redis::RedisStore::open("redis://127.0.0.1/0").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `redis://` and `rediss://` for one server, `redis+unix://` for its socket, `redis+sentinel://` and
//! `rediss+sentinel://` for the primary that the sentinels name, `redis+cluster://` and `rediss+cluster://` for a
//! Cluster. Their parameters are in `docs/semantics/redis.md`.
//!
//! `docs/semantics/redis.md` describes what the store guarantees.
//!
//! # Map
//! ```text
//! driver          leasehold_core::Driver: compare and swap, read, list; scripts/*.lua do it on the server
//! ├─ subscription what the server publishes, and which sessions of others have ended
//! ├─ session      a subscription by which the server sees that this process lives
//! ├─ client       asks the servers in charge, and finds them again
//! ├─ script, entry, names   what is sent, how an entry is written, keys and channels
//! ├─ diagnose     what in the servers' settings endangers leases
//! └─ config, error
//! ```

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
pub use compat::*;
pub use config::Config;
pub use driver::{RedisDriver, migrate};
pub use subscription::RedisSubscription;

/// Leases on a Redis or Valkey server, behind Sentinels, or in a Cluster.
///
/// `RedisStore::open(address)` waits until the server answers; see [the addresses](crate#addresses). Dropping the last
/// handle does not release claims: they expire after their ttl.
pub type RedisStore = leasehold_core::DriverStore<RedisDriver>;
