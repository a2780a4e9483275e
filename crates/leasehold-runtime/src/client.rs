//! The layer through which a [`Node`](crate::Node) talks to its lease store.
//!
//! Three actors send requests through a [`handle::StoreHandle`]: the [`store_client`] acquires, renews and
//! releases leases, the [`watcher`] reports their changes, and the [`messenger`] maintains this node's
//! entries in *rosters* (the store's lists of waiters) and exchanges messages with other replicas.

pub(crate) mod admission;
pub(crate) mod calls;
pub(crate) mod connect;
pub(crate) mod floors;
pub(crate) mod handle;
pub(crate) mod messenger;
pub(crate) mod migrate;
mod outage;
pub(crate) mod pauses;
pub(crate) mod store_client;
pub(crate) mod watcher;
