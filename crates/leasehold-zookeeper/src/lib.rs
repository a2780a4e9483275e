//! Stores leases in ZooKeeper.
//!
//! Open a [`ZooKeeperStore`] from an address, or from a parsed [`Config`]. The store reaches the ensemble
//! through [`ZooKeeperDriver`].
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
//! [`docs/stores/zookeeper.md`](https://docs.rs/crate/leasehold-zookeeper/latest/source/docs/stores/zookeeper.md)
//! describes the parameters, and what the store guarantees.
//!
//! # Time
//! Leases expire by the clock of the ensemble's leader, as each client estimates it. So a lease can end some
//! milliseconds late, but never early. A new leader restarts the ttl of each lease that is not overdue by
//! more than five minutes.
//!
//! # Consistency
//! Each read is preceded by a `sync`, so a member that is behind catches up first. A leader that has just
//! been replaced may still return old data. But every grant, renewal and fence check is a conditional write,
//! which that leader cannot commit.
//!
//! If the ensemble comes back without its data, running replicas create the chroot again.
//!
//! # Loopback ports
//! The process opens one loopback port for each member, through which it adds TLS and `TCP_NODELAY` to the
//! connections of the client library. With a client certificate, these ports serve only the process itself.
//! It checks that in Linux's `/proc`, or else with `/usr/sbin/lsof`, as on macOS.
//!
//! # Cost
//! | operation | requests | writes of the ensemble |
//! |---|---|---|
//! | acquire, renew or release | 2 | 1 |
//! | ask for a held lease | 1 | 0 |
//! | learn of a change | 1 | 0 |
//! | read the leader's clock, in a process that writes nothing else | 1 every 5 s | 1 |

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
#[doc(hidden)]
pub use subscription::ZooKeeperSubscription;

/// A store in a ZooKeeper ensemble.
pub type ZooKeeperStore = leasehold_core::DriverStore<ZooKeeperDriver>;

/// Opens a store for `leasehold::connect`. This wrapper keeps the generic store code from being instantiated
/// in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    ZooKeeperStore::open_shared(address)
}
