//! Conformance cases for shared terms, in which several holders have one fencing token and one ttl. Support
//! for them is optional.
//!
//! These holders, the *sharers*, are like the readers of a read-write lock, and a *writer* is an exclusive
//! holder. A *seat* is a sharer's entry in the lease's record. Once the record is full, further sharers join
//! without a seat.
//!
//! Invariants such as I29 are listed in `docs/invariants.md`.

use super::subject::{Subject, expect_held, fence};
use crate::{
    fixtures::{lease, replica, won},
    steps::{refused, until},
};
use futures_util::future::join_all;
use leasehold_core::{
    Acquire, AcquireRequest, BootClock, Claim, Clock, EndReason, Force, LeaseState, Note, Release,
    ReleaseOptions, Renew, Renewal, Scope, SharedStore, StoreErrorKind, WorkEnd,
    store::{ShareMode, Sharers},
};
use std::time::Duration;

/// The lease that the cases share.
const NAME: &str = "repo";

/// Returns whether the store supports shared holds. The probe has a ttl that every store refuses, so that
/// nothing is written.
pub(super) async fn is_supported(s: &Subject) -> bool {
    let answer = share(&s.store, &shared_request("a", Duration::ZERO)).await;
    !matches!(refused(answer), StoreErrorKind::Config(problem) if problem.contains("shared holds"))
}

/// Builds a request for a shared hold on [`NAME`].
fn shared_request(replica_id: &str, ttl: Duration) -> AcquireRequest {
    let request = crate::steps::request(NAME, replica_id);
    AcquireRequest { attempt: request.attempt.into_shared(), ttl, ..request }
}

async fn share(store: &SharedStore, request: &AcquireRequest) -> Acquire {
    store.share(request, ShareMode::JoinOrBegin).await
}

/// Joins the shared term, or begins one if the lease is vacant. Panics unless the request is granted.
async fn join(store: &SharedStore, replica_id: &str, ttl: Duration) -> Claim {
    won(share(store, &shared_request(replica_id, ttl)).await).claim
}

/// Renews a claim. Returns `false` if the claim has ended.
async fn try_renew(store: &SharedStore, claim: &Claim, ttl: Duration) -> bool {
    match &store.renew(&[Renewal { claim: claim.clone(), ttl }]).await[..] {
        [Renew::Renewed { remaining }] if *remaining <= ttl => true,
        [Renew::NotHolder(_)] => false,
        answers => panic!("{answers:?}"),
    }
}

/// Reads the sharers through the second handle. Panics unless the lease has a shared term.
async fn sharers(s: &Subject) -> Sharers {
    s.other.sharers(&lease(NAME)).await.expect("a readable lease").expect("a shared term")
}

/// Asserts that an exclusive request finds the lease held by the term of `sharer`.
async fn assert_excludes_writers(s: &Subject, sharer: &Claim) {
    let held = expect_held(s.other.acquire(&s.request(NAME, "writer")).await);
    assert_eq!((held.by.as_str(), held.fence), ("(shared)", sharer.fence), "I29");
}

pub(super) async fn sharers_have_one_token_between_those_of_two_writers(s: Subject) {
    let before = s.win(NAME, "writer").await.claim;
    assert_eq!(expect_held(share(&s.other, &shared_request("a", s.ttl)).await).fence, before.fence);
    s.release(&before).await;
    let a = join(&s.store, "a", s.ttl).await;
    let b = join(&s.other, "b", s.ttl).await;
    assert!(before.fence < a.fence && a.fence == b.fence, "I2");
    assert_eq!(sharers(&s).await.seats, [replica("a"), replica("b")]);
    for claim in [&a, &b] {
        assert_excludes_writers(&s, claim).await;
        s.release(claim).await;
    }
    let after = s.win(NAME, "writer").await;
    assert!(after.claim.fence > a.fence, "I2");
    assert_eq!(after.predecessor.end_reason(), EndReason::Released);
    assert_eq!(expect_held(share(&s.other, &shared_request("c", s.ttl)).await).fence, after.claim.fence);
}

pub(super) async fn sharers_that_come_and_go_at_once_are_all_counted(s: Subject) {
    let stores = || [&s.store, &s.other].into_iter().cycle();
    let claims = join_all(stores().take(8).map(|store| join(store, "a", s.ttl))).await;
    assert!(claims.iter().all(|claim| claim.fence == claims[0].fence), "{claims:?}");
    assert_eq!(sharers(&s).await.seats.len(), 8);
    let renew_and_leave = async |(store, claim): (&SharedStore, &Claim)| {
        assert!(try_renew(store, claim, s.ttl).await);
        assert_eq!(store.release(claim, &ReleaseOptions::default()).await, Release::Released);
    };
    join_all(stores().zip(&claims).map(renew_and_leave)).await;
    assert_eq!(s.record(NAME).await.state, LeaseState::Vacant);
}

