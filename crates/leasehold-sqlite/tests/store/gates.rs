//! Gates over processes.

use crate::support::{PATIENCE, Part, fresh, release, request, won};
use leasehold_core::{Admit, FenceChecks, LeaseStore, ResourceName};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_gate_opens_when_its_holder_is_killed() {
    let (_dir, path, store) = fresh().await;
    let old = won(store.acquire(&request("feed", "a")).await).claim;
    release(&store, &old).await;
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    let file = ResourceName::new("file").unwrap();
    let mut part = Part::start("gate", &path, &claim.fence.to_string());
    assert_eq!(part.says().await, "held");
    let mut waiting = std::pin::pin!(store.hold_gate(&file, &claim.name, claim.fence));
    let early = tokio::time::timeout(Duration::from_millis(100), &mut waiting).await;
    assert!(early.is_err(), "somebody holds it: {early:?}");
    part.kill();
    let _held =
        tokio::time::timeout(PATIENCE, waiting).await.expect("the gate opened").expect("a high fence");
    // Being stale does not even queue.
    let refused = store.hold_gate(&file, &old.name, old.fence).await;
    assert!(matches!(refused, Err(Admit::Stale(_))), "{refused:?}");
}
