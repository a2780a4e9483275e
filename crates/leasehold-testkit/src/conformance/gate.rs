//! Conformance cases for gates. A gate is a lock on a resource, at which the store refuses stale fencing
//! tokens on the resource's behalf.
//!
//! The gate stores the highest token (*fence*) that it has accepted, called the *mark*.
//!
//! - `admit` rejects a token below the mark, and otherwise raises the mark to that token.
//! - `hold_gate` also locks the gate until the returned guard is dropped.
//! - `share_gate` is like `hold_gate`, but callers with the same token can hold the gate together.
//!
//! Invariants such as I1 are listed in `docs/invariants.md`.

use super::subject::{Subject, fence, resource};
use crate::{fixtures::lease, stepper::Stepper};
use leasehold_core::{
    AcquireRequest, Admit, Fence, GateGuard, LeaseName, ResourceName, SharedStore, Stale, StoreErrorKind,
};
use std::time::Duration;

/// How long a request must stay unanswered to count as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(150);

/// A gate gives the guarantee of a fenced resource: it refuses tokens below the highest accepted one (I1).
pub(super) async fn a_gate_never_accepts_less_than_it_accepted_before(s: Subject) {
    let [old, new] = two_terms(&s, "feed").await;
    let admit =
        async |store: &SharedStore, token| store.admit(&resource("file"), &lease("feed"), token).await;
    assert_eq!(admit(&s.store, old).await, Admit::Accepted);
    assert_eq!(admit(&s.other, old).await, Admit::Accepted, "an equal one is the same term");
    assert_eq!(admit(&s.other, new).await, Admit::Accepted);
    for store in [&s.store, &s.other] {
        assert_eq!(admit(store, old).await, Admit::Stale(Stale { presented: old, highest: new }));
    }
    assert_eq!(admit(&s.store, new).await, Admit::Accepted, "a refusal moves nothing");
}

pub(super) async fn a_gate_belongs_to_a_pair_of_resource_and_lease(s: Subject) {
    let [old, new] = two_terms(&s, "feed").await;
    let [other_lease_token, _] = two_terms(&s, "feed/").await;
    let admit = async |file: &str, lease_name: &str, token| {
        s.store.admit(&resource(file), &lease(lease_name), token).await
    };
    assert_eq!(admit("file", "feed", new).await, Admit::Accepted);
    // These gates have similar names, but none has seen the higher token.
    for (file, lease_name, token) in [
        ("file ", "feed", old),
        ("fil", "feed", old),
        ("'%_*", "feed", old),
        ("file", "feed/", other_lease_token),
    ] {
        assert_eq!(admit(file, lease_name, token).await, Admit::Accepted, "{file:?} of {lease_name:?}");
    }
    assert_ne!(admit("file", "feed", old).await, Admit::Accepted);
}

