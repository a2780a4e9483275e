//! Fences over everything that Redis can forget: invariant I2.

use crate::common::{clock_passes, fresh, open, release, renew, win};
use leasehold_core::Renew;

const KEY: &str = "leasehold:{job}:lease";

/// As from a copy of that key, or by a hand that removes it: the holder is told, and whoever comes next is above all terms.
///
/// Decision 0023: that is also true for a process that knows nothing of the terms that the server has lost.
#[tokio::test]
async fn a_lease_that_is_lost_or_set_back_under_its_holder_is_over_and_its_fences_go_on_rising() {
    let (server, store) = fresh().await;
    release(&store, &win(&store, "job").await.claim).await;
    let copy = server.cli(&["GET", KEY]).text();
    for damage in [&["SET", KEY, &copy][..], &["DEL", KEY], &["FLUSHALL"]] {
        for asker in [&store, &open(&server.url()).await] {
            let lost = win(&store, "job").await.claim;
            server.cli(damage);
            assert!(matches!(renew(&store, &lost).await, Renew::NotHolder(_)), "{damage:?}");
            clock_passes(&server, lost.fence).await;
            let next = win(asker, "job").await.claim;
            assert!(next.fence > lost.fence, "{damage:?}: {next} after {lost}");
            release(asker, &next).await;
        }
    }
}
