//! Conformance cases for what a new term learns (rule 6): how the previous term ended, and which note it
//! left.
//!
//! A *term* is the time for which one replica holds a lease under one fencing token, and a *note* is the
//! bytes that it leaves for the next. [`Subject::part`] is a release with options.
//!
//! The rules are listed in [`leasehold_core::store`], and invariants such as I2 in `docs/invariants.md`.

use super::{acquire::trace, subject::Subject};
use crate::fixtures::{lease, replica, won};
use leasehold_core::{
    AcquireRequest, Claim, EndReason, Ended, Force, LeaseState, Note, Predecessor, Release, ReleaseOptions,
    StoreErrorKind, WorkEnd, internal::WorkFailure,
};

/// The longest reason that a forced release accepts.
const MAX_REASON_BYTES: usize = 1_000;

pub(super) async fn rule_06_the_first_term_has_no_predecessor(s: Subject) {
    let granted = s.win("feed", "a").await;
    assert_eq!((granted.predecessor, granted.inherited), (Predecessor::None, None));
}

pub(super) async fn rule_06_every_end_of_a_term_is_told_to_the_next(s: Subject) {
    let ended = |claim: &Claim, work| Ended::new(claim.fence, claim.replica.clone(), work);
    let first = s.win("feed", "a").await.claim;
    s.release(&first).await;
    assert_eq!(s.record("feed").await.predecessor, Predecessor::Released(ended(&first, WorkEnd::Finished)));

    let second = s.win_and_expire("feed", "b").await;
    assert_eq!(second.predecessor, Predecessor::Released(ended(&first, WorkEnd::Finished)));
    assert_eq!(
        s.record("feed").await.predecessor.end_reason(),
        EndReason::Expired,
        "the record shows the expiry before the next term begins"
    );

    let third = s.win("feed", "c").await;
    assert_eq!(third.predecessor, Predecessor::Expired(ended(&second.claim, WorkEnd::Unknown)));
    assert_eq!(s.record("feed").await.predecessor, third.predecessor, "a held lease keeps its predecessor");
    let answer = s.other.force_release(&lease("feed"), &replica("ops"), "stuck, see ticket").await;
    assert_eq!(answer, Force::Forced { fence: third.claim.fence, replica: replica("c") });
    let late = s.store.release(&third.claim, &ReleaseOptions::default()).await;
    assert!(matches!(late, Release::NotHolder(_)), "a forced claim is over: {late:?}");

    let fourth = s.win("feed", "d").await;
    let by = replica("ops");
    let reason = "stuck, see ticket".into();
    assert_eq!(
        fourth.predecessor,
        Predecessor::Forced { ended: ended(&third.claim, WorkEnd::Unknown), by, reason }
    );
    let successor = Some((replica("e"), s.ttl));
    s.part(&fourth.claim, &ReleaseOptions { successor, ..ReleaseOptions::default() }).await;
    assert_eq!(
        s.win("feed", "e").await.predecessor,
        Predecessor::HandedOff(ended(&fourth.claim, WorkEnd::Finished))
    );
}

/// A release alone shows only that the work has stopped, and not that it was completed.
pub(super) async fn rule_06_how_the_work_ended_is_told_to_the_next(s: Subject) {
    for work in [WorkEnd::Finished, WorkEnd::Failed, WorkEnd::Killed, WorkEnd::Unknown] {
        // One of the releases names a successor, so that a handoff is covered too.
        let successor = (work == WorkEnd::Killed).then(|| (replica("b"), s.ttl));
        let claim = s.win("job", "a").await.claim;
        s.part(&claim, &ReleaseOptions { work, successor, ..ReleaseOptions::default() }).await;
        assert_eq!(s.record("job").await.predecessor.work(), work);
        for _ in 0..2 {
            // A term whose work never began passes on how its predecessor's work ended.
            let idle = s.win("job", "b").await;
            assert_eq!(idle.predecessor.work(), work);
            s.part(&idle.claim, &ReleaseOptions { unused: true, ..ReleaseOptions::default() }).await;
        }
    }
}

/// A crash witness is a connection or a file lock that closes with its process, and so reveals a crash.
pub(super) async fn rule_06_a_crash_that_was_seen_is_told_to_the_next(s: Subject) {
    let request = AcquireRequest { crash_witness: true, ..s.request("feed", "a") };
    let old = won(s.store.acquire(&request).await).claim;
    let record = s.record("feed").await;
    if !s.store.capabilities().crash_witness {
        // A store without a crash witness ignores the option, and its record must show that.
        assert!(matches!(record.state, LeaseState::Held { crash_witness: false, .. }), "{record:?}");
        return;
    }
    assert!(matches!(record.state, LeaseState::Held { crash_witness: true, .. }), "{record:?}");
    let unwitnessed = s.win("other duty", "a").await.claim;
    let crash = s.crash().expect("a store that promises a crash witness says how to crash a replica");
    crash(replica("a")).await;
    let granted = won(s.other.acquire(&s.request("feed", "b")).await);
    assert_eq!(
        (granted.predecessor.end_reason(), granted.predecessor.fence()),
        (EndReason::Crashed, Some(old.fence))
    );
    assert!(granted.claim.fence > old.fence, "I2");
    assert_eq!(
        s.record("other duty").await.claim(),
        Some(&unwitnessed),
        "it did not ask for the crash witness"
    );
}

