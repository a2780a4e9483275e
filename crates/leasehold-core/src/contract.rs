//! The interface between leasehold's actors and a storage backend: the traits in `store`, and their requests,
//! outcomes and errors.

pub mod bounds;
pub(crate) mod capabilities;
pub mod error;
pub(crate) mod gate;
pub mod listing;
pub mod message;
pub(crate) mod outcome;
pub(crate) mod record;
pub mod roster;
pub mod store;
pub(crate) mod watch;
