//! Stores leases in ZooKeeper.
//!
//! Open a [`ZooKeeperStore`] from an address, or from a parsed [`Config`]. The store reaches the ensemble
//! through [`ZooKeeperDriver`], and learns of changes through [`ZooKeeperSubscription`].
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_zookeeper::ZooKeeperStore::open("zookeeper://a,b,c/app/leases").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! An address lists the members of the ensemble: `zookeeper://USER:PASSWORD@HOST:PORT,HOST:PORT/CHROOT`. The
//! login is optional, the port defaults to 2181, and the chroot to `/leasehold`. Use `zookeepers://` for TLS.
//!
//! [`docs/semantics/zookeeper.md`](https://docs.rs/crate/leasehold-zookeeper/latest/source/docs/semantics/zookeeper.md)
//! describes the parameters, and what the store guarantees.

// Map of the private modules:
//
// driver, change        ZooKeeperDriver: each change is one `multi` transaction
// nodes, entry          the path and the format of an entry
// clock                 the leader's clock, by which entries expire
// subscription          notifications, by watches
// link, member, tunnel  the session, the state of a member, and TLS
// session_tasks         the tasks of the client, which a runtime may cancel
// diagnose              settings that endanger leases
// config, error         the address; failures, and whether a request may have taken effect

mod change;
mod clock;
mod config;
mod diagnose;
mod driver;
mod entry;
mod error;
mod link;
mod member;
mod nodes;
mod session_tasks;
mod subscription;
mod tunnel;

pub use config::Config;
pub use driver::ZooKeeperDriver;
pub use subscription::ZooKeeperSubscription;

/// A store in a ZooKeeper ensemble.
pub type ZooKeeperStore = leasehold_core::DriverStore<ZooKeeperDriver>;

/// Opens a store for `leasehold::connect`. This wrapper keeps the generic store code from being instantiated
/// in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    ZooKeeperStore::open_shared(address)
}
