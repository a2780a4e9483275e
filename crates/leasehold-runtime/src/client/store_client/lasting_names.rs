//! Warns once if a node has created many names that stay in the store for ever.

use leasehold_core::{Acquire, Predecessor, internal::forget::MANY_NAMES};
use std::sync::atomic::{AtomicUsize, Ordering};

/// How many names the holds of a node have created without `forget_after`.
#[derive(Debug, Default)]
pub(super) struct LastingNames(AtomicUsize);

impl LastingNames {
    /// Counts the answer to such a hold, if it grants the first term of a lease.
    pub(super) fn count(&self, answer: &Acquire) {
        if let Acquire::Granted(granted) = answer
            && granted.predecessor == Predecessor::None
            && self.0.fetch_add(1, Ordering::Relaxed) + 1 == MANY_NAMES
        {
            tracing::warn!(
                target: "leasehold::client::store_client::lasting_names",
                lease = %granted.claim.name,
                "this node has created {MANY_NAMES} leases, and each stays in the store for ever; if it locks a new \
                 name for each order or request, set `forget_after` on those leases, and remove the old ones with \
                 `leasehold prune`"
            );
        }
    }
}
