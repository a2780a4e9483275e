//! Conformance cases for messages between replicas. Delivery is best effort and at most once, and inboxes are
//! bounded.

use super::{acquire::trace, subject::Subject};
use crate::fixtures::replica;
use leasehold_core::{
    Inbox, Message, StoreErrorKind,
    internal::message::{MAX_MESSAGE_AGE, MAX_MESSAGE_BYTES, MAX_MESSAGES},
};
use std::collections::BTreeSet;

pub(super) async fn a_message_arrives_whole_wherever_it_was_sent(s: Subject) {
    let reader = replica("reader 🦀 '%_*{}");
    let mut inbox = s.store.inbox(&reader).await.expect("inbox");
    for (n, store) in [&s.store, &s.other].into_iter().enumerate() {
        for size in [0, 1, MAX_MESSAGE_BYTES] {
            let body: Vec<u8> = (0..size).map(|i| (i % 256) as u8).collect();
            let sent = Message { body: body.into(), trace: trace(n as u8), ..message("propose") };
            store.send(&reader, &sent).await.expect("send");
            let received = receive(&s, &mut inbox).await;
            assert!(received == sent, "a message of {size} bytes was changed on its way");
        }
    }
}

pub(super) async fn a_message_waits_for_its_reader(s: Subject) {
    let reader = replica("reader");
    let sent: BTreeSet<_> = ["one", "two", "three"].into_iter().collect();
    for kind in &sent {
        s.store.send(&reader, &message(kind)).await.expect("send");
    }
    let mut inbox = s.other.inbox(&reader).await.expect("inbox");
    let mut received = BTreeSet::new();
    for _ in &sent {
        received.insert(receive(&s, &mut inbox).await.kind.to_string());
    }
    assert_eq!(received, sent.into_iter().map(ToOwned::to_owned).collect());
}

pub(super) async fn a_message_is_read_once_and_by_its_addressee(s: Subject) {
    let reader = replica("reader");
    let other = replica("other");
    let lookalike = replica("reader ");
    let mut other_inbox = s.other.inbox(&other).await.expect("inbox");
    let mut lookalike_inbox = s.other.inbox(&lookalike).await.expect("inbox");
    s.store.send(&reader, &message("mine")).await.expect("send");
    let mut inbox = s.store.inbox(&reader).await.expect("inbox");
    assert_eq!(&*receive(&s, &mut inbox).await.kind, "mine");
    drop(inbox);
    let mut reopened_inbox = s.store.inbox(&reader).await.expect("inbox");
    // If each inbox yields this new message first, it held no earlier one.
    for (to, inbox) in
        [(&reader, &mut reopened_inbox), (&other, &mut other_inbox), (&lookalike, &mut lookalike_inbox)]
    {
        s.store.send(to, &message("later")).await.expect("send");
        assert_eq!(&*receive(&s, inbox).await.kind, "later");
    }
}

pub(super) async fn a_body_above_the_limit_is_refused(s: Subject) {
    let reader = replica("reader");
    let mut inbox = s.store.inbox(&reader).await.expect("inbox");
    let oversized = Message { body: vec![0; MAX_MESSAGE_BYTES + 1].into(), ..message("too large") };
    let error = s.store.send(&reader, &oversized).await.expect_err("a body above the limit");
    assert!(matches!(error.kind(), StoreErrorKind::Config(_)), "{error}");
    s.store.send(&reader, &message("small")).await.expect("send");
    assert_eq!(&*receive(&s, &mut inbox).await.kind, "small", "what was refused was not sent");
}

pub(super) async fn a_pile_of_messages_is_bounded_and_keeps_the_newest(s: Subject) {
    let reader = replica("reader");
    let sent_count = MAX_MESSAGES + 20;
    for n in 0..sent_count {
        s.store.send(&reader, &message(&n.to_string())).await.expect("send");
    }
    let mut inbox = s.store.inbox(&reader).await.expect("inbox");
    let newest = (sent_count - 1).to_string();
    let mut received = Vec::new();
    loop {
        let kind = receive(&s, &mut inbox).await.kind;
        let is_newest = *kind == *newest;
        received.push(kind);
        if is_newest {
            break;
        }
    }
    assert!(received.len() <= MAX_MESSAGES, "{} messages were kept", received.len());
    assert!(!received.iter().any(|kind| **kind == *"0"), "the oldest makes room");
}

pub(super) async fn an_old_message_is_gone(s: Subject) {
    let reader = replica("reader");
    s.store.send(&reader, &message("old")).await.expect("send");
    s.pass(MAX_MESSAGE_AGE).await;
    s.store.send(&reader, &message("new")).await.expect("send");
    let mut inbox = s.other.inbox(&reader).await.expect("inbox");
    assert_eq!(&*receive(&s, &mut inbox).await.kind, "new");
}

/// Builds a message with a non-empty trace context. The cases use `kind` to tell messages apart.
fn message(kind: &str) -> Message {
    Message { trace: trace(9), ..crate::steps::message(kind) }
}

/// Waits for the next message, and panics if none arrives within [`Subject::patience`].
async fn receive(s: &Subject, inbox: &mut Inbox) -> Message {
    let result = tokio::time::timeout(s.patience, inbox.next()).await;
    result.expect("no message came in time").expect("the inbox is open as long as its store")
}
