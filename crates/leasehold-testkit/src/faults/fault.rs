//! The faults that a [`FaultyStore`](super::FaultyStore) can inject into a single request.

use leasehold_core::StoreErrorKind;
use std::time::Duration;

/// What happens to one request.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Fault {
    /// The request is not affected.
    None,
    /// The request reaches the store this much later.
    Slow(Duration),
    /// The store carries the request out at once, and its answer comes this much later.
    Late(Duration),
    /// The request is lost, and never carried out. The caller gets an unknown outcome.
    LoseRequest,
    /// The store carries the request out, and the answer is lost: its outcome is unknown to the caller.
    LoseReply,
    /// The caller gets an unknown outcome at once, and the store carries the request out this much later, as
    /// if it had been stuck in the network. This applies to acquire, renew and release. Any other request is
    /// lost.
    Straggle(Duration),
    /// The request is lost, and the call never returns.
    Hang,
    /// The store carries the request out, and the call never returns.
    HangAfter,
    /// The request fails with this error and has no effect.
    Error(StoreErrorKind),
    /// The store's client panics before it sends anything.
    Panic,
    /// The store carries the request out, and multiplies the remaining time in its answer by this factor,
    /// like a clock that drifts or was set. This affects only acquire and renew.
    Skew(f64),
    /// A watch or an inbox opens as usual, but never delivers anything. Other requests are not affected.
    Deaf,
}
