//! Stores the leases of leasehold in etcd.
//!
//! Open an [`EtcdStore`] from an address, or from a parsed [`Config`]. [`EtcdDriver`] and
//! [`EtcdSubscription`] implement its requests and its watches.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_etcd::EtcdStore::open("etcd://a:2379,b:2379,c:2379").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! An address starts with `etcd://` (`etcds://` for TLS) and lists the members of the cluster:
//! `etcds://USER:PASSWORD@HOST:PORT,HOST:PORT?ca=FILE`.
//! [`docs/semantics/etcd.md`](https://docs.rs/crate/leasehold-etcd/latest/source/docs/semantics/etcd.md)
//! describes the parameters, and what the store guarantees.

// driver         EtcdDriver: each put or delete is one transaction
// keys, entry    the key and the format of an entry
// leases, epoch  the etcd leases that expire entries, and the raft elections that make them stale
// spares         unused etcd leases, which later entries reuse
// prefetch       etcd leases granted in advance, to renew shared leases on a slow cluster
// subscription   notifications, by watches
// link, rpc      the connection to a member, and etcd's API
// codec          the encoding of a request
// diagnose       settings that endanger leases
// config, error  the address; failures, and whether a request may have taken effect
mod codec;
mod config;
mod diagnose;
mod driver;
mod entry;
mod epoch;
mod error;
mod keys;
mod leases;
mod link;
mod prefetch;
mod rpc;
mod spares;
mod subscription;

pub use config::Config;
pub use driver::EtcdDriver;
pub use subscription::EtcdSubscription;

/// A store in an etcd cluster.
pub type EtcdStore = leasehold_core::DriverStore<EtcdDriver>;

/// Opens a store for `leasehold::connect`. This wrapper makes the driver compile in this crate instead of
/// that one.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    EtcdStore::open_shared(address)
}
