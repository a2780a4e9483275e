//! Stores leases in Consul's KV store.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_consul::ConsulStore::open("consul://localhost/app/leases").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `consul://`, or `consuls://` with encryption, and the address of an agent and a prefix of keys:
//! `consuls://HOST:PORT/PREFIX?token_file=FILE`. `docs/semantics/consul.md` describes the parameters, and what the
//! store guarantees.
//!
//! # Map
//! ```text
//! documents ── ConsulDocuments: each entry one key, compared by its index; an ObservedDriver judges their time
//! ├─ keys, pairs    where a document is, and how Consul tells and changes it
//! ├─ kv             reads and transactions
//! ├─ changes        queries that are answered when something has changed
//! ├─ diagnose       what in the cluster endangers leases
//! └─ link           a few connections to the agent
//!    └─ config, error
//! ```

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

/// A store in Consul.
pub type ConsulStore = leasehold_core::DriverStore<leasehold_core::driver::ObservedDriver<ConsulDocuments>>;
