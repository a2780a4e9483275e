//! Tests of the changes and the stored form of a lease, without a store.

use super::{Decision, Lease, Next};
use crate::{
    Acquire, AcquireRequest, AttemptId, EndReason, Fence, LeaseName, Note, Release, ReleaseOptions,
    ReplicaId, TraceContext, WorkEnd, WorkFailure,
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

const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn failed(error: &str) -> ReleaseOptions {
    ReleaseOptions {
        work: WorkEnd::Failed,
        trace: TraceContext::parse(TRACEPARENT),
        failure: Some(WorkFailure::new(error).into()),
        ..ReleaseOptions::default()
    }
}

#[test]
fn failures_are_counted_and_quoted_until_a_term_ends_otherwise() {
    let twice = after_term(&after_term(&Lease::default(), &failed("first")), &failed("a;error=\"b\""));
    let expected = Some(WorkFailure { in_a_row: 2, error: Some("a;error=\"b\"".into()) });
    assert_eq!(twice.predecessor.failure(), expected);
    assert_eq!(twice.predecessor.ended().unwrap().trace.traceparent(), Some(TRACEPARENT));

    let unused = ReleaseOptions { unused: true, ..ReleaseOptions::default() };
    assert_eq!(after_term(&twice, &unused).predecessor.failure(), expected);
    let silent = ReleaseOptions { work: WorkEnd::Failed, ..ReleaseOptions::default() };
    assert_eq!(
        after_term(&twice, &silent).predecessor.failure(),
        Some(WorkFailure { in_a_row: 3, error: None })
    );
    let finished = after_term(&twice, &ReleaseOptions { work: WorkEnd::Finished, ..failed("stale") });
    assert!(!finished.to_text().contains("error"), "{}", finished.to_text());

    // A request may continue the trace of the failed term.
    let trace = twice.predecessor.ended().unwrap().trace.clone();
    let (held, _) =
        expect_write(twice.acquire(Liveness::Expired, None, &AcquireRequest { trace, ..request("d") }));
    assert_eq!(held.lease.predecessor.failure(), expected);
    assert!(!held.lease.settled(Liveness::Expired).to_text().contains("error"));
}

#[test]
fn a_failure_is_stored_in_the_field_of_the_trace() {
    let lease = after_term(&Lease::default(), &failed("no such table"));
    let stored: serde_json::Value = serde_json::from_str(&lease.to_text()).unwrap();
    let trace = format!("{TRACEPARENT};failures=1;error=no such table");
    let expected = serde_json::json!({ "fence": 1, "replica": "c", "work": "failed", "trace": trace });
    assert_eq!(stored["predecessor"]["released"], expected);

    let damaged = Lease::from_text(&lease.to_text().replace("failures=1", "failures=-1")).unwrap();
    assert_eq!(damaged.predecessor.failure(), Some(WorkFailure::UNEXPLAINED));
}

#[test]
fn a_stored_error_is_one_short_line_without_passwords() {
    let stored = |error: &str| WorkFailure::new(error).error.unwrap();
    assert_eq!(&*stored("a\0b\n\x1b[2J\n"), "a b  [2J");
    assert_eq!(*stored(&"🦀".repeat(1000)), "🦀".repeat(66) + "...");
    let cut_in_password = format!("{} postgres://me:hunter2hunter2@db/shop", "x".repeat(375));
    assert!(!stored(&cut_in_password).contains("hunter"));
    assert_eq!(WorkFailure::new(" \n").error, None);
}

/// A database whose encoding lacks a character of the error would refuse the release.
#[test]
fn an_error_is_stored_as_ascii_and_read_as_it_was_written() {
    let error = "Größe 100%25 über 🦀";
    let text = after_term(&Lease::default(), &failed(error)).to_text();
    assert!(text.is_ascii(), "{text}");
    assert_eq!(Lease::from_text(&text).unwrap().predecessor.failure().unwrap().error.as_deref(), Some(error));
}

#[test]
fn the_record_of_a_semaphore_keeps_terms_out_also_after_a_term_of_a_release_that_does_not_know_it() {
    let opened = Lease::default().open_semaphore(Liveness::Expired, 3, true, None).lease;
    assert_eq!(&*opened.to_text(), r#"{"v":1,"fence":1,"semaphore":{"limit":3,"open_at":1,"created_at":1}}"#);
    assert!(opened.is_open_semaphore() && opened.is_only_semaphore());
    let (raised, _) = expect_write(opened.raise_counter(Liveness::Expired, Fence::new(9).unwrap(), None));
    assert!(!raised.lease.is_only_semaphore(), "a raised counter is hidden");

    let mut later = Lease::from_text(r#"{"v":1,"fence":2,"semaphore":{"limit":3,"open_at":1}}"#).unwrap();
    assert!(!later.is_open_semaphore());
    let acquire = |lease: &Lease| lease.acquire(Liveness::Expired, None, &request("a"));
    assert!(matches!(acquire(&later), Decision::Answer(Acquire::Held(_))));
    later.on_places_read(None);
    assert!(!expect_write(acquire(&later)).0.lease.to_text().contains("semaphore"));
}
