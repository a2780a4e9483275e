//! A node's actors that talk to the store.

pub(crate) mod admission;
pub(crate) mod calls;
pub(crate) mod floors;
pub(crate) mod handle;
pub(crate) mod messenger;
pub(crate) mod pauses;
pub(crate) mod store_client;
pub(crate) mod watcher;
