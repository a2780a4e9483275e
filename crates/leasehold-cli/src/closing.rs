//! Shuts down a node that runs no more work.
//!
//! The shutdown releases leases that an unanswered request may have acquired, and repeats unconfirmed
//! releases. That is worth some seconds, because other replicas would wait for up to a ttl. It is cut short
//! if the store does not answer at all.

use leasehold::{LeaseName, Node, SharedStore, store::Retry};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long the node may take for those releases.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The shutdown is abandoned when the store has not answered for this long. This leaves the node enough time
/// to look up whether an unanswered request has acquired a lease.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before each probe. A normal shutdown is over before the first.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Shuts the node down, but gives up if its store stops answering. The store is probed by reading the lease
/// `name`. `opened_in` is how long the store took to open: if it was slow, both timeouts are extended.
pub(crate) async fn close(node: &Node, name: &LeaseName, opened_in: Duration) {
    let extra = if opened_in > CLOSE_TIMEOUT { node.store().time_limit() } else { Duration::ZERO };
    tokio::select! {
        biased;
        _ = node.shutdown(CLOSE_TIMEOUT + extra) => {}
        () = wait_for_silence(node.store(), name, SILENCE_TIMEOUT + extra / 3) => {}
    }
}

/// Completes when the store has not answered for `limit`.
async fn wait_for_silence(store: &SharedStore, name: &LeaseName, limit: Duration) {
    let mut last_answer = Instant::now();
    loop {
        sleep(PROBE_INTERVAL).await;
        let deadline = last_answer + limit;
        match timeout_at(deadline, store.inspect(name)).await {
            Ok(Ok(_)) => last_answer = Instant::now(),
            // An error that is not transient, such as a denial, also shows that the store is reachable.
            Ok(Err(error)) if error.retry() != Retry::Soon => last_answer = Instant::now(),
            // After a transient error, keep probing until the deadline.
            Ok(Err(_)) if Instant::now() < deadline => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold::{
        MemoryStore,
        store::{StoreErrorKind, Verb},
    };
    use leasehold_testkit::faults::{Fault, FaultyStore};
    use std::sync::Arc;

    async fn ends_after(fault: Option<Fault>) -> Option<Duration> {
        let (store, faults) = FaultyStore::new(Arc::new(MemoryStore::default()));
        if let Some(fault) = fault {
            faults.always(Verb::Inspect, fault);
        }
        let (store, name): (SharedStore, _) = (store, LeaseName::new("job").unwrap());
        let begun = Instant::now();
        let ended =
            tokio::time::timeout(Duration::from_secs(60), wait_for_silence(&store, &name, SILENCE_TIMEOUT))
                .await;
        ended.ok().map(|()| begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_answers_is_waited_for_and_a_silent_one_is_not() {
        assert_eq!(ends_after(None).await, None);
        assert_eq!(ends_after(Some(Fault::Error(StoreErrorKind::Denied))).await, None);
        for silent in [Fault::Hang, Fault::Error(StoreErrorKind::Unreachable)] {
            let after = ends_after(Some(silent)).await.unwrap();
            assert!(after >= SILENCE_TIMEOUT && after < SILENCE_TIMEOUT + PROBE_INTERVAL * 2, "{after:?}");
        }
    }
}
