//! Names, fencing tokens and the other value types that describe a lease.

pub(crate) mod claim;
pub(crate) mod failure;
pub(crate) mod fence;
pub mod name;
pub(crate) mod name_set;
pub(crate) mod nonce;
pub mod note;
pub(crate) mod predecessor;
pub(crate) mod trace;