/// If a gate accepted a token that is far too high, it would refuse all real holders from then on.
pub(super) async fn a_fence_that_was_never_issued_leaves_no_mark(s: Subject) {
    let file = resource("file");
    let feed = lease("feed");
    let refused = s.store.admit(&file, &feed, Fence::FIRST).await;
    assert!(
        matches!(&refused, Admit::Refused(e) if matches!(e.kind(), StoreErrorKind::NeverIssued { .. })),
        "the lease was never held: {refused:?}"
    );
    let [_, new] = two_terms(&s, "feed").await;
    for unissued in [fence(new.get() + 1), Fence::MAX] {
        let refused = s.store.admit(&file, &feed, unissued).await;
        assert!(matches!(refused, Admit::Refused(_)), "{refused:?}");
        match s.store.hold_gate(&file, &feed, unissued).await {
            Err(Admit::Refused(_)) => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(s.store.admit(&file, &feed, new).await, Admit::Accepted);
}

pub(super) async fn a_held_gate_keeps_the_others_out_until_its_guard_is_dropped(s: Subject) {
    let [old, new] = two_terms(&s, "feed").await;
    let file = resource("file");
    let feed = lease("feed");
    let guard = s.store.hold_gate(&file, &feed, old).await.expect("a free gate");
    // The waiter uses the other handle, as another process would.
    let mut waiting = std::pin::pin!(s.other.hold_gate(&file, &feed, new));
    assert_blocked(&mut waiting).await;
    // The gates of other pairs are open.
    assert_open(&s, &resource("other"), &feed, new).await;
    let [_, other_lease_token] = two_terms(&s, "other duty").await;
    assert_open(&s, &file, &lease("other duty"), other_lease_token).await;
    // The present holder may write meanwhile.
    assert_eq!(s.store.admit(&file, &feed, old).await, Admit::Accepted);
    drop(guard);
    let next = tokio::time::timeout(s.patience, waiting).await.expect("the gate opened");
    drop(next.expect("a higher fence"));
}

pub(super) async fn whoever_waited_too_long_at_a_gate_is_stale(s: Subject) {
    let [old, new] = two_terms(&s, "feed").await;
    let file = resource("file");
    let feed = lease("feed");
    let guard = s.store.hold_gate(&file, &feed, old).await.expect("a free gate");
    let mut waiting = std::pin::pin!(s.other.hold_gate(&file, &feed, old));
    assert_blocked(&mut waiting).await;
    // The higher token is accepted while the old one waits.
    assert_eq!(s.store.admit(&file, &feed, new).await, Admit::Accepted);
    drop(guard);
    let late = tokio::time::timeout(s.patience, waiting).await.expect("an answer");
    match late {
        Err(Admit::Stale(stale)) => assert_eq!(stale, Stale { presented: old, highest: new }),
        other => panic!("the gate let an old fence in: {other:?}"),
    }
}

pub(super) async fn giving_up_at_a_gate_lets_the_next_one_in(s: Subject) {
    let [old, new] = two_terms(&s, "feed").await;
    let file = resource("file");
    let feed = lease("feed");
    let guard = s.store.hold_gate(&file, &feed, old).await.expect("a free gate");
    assert!(Stepper::allowing(1).run(s.other.hold_gate(&file, &feed, old)).await.is_none(), "it is held");
    // This request is dropped later, when it is already waiting for the gate.
    assert_blocked(&mut std::pin::pin!(s.other.hold_gate(&file, &feed, old))).await;
    drop(guard);
    let next = tokio::time::timeout(s.patience, s.other.hold_gate(&file, &feed, new)).await;
    drop(next.expect("nobody is left in the queue").expect("the highest fence"));
}

pub(super) async fn a_shared_gate_opens_for_a_higher_fence_when_all_have_left(s: Subject) {
    let [old, new] = two_terms(&s, "feed").await;
    let file = resource("file");
    let feed = lease("feed");
    let first = s.store.share_gate(&file, &feed, old).await.expect("a free gate");
    // `highest` tells a holder of a higher token that waits. A guard without it comes from the default
    // implementation, which admits one caller at a time.
    let highest_rx = first.highest();
    let mut guards = vec![first];
    if highest_rx.is_some() {
        for store in [&s.other, &s.store, &s.other] {
            let joined = tokio::time::timeout(s.patience, store.share_gate(&file, &feed, old)).await;
            guards.push(joined.expect("the same fence does not wait").expect("the same fence"));
        }
    }
    let mut waiting = std::pin::pin!(s.other.share_gate(&file, &feed, new));
    if let Some(mut highest_rx) = highest_rx {
        // Drive the waiting request until the holder learns of its token.
        tokio::select! {
            seen = highest_rx.wait_for(|token| *token == new) => drop(seen.expect("its holder is told")),
            answer = &mut waiting => panic!("the gate was held: {answer:?}"),
        }
        let late = s.store.share_gate(&file, &feed, old).await;
        assert!(matches!(late, Err(Admit::Stale(_))), "nobody joins while a higher fence waits: {late:?}");
    }
    for guard in guards {
        assert_blocked(&mut waiting).await;
        drop(guard);
    }
    let next = tokio::time::timeout(s.patience, waiting).await.expect("the gate opened");
    drop(next.expect("a higher fence"));
}

/// Asserts that the gate can be locked with `token`, and unlocks it again.
async fn assert_open(s: &Subject, file: &ResourceName, lease_name: &LeaseName, token: Fence) {
    let request = s.other.hold_gate(file, lease_name, token);
    drop(tokio::time::timeout(s.patience, request).await.expect("an open gate").expect("its gate"));
}

/// Asserts that a request for a held gate is still pending after [`BLOCKED_AFTER`].
async fn assert_blocked(waiting: impl Future<Output = Result<GateGuard, Admit>>) {
    if let Ok(answer) = tokio::time::timeout(BLOCKED_AFTER, waiting).await {
        panic!("the gate was held: {answer:?}");
    }
}

/// Acquires a lease twice, and returns the two fencing tokens in ascending order.
async fn two_terms(s: &Subject, name: &str) -> [Fence; 2] {
    let first = s.win(name, "a").await.claim;
    s.release(&first).await;
    // Leave an arbitrary gap between the tokens, since they need not be consecutive.
    let floor = Some(fence(first.fence.get() + 3));
    let second = super::won(s.store.acquire(&AcquireRequest { floor, ..s.request(name, "b") }).await).claim;
    [first.fence, second.fence]
}
