//! Conformance cases for acquiring a lease. Acquisition is atomic (rule 1), the counter of fencing tokens
//! outlives each term (rule 2), and a repeated attempt gets the same answer (rule 4).
//!
//! A *fence* is a fencing token. The *floor* of a request is the highest token that its sender has seen, and
//! the store must issue a higher one. An *attempt* is identified by a random id, which retries keep.
//!
//! The rules are listed in [`leasehold_core::store`], and invariants such as I2 in `docs/invariants.md`.

use super::subject::{Subject, expect_held, fence};
use crate::fixtures::{lease, replica, won};
use leasehold_core::{
    Acquire, AcquireRequest, BootClock, Claim, Clock, Force, LeaseState, Note, Predecessor, ReleaseOptions,
    Renew, Renewal, StoreErrorKind, TraceContext,
};

pub(super) async fn rule_01_a_free_lease_is_granted_with_a_fence(s: Subject) {
    let request = AcquireRequest { trace: trace(1), ..s.request("feed", "a") };
    let granted = won(s.store.acquire(&request).await);
    let fence = granted.claim.fence;
    assert_eq!(granted.claim, request.granted(fence));
    assert_eq!(granted.predecessor, Predecessor::None);
    assert_eq!(granted.inherited, None);
    assert!(!granted.remaining.is_zero() && granted.remaining <= s.ttl, "{:?}", granted.remaining);
    let record = s.record("feed").await;
    assert_eq!((record.claim(), record.counter), (Some(&granted.claim), Some(fence)));
    let LeaseState::Held { held_for, crash_witness, .. } = record.state else { panic!("{record:?}") };
    assert!(held_for <= s.ttl && !crash_witness, "{held_for:?}");

    let held = expect_held(s.other.acquire(&s.request("feed", "b")).await);
    assert_eq!((held.by, held.fence, held.reserved), (replica("a"), fence, false));
    assert!(!held.remaining.is_zero() && held.remaining <= s.ttl, "{:?}", held.remaining);
}

/// Tokens increase (I2) and only one term is alive (I3), even when requests race through two handles.
pub(super) async fn rule_01_of_many_requests_at_once_exactly_one_is_granted(s: Subject) {
    let mut previous_winner: Option<Claim> = None;
    for round in 0..8 {
        let requests = (0..16).map(|n| {
            let store = if n % 2 == 0 { s.store.clone() } else { s.other.clone() };
            let request = s.request("feed", &format!("replica {n}"));
            tokio::spawn(async move { store.acquire(&request).await })
        });
        let mut winner = None;
        let mut losers = Vec::new();
        for answer in futures_util::future::join_all(requests).await {
            match answer.expect("acquire does not panic") {
                Acquire::Granted(granted) => {
                    assert!(winner.is_none(), "two winners");
                    winner = Some(granted.claim);
                }
                Acquire::Held(held) => losers.push(held),
                failed => panic!("neither granted nor held: {failed:?}"),
            }
        }
        let winner = winner.unwrap_or_else(|| panic!("round {round} had no winner"));
        for held in losers {
            assert_eq!((held.by, held.fence), (winner.replica.clone(), winner.fence));
        }
        assert!(previous_winner.is_none_or(|previous| winner.fence > previous.fence), "I2");
        s.release(&winner).await;
        previous_winner = Some(winner);
    }
}

/// Tokens increase even after a loss of data (I2), because a candidate sends the highest token that it has
/// seen.
pub(super) async fn rule_01_the_floor_repairs_a_lost_counter(s: Subject) {
    let request = AcquireRequest { floor: Some(fence(41)), ..s.request("feed", "a") };
    let granted = won(s.store.acquire(&request).await);
    assert!(granted.claim.fence > fence(41));
    s.release(&granted.claim).await;
    assert!(s.win("feed", "b").await.claim.fence > granted.claim.fence, "the repair is remembered");
}

pub(super) async fn rule_01_an_old_floor_changes_nothing(s: Subject) {
    let request = AcquireRequest { floor: Some(fence(7)), ..s.request("feed", "a") };
    let first = won(s.store.acquire(&request).await).claim;
    s.release(&first).await;
    let request = AcquireRequest { floor: Some(fence(3)), ..s.request("feed", "b") };
    let second = won(s.store.acquire(&request).await).claim.fence;
    assert!(second > first.fence);
    // The floor of a request that finds the lease held does not move the counter either.
    let request = AcquireRequest { floor: Some(fence(second.get() + 1_000)), ..s.request("feed", "c") };
    assert_eq!(expect_held(s.store.acquire(&request).await).fence, second);
    assert_eq!(s.record("feed").await.counter, Some(second));
}

