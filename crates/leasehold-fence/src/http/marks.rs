//! Where a service stores the highest fencing tokens.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease.

use leasehold_core::{
    BoxFuture, Fence, FenceChecks, FencedError, GateGuard, Mark, StoreErrorKind, outcome::Admit,
};
use std::sync::Arc;

/// The highest fencing tokens that a service has accepted.
///
/// A leasehold store implements this. All replicas of a service then share the marks.
pub trait Marks: Send + Sync + 'static {
    /// Accepts and remembers `presented`, or refuses it. Requests with a higher fencing token wait until the
    /// guard is dropped.
    ///
    /// Fails with [`FencedError`] if the fencing token is refused, or if the mark cannot be read or raised.
    /// Implementations log refusals with [`Stale::logged`](leasehold_core::Stale::logged).
    fn admit<'a>(&'a self, mark: &'a Mark, presented: Fence)
    -> BoxFuture<'a, Result<GateGuard, FencedError>>;
}

impl<C: FenceChecks + ?Sized> Marks for Arc<C> {
    fn admit<'a>(&'a self, mark: &'a Mark, fence: Fence) -> BoxFuture<'a, Result<GateGuard, FencedError>> {
        Box::pin(
            async move { self.share_gate(&mark.resource, &mark.lease, fence).await.map_err(to_fenced_error) },
        )
    }
}

/// Converts the answer of a store that has not returned a guard.
fn to_fenced_error(refusal: Admit) -> FencedError {
    match refusal {
        Admit::Stale(stale) => stale.into(),
        Admit::Refused(error) | Admit::Unknown(error) => match error.kind() {
            StoreErrorKind::NeverIssued { fence: presented, highest: Some(highest), .. } => {
                FencedError::Stray { presented: *presented, highest: *highest }
            }
            _ => FencedError::failed(error),
        },
        Admit::Accepted => FencedError::failed("the store accepted the fence token, but did not open a gate"),
    }
}
