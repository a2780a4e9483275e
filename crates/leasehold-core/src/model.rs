//! Names, fencing tokens and the other value types that describe a lease.

pub mod claim;
pub(crate) mod failure;
pub mod fence;
pub mod name;
pub mod name_set;
pub(crate) mod nonce;
pub mod note;
pub mod predecessor;
pub mod trace;
