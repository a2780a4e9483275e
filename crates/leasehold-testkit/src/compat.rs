//! The names of release 883b39d.

use crate::conformance::Subject;
use leasehold_core::{AcquireRequest, Claim};

#[doc(hidden)]
impl Subject {
    #[deprecated = "use `request`"]
    pub fn bid(&self, name: &str, by: &str) -> AcquireRequest {
        self.request(name, by)
    }

    #[deprecated = "use `release`"]
    pub async fn let_go(&self, claim: &Claim) {
        self.release(claim).await;
    }
}
