//! Taking a lease, and running a term under it.
//!
//! A lock and an election need the same steps: ask the store, keep the lease alive, stop the work, and release. Two
//! copies of those steps would differ exactly in the rare failures for which a lease exists. So [`acquisition`] and
//! [`holding`] have them once. [`lease`] runs them for one piece of work, and the elections of
//! [`leaders`](crate::leaders) run them again after each term.

pub(crate) mod acquisition;
pub(crate) mod departure;
pub(crate) mod fenced;
pub(crate) mod holding;
pub(crate) mod lease;
pub(crate) mod lease_options;
#[cfg(feature = "postgres")]
pub mod session_lock;
