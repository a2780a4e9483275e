//! Where a service stores the highest fencing tokens.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] is its key.

use leasehold_core::{Admit, BoxFuture, Fence, FenceChecks, FencedError, GateGuard, Mark, StoreErrorKind};
use std::sync::Arc;

/// The highest fencing tokens that a service has accepted.
///
/// A leasehold store implements this. All replicas of a service then share the marks.
pub trait Marks: Send + Sync + 'static {
    /// Raises the mark identified by `mark` to `presented`, and waits for requests with lower tokens to end.
    /// Requests with a higher fencing token wait until the guard is dropped.
    ///
    /// Fails with [`FencedError`] if the fencing token is refused, or if the mark cannot be read or raised.
    /// Implementations log refusals with [`Stale::logged`](leasehold_core::Stale::logged).
    fn admit<'a>(&'a self, mark: &'a Mark, presented: Fence)
    -> BoxFuture<'a, Result<GateGuard, FencedError>>;
}

impl<C: FenceChecks + ?Sized> Marks for Arc<C> {
    fn admit<'a>(
        &'a self,
        mark: &'a Mark,
        presented: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, FencedError>> {
        Box::pin(async move {
            self.share_gate(&mark.resource, &mark.lease, presented).await.map_err(to_fenced_error)
        })
    }
}

/// Converts the outcome of a failed `share_gate` call. An unknown outcome becomes `Failed` too, because the
/// handler has not run.
fn to_fenced_error(outcome: Admit) -> FencedError {
    match outcome {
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