/// No two workers may get the same note (I9).
pub(super) async fn rule_06_a_note_goes_to_the_very_next_term_only(s: Subject) {
    let first = s.win("feed", "a").await.claim;
    let note = Note::new(first.fence, *b"to the next").expect("small");
    s.part(&first, &ReleaseOptions { note: Some(note.clone()), ..ReleaseOptions::default() }).await;
    let second = s.win("feed", "b").await;
    assert_eq!(second.inherited, Some(note));
    s.release(&second.claim).await;
    assert_eq!(s.win("feed", "c").await.inherited, None);
    assert_eq!(s.win("other duty", "c").await.inherited, None, "notes belong to a lease");
}

pub(super) async fn rule_06_notes_of_every_size_arrive_as_they_were_given(s: Subject) {
    let mut claim = s.win("feed", "a").await.claim;
    for size in [0, 1, 255, 4096, s.store.capabilities().max_note] {
        // The notes cover every byte value, including NUL and invalid UTF-8.
        let bytes: Vec<u8> = (0..size).map(|i| (i % 256) as u8 ^ 0xA5).collect();
        let note = Note::new(claim.fence, bytes).expect("within the limit");
        s.part(&claim, &ReleaseOptions { note: Some(note.clone()), ..ReleaseOptions::default() }).await;
        let next = won(s.other.acquire(&s.request("feed", "b")).await);
        assert!(next.inherited == Some(note), "a note of {size} bytes became {:?}", next.inherited);
        claim = next.claim;
    }

    // The largest note also fits beside the longest error, whose characters all need escaping.
    let note = Note::new(claim.fence, vec![0xA5; s.store.capabilities().max_note]).ok();
    let failure = Some(WorkFailure::new(&"\"\\".repeat(1000)));
    let options = ReleaseOptions {
        note: note.clone(),
        work: WorkEnd::Failed,
        trace: trace(2),
        failure: failure.clone().map(Into::into),
        ..Default::default()
    };
    s.part(&claim, &options).await;
    let next = won(s.other.acquire(&s.request("feed", "b")).await);
    assert!(next.inherited == note, "the note beside an error became {:?}", next.inherited);
    assert_eq!(next.predecessor.failure(), failure);
}

/// A term whose work never began has not read its note, and passes it on (I9). That happens if its process is
/// stopped right after the grant, or the program that it should run is not found.
pub(super) async fn rule_06_a_note_that_nobody_has_read_goes_to_the_term_after(s: Subject) {
    let first = s.win("job", "a").await.claim;
    let note = Note::new(first.fence, &b"state"[..]).expect("short enough");
    s.part(&first, &ReleaseOptions { note: Some(note.clone()), ..ReleaseOptions::default() }).await;
    for _ in 0..2 {
        let unused = s.win("job", "b").await;
        assert_eq!(unused.inherited, Some(note.clone()));
        s.part(&unused.claim, &ReleaseOptions { unused: true, ..ReleaseOptions::default() }).await;
    }
    let used = s.win("job", "c").await;
    assert_eq!(used.inherited, Some(note));
    s.release(&used.claim).await;
    assert_eq!(s.win("job", "d").await.inherited, None);
}

pub(super) async fn rule_06_a_note_passed_over_by_an_expiry_is_gone(s: Subject) {
    let first = s.win("feed", "a").await.claim;
    let note = Note::new(first.fence, *b"once").expect("small");
    s.part(&first, &ReleaseOptions { note: Some(note), ..ReleaseOptions::default() }).await;
    s.win_and_expire("feed", "b").await;
    assert_eq!(s.win("feed", "c").await.inherited, None);
}

pub(super) async fn rule_06_the_trace_of_the_last_step_is_kept(s: Subject) {
    let request = AcquireRequest { trace: trace(1), ..s.request("feed", "a") };
    let first = won(s.store.acquire(&request).await).claim;
    s.part(&first, &ReleaseOptions { trace: trace(2), ..ReleaseOptions::default() }).await;
    let second = AcquireRequest { trace: trace(3), ..s.short_request("feed", "b") };
    let granted = won(s.store.acquire(&second).await);
    assert_eq!(
        granted.predecessor.ended().map(|e| &e.trace),
        Some(&trace(2)),
        "a released term leaves the trace of its release"
    );
    s.expire("feed").await;
    let third = s.win("feed", "c").await;
    assert_eq!(
        third.predecessor.ended().map(|e| &e.trace),
        Some(&trace(3)),
        "an expired term leaves the trace of its acquisition"
    );
}

pub(super) async fn rule_06_force_needs_somebody_and_a_short_reason(s: Subject) {
    let feed = lease("feed");
    let operator = replica("ops");
    assert_eq!(s.store.force_release(&feed, &operator, "never held").await, Force::Vacant);
    let claim = s.win("feed", "a").await.claim;
    let answer = s.store.force_release(&feed, &operator, &"x".repeat(MAX_REASON_BYTES + 1)).await;
    match answer {
        Force::Refused(error) => assert!(matches!(error.kind(), StoreErrorKind::Config(_)), "{error}"),
        other => panic!("a reason of over {MAX_REASON_BYTES} bytes was not refused: {other:?}"),
    }
    assert_eq!(s.record("feed").await.claim(), Some(&claim), "refused means that nothing was changed");
    let reason = "é".repeat(MAX_REASON_BYTES / "é".len());
    assert!(matches!(s.store.force_release(&feed, &operator, &reason).await, Force::Forced { .. }));
    assert_eq!(s.store.force_release(&feed, &operator, "again").await, Force::Vacant);
    match s.win("feed", "b").await.predecessor {
        Predecessor::Forced { reason: stored_reason, .. } => {
            assert_eq!(*stored_reason, *reason, "forcing a vacant lease keeps the earlier reason");
        }
        other => panic!("{other:?}"),
    }
}