/// The requests of a sharer that write the record of the lease.
enum Write {
    Join,
    RepeatedJoin,
    Renewal,
    Leave,
}

pub(super) async fn sharers_give_the_term_its_longest_ttl_with_every_write(s: Subject) {
    let first = join(&s.store, "a", s.ttl / 2).await;
    let mut requested_at = BootClock.now();
    let longest = join(&s.other, "b", s.ttl).await;
    let term = s.record(NAME).await.claim().expect("a holder").clone();
    s.assert_renewed(&term, requested_at).await;
    let short = shared_request("c", s.short_ttl);
    for write in [Write::Join, Write::RepeatedJoin, Write::Renewal, Write::Leave] {
        s.age().await;
        requested_at = BootClock.now();
        match write {
            Write::Join | Write::RepeatedJoin => {
                assert!(won(share(&s.other, &short).await).remaining <= short.ttl);
            }
            Write::Renewal => assert!(try_renew(&s.store, &first, s.short_ttl).await),
            Write::Leave => s.release(&short.granted(first.fence)).await,
        }
        s.assert_renewed(&term, requested_at).await;
    }
    s.release(&longest).await;
    assert_eq!(sharers(&s).await.ttl, (s.ttl / 2).max(s.short_ttl), "the ttl has left with its sharer");
}

pub(super) async fn sharers_may_repeat_a_join_and_a_release(s: Subject) {
    let first = shared_request("a", s.ttl);
    let a = won(share(&s.store, &first).await).claim;
    let b = join(&s.other, "b", s.ttl).await;
    assert_eq!(won(share(&s.store, &first).await).claim, a);
    s.release(&a).await;
    assert!(matches!(s.other.release(&a, &ReleaseOptions::default()).await, Release::NotHolder(_)));
    assert_eq!(sharers(&s).await.seats, [replica("b")]);
    s.release(&b).await;
    assert_eq!(refused(share(&s.store, &first).await), StoreErrorKind::SpentAttempt);
}

pub(super) async fn sharers_need_their_seat_and_their_token(s: Subject) {
    let a = join(&s.store, "a", s.ttl).await;
    let never_joined = shared_request("b", s.ttl).granted(a.fence);
    let other_term = Claim { fence: fence(a.fence.get() + 1), ..a.clone() };
    let whole_term = s.record(NAME).await.claim().expect("a holder").clone();
    for claim in [&never_joined, &other_term, &whole_term] {
        assert!(matches!(s.store.release(claim, &ReleaseOptions::default()).await, Release::NotHolder(_)));
    }
    // Interleave the three invalid claims with two valid ones, `exclusive` and `a`, which must be renewed.
    let exclusive = s.win("feed", "a").await.claim;
    let batch =
        [never_joined, exclusive, other_term, a, whole_term].map(|claim| Renewal { claim, ttl: s.ttl });
    let answers = s.store.renew(&batch).await;
    let rejected: Vec<_> = answers.iter().map(|answer| matches!(answer, Renew::NotHolder(_))).collect();
    assert_eq!(rejected, [true, false, true, false, true], "{answers:?}");
    assert!(matches!(answers[..], [_, Renew::Renewed { .. }, _, Renew::Renewed { .. }, _]), "{answers:?}");
}

pub(super) async fn sharers_lose_their_seats_by_expiry_and_by_force(s: Subject) {
    let crashed = join(&s.store, "a", s.short_ttl).await;
    s.expire(NAME).await;
    assert!(!try_renew(&s.store, &crashed, s.ttl).await);
    let next = won(share(&s.other, &shared_request("b", s.ttl)).await);
    assert!(next.claim.fence > crashed.fence, "I2");
    assert_eq!(
        (next.predecessor.end_reason(), next.predecessor.work()),
        (EndReason::Expired, WorkEnd::Unknown)
    );
    let joined = join(&s.store, "c", s.ttl).await;
    assert_eq!(sharers(&s).await.seats, [replica("b"), replica("c")]);

    let forced = s.other.force_release(&lease(NAME), &replica("ops"), "test").await;
    assert!(matches!(forced, Force::Forced { .. }), "{forced:?}");
    let writer = won(s.other.acquire(&s.request(NAME, "writer")).await).claim;
    for claim in [&joined, &next.claim] {
        assert!(!try_renew(&s.store, claim, s.ttl).await);
        assert!(matches!(s.store.release(claim, &ReleaseOptions::default()).await, Release::NotHolder(_)));
    }
    assert_eq!(s.record(NAME).await.claim(), Some(&writer));
}

