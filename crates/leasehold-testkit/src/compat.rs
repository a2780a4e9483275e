//! Deprecated aliases for methods that were renamed after version 0.0.1.

use crate::conformance::Subject;
use leasehold_core::{AcquireRequest, Claim};

#[doc(hidden)]
impl Subject {
    /// The former name of [`Subject::request`].
    #[deprecated = "use `request`"]
    pub fn bid(&self, name: &str, by: &str) -> AcquireRequest {
        self.request(name, by)
    }

    /// The former name of [`Subject::release`].
    #[deprecated = "use `release`"]
    pub async fn let_go(&self, claim: &Claim) {
        self.release(claim).await;
    }
}
