//! Stores the leases of leasehold in etcd.
//!
//! Open an [`EtcdStore`] from an address, or from a parsed [`Config`]. [`EtcdDriver`] implements its
//! requests and its watches.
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
//! [`docs/stores/etcd.md`](https://docs.rs/crate/leasehold-etcd/latest/source/docs/stores/etcd.md)
//! describes the parameters, and what the store guarantees.
//!
//! Members can also be written as URLs, as in `etcd://https://a:2379,https://b:2379`. They are tried in the
//! given order. Behind an `etcd grpc-proxy`, the proxy chooses the member instead.
//!
//! What the address leaves out comes from the variables of `etcdctl`. They are ignored if `ETCDCTL_ENDPOINTS`
//! names only other members, or asks for TLS where the address does not.
//!
//! - An address without a host uses `ETCDCTL_ENDPOINTS` and `ETCDCTL_INSECURE_TRANSPORT`, and refuses
//!   `ETCDCTL_DISCOVERY_SRV`.
//! - `ETCDCTL_USER` and `ETCDCTL_PASSWORD` apply unless the address names another user.
//! - With TLS, `ETCDCTL_CACERT`, `ETCDCTL_CERT` and `ETCDCTL_KEY` apply. So does
//!   `ETCDCTL_INSECURE_SKIP_TLS_VERIFY`, unless the address has `ca`.
//!
//! # Time
//! Each held lock has its own *etcd lease*, whose expiry ends it. etcd counts those in whole seconds and
//! checks them twice a second, so a lock can end up to a second late. The shortest ttl is one and a half
//! times the cluster's election timeout. While responses take more than an eighth of the ttl, a lock that
//! readers share can end half a ttl late.
//!
//! # A frozen leader
//! A leader of etcd that wakes from a freeze can revoke etcd leases that its successor has renewed. etcd
//! 3.4.31 and 3.5.13 make this rarer, but it still happens on 3.5.16. So after each election in the cluster,
//! a renewal counts only once it has moved its lock to a new etcd lease.
//! `cargo xtask test --extended a_frozen_leader` tests this.
//!
//! A waking leader can still end a lock on which its holder relies, in the two cases below. Two holders can
//! then work until the older one's next renewal, but fencing tokens still rise.
//!
//! - The cluster is at its space quota, where no lock can be moved.
//! - Several processes share the lock, and one of them writes it during the election. The others then depend
//!   on the former etcd lease for two round trips, or until their next renewal if that process fails
//!   meanwhile.
//!
//! # A full cluster
//! At its space quota, etcd accepts no new values, so no lock is granted. Exclusive holders keep their locks,
//! because their renewals write nothing, but they cannot lengthen their ttl. The locks of crashed holders
//! expire as usual.
//!
//! A release, also a forced one, ends the lock at once, but cannot be recorded, so the next holder sees an
//! expiry. Before etcd 3.4.20 and 3.5.7, only the holder's own process can do this. A release with a note or
//! a successor is refused, and the lock then lasts until there is space or its ttl is over.
//!
//! `leasehold doctor` reports a cluster of 8 MiB or more that was never compacted, and one above 80% of its
//! quota. Before etcd 3.6, it has to assume the default quota of 2 GiB. etcd 3.5.28 to 3.5.31 report the
//! state of their members only to administrators, so `doctor` may be unable to check it.
//!
//! # Cost
//! | operation | requests | writes of the cluster |
//! |---|---|---|
//! | acquire | 3 | 1, and an etcd lease unless the process has a spare one |
//! | ask for a held lock | 1 or 2 | 0 |
//! | the same, if it was last seen free | up to 4 | up to 2 |
//! | renew an exclusive lock | 2 | 0 |
//! | the first renewal after an election | 2 to 4 | 3 |
//! | release, with a ttl of up to 60 s | 1 | 1 |
//! | release, with a longer ttl | 2 | 2 |
//! | wait | one stream for each process | 1 every one to two ttls, at most every 2.5 s |
//!
//! A release keeps an etcd lease of up to 60 s as a spare, which the process's next lock with that ttl
//! reuses. Taking and releasing a lock then costs the cluster two writes, or four if it is contended.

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
#[doc(hidden)]
pub use subscription::EtcdSubscription;

/// A store in an etcd cluster.
pub type EtcdStore = leasehold_core::DriverStore<EtcdDriver>;

/// Opens a store for `leasehold::connect`. This wrapper makes the driver compile in this crate instead of
/// that one.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    EtcdStore::open_shared(address)
}
