//! Shuts down a [`Node`] once all of its work has finished.
//!
//! The shutdown releases leases that an unanswered request may have acquired, and repeats unconfirmed
//! releases. That is worth a few seconds, because other replicas would otherwise wait for up to a ttl. It is
//! cut short if the store does not answer at all.

use leasehold::{LeaseName, Node, SharedStore};
use leasehold_core::Retry;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long the node may spend releasing leases during shutdown.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The shutdown is abandoned when the store has not answered for this long. This leaves the node enough time
/// to look up whether an unanswered request has acquired a lease.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before each probe. A normal shutdown is over before the first.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Shuts the node down, but gives up if its store stops answering. The store is probed by reading the lease
/// `name`. `open_duration` is how long the store took to open: if it was slow, both timeouts are extended.
pub(crate) async fn close(node: &Node, name: &LeaseName, open_duration: Duration) {
    // A slow store gets one more request timeout to finish. The silence limit grows by only a fraction of
    // that, so that an unresponsive store is still abandoned early. For example, a request timeout of 6 s
    // raises the shutdown timeout from 3 s to 9 s, and the silence limit from 0.5 s to 2.5 s.
    let extra = if open_duration > CLOSE_TIMEOUT { node.store().time_limit() } else { Duration::ZERO };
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
    use leasehold::MemoryStore;
    use leasehold_core::{StoreErrorKind, Verb};
    use leasehold_testkit::faults::{Fault, FaultyStore};
    use std::sync::Arc;

    async fn time_to_give_up(fault: Option<Fault>) -> Option<Duration> {
        let (store, faults) = FaultyStore::new(Arc::new(MemoryStore::default()));
        if let Some(fault) = fault {
            faults.always(Verb::Inspect, fault);
        }
        let (store, name): (SharedStore, _) = (store, LeaseName::new("job").unwrap());
        let start = Instant::now();
        let result =
            tokio::time::timeout(Duration::from_secs(60), wait_for_silence(&store, &name, SILENCE_TIMEOUT))
                .await;
        result.ok().map(|()| start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_only_on_unresponsive_store() {
        assert_eq!(time_to_give_up(None).await, None);
        assert_eq!(time_to_give_up(Some(Fault::Error(StoreErrorKind::Denied))).await, None);
        for silent in [Fault::Hang, Fault::Error(StoreErrorKind::Unreachable)] {
            let after = time_to_give_up(Some(silent)).await.unwrap();
            assert!(after >= SILENCE_TIMEOUT && after < SILENCE_TIMEOUT + PROBE_INTERVAL * 2, "{after:?}");
        }
    }
}
