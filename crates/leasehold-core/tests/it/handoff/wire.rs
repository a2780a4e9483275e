//! The bytes of a message: whole, from older and newer peers, and damaged.

use super::{PROPOSE, message};
use crate::common::{fence, lease, replica};
use leasehold_core::{
    Message, TraceContext,
    handoff::{HandoffId, To},
    internal::handoff::{
        HandoffMessage, MessageKind,
        request::{self, News, Outcome, Request},
        wire::{MAX_BODY_BYTES, MAX_REMAINING, MAX_WHY_BYTES, Unreadable, decode, encode},
    },
};
use proptest::prelude::*;
use std::time::Duration;

const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn raw(kind: &str, body: &[u8]) -> Message {
    let kind = kind.into();
    Message { from: replica("a"), lease: lease(), kind, body: body.into(), trace: TraceContext::NONE }
}

fn all() -> Vec<HandoffMessage> {
    let why = "shutting down".into();
    let assumed = MessageKind::Assumed { fence: fence(8) };
    let decline = MessageKind::Decline { why };
    let starting = MessageKind::Starting { fence: fence(8) };
    let not_started = MessageKind::NotStarted { fence: fence(8), why: "no database".into() };
    [
        PROPOSE,
        MessageKind::Ready,
        decline,
        MessageKind::Yours,
        assumed,
        MessageKind::Abort,
        starting,
        not_started,
        MessageKind::ReadyToStart,
        MessageKind::WarmingUp,
        MessageKind::AskToWithdraw { why: "shutting down".into() },
    ]
    .into_iter()
    .map(|kind| HandoffMessage { trace: TraceContext::parse(TRACE), ..message(7, 7, kind) })
    .collect()
}

#[test]
fn every_message_arrives_as_it_was_sent_and_is_small() {
    for message in all() {
        let encoded = encode(&message, &replica("a"));
        assert!(encoded.body.len() < 1024, "{message:?} takes {} bytes", encoded.body.len());
        assert_eq!(decode(&encoded), Ok(message));
    }
}

#[test]
fn reports_of_a_start_have_kinds_that_every_release_knows() {
    let kinds: Vec<_> = all()[6..].iter().map(|message| encode(message, &replica("a")).kind).collect();
    assert_eq!([&*kinds[0], &*kinds[1], &*kinds[2]], ["handoff.ready", "handoff.decline", "handoff.ready"]);
}

#[test]
fn earlier_releases_take_a_request_to_withdraw_for_a_repeated_ready() {
    let request = message(7, 7, MessageKind::AskToWithdraw { why: "".into() });
    let encoded = encode(&request, &replica("a"));
    assert_eq!((&*encoded.kind, decode(&encoded)), ("handoff.ready", Ok(request)));
}

#[test]
fn an_old_peer_skips_what_a_newer_one_adds() {
    let body = br#"{"v":9,"min":1,"handoff":"00000000000000000000000000000007","fence":7,"remaining_ms":500,
        "colour":{"red":[1,2]}}"#;
    assert_eq!(decode(&raw("handoff.propose", body)), Ok(message(7, 7, PROPOSE)));
}

#[test]
fn what_only_newer_peers_can_read_is_reported_and_ignored() {
    let newer = br#"{"v":9,"min":2,"entirely":"different"}"#;
    assert_eq!(decode(&raw("handoff.propose", newer)), Err(Unreadable::TooNew { min: 2 }));
    let encoded = encode(&all()[0], &replica("a"));
    assert_eq!(decode(&raw("handoff.ponder", &encoded.body)), Err(Unreadable::UnknownKind));
    assert_eq!(decode(&raw("gossip", &encoded.body)), Err(Unreadable::NotOurs));
}

#[test]
fn what_is_out_of_bounds_is_held_or_refused() {
    let huge = vec![b' '; 10 << 20];
    assert_eq!(decode(&raw("handoff.yours", &huge)), Err(Unreadable::TooLarge(10 << 20)));
    for (fence, remaining) in [("0", "1"), ("9007199254740992", "1"), ("-1", "1"), ("1", "-1"), ("1", "1e99")]
    {
        let body = format!(
            r#"{{"v":1,"min":1,"handoff":"00000000000000000000000000000007","fence":{fence},"remaining_ms":{remaining}}}"#
        );
        let decoded = decode(&raw("handoff.yours", body.as_bytes()));
        assert!(matches!(decoded, Err(Unreadable::Damaged(_))), "{body}: {decoded:?}");
    }
    let endless = HandoffMessage { remaining: Duration::MAX, ..all().remove(0) };
    assert_eq!(decode(&encode(&endless, &replica("a"))).map(|message| message.remaining), Ok(MAX_REMAINING));
    let why = "é".repeat(MAX_BODY_BYTES).into();
    let long = decode(&encode(&message(7, 7, MessageKind::Decline { why }), &replica("a")));
    let Ok(HandoffMessage { kind: MessageKind::Decline { why }, .. }) = long else { panic!("{long:?}") };
    assert_eq!(why.len(), MAX_WHY_BYTES);
}

