//! What the public types guarantee to code that stores, sends or logs them.

use crate::common::{ME, MS, lease, record, replica, request};
use leasehold_core::{
    internal::{
        campaign::{self, Campaign, Config},
        tenure::{self, Tenure},
    },
    *,
};
use std::{error::Error, fmt::Debug, sync::Arc, time::Duration};

#[test]
fn everything_can_be_sent_and_shared() {
    fn check<T: Send + Sync + 'static>() {}
    check::<(AcquireRequest, Claim, AttemptId, Candidacy, Renewal, ReleaseOptions, Note, Message, Inbox)>();
    check::<(Acquire, Renew, Release, Force, Admit, Granted, Held, NotHolder, Stale)>();
    check::<(LeaseRecord, LeaseState, Predecessor, Ended, EndReason, TraceContext, Capabilities)>();
    check::<(Watch, WatchFeed, WatchEvent, Scope, Finding, GateGuard, SharedStore)>();
    check::<(Grant, Permit, Lost, LostCause, Standing, Fence, Moment, Timing)>();
    check::<(Campaign, campaign::Event, campaign::Action, Config, campaign::Defeat)>();
    check::<(Tenure, tenure::Event, tenure::Action, backoff::Backoff)>();
    check::<(BootClock, TokioClock, ManualClock, Arc<dyn Clock>)>();
    // Boxed futures must be spawnable too.
    fn send<T: Send>() {}
    send::<BoxFuture<'static, Acquire>>();
}

#[test]
fn what_fails_is_an_error_that_can_be_passed_on() {
    fn check<T: Error + Send + Sync + 'static>() {}
    check::<StoreError>();
    check::<Lost>();
    check::<LostCause>();
    check::<Stale>();
    check::<TimingError>();
    check::<NameError>();
    check::<FenceRangeError>();
    check::<NoteTooLarge>();
    check::<EncodeError>();
    check::<UnreadableNote>();
    check::<campaign::Defeat>();
}

/// Every form in which a log could show these bytes.
fn forms(bytes: &[u8]) -> [String; 4] {
    let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
    let decimal = bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(", ");
    [String::from_utf8_lossy(bytes).into_owned(), hex.to_uppercase(), hex, decimal]
}

fn shows_none_of(thing: &dyn Debug, secret: &[u8]) {
    let pretty = format!("{thing:#?}");
    // The pretty form breaks lists over lines.
    let joined = pretty.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in [format!("{thing:?}"), pretty, joined] {
        for form in forms(secret) {
            assert!(!text.contains(&form), "{text} shows {form}");
        }
    }
}

const SECRET: [u8; 16] = *b"sixteen letters!";
const NOTE: &[u8] = b"a note that no log must show";

/// The request with the secret attempt id, and its grant with the note.
fn sample() -> (AcquireRequest, Granted) {
    let request = AcquireRequest { attempt: AttemptId::from_bytes(SECRET), ..request(ME, MS) };
    let (claim, inherited) = (request.granted(Fence::FIRST), Note::new(Fence::FIRST, NOTE).ok());
    (request, Granted { claim, remaining: MS, predecessor: Predecessor::None, inherited })
}

/// Whoever knows an attempt id can renew and release its claim: a log shows enough of it to tell two apart,
/// no more.
#[test]
fn an_attempt_id_is_never_shown_whole() {
    let (request, granted) = sample();
    let claim = granted.claim.clone();
    let state = LeaseState::Held { claim: claim.clone(), remaining: MS, held_for: MS, crash_witness: false };
    let record = record(state, None);
    let clock: Arc<dyn Clock> = Arc::new(ManualClock::default());
    let grant = GrantWriter::new(claim.clone(), Moment::ORIGIN, clock);
    let renewal = Renewal { claim: claim.clone(), ttl: Duration::from_secs(1) };
    let candidacy = Candidacy { name: lease(), replica: replica(ME), id: claim.attempt, priority: 0 };
    let won = campaign::Action::Won { sent: Moment::ORIGIN, granted: granted.clone() };
    let answered =
        campaign::Event::Answered { sent: Moment::ORIGIN, answer: Acquire::Granted(granted.clone()) };
    let things: [&dyn Debug; 12] = [
        &request,
        &claim,
        &granted,
        &record,
        &claim.attempt,
        &grant,
        &renewal,
        &candidacy,
        &won,
        &answered,
        &Acquire::Granted(granted.clone()),
        &WatchEvent::State(record.clone()),
    ];
    for thing in things {
        shows_none_of(thing, &SECRET);
    }
    for text in [claim.to_string(), claim.attempt.to_string(), grant.check().unwrap_err().to_string()] {
        shows_none_of(&text, &SECRET);
    }
    // What is shown tells two attempts apart.
    assert_ne!(
        format!("{:?}", AttemptId::from_bytes([1; 16])),
        format!("{:?}", AttemptId::from_bytes([2; 16]))
    );
}

#[test]
fn a_note_and_a_message_show_their_size_alone() {
    let granted = sample().1;
    let note = granted.inherited.clone().unwrap();
    let options = ReleaseOptions { note: Some(note.clone()), ..ReleaseOptions::default() };
    let message = Message {
        from: granted.claim.replica.clone(),
        lease: granted.claim.name.clone(),
        kind: "propose".into(),
        body: NOTE.into(),
        trace: TraceContext::NONE,
    };
    let things: [&dyn Debug; 5] = [&note, &granted, &options, &Acquire::Granted(granted.clone()), &message];
    for thing in things {
        shows_none_of(thing, NOTE);
        assert!(format!("{thing:?}").contains(&format!("{} bytes", NOTE.len())), "{thing:?}");
    }
    assert_eq!(note.bytes(), NOTE, "kept, and given to whoever asks for it");
}
