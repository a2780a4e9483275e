//! The interface between leasehold's actors and a storage backend: the traits in `store`, and their requests,
//! outcomes and errors.

pub mod bounds;
pub mod capabilities;
pub mod error;
pub mod gate;
pub mod listing;
pub mod message;
pub mod outcome;
pub mod record;
pub mod roster;
pub mod store;
pub mod watch;