proptest! {
    #![proptest_config(crate::properties::config(256))]

    #[test]
    fn no_bytes_make_it_panic(
        kind in prop::sample::select(vec!["propose", "ready", "decline", "yours", "assumed", "abort", "x"]),
        body in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        let decoded = decode(&raw(&format!("handoff.{kind}"), &body));
        prop_assert!(decoded.is_err());
    }

    #[test]
    fn a_damaged_message_is_an_error_or_another_message_but_never_a_panic(
        which in 0..6_usize,
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let encoded = encode(&all()[which], &replica("a"));
        let mut body = encoded.body.to_vec();
        let at = at.index(body.len());
        body[at] = byte;
        let _ = decode(&Message { body: body.clone().into(), ..encoded.clone() });
        body.truncate(cut.index(body.len()));
        let decoded = decode(&Message { body: body.into(), ..encoded });
        prop_assert!(decoded.is_err());
    }
}

fn requests() -> [Request; 2] {
    [To::Anyone, To::Replica(replica("b"))].map(|to| Request {
        id: HandoffId::from_u128(7),
        lease: lease(),
        to,
        within: Duration::from_secs(30),
        reason: "a deploy".into(),
        trace: TraceContext::parse(TRACE),
    })
}

fn news(step: &str) -> News {
    News {
        handoff: HandoffId::from_u128(7).to_string(),
        step: step.into(),
        to: Some("b".into()),
        why: None,
        fence: Some(8),
        elapsed_ms: 3,
        gap_us: Some(1500),
    }
}

#[test]
fn a_request_and_its_news_are_read_as_they_were_written() {
    for request in requests() {
        let encoded = request::encode(&request, &replica("cli"));
        assert_eq!(request::decode(&encoded), Ok(request));
        assert_eq!(decode(&encoded), Err(Unreadable::UnknownKind), "no message between leader and successor");
    }
    for (step, outcome) in [
        ("proposed", None),
        ("done", Some(Outcome::Done)),
        ("aborted", Some(Outcome::Aborted)),
        ("refused", Some(Outcome::Aborted)),
        ("vacated", Some(Outcome::Released)),
        ("a step of a newer program", None),
    ] {
        let encoded = request::encode_news(&news(step), &lease(), &replica("a"), &TraceContext::NONE);
        let decoded = request::decode_news(&encoded).unwrap();
        assert_eq!((decoded.outcome(), &decoded), (outcome, &news(step)));
    }
}

#[test]
fn a_request_that_cannot_be_read_is_told_why() {
    let ask = |body: &str| request::decode(&raw(request::ASK, body.as_bytes()));
    let id = "0".repeat(31) + "7";
    assert_eq!(request::decode(&raw(request::NEWS, b"{}")), Err(Unreadable::NotOurs));
    assert_eq!(ask(r#"{"v":9,"min":9,"petition":1}"#), Err(Unreadable::TooNew { min: 9 }));
    for damaged in [
        "",
        "{}",
        r#"{"v":1,"min":1}"#,
        r#"{"v":1,"min":1,"handoff":"x","within_ms":1,"reason":""}"#,
        &format!(r#"{{"v":1,"min":1,"handoff":"{id}","to":"","within_ms":1,"reason":""}}"#),
        &format!(r#"{{"v":1,"min":1,"handoff":"{id}","within_ms":-1,"reason":""}}"#),
    ] {
        assert!(matches!(ask(damaged), Err(Unreadable::Damaged(_))), "{damaged}");
    }
    let large = "x".repeat(10 * 1024 * 1024);
    assert!(matches!(ask(&large), Err(Unreadable::TooLarge(_))));
    let zero = News { fence: Some(0), ..news("done") };
    let encoded = request::encode_news(&zero, &lease(), &replica("a"), &TraceContext::NONE);
    assert!(matches!(request::decode_news(&encoded), Err(Unreadable::Damaged(_))));
    let long = Request { reason: "ü".repeat(MAX_WHY_BYTES).into(), ..requests()[0].clone() };
    let decoded = request::decode(&request::encode(&long, &replica("a"))).unwrap();
    assert_eq!(decoded.reason.len(), MAX_WHY_BYTES);
}

/// Earlier releases would log a warning for each such message.
#[test]
fn earlier_releases_do_not_take_the_report_of_a_warm_up_for_a_message_of_theirs() {
    assert_eq!(&*encode(&message(7, 7, MessageKind::WarmingUp), &replica("b")).kind, "handoff-warming-up");
}
