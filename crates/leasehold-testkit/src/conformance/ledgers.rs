//! The ledgers of schedules: a slot is claimed once.

use super::subject::{Subject, fence};
use crate::fixtures::{lease, replica};
use futures_util::future::join_all;
use leasehold_core::{
    LeaseName, StoreErrorKind,
    schedule::{
        Author, Begun, Definition, Ledger, Missed, Overlap, PastRun, Promise, Slot, SlotOutcome, Timetable,
        WriteLedger, change,
    },
};
use std::time::Duration;

/// The beginning of 2026: in the past of every store's clock.
const BEGUN: i64 = 1_767_225_600;

fn ledger(begun: i64) -> Ledger {
    let definition = Definition {
        revision: 0,
        timetable: Timetable::every(Duration::from_secs(60)).expect("an interval"),
        promise: Promise::AtMostOnce,
        missed: Missed::RunLatest,
        overlap: Overlap::Allow,
        pause_after: None,
    };
    Ledger::new(definition, Slot::from_unix(begun))
}

pub(super) async fn a_ledger_is_written_only_if_it_is_as_it_was_read(s: Subject) {
    let name = lease("nightly");
    assert_eq!(s.store.ledger(&name).await.expect("read"), None);
    let WriteLedger::Written(first) = s.store.write_ledger(&name, None, &ledger(BEGUN)).await else {
        panic!("the first is written")
    };
    // Who believes that there is none learns what is there.
    let again = s.other.write_ledger(&name, None, &ledger(BEGUN + 1)).await;
    assert_eq!(again, WriteLedger::Conflict(Some(first.clone())));
    let second = s.other.write_ledger(&name, Some(&first), &ledger(BEGUN + 2)).await;
    let WriteLedger::Written(second) = second else { panic!("nobody was quicker: {second:?}") };
    let late = s.store.write_ledger(&name, Some(&first), &ledger(BEGUN + 3)).await;
    assert_eq!(late, WriteLedger::Conflict(Some(second.clone())));
    // The same text again is another version: what was decided by the first must not be written over the third.
    let WriteLedger::Written(_) = s.other.write_ledger(&name, Some(&second), &ledger(BEGUN)).await else {
        panic!("nobody was quicker")
    };
    assert!(matches!(
        s.store.write_ledger(&name, Some(&first), &ledger(BEGUN + 4)).await,
        WriteLedger::Conflict(_)
    ));
    assert_eq!(*s.other.ledger(&name).await.expect("read").expect("it is there").ledger, ledger(BEGUN));
}

/// However many replicas come at once, each with the lease of a lane of its own.
pub(super) async fn of_all_who_claim_a_slot_at_once_one_gets_it(s: Subject) {
    let name = lease("every minute");
    for round in 1..=3 {
        let now = Slot::from_unix(BEGUN + round * 60);
        let claims = (0..8_u8).map(|lane| {
            let store = if lane % 2 == 0 { &s.store } else { &s.other };
            let author = Author {
                replica: replica(&format!("r{lane}")),
                fence: fence(u64::from(lane) + 1),
                lane: lane + 8 * u8::from(round == 2),
                now,
            };
            let name = name.clone();
            async move {
                let begin = || ledger(BEGUN);
                let claimed = change(&**store, &name, None, begin, |ledger| ledger.begin(&author).0).await;
                claimed.expect("the store works").0
            }
        });
        let claimed: Vec<Begun> = join_all(claims).await.into_iter().flatten().collect();
        assert!(claimed.iter().filter(|begun| begun.slot == now).count() <= 8);
        let fresh: Vec<_> = claimed.iter().filter(|begun| begun.slot == now && begun.attempt == 1).collect();
        assert_eq!(fresh.len(), 1, "round {round}: {claimed:?}");
    }
}

pub(super) async fn the_ledgers_are_listed_by_prefix_and_are_no_leases(s: Subject) {
    for name in ["b", "a/2", "a/1", "%"] {
        let written = s.store.write_ledger(&lease(name), None, &ledger(BEGUN)).await;
        assert!(matches!(written, WriteLedger::Written(_)), "{written:?}");
    }
    let sound = ledger(BEGUN);
    let named = async |prefix: &str| -> Vec<String> {
        let listed = s.other.ledgers(prefix).await.expect("list");
        let name = |(name, ledger): (LeaseName, Result<Ledger, _>)| {
            assert_eq!(ledger.expect("sound"), sound);
            name.as_str().to_owned()
        };
        listed.into_iter().map(name).collect()
    };
    assert_eq!(named("").await, ["%", "a/1", "a/2", "b"]);
    assert_eq!(named("a/").await, ["a/1", "a/2"]);
    assert_eq!(s.store.list("").await.expect("list"), [], "a schedule that never ran holds no lease");
}

/// The longest that there is: names of 200 bytes, and as many past runs as are remembered.
pub(super) async fn a_ledger_may_be_long(s: Subject) {
    let name = lease(&"n".repeat(200));
    let mut long = ledger(BEGUN);
    for number in 1..=10 {
        long.past.push_back(PastRun {
            slot: Slot::from_unix(BEGUN),
            outcome: SlotOutcome::Failed("\u{1d11e}".repeat(40).into()),
            attempts: u32::MAX,
            replica: replica(&"\"".repeat(200)),
            fence: Some(fence(number)),
            ended: Slot::from_unix(BEGUN),
        });
    }
    let written = s.store.write_ledger(&name, None, &long).await;
    assert!(matches!(written, WriteLedger::Written(_)), "{written:?}");
    let read = s.other.ledger(&name).await.expect("read").expect("it is there");
    assert!(!read.ledger.past.is_empty(), "what fits is kept");
    assert_eq!(read.ledger.past[0], long.past[0]);
}

/// One host whose clock is years ahead must not claim the slots of years.
pub(super) async fn slots_far_in_the_future_are_claimed_on_no_store_that_knows_the_time(s: Subject) {
    let name = lease("from the future");
    // A century from now.
    let written = s.store.write_ledger(&name, None, &ledger(BEGUN + 3_155_760_000)).await;
    match written {
        WriteLedger::Refused(error) => {
            assert!(matches!(error.kind(), StoreErrorKind::ClockAhead(_)), "{error}");
        }
        // Only a store that can lose its latest writes must know the time, for its fences.
        other => assert!(!s.store.capabilities().failover_may_lose, "{other:?}"),
    }
}
