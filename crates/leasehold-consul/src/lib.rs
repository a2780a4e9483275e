//! Stores leases in Consul's KV store.
//!
//! Start with [`ConsulStore`], which is opened from an address. [`Config`] is a parsed address.
//! [`ConsulDocuments`] and [`ConsulChanges`] are the low-level storage and notifications behind the store.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_consul::ConsulStore::open("consul://localhost/app/leases").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! An address has the scheme `consul://` (`consuls://` for TLS), followed by an agent and a key prefix:
//! `consuls://HOST:PORT/PREFIX?token_file=FILE`.
//! [`docs/semantics/consul.md`](https://docs.rs/crate/leasehold-consul/latest/source/docs/semantics/consul.md)
//! describes the parameters, and what the store guarantees.

// The private modules:
//
// documents        reads and writes, with one key for each entry
// keys, pairs, kv  the key of an entry, and the KV API
// changes          notifications, by blocking queries
// link             the connections to the agent
// diagnose         settings that endanger leases
// config, error    the address; failures, and whether a request may have taken effect

mod changes;
mod config;
mod diagnose;
mod documents;
mod error;
mod keys;
mod kv;
mod link;
mod pairs;

pub use changes::ConsulChanges;
pub use config::Config;
pub use documents::ConsulDocuments;

/// A store that keeps leases in Consul. See the [crate documentation](crate) for its addresses.
pub type ConsulStore = leasehold_core::DriverStore<leasehold_core::driver::ObservedDriver<ConsulDocuments>>;

/// Opens a store for `leasehold::connect`. This non-generic wrapper instantiates the driver here, so that
/// `leasehold` need not compile it.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    ConsulStore::open_shared(address)
}
