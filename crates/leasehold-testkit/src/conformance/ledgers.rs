//! Conformance cases for ledgers, the records by which each slot of a schedule is claimed only once.
//!
//! A *slot* is a time at which the schedule is due. Runs that may overlap use different *lanes*, each of
//! which has its own lease.

use super::subject::{Subject, fence};
use crate::fixtures::{lease, replica};
use futures_util::future::join_all;
use leasehold_core::{
    StoreErrorKind,
    schedule::{
        Author, Begun, Definition, Ledger, Missed, Overlap, PastRun, Promise, Slot, SlotOutcome, Timetable,
        WriteLedger, change,
    },
};
use std::time::Duration;

/// The start of 2026 in Unix time, which is in the past for every store.
const START: i64 = 1_767_225_600;
const CENTURY_SECS: i64 = 3_155_760_000;
/// How many replicas race for each slot.
const RACERS: u8 = 8;

/// Returns the ledger of a schedule that is due every minute, beginning at the Unix time `start`.
fn ledger(start: i64) -> Ledger {
    let definition = Definition {
        revision: 0,
        timetable: Timetable::every(Duration::from_secs(60)).expect("an interval"),
        promise: Promise::AtMostOnce,
        missed: Missed::RunLatest,
        overlap: Overlap::Allow,
        pause_after: None,
    };
    Ledger::new(definition, Slot::from_unix(start))
}

pub(super) async fn a_ledger_is_written_only_if_it_is_as_it_was_read(s: Subject) {
    let name = lease("nightly");
    assert_eq!(s.store.ledger(&name).await.expect("read"), None);
    let WriteLedger::Written(first) = s.store.write_ledger(&name, None, &ledger(START)).await else {
        panic!("the first ledger was not written")
    };
    // A writer that expects no ledger gets the existing one.
    let duplicate_create = s.other.write_ledger(&name, None, &ledger(START + 1)).await;
    assert_eq!(duplicate_create, WriteLedger::Conflict(Some(first.clone())));
    let second = s.other.write_ledger(&name, Some(&first), &ledger(START + 2)).await;
    let WriteLedger::Written(second) = second else { panic!("an uncontended write failed: {second:?}") };
    let late = s.store.write_ledger(&name, Some(&first), &ledger(START + 3)).await;
    assert_eq!(late, WriteLedger::Conflict(Some(second.clone())));
    // Writing the first content again makes a new version, so a write that is based on the first version must
    // still conflict.
    let WriteLedger::Written(_) = s.other.write_ledger(&name, Some(&second), &ledger(START)).await else {
        panic!("an uncontended write failed")
    };
    let outdated = s.store.write_ledger(&name, Some(&first), &ledger(START + 4)).await;
    assert!(matches!(outdated, WriteLedger::Conflict(_)));
    assert_eq!(*s.other.ledger(&name).await.expect("read").expect("it is there").ledger, ledger(START));
}

/// Each replica has a lane of its own, so only the ledger keeps them from claiming the same slot.
pub(super) async fn of_all_who_claim_a_slot_at_once_one_gets_it(s: Subject) {
    let name = lease("every minute");
    for round in 1..=3 {
        let now = Slot::from_unix(START + round * 60);
        // The second round uses fresh lanes. The third reuses those of the first, where a run is still open.
        let first_lane = if round == 2 { RACERS } else { 0 };
        let claims = (0..RACERS).map(|racer| {
            let store = if racer % 2 == 0 { &s.store } else { &s.other };
            let author = Author {
                replica: replica(&format!("r{racer}")),
                fence: fence(u64::from(racer) + 1),
                lane: first_lane + racer,
                now,
            };
            let name = name.clone();
            async move {
                let claim_slot = |current: &mut Ledger| {
                    let (run, _reports) = current.begin(&author);
                    run
                };
                let result = change(&**store, &name, None, || ledger(START), claim_slot).await;
                let (run, _stored) = result.expect("the store works");
                run
            }
        });
        let claimed: Vec<Begun> = join_all(claims).await.into_iter().flatten().collect();
        let first_attempts: Vec<_> =
            claimed.iter().filter(|begun| begun.slot == now && begun.attempt == 1).collect();
        assert_eq!(first_attempts.len(), 1, "round {round}: {claimed:?}");
    }
}

pub(super) async fn the_ledgers_are_listed_by_prefix_and_are_no_leases(s: Subject) {
    for name in ["b", "a/2", "a/1", "%"] {
        let written = s.store.write_ledger(&lease(name), None, &ledger(START)).await;
        assert!(matches!(written, WriteLedger::Written(_)), "{written:?}");
    }
    let expected = ledger(START);
    let list_names = async |prefix: &str| -> Vec<String> {
        let listed = s.other.ledgers(prefix).await.expect("list");
        let mut names = Vec::new();
        for (name, stored) in listed {
            assert_eq!(stored.expect("a readable ledger"), expected);
            names.push(name.as_str().to_owned());
        }
        names
    };
    assert_eq!(list_names("").await, ["%", "a/1", "a/2", "b"]);
    assert_eq!(list_names("a/").await, ["a/1", "a/2"]);
    assert_eq!(s.store.list("").await.expect("list"), [], "a schedule that never ran holds no lease");
}

/// Writes the longest possible ledger: names of 200 bytes, and as many past runs as are kept.
pub(super) async fn a_ledger_may_be_long(s: Subject) {
    let name = lease(&"n".repeat(200));
    let mut long_ledger = ledger(START);
    for number in 1..=10 {
        long_ledger.past.push_back(PastRun {
            slot: Slot::from_unix(START),
            // Four-byte characters here, and quotes that need escaping below, maximise the encoded size.
            outcome: SlotOutcome::Failed("\u{1d11e}".repeat(40).into()),
            attempts: u32::MAX,
            replica: replica(&"\"".repeat(200)),
            fence: Some(fence(number)),
            ended: Slot::from_unix(START),
        });
    }
    let written = s.store.write_ledger(&name, None, &long_ledger).await;
    assert!(matches!(written, WriteLedger::Written(_)), "{written:?}");
    let read = s.other.ledger(&name).await.expect("read").expect("it is there");
    assert!(!read.ledger.past.is_empty(), "what fits is kept");
    assert_eq!(read.ledger.past[0], long_ledger.past[0]);
}

/// A host whose clock is years ahead must not claim all the slots of those years.
pub(super) async fn slots_far_in_the_future_are_claimed_on_no_store_that_knows_the_time(s: Subject) {
    let name = lease("from the future");
    let written = s.store.write_ledger(&name, None, &ledger(START + CENTURY_SECS)).await;
    match written {
        WriteLedger::Refused(error) => {
            assert!(matches!(error.kind(), StoreErrorKind::ClockAhead(_)), "{error}");
        }
        // A store without a clock may accept the write. A store that can lose writes in a failover derives
        // its fencing tokens from a clock, so it must refuse.
        other => assert!(!s.store.capabilities().failover_may_lose, "{other:?}"),
    }
}
