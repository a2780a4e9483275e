//! Tests of which leases are tracked, read and reported as watches come and go.

use super::*;
use crate::{AttemptId, Claim, NameSet, Predecessor, ReplicaId, Verb, WatchEvent};
use std::time::Duration;

fn name(text: &str) -> LeaseName {
    LeaseName::new(text).unwrap()
}

fn held_record(lease: &str, fence: u64) -> LeaseRecord {
    let fence = Fence::new(fence).unwrap();
    let claim = Claim {
        name: name(lease),
        replica: ReplicaId::new("a").unwrap(),
        attempt: AttemptId::from_bytes([1; 16]),
        fence,
    };
    let (remaining, held_for) = (Duration::from_secs(1), Duration::ZERO);
    let state = LeaseState::Held { claim, remaining, held_for, crash_witness: false };
    LeaseRecord { name: name(lease), counter: Some(fence), state, predecessor: Predecessor::None }
}

fn unread(watches: &mut Watches) -> Vec<String> {
    watches.take_unread().iter().map(ToString::to_string).collect()
}

fn sessions(watches: &Watches) -> String {
    watches.sessions().map(|session| &**session).collect()
}

#[test]
fn sessions_are_known_as_long_as_a_lease_that_is_watched_ends_with_them() {
    let mut watches = Watches::default();
    let both = watches.add(Scope::Names(vec![name("one"), name("two")]));
    assert_eq!(unread(&mut watches), ["one", "two"]);
    watches.publish(held_record("one", 1), Some("w".into()));
    watches.publish(held_record("two", 1), Some("w".into()));
    watches.publish(held_record("two", 2), Some("v".into()));
    watches.publish(held_record("nobody's", 1), Some("x".into()));
    assert_eq!(sessions(&watches), "vw");
    watches.reread_held_by(&"v".into());
    assert_eq!(unread(&mut watches), ["two"]);
    watches.publish(held_record("one", 2), None);
    assert_eq!(sessions(&watches), "v");
    drop(both);
    assert!(watches.sweep());
    assert_eq!(sessions(&watches), "");
    assert!(watches.is_empty() && watches.last_reports.is_empty());
}

#[test]
fn names_that_come_and_go_are_followed_and_read_once() {
    let mut watches = Watches::default();
    let names = NameSet::default();
    names.insert(name("one"));
    let (live, named) =
        (watches.add(Scope::Live(names.clone())), watches.add(Scope::Names(vec![name("two")])));
    assert!(watches.sync_live_scopes());
    assert!(!watches.sync_live_scopes(), "nothing has changed since");
    assert_eq!(unread(&mut watches), ["one", "two"]);
    names.insert(name("two"));
    names.insert(name("three"));
    names.remove(&name("one"));
    assert!(watches.sync_live_scopes());
    assert_eq!(unread(&mut watches), ["three", "two"]);
    assert!(watches.names().eq([&name("three"), &name("two")]));
    names.remove(&name("three"));
    names.insert(name("three"));
    assert!(watches.sync_live_scopes());
    assert_eq!(unread(&mut watches), ["three"], "it was gone for a moment");
    names.remove(&name("two"));
    assert!(watches.sync_live_scopes());
    assert_eq!(watches.names().count(), 2, "it is watched by its name, too");
    drop((live, named));
    assert!(watches.sweep());
    assert!(watches.is_empty() && watches.names().next().is_none());
    assert_eq!(unread(&mut watches), [""; 0]);
}

#[test]
fn a_lease_is_known_until_the_last_watch_of_it_ends() {
    let mut watches = Watches::default();
    let (everything, one) = (watches.add(Scope::All), watches.add(Scope::Names(vec![name("one")])));
    assert!(watches.needs_listing());
    watches.on_listed();
    for lease in ["one", "two", "three"] {
        watches.reread(name(lease));
    }
    assert!(!watches.needs_listing());
    watches.publish(held_record("one", 1), None);
    watches.publish(held_record("two", 1), None);
    drop(everything);
    assert!(watches.sweep());
    assert_eq!(unread(&mut watches), ["one"], "nobody asks for the others any more");
    assert!(watches.last_reports.keys().eq([&name("one")]));
    drop(one);
    assert!(watches.sweep());
    assert!(watches.is_empty() && watches.last_reports.is_empty());
    assert!(!watches.sweep());
}

#[tokio::test]
async fn what_is_older_than_what_was_shown_is_no_news_and_damage_is_told_once() {
    let mut watches = Watches::default();
    let mut watch = watches.add(Scope::All);
    assert!(watches.is_current(&held_record("one", 1)));
    watches.publish(held_record("one", 2), None);
    assert!(!watches.is_current(&held_record("one", 1)));
    assert!(watches.is_current(&held_record("one", 2)) && watches.is_current(&held_record("one", 3)));
    assert_eq!(watch.next().await, Some(WatchEvent::State(held_record("one", 2))));

    let corrupt = StoreErrorKind::Corrupt { key: "there".into(), problem: "unreadable".into() };
    let error = StoreError::new(corrupt, Verb::Watch, "store");
    watches.report_damage(&name("two"), &error);
    assert!(matches!(watch.next().await, Some(WatchEvent::Trouble(_))));
    watches.report_damage(&name("two"), &error);
    watches.publish(held_record("one", 3), None);
    assert_eq!(
        watch.next().await,
        Some(WatchEvent::State(held_record("one", 3))),
        "and not the same trouble again"
    );
    watches.take_unread();
    watches.reread_damaged();
    assert_eq!(unread(&mut watches), ["two"]);
    watches.publish(LeaseRecord::unknown(name("two")), None);
    watches.reread_damaged();
    assert_eq!(unread(&mut watches), [""; 0]);
}
