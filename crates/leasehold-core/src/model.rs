//! Names, tokens and the other plain values of a lease.

pub mod claim;
pub mod fence;
pub mod name;
pub mod name_set;
pub(crate) mod nonce;
pub mod note;
pub mod predecessor;
pub mod trace;
