//! The machines of the handoff in every order of events, within bounds.
//!
//! The machines are those of the crate; around them is a store with one lease, a driver that does what they
//! say, and everything that can go wrong: messages lost (never delivered), late, and doubled; crashes after
//! any step; a lease lost in the middle; releases refused, with a lost answer, or arriving late; workers that
//! never end; several asks. One tick of the clock is one millisecond of the plan.

mod act;
mod bounds;
mod driver;
mod rules;
mod store;
mod world;

use bounds::{Bounds, Kind, Mutation};
use leasehold_core::{handoff::To, internal::handoff::Otherwise};
use stateright::{Checker, HasDiscoveries, Model};

/// Explores the whole space, or until a rule is broken, if one is to be.
fn explore(bounds: Bounds, until: Option<&'static str>) -> (usize, Vec<&'static str>) {
    let title = bounds.title;
    let enough = until.map_or(HasDiscoveries::All, |rule| HasDiscoveries::AllOf([rule].into()));
    let checker = bounds.checker().threads(2).finish_when(enough).spawn_bfs().join();
    let found: Vec<_> = checker.discoveries().into_keys().collect();
    println!("{title}: {} states, {} deep", checker.unique_state_count(), checker.max_depth());
    (checker.unique_state_count(), found)
}

/// Whatever holds always was not broken; whatever should be seen somewhere was seen. `LEASEHOLD_MODEL_MORE`
/// is how many more things go wrong than usual; each multiplies the states by ten or more.
fn holds(mut bounds: Bounds) {
    let more = std::env::var("LEASEHOLD_MODEL_MORE").ok().and_then(|more| more.parse().ok()).unwrap_or(0);
    bounds.mishaps += more;
    let title = bounds.title;
    let leaves = bounds.otherwise == Otherwise::Leave;
    let (states, found) = explore(bounds, None);
    let broken: Vec<_> = found.iter().filter(|name| name.starts_with('I')).collect();
    assert!(broken.is_empty(), "{title}: {broken:?}");
    for seen in ["done", "aborted", "released", "note inherited"] {
        // Whoever leaves does not abort.
        assert!(found.contains(&seen) != (leaves && seen == "aborted"), "{title}: {seen}? {found:?}");
    }
    assert!(states > 1000, "{title}: the space has shrunk to {states} states; is it still what it was?");
}

/// The rules notice when what they rest on is taken away.
fn breaks(mutation: Mutation, rule: &'static str) {
    let kinds: &[Kind] = match mutation {
        Mutation::UnknownIsReleased => &[Kind::Release],
        Mutation::NoteStays => &[Kind::Crash],
        _ => &[],
    };
    // Long enough that an expiry does not make an assumption true after the fact.
    let ttl = if mutation == Mutation::UnknownIsReleased { 6 } else { 1 };
    let bounds = Bounds { title: "mutant", ttl, mutation, mishaps: 1, kinds, terms: 3, ..Bounds::three() };
    let (_, found) = explore(bounds, Some(rule));
    assert!(found.contains(&rule), "{mutation:?} was not noticed by {rule}, only {found:?}");
}

#[test]
fn three_without_a_fault() {
    holds(Bounds::three());
}

#[test]
#[ignore = "takes long"]
fn a_crash_of_one_of_two() {
    holds(Bounds::two("two, crash", 1, &[Kind::Crash]));
}

#[test]
fn an_early_loss_of_the_lease_or_end_of_the_worker() {
    holds(Bounds { ticks: 3, ..Bounds::two("two, early loss", 1, &[Kind::Loss]) });
}

#[test]
#[ignore = "takes long"]
fn releases_in_trouble() {
    holds(Bounds::two("two, releases", 3, &[Kind::Release]).slow_to_commit());
}

#[test]
#[ignore = "takes long"]
fn messages_that_come_twice() {
    holds(Bounds::two("two, messages", 1, &[Kind::HandoffMessage]));
}

#[test]
#[ignore = "takes long"]
fn successors_that_withdraw() {
    holds(Bounds::two("two, successors", 2, &[Kind::Successor]));
}

/// With two mishaps, the request also comes twice.
#[test]
#[ignore = "takes long"]
fn successors_that_ask_to_withdraw() {
    holds(Bounds { ticks: 5, ..Bounds::two("two, withdrawals", 2, &[Kind::Withdrawal]) });
    let leaving = Bounds::two("two, leave, withdrawal", 1, &[Kind::Withdrawal]);
    holds(Bounds { otherwise: Otherwise::Leave, ticks: 5, ..leaving });
}

#[test]
#[ignore = "takes long"]
fn an_early_second_ask() {
    holds(Bounds { ticks: 3, ..Bounds::two("two, early second ask", 1, &[Kind::Ask]) });
}

#[test]
fn a_leader_that_must_leave() {
    holds(Bounds { otherwise: Otherwise::Leave, ..Bounds::two("two, leave", 0, &[]) });
}

/// The same faults with three replicas, more ticks, or a leader that must leave.
mod extended {
    use super::*;

    #[test]
    #[ignore = "takes long"]
    fn faults_among_three() {
        let three = |title, mishaps, kinds| Bounds { replicas: 3, ..Bounds::two(title, mishaps, kinds) };
        holds(three("three, crash", 1, &[Kind::Crash]));
        holds(three("three, releases", 2, &[Kind::Release]).slow_to_commit());
        holds(three("three, messages", 1, &[Kind::HandoffMessage]));
        holds(three("three, successors", 1, &[Kind::Successor]));
        let named = three("three, named, successors", 1, &[Kind::Successor]);
        holds(Bounds { to: To::Replica(world::id(2)), ..named });
    }

    #[test]
    #[ignore = "takes long"]
    fn faults_while_the_leader_must_leave() {
        holds(Bounds { otherwise: Otherwise::Leave, ..Bounds::two("two, leave, crash", 1, &[Kind::Crash]) });
        holds(Bounds { otherwise: Otherwise::Leave, ..Bounds::two("two, leave, loss", 1, &[Kind::Loss]) });
    }

    #[test]
    #[ignore = "takes long"]
    fn a_lease_lost_and_a_worker_that_ends() {
        holds(Bounds::two("two, loss", 1, &[Kind::Loss]));
    }

    #[test]
    #[ignore = "takes long"]
    fn a_second_ask() {
        holds(Bounds { ticks: 5, ..Bounds::two("two, second ask", 1, &[Kind::Ask]) });
    }
}

#[test]
#[ignore = "takes long"]
fn each_mutant_breaks_its_rule() {
    breaks(Mutation::NoJoin, "I6: no release before the worker was joined");
    breaks(Mutation::NoJoin, "I8: whoever works holds the lease");
    breaks(Mutation::NoSuccessorCheck, "I8: only the successor is granted in its window");
    breaks(Mutation::YoursIsAGrant, "I8: whoever works holds the lease");
    breaks(Mutation::UnknownIsReleased, "I7: an unknown release is never reported as done");
    breaks(Mutation::NoteStays, "I9: a note is given to the very next term only");
}
