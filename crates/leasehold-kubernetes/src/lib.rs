//! Stores leases as `Lease` objects of a Kubernetes cluster.
//!
//! Open a [`KubernetesStore`] with an address, whose settings [`Config`] holds. [`KubernetesDocuments`] and
//! [`KubernetesChanges`] are the parts of its driver that access and watch the objects.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_kubernetes::KubernetesStore::open("kubernetes:my-namespace").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `kubernetes:NAMESPACE?context=…&kubeconfig=…`.
//! [`docs/semantics/kubernetes.md`](https://docs.rs/crate/leasehold-kubernetes/latest/source/docs/semantics/kubernetes.md)
//! describes the parameters, the permissions that the store needs, and what it guarantees.

// Private modules:
//
// documents           KubernetesDocuments: one Lease object for each entry
// names, object       the name and the format of an object
// spec, foreign       the fields that other clients read and write
// changes             notifications, by a watch
// link, plugin, time  requests to the API server, credential plugins, and the server's clock
// client              connections, by HTTP/2 if the server offers it
// diagnose            settings that endanger leases
// config, error       the address; failures, and whether a request may have taken effect

mod changes;
mod client;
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

/// Opens a store for `leasehold::connect`. This non-generic wrapper ensures that the driver is monomorphized
/// here rather than in the `leasehold` crate.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    KubernetesStore::open_shared(address)
}
