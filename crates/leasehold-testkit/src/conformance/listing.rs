//! Conformance cases for listing and pruning leases. A list is complete, is ordered, and agrees with reading
//! each lease.
//!
//! Pruning deletes the records of unused leases. A lease that is acquired again afterwards must still get a
//! higher fencing token. [`Subject::part`] is a release with options.
//!
//! The rules are listed in [`leasehold_core::store`].

use super::subject::Subject;
use crate::{fixtures::replica, steps::eventually};
use leasehold_core::{LeaseState, Note, ReleaseOptions, StoreErrorKind};
use std::time::Duration;

pub(super) async fn a_list_is_ordered_and_complete(s: Subject) {
    assert_eq!(s.store.list("").await.expect("list"), []);
    let held = s.win("c held", "a").await.claim;
    let released = s.win("a released", "a").await.claim;
    s.release(&released).await;
    let reserved = s.win("b reserved", "a").await.claim;
    s.part(
        &reserved,
        &ReleaseOptions { successor: Some((replica("h"), s.ttl)), ..ReleaseOptions::default() },
    )
    .await;

    let listed = s.other.list("").await.expect("list");
    let listed: Vec<_> = listed.into_iter().map(|record| record.expect("sound")).collect();
    let names: Vec<_> = listed.iter().map(|record| record.name.as_str()).collect();
    assert_eq!(names, ["a released", "b reserved", "c held"]);
    assert_eq!(listed[0].state, LeaseState::Vacant);
    assert!(matches!(&listed[1].state, LeaseState::Reserved { successor, .. } if *successor == replica("h")));
    assert_eq!(listed[2].claim(), Some(&held));
    for record in &listed {
        assert!(s.record(record.name.as_str()).await.same_standing(record));
    }
}

/// Pruning must keep a lease that is held, is reserved or has a note.
pub(super) async fn rule_02_leases_that_nobody_uses_go_and_no_fence_comes_again(s: Subject) {
    let prunable = s.win("order 1", "a").await.claim;
    s.release(&prunable).await;
    s.win("held", "a").await;
    let with_successor =
        ReleaseOptions { successor: Some((replica("h"), s.ttl)), ..ReleaseOptions::default() };
    let with_note = |fence| ReleaseOptions {
        note: Some(Note::new(fence, &b"state"[..]).expect("short enough")),
        ..ReleaseOptions::default()
    };
    let reserved = s.win("reserved", "a").await.claim;
    s.part(&reserved, &with_successor).await;
    let noted = s.win("noted", "a").await.claim;
    s.part(&noted, &with_note(noted.fence)).await;
    // The store's clock counts in milliseconds, so a few must pass for the released lease to have an age.
    s.pass(Duration::from_millis(5)).await;

    match s.other.prune(Duration::from_hours(1)).await {
        Ok(pruned) => {
            assert_eq!(pruned, []);
            // A store with an inexact clock keeps unused leases for longer than a test can wait. Pruning is
            // therefore required only of stores that can lose writes in a failover, since those already rely
            // on their clock for fencing tokens.
            let must_prune = s.store.capabilities().failover_may_lose;
            eventually("what nobody uses goes", async || {
                let pruned = s.other.prune(Duration::ZERO).await.expect("prune");
                assert!(pruned.iter().all(|name| *name == prunable.name), "{pruned:?}");
                !pruned.is_empty() || !must_prune
            })
            .await;
        }
        // A store that takes its fencing tokens from a counter refuses to prune.
        Err(refused) => {
            assert!(matches!(refused.kind(), StoreErrorKind::Config(_)), "{refused}");
            assert!(!s.store.capabilities().failover_may_lose);
        }
    }
    let listed = s.store.list("").await.expect("list").into_iter().flatten();
    let names: Vec<_> =
        listed.map(|record| record.name.to_string()).filter(|name| *name != "order 1").collect();
    assert_eq!(names, ["held", "noted", "reserved"]);
    assert!(s.win("order 1", "b").await.claim.fence > prunable.fence);
}