pub(super) async fn sharers_without_a_seat_keep_writers_out(s: Subject) {
    let mut seated = Vec::new();
    // Long replica ids fill the record quickly, so that no seat is left for the last sharer.
    for _ in 0..30 {
        seated.push(join(&s.store, &"r".repeat(100), s.ttl).await);
    }
    let unseated = join(&s.other, &"u".repeat(100), s.ttl).await;
    for claim in &seated {
        s.release(claim).await;
    }
    let term = sharers(&s).await;
    assert_eq!((term.fence, term.seats), (unseated.fence, Vec::new()));
    assert!(term.has_more);
    assert!(try_renew(&s.other, &unseated, s.ttl).await);
    s.release(&unseated).await;
    // The record does not count the sharers without a seat, so it cannot tell that the last one has left.
    assert_excludes_writers(&s, &unseated).await;
}

pub(super) async fn sharers_hand_on_the_note_and_the_failure_of_a_writer(s: Subject) {
    let writer = s.win(NAME, "writer").await.claim;
    let note = Note::new(writer.fence, *b"half done").ok();
    s.part(&writer, &ReleaseOptions { note: note.clone(), work: WorkEnd::Failed, ..Default::default() })
        .await;
    let a = won(share(&s.store, &shared_request("a", s.ttl)).await);
    let b = won(share(&s.other, &shared_request("b", s.ttl)).await);
    for granted in [a, b] {
        assert_eq!((granted.predecessor.work(), granted.inherited), (WorkEnd::Failed, None));
        assert!(try_renew(&s.other, &granted.claim, s.ttl).await);
        let note = Note::new(granted.claim.fence, *b"ignored").ok();
        s.part(&granted.claim, &ReleaseOptions { note, ..Default::default() }).await;
    }
    let next = s.win(NAME, "writer").await;
    assert_eq!((next.predecessor.work(), next.inherited), (WorkEnd::Failed, note), "I9");
}

/// A request must not join a shared term whose token is below the request's floor, the highest token that its
/// sender has seen.
pub(super) async fn sharers_do_not_join_an_outranked_term(s: Subject) {
    let a = join(&s.store, "a", s.ttl).await;
    let with_floor = |floor| AcquireRequest { floor: Some(floor), ..shared_request("b", s.ttl) };
    let b = won(share(&s.other, &with_floor(a.fence)).await).claim;
    let higher = fence(a.fence.get() + 1_000_000_000);
    assert_eq!(expect_held(share(&s.other, &with_floor(higher)).await).fence, a.fence);
    for claim in [&a, &b] {
        assert_excludes_writers(&s, claim).await;
        assert_eq!(s.store.release_above(claim, &ReleaseOptions::default(), higher).await, Release::Released);
    }
    assert!(join(&s.other, "c", s.ttl).await.fence > higher);
}

/// A sharer that overtakes a waiting writer must not prolong a shared term, or it could starve that writer.
pub(super) async fn sharers_that_overtake_get_only_a_vacant_lease(s: Subject) {
    let first = shared_request("a", s.ttl);
    let a = won(s.store.share(&first, ShareMode::BeginOnly).await).claim;
    assert_eq!(won(s.store.share(&first, ShareMode::BeginOnly).await).claim, a);
    assert_eq!(
        expect_held(s.other.share(&shared_request("b", s.ttl), ShareMode::BeginOnly).await).fence,
        a.fence
    );
}

pub(super) async fn sharers_take_their_ttl_with_them_and_a_watcher_sees_the_earlier_expiry(s: Subject) {
    let guest = join(&s.store, "guest", s.ttl).await;
    // A watcher's timer runs in real time, even if the store's clock is moved.
    let ttl = Duration::from_secs(1).max(s.store.capabilities().min_ttl);
    let crashed = join(&s.store, "crashed", ttl).await;
    let mut watch = s.other.watch(Scope::Names([lease(NAME)].into())).await.expect("a watch");
    until(&mut watch, |record| record.claim().is_some()).await;
    s.release(&guest).await;
    s.expire(NAME).await;
    let vacant = until(&mut watch, |record| record.state == LeaseState::Vacant).await;
    assert_eq!(vacant.predecessor.fence(), Some(crashed.fence));
}

pub(super) async fn sharers_wake_a_watcher_when_the_last_has_left(s: Subject) {
    let a = join(&s.store, "a", s.ttl).await;
    let mut watch = s.other.watch(Scope::Names([lease(NAME)].into())).await.expect("a watch");
    until(&mut watch, |record| record.claim().is_some()).await;
    for _ in 0..10 {
        assert!(try_renew(&s.store, &a, s.ttl).await);
    }
    s.release(&a).await;
    let vacant = until(&mut watch, |record| record.state == LeaseState::Vacant).await;
    assert_eq!(vacant.predecessor.fence(), Some(a.fence));
}
