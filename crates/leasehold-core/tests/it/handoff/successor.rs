//! The successor, step by step.

use super::{PROPOSE, id, message};
use crate::common::{MS, at, fence, holding, lease, record, replica};
use leasehold_core::{
    LeaseState,
    internal::handoff::{
        HandoffMessage, MessageKind, Successor,
        successor::{Action, Event, Readiness},
    },
};
use std::time::Duration;

fn successor() -> Successor {
    Successor::new(replica("b"), lease())
}

fn heard(successor: &mut Successor, ms: u64, handoff: u128, term: u64, kind: MessageKind) -> Vec<Action> {
    let message = message(handoff, term, kind);
    successor.step(at(ms), Event::Message { from: replica("a"), message })
}

fn said(todo: &[Action]) -> Vec<&MessageKind> {
    let sent = todo.iter().filter_map(|action| match action {
        Action::Send { message, .. } => Some(&message.kind),
        _ => None,
    });
    sent.collect()
}

fn warms_up(todo: &[Action]) -> bool {
    todo.iter().any(|action| matches!(action, Action::WarmUp { .. }))
}

fn reserved_for(successor: &str, counter: u64) -> Event {
    let state = LeaseState::Reserved { successor: replica(successor), remaining: MS };
    Event::Observed(record(state, Some(fence(counter))))
}

#[test]
fn a_successor_warms_up_says_ready_acquires_and_says_assumed() {
    let mut b = successor();
    assert!(warms_up(&heard(&mut b, 0, 1, 7, PROPOSE)));
    assert!(said(&heard(&mut b, 1, 1, 7, PROPOSE)).is_empty(), "doubled: it warms up once");
    assert_eq!(said(&b.step(at(2), Event::WarmedUp(id(1)))), [&MessageKind::Ready]);
    assert_eq!(said(&heard(&mut b, 3, 1, 7, PROPOSE)), [&MessageKind::Ready], "its answer was lost");
    assert!(heard(&mut b, 4, 1, 7, MessageKind::Yours).contains(&Action::Acquire));
    let assumed = MessageKind::Assumed { fence: fence(8) };
    assert_eq!(said(&b.step(at(5), Event::Granted(fence(8)))), [&assumed]);
    assert_eq!(b.handoff(), None);
}

#[test]
fn a_lost_yours_is_made_good_by_the_record() {
    let mut b = successor();
    heard(&mut b, 0, 1, 7, PROPOSE);
    assert!(!b.step(at(1), reserved_for("c", 7)).contains(&Action::Acquire));
    assert!(b.step(at(2), reserved_for("b", 7)).contains(&Action::Acquire));
    assert!(!b.step(at(3), reserved_for("b", 7)).contains(&Action::Acquire), "one hint a reservation");
    // Whatever a forged message said before, the record counts.
    let mut b = successor();
    heard(&mut b, 0, 9, 7, MessageKind::Yours);
    assert!(b.step(at(1), reserved_for("b", 7)).contains(&Action::Acquire));
}

#[test]
fn abort_and_silence_put_it_back_in_line() {
    let mut b = successor();
    heard(&mut b, 0, 1, 7, PROPOSE);
    assert!(heard(&mut b, 1, 1, 7, MessageKind::Abort).contains(&Action::StandDown { handoff: id(1) }));
    assert!(!warms_up(&heard(&mut b, 2, 1, 7, PROPOSE)), "late: it was taken back");
    assert!(warms_up(&heard(&mut b, 3, 2, 7, PROPOSE)));
    assert!(b.step(at(503), Event::Wake).contains(&Action::StandDown { handoff: id(2) }));
    assert!(said(&b.step(at(504), Event::WarmedUp(id(2)))).is_empty());
}

