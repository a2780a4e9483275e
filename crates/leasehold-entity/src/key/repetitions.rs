//! Remembers which calls have been retried since this replica began to lead a shard.
//!
//! The first attempt of a call normally skips the lookup of its *receipt*, the stored reply. But a retry can
//! overtake the first attempt, which would then take effect a second time. So a first attempt whose id is in
//! this set looks for a receipt too.
//!
//! The set belongs to the shard, because the key may be idle between the two attempts. It need not be stored:
//! an earlier leader that still has the first attempt can no longer commit it.

use super::receipt::KEEP_RECEIPT;
use hashlink::LinkedHashMap;
use leasehold_service::extension::{Attempt, Header};
use std::sync::Arc;
use tokio::time::Instant;

/// The arrival time of each retry ([`Attempt::Repeated`]) by call id, oldest first.
#[derive(Default)]
pub(super) struct Repetitions {
    arrivals: LinkedHashMap<Arc<str>, Instant>,
}

impl Repetitions {
    /// Records a call if it is a retry, and evicts the retries whose receipts may have expired.
    pub(super) fn on_arrival(&mut self, header: &Header, now: Instant) {
        if header.attempt == Attempt::Repeated {
            self.arrivals.insert(header.id.clone(), now);
        }
        while self.arrivals.front().is_some_and(|(_, arrived)| now.duration_since(*arrived) > KEEP_RECEIPT) {
            self.arrivals.pop_front();
        }
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.arrivals.contains_key(id)
    }
}
