//! Stores leases as `Lease` objects of a Kubernetes cluster.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_kubernetes::KubernetesStore::open("kubernetes:my-namespace").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `kubernetes:NAMESPACE?context=…&kubeconfig=…`. `docs/semantics/kubernetes.md` describes the parameters, the
//! permissions that the store needs, and what it guarantees.
//!
//! # Map
//! ```text
//! documents ── KubernetesDocuments: entries, each one object that is written whole
//! ├─ names       what the object of an entry is called
//! ├─ object      an entry as an object, and back
//! │  ├─ spec     what other clients read of a lease
//! │  └─ foreign  what other clients wrote into it
//! ├─ changes     changes, as a watch tells them
//! ├─ diagnose    what in the cluster endangers leases
//! └─ link        requests, and another connection when one is silent
//!    └─ config, error, time
//! ```

mod changes;
mod config;
mod diagnose;
mod documents;
mod error;
mod foreign;
mod link;
mod names;
mod object;
mod plugin;
mod spec;
mod time;

pub use changes::KubernetesChanges;
pub use config::Config;
pub use documents::KubernetesDocuments;

/// A store in a Kubernetes cluster.
pub type KubernetesStore =
    leasehold_core::DriverStore<leasehold_core::driver::ObservedDriver<KubernetesDocuments>>;