#[test]
fn a_successor_declines_when_it_is_unfit_or_unwilling() {
    let mut b = successor();
    heard(&mut b, 0, 1, 7, PROPOSE);
    let todo = b.step(at(1), Event::Unfit { handoff: id(1), why: "cold".into() });
    assert_eq!(said(&todo), [&MessageKind::Decline { why: "cold".into() }]);
    heard(&mut b, 2, 2, 7, PROPOSE);
    b.step(at(3), Event::WarmedUp(id(2)));
    let todo = b.step(at(4), Event::Unwilling { why: "leaving".into() });
    assert_eq!(said(&todo), [&MessageKind::Decline { why: "leaving".into() }], "also after it was ready");
    let todo = heard(&mut b, 5, 3, 7, PROPOSE);
    assert!(!warms_up(&todo) && said(&todo).len() == 1);
}

#[test]
fn a_term_that_is_over_proposes_nothing() {
    let mut b = successor();
    b.step(at(0), reserved_for("c", 9));
    let before = b.clone();
    for kind in [PROPOSE, MessageKind::Yours, MessageKind::Abort] {
        heard(&mut b, 1, 1, 8, kind);
        assert_eq!(b, before);
    }
}

/// After an operator's handoff, leadership stays with the chosen replica.
#[test]
fn how_long_leadership_stays_is_told_to_whoever_takes_over() {
    let mut b = successor();
    let stay = Duration::from_secs(60);
    heard(&mut b, 0, 1, 7, MessageKind::Propose { stay });
    b.step(at(1), Event::WarmedUp(id(1)));
    heard(&mut b, 2, 1, 7, MessageKind::Yours);
    let todo = b.step(at(3), Event::Granted(fence(8)));
    assert!(todo.contains(&Action::Stay { at_least: stay }), "{todo:?}");
    assert!(
        !b.step(at(4), Event::Granted(fence(9))).contains(&Action::Stay { at_least: stay }),
        "for one term"
    );
}

/// Anyone with access to the store can write a message; only who holds the lease has it to give.
#[test]
fn only_the_holder_s_proposal_counts_where_it_is_known_who_that_is() {
    let mut b = successor();
    b.step(at(0), Event::Observed(record(holding("holder", fence(7), MS), Some(fence(7)))));
    assert!(heard(&mut b, 1, 1, 7, PROPOSE).is_empty(), "of a stranger");
    let message = message(2, 7, PROPOSE);
    assert!(warms_up(&b.step(at(2), Event::Message { from: replica("holder"), message })));
}

#[test]
fn a_slow_warm_up_is_reported_once_and_then_for_each_repetition() {
    let mut b = successor();
    let message = HandoffMessage { remaining: MS * 9000, ..message(1, 7, PROPOSE) };
    assert!(
        b.step(at(0), Event::Message { from: replica("a"), message }).contains(&Action::WakeAt(at(1000)))
    );
    assert_eq!(said(&b.step(at(1000), Event::Wake)), [&MessageKind::WarmingUp]);
    assert_eq!(b.step(at(1900), Event::Wake), [Action::WakeAt(at(9000))]);
    assert_eq!(said(&heard(&mut b, 2000, 1, 7, PROPOSE)), [&MessageKind::WarmingUp]);
}

#[test]
fn a_leader_relies_on_it_once_it_is_warm_or_chosen_and_until_another_has_won() {
    let yours = Event::Message { from: replica("a"), message: message(1, 7, MessageKind::Yours) };
    for event in [Event::WarmedUp(id(1)), yours, reserved_for("b", 7)] {
        let mut b = successor();
        heard(&mut b, 0, 1, 7, PROPOSE);
        assert_eq!(b.readiness(), Some(Readiness::WarmingUp));
        b.step(at(1), event);
        assert_eq!(b.superseded(fence(7)), [], "that is the term that is handed over");
        assert_eq!(b.readiness(), Some(Readiness::Ready));
        assert_eq!(b.superseded(fence(8)), [Action::StandDown { handoff: id(1) }]);
        assert_eq!(b.readiness(), None);
    }
}
