//! Stores leases in ZooKeeper.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_zookeeper::ZooKeeperStore::open("zookeeper://a,b,c/app/leases").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `zookeeper://USER:PASSWORD@HOST:PORT,HOST:PORT/CHROOT`, with the members of the ensemble; `zookeepers://` for TLS.
//! `docs/semantics/zookeeper.md` describes the parameters, and what the store guarantees.
//!
//! # Map
//! ```text
//! driver ── ZooKeeperDriver: entries, each change one multi-operation
//! ├─ nodes, stored    where an entry is, how it is written, and how it is read
//! ├─ change           a change as operations that are made together or not at all
//! ├─ clock            the leader's clock, by which entries expire
//! ├─ subscription     changes, as ZooKeeper's watches tell them
//! ├─ diagnose         what in the ensemble endangers leases
//! └─ link             a session; another one when it has expired
//!    ├─ tunnel        TLS, and the order of a login
//!    └─ config, error, member
//! ```

mod change;
mod clock;
mod config;
mod diagnose;
mod driver;
mod error;
mod link;
mod member;
mod nodes;
mod stored;
mod subscription;
mod tunnel;

pub use config::Config;
pub use driver::ZooKeeperDriver;
pub use subscription::ZooKeeperSubscription;

/// A store in a ZooKeeper ensemble.
pub type ZooKeeperStore = leasehold_core::DriverStore<ZooKeeperDriver>;
