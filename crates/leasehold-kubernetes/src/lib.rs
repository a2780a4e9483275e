//! Stores leases as `Lease` objects of a Kubernetes cluster.
//!
//! Open a [`KubernetesStore`] with an address, whose settings [`Config`] holds.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_kubernetes::KubernetesStore::open("kubernetes:my-namespace").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `kubernetes:NAMESPACE?context=…&kubeconfig=…`.
//! [`docs/stores/kubernetes.md`](https://docs.rs/crate/leasehold-kubernetes/latest/source/docs/stores/kubernetes.md)
//! describes the parameters, the permissions that the store needs, and what it guarantees.
//!
//! The server and the credentials are never in the address. They come from the kubeconfig if there is one,
//! even in a pod. A pod without one uses its service account, and `POD_NAMESPACE` or its own namespace.
//!
//! If neither the address nor the kubeconfig's context names a namespace, it is `default`. In a pod,
//! `kubectl` would take the pod's namespace instead, so there such an address is refused, unless it has the
//! parameter `kubeconfig` or `context`.
//!
//! With a kubeconfig, `proxy-url`, `HTTPS_PROXY` and `NO_PROXY` apply. SOCKS proxies are refused.
//!
//! # Beside client-go
//! - A lease that client-go holds counts as held until no renewal was seen for `leaseDurationSeconds`. Its
//!   age is taken from the server's `managedFields`, so an old `renewTime` alone does not free it.
//! - leasehold sets `holderIdentity`, `acquireTime`, `renewTime` and `leaseTransitions` as client-go does. A
//!   lease that is reserved for a successor has the successor's identity.
//! - `leaseDurationSeconds` is the ttl plus one second, because client-go compares only whole seconds of
//!   `renewTime`. That time must grow with each renewal, so it can run ahead if the servers' clocks differ.
//! - Each term of client-go is assigned a fencing token, so the next holder gets a higher one. The writes of
//!   client-go's leader carry no token, though.
//! - `leasehold status NAME` shows a lease of client-go. `prune`, and `status` without names, include only
//!   leases that leasehold has held.
//!
//! # Cost
//! Acquiring a lease takes one read and one write. A renewal or a release takes one write, and asking for a
//! held lease takes one read. Watching takes two requests a minute for each process, however many leases it
//! watches.
//!
//! With a ttl of 10 s, a leader sends 20 requests a minute, of which 18 are writes. Each waiting replica
//! sends about 30, of which 4 or 5 are writes.
//!
//! # Tests
//! The store is tested on kube-apiserver 1.34 with TLS and RBAC, beside a kube-controller-manager that
//! competes for the same lease. A cluster with several API servers is not tested. This command runs the
//! conformance suite on your own cluster, each case in a namespace that it creates and removes:
//!
//! ```text
//! LEASEHOLD_TEST_KUBECONFIG=FILE cargo test -p leasehold-kubernetes conformance
//! ```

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

#[doc(hidden)]
pub use changes::KubernetesChanges;
pub use config::Config;
#[doc(hidden)]
pub use documents::KubernetesDocuments;

/// A store in a Kubernetes cluster.
pub type KubernetesStore =
    leasehold_core::DriverStore<leasehold_core::driver::ObservedDriver<KubernetesDocuments>>;

/// Opens a store for `leasehold::connect`. This non-generic wrapper ensures that the driver is monomorphized
/// here rather than in the `leasehold` crate.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    KubernetesStore::open_shared(address)
}