/// Each term has a higher token than the previous one, however that ended (I2).
pub(super) async fn rule_02_the_counter_outlives_release_expiry_and_force(s: Subject) {
    let released = s.win("feed", "a").await.claim;
    s.release(&released).await;
    let expired = s.win_and_expire("feed", "b").await.claim;
    let forced = s.win("feed", "c").await.claim;
    let answer = s.other.force_release(&lease("feed"), &replica("ops"), "test").await;
    assert!(matches!(answer, Force::Forced { fence, .. } if fence == forced.fence), "{answer:?}");
    assert_eq!(s.record("feed").await.counter, Some(forced.fence), "a vacant lease remembers its counter");
    let last = s.win("feed", "d").await.claim;
    let fences = [released.fence, expired.fence, forced.fence, last.fence];
    assert!(fences.is_sorted_by(|a, b| a < b), "{fences:?}");
}

pub(super) async fn rule_02_renewing_and_repeating_do_not_move_the_counter(s: Subject) {
    let request = s.request("feed", "a");
    let claim = won(s.store.acquire(&request).await).claim;
    for _ in 0..5 {
        let renewal = Renewal { claim: claim.clone(), ttl: s.ttl };
        let answers = s.store.renew(&[renewal]).await;
        assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");
        assert_eq!(won(s.other.acquire(&request).await).claim, claim);
    }
    assert_eq!(s.record("feed").await.counter, Some(claim.fence));
}

/// If the reply to an attempt was lost, the repeated request must recognise its own claim.
pub(super) async fn rule_04_a_repeated_attempt_gets_the_same_answer_and_more_time(s: Subject) {
    // Release a first term with a note, which the repeated answer must carry too.
    let first = s.win("feed", "a").await.claim;
    let note = Note::new(first.fence, *b"left").expect("small");
    let options = ReleaseOptions { note: Some(note.clone()), trace: trace(2), ..ReleaseOptions::default() };
    s.part(&first, &options).await;

    let request = AcquireRequest { trace: trace(3), ..s.request("feed", "b") };
    let answer = won(s.store.acquire(&request).await);
    s.age().await;
    let requested_at = BootClock.now();
    let retried = won(s.other.acquire(&request).await);
    assert_eq!(retried.claim, answer.claim, "the same fence, not a second one");
    assert_eq!((&retried.predecessor, &retried.inherited), (&answer.predecessor, &Some(note)));
    s.assert_renewed(&answer.claim, requested_at).await;
    s.age().await;
    assert_eq!(s.record("feed").await.claim(), Some(&answer.claim), "extended as by a renewal");
}

/// A duplicate request can arrive after its term has ended. Granting it would create a claim that no replica
/// knows of (I7).
pub(super) async fn rule_04_an_attempt_is_spent_when_its_term_has_ended(s: Subject) {
    let assert_spent = |answer: Acquire| match answer {
        Acquire::Refused(error) => assert_eq!(*error.kind(), StoreErrorKind::SpentAttempt, "{error}"),
        other => panic!("an attempt that is over was answered {other:?}"),
    };
    let released = s.request("released", "a");
    s.release(&won(s.store.acquire(&released).await).claim).await;
    let forced = s.request("forced", "a");
    let _ = won(s.store.acquire(&forced).await);
    let operator = replica("operator");
    assert!(matches!(s.store.force_release(&forced.name, &operator, "stuck").await, Force::Forced { .. }));
    let expired = s.short_request("expired", "a");
    let _ = won(s.store.acquire(&expired).await);
    s.expire("expired").await;
    for duplicate in [&released, &forced, &expired] {
        let before = s.record(duplicate.name.as_str()).await;
        assert_spent(s.store.acquire(duplicate).await);
        assert_spent(s.other.acquire(duplicate).await);
        assert!(s.record(duplicate.name.as_str()).await.same_standing(&before), "nothing has changed");
        // A new attempt of the same replica is granted.
        let next = won(s.store.acquire(&s.request(duplicate.name.as_str(), "a")).await);
        assert!(Some(next.claim.fence) > before.counter);
        s.release(&next.claim).await;
        // The old attempt is still refused one whole term later.
        assert_spent(s.store.acquire(duplicate).await);
    }
}

/// Only the same attempt can acquire a held lease again. The same replica ID is not enough.
pub(super) async fn rule_04_another_attempt_of_the_same_replica_is_another_candidate(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    let held = expect_held(s.store.acquire(&s.request("feed", "a")).await);
    assert_eq!((held.by, held.fence), (replica("a"), claim.fence));
    assert_eq!(s.record("feed").await.claim(), Some(&claim));
}

/// Returns a valid trace context that is distinct for each `n`.
pub(super) fn trace(n: u8) -> TraceContext {
    let trace = TraceContext::parse(&format!("00-4bf92f3577b34da6a3ce929d0e0e47{n:02x}-00f067aa0ba902b7-01"));
    assert_ne!(trace, TraceContext::NONE);
    trace
}
