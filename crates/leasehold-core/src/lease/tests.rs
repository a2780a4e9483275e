//! Tests of the changes and the stored form of a lease, without a store.

use super::{Decision, Lease, Next};
use crate::{
    Acquire, AcquireRequest, AttemptId, EndReason, Fence, LeaseName, Note, Release, ReleaseOptions,
    ReplicaId, TraceContext, WorkEnd,
    driver::{Attachment, Liveness},
};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(2);
const LIVE: Liveness = Liveness::Live(TTL);

fn request(replica: &str) -> AcquireRequest {
    AcquireRequest {
        name: LeaseName::new("feed").unwrap(),
        replica: ReplicaId::new(replica).unwrap(),
        attempt: AttemptId::random(),
        ttl: TTL,
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    }
}

fn expect_write<A>(decision: Decision<A>) -> (Next, A) {
    match decision {
        Decision::Write(next, answer) => (*next, answer),
        _ => panic!("it was to be written"),
    }
}

/// Returns a lease that `a` has released, with a note, in favour of `b`.
fn handed_off() -> Lease {
    let (held, answer) = expect_write(Lease::default().acquire(Liveness::Expired, None, &request("a")));
    let Acquire::Granted(granted) = answer else { panic!("{answer:?}") };
    let note = Note::new(granted.claim.fence, *b"state").unwrap();
    let successor = Some((ReplicaId::new("b").unwrap(), TTL));
    let options = ReleaseOptions { successor, note: Some(note), ..ReleaseOptions::default() };
    let (left, answer) = expect_write(held.lease.release(LIVE, &granted.claim, &options));
    assert_eq!((answer, left.ttl), (Release::Released, Some(TTL)));
    assert!(matches!(left.attachment, Attachment::Put(_)));
    left.lease
}

#[test]
fn the_text_of_a_lease_is_read_back_whole() {
    let left = handed_off();
    let (held, _) =
        expect_write(left.acquire(LIVE, Some(7), &AcquireRequest { crash_witness: true, ..request("b") }));
    let (forced, _) =
        expect_write(held.lease.force_release(LIVE, &ReplicaId::new("ops").unwrap(), "\"stuck\"\n"));
    for lease in [left, held.lease, forced.lease] {
        let text = lease.to_text();
        assert_eq!(Lease::from_text(&text), Ok(lease), "{text}");
    }
}

#[test]
fn a_text_that_is_not_understood_whole_is_refused_with_its_reason() {
    let sound = handed_off().to_text();
    let refused = |text: &str| Lease::from_text(text).unwrap_err();
    assert!(refused(&sound.replace("\"v\":1", "\"v\":2")).contains("it has format 2"));
    assert!(refused(&sound.replace("\"fence\":1,", "\"fence\":-1,")).contains("invalid"));
    assert!(refused("{\"v\":1}").contains("no fence"));
    for damaged in ["", "?", "fence=1", &sound[..sound.len() - 1]] {
        assert!(Lease::from_text(damaged).is_err(), "{damaged}");
    }
}

/// A note goes to one term only. If that term is lost, the next must not get the note as if it were new.
#[test]
fn a_note_that_an_expired_term_was_given_is_removed_by_the_next() {
    let (held, _) = expect_write(handed_off().acquire(LIVE, None, &request("b")));
    assert_eq!(held.lease.holder().unwrap().inherited, Some(Fence::FIRST));
    let (next, _) = expect_write(held.lease.acquire(Liveness::Expired, None, &request("c")));
    assert_eq!((next.lease.holder().unwrap().inherited, next.attachment), (None, Attachment::Delete));
    assert_eq!(next.lease.predecessor.end_reason(), EndReason::Expired);
}

#[test]
fn raising_the_counter_keeps_a_reservation_and_its_note() {
    let before = handed_off();
    let floor = Fence::new(100).unwrap();
    let (next, _) = expect_write(before.raise_counter(LIVE, floor, None));
    let lease = Lease { fence: Some(floor), ..before };
    assert_eq!(next, Next { lease, ttl: Some(TTL), attachment: Attachment::Keep });
}

/// Acquires the lease, and releases it with these options. The result has passed through its stored form.
fn after_term(lease: &Lease, options: &ReleaseOptions) -> Lease {
    let (held, answer) = expect_write(lease.acquire(Liveness::Expired, None, &request("c")));
    let Acquire::Granted(granted) = answer else { panic!("{answer:?}") };
    let (released, _) = expect_write(held.lease.release(LIVE, &granted.claim, options));
    Lease::from_text(&released.lease.to_text()).unwrap()
}

#[test]
fn unused_terms_do_not_hide_that_an_earlier_holder_may_still_run() {
    let (held, _) = expect_write(handed_off().acquire(LIVE, None, &request("b")));
    let unused = ReleaseOptions { unused: true, ..ReleaseOptions::default() };
    let lease = after_term(&after_term(&held.lease, &unused), &unused);
    assert_eq!((lease.predecessor.has_stopped(), lease.predecessor.work()), (false, WorkEnd::Unknown));
    let text = lease.to_text();
    assert!(text.contains(r#""work":"unknown""#), "earlier releases know no other value: {text}");

    let used = ReleaseOptions { work: WorkEnd::Unknown, ..ReleaseOptions::default() };
    assert!(after_term(&after_term(&lease, &used), &unused).predecessor.has_stopped());
}
