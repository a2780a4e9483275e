//! The end of a term, step by step.

use super::{ask, each as all, id, message, plan};
use crate::common::{MS, at, fence, lease, replica};
use leasehold_core::{
    Fence, NotHolder, Release, ReplicaId, StoreError, StoreErrorKind, Verb,
    handoff::{Ending, Kept, Refusal, Step, To, Vacated},
    internal::{
        handoff::{MessageKind, Otherwise, Plan},
        term_end::{Action, Event, Phase, TermEnd},
    },
};
use std::time::Duration;

fn leading() -> TermEnd {
    TermEnd::new(replica("a"), lease(), fence(7), plan())
}

fn unknown() -> Event {
    Event::Released(Release::Unknown(StoreError::new(StoreErrorKind::Unreachable, Verb::Release, "a test")))
}

fn not_holder(holder: Option<(ReplicaId, Fence)>) -> Event {
    Event::Released(Release::NotHolder(NotHolder { holder, highest: None }))
}

/// The worker has ended and was joined, and then the renewer has ended: all that was to be done.
fn ended(end: &mut TermEnd, ms: u64) -> Vec<Action> {
    let events = [Event::WorkerEnded, Event::WorkerJoined, Event::RenewerEnded];
    events.into_iter().flat_map(|event| end.step(at(ms), event)).collect()
}

/// One that was asked at moment zero, with this roster.
fn asked(to: To, within: Duration, otherwise: Otherwise, roster: &[&str]) -> (TermEnd, Vec<Action>) {
    let mut leader = leading();
    let mut todo = leader.step(at(0), Event::HandOff { id: id(1), ask: ask(to, within, otherwise) });
    if todo.contains(&Action::ReadCandidates) {
        let roster = roster.iter().map(|name| replica(name)).collect();
        todo.extend(leader.step(at(0), Event::Candidates(Some(roster))));
    }
    (leader, todo)
}

fn heard(leader: &mut TermEnd, ms: u64, from: &str, kind: MessageKind) -> Vec<Action> {
    leader.step(at(ms), Event::Message { from: replica(from), message: message(1, 7, kind) })
}

/// Whom these actions propose to.
fn proposed(todo: &[Action]) -> Vec<String> {
    let sent = todo.iter().filter_map(|action| match action {
        Action::Send { to, message } if matches!(message.kind, MessageKind::Propose { .. }) => {
            Some(to.to_string())
        }
        _ => None,
    });
    sent.collect()
}

fn ending(todo: &[Action]) -> Option<&Ending> {
    todo.iter().find_map(|action| match action {
        Action::EndHandoff { ending, .. } => Some(ending),
        _ => None,
    })
}

fn releases(todo: &[Action]) -> bool {
    todo.iter().any(|action| matches!(action, Action::Release { .. }))
}

#[test]
fn by_rank_and_never_itself() {
    let line = ["d", "a", "b", "c", "b", "d"];
    let (mut leader, todo) = asked(To::Anyone, MS * 2000, Otherwise::LeadOn, &line);
    assert_eq!(proposed(&todo), ["d"]);
    let why = "cold".into();
    assert_eq!(proposed(&heard(&mut leader, 1, "d", MessageKind::Decline { why })), ["b"]);
    assert_eq!(proposed(&leader.step(at(101), Event::Wake)), ["c"], "silence is an answer");
    assert_eq!(proposed(&leader.step(at(201), Event::Wake)), ["b", "c"], "in the end, all are asked again");
    assert_eq!(
        ending(&leader.step(at(1900), Event::Wake)),
        Some(&Ending::Aborted(Kept::NobodyReady)),
        "the time to choose is over"
    );
    assert!(leader.phase() == Phase::Working);
}

#[test]
fn what_cannot_be_is_said_at_once_and_the_leader_leads_on() {
    let named = |name| To::Replica(replica(name));
    for (to, within, roster, why) in [
        (named("a"), MS * 500, &["a", "b"][..], Kept::ToItself),
        (named("z"), MS * 500, &["a", "b"], Kept::NotACandidate),
        (To::Anyone, MS * 500, &["a"], Kept::NoCandidates),
        (To::Anyone, Duration::ZERO, &["a", "b"], Kept::NoTime),
    ] {
        let (mut leader, todo) = asked(to.clone(), within, Otherwise::LeadOn, roster);
        assert_eq!(ending(&todo), Some(&Ending::Aborted(why)));
        let again = Event::HandOff { id: id(2), ask: ask(To::Anyone, MS * 500, Otherwise::LeadOn) };
        assert!(leader.step(at(1), again).contains(&Action::ReadCandidates), "it can be asked again");
        // Whoever must leave leaves without a successor.
        let (leader, todo) = asked(to, within, Otherwise::Leave, roster);
        assert_eq!(ending(&todo), None);
        assert_eq!(todo.contains(&Action::KillWorker), within.is_zero());
        assert!(leader.handoff().is_some());
    }
}

#[test]
fn the_release_waits_for_the_join_and_for_nothing_else() {
    let (mut leader, _) = asked(To::Anyone, MS * 1000, Otherwise::LeadOn, &["b"]);
    let todo = heard(&mut leader, 5, "b", MessageKind::Ready);
    assert!(todo.contains(&Action::Quiesce { within: MS * 100 }), "{todo:?}");
    let todo = leader.step(at(105), Event::Wake);
    assert!(todo.contains(&Action::KillWorker) && !releases(&todo));
    assert!(!releases(&leader.step(at(149), Event::WorkerEnded)), "what it started may still run");
    let todo = leader.step(at(150), Event::WorkerJoined);
    assert!(todo.contains(&Action::StopRenewer) && !releases(&todo), "{todo:?}");
    let todo = leader.step(at(150), Event::RenewerEnded);
    assert!(todo.contains(&Action::Release { successor: Some((replica("b"), MS * 100)) }), "{todo:?}");
    assert!(!releases(&ended(&mut leader, 151)), "told twice, released once");
    leader.step(at(151), Event::Released(Release::Released));
    let todo = heard(&mut leader, 152, "b", MessageKind::Assumed { fence: fence(8) });
    assert_eq!(ending(&todo), Some(&Ending::Done { to: replica("b"), fence: fence(8) }));
    assert!(leader.phase() == Phase::Over);
}

#[test]
fn a_worker_that_never_ends_is_never_released_under() {
    let (mut leader, _) = asked(To::Anyone, Duration::ZERO, Otherwise::Leave, &["b"]);
    let todo = leader.step(at(100), Event::Wake);
    assert_eq!(ending(&todo), Some(&Ending::Released(Vacated::Overrun)));
    assert!(todo.contains(&Action::Overrun { waited: MS * 100 }));
    for event in [Event::RenewerEnded, Event::WorkerEnded, Event::Wake, Event::Lost] {
        assert!(!releases(&todo) && !releases(&leader.step(at(10_000), event)));
    }
    assert!(
        releases(&leader.step(at(10_001), Event::WorkerJoined)),
        "whoever is left has nothing to wait for"
    );
}

/// No word of a handoff, and no clock but the worker's time.
#[test]
fn an_ordinary_end_is_finish_join_stop_release() {
    let mut end = leading();
    assert_eq!(end.step(at(0), Event::Wake), []);
    let within = MS * 50;
    let todo = end.step(at(0), Event::Leave { within });
    assert_eq!(todo, [Action::Quiesce { within }, Action::WakeAt(at(50))]);
    assert_eq!(
        end.step(at(1), Event::Leave { within: MS * 20 }),
        [Action::WakeAt(at(21))],
        "the shorter counts"
    );
    assert_eq!(end.step(at(1), Event::Leave { within: MS * 90 }), [Action::WakeAt(at(21))]);
    assert_eq!(end.step(at(5), Event::WorkerEnded), [Action::KillWorker, Action::WakeAt(at(105))]);
    assert_eq!(end.step(at(6), Event::WorkerJoined), [Action::StopRenewer]);
    assert_eq!(end.step(at(7), Event::RenewerEnded), [Action::Release { successor: None }]);
    assert_eq!(
        end.step(at(8), unknown()),
        [Action::End],
        "whether it was released is for the store client to settle"
    );
    assert_eq!(end.phase(), Phase::Over);
}

/// Whatever comes first: the worker's end as its parent saw it, its join, or the end of the renewer.
#[test]
fn an_end_in_any_order_is_one_release_after_the_join() {
    let events = [Event::WorkerEnded, Event::WorkerJoined, Event::RenewerEnded];
    for order in [[0, 1, 2], [1, 0, 2], [2, 0, 1], [2, 1, 0], [0, 2, 1], [1, 2, 0]] {
        let mut end = leading();
        let mut joined = false;
        let mut released = 0;
        for event in order {
            joined |= event == 1;
            let todo = end.step(at(1), events[event].clone());
            released += usize::from(releases(&todo));
            assert!(joined || !releases(&todo), "{order:?}");
            if todo.contains(&Action::StopRenewer) {
                released += usize::from(releases(&end.step(at(1), Event::RenewerEnded)));
            }
        }
        assert_eq!(released, 1, "{order:?}");
    }
}

/// A worker that is started late is told what it has missed.
#[test]
fn a_worker_that_starts_late_is_asked_or_killed_at_once() {
    let mut end = leading();
    end.step(at(0), Event::Leave { within: MS * 50 });
    assert!(end.step(at(10), Event::WorkerStarted).contains(&Action::Quiesce { within: MS * 40 }));
    end.step(at(50), Event::Wake);
    assert!(end.step(at(51), Event::WorkerStarted).contains(&Action::KillWorker));
}

/// Once the lease is lost, the store may let somebody else in: less time is left to wait for the worker.
#[test]
fn a_loss_shortens_the_wait_for_the_worker() {
    let plan = Plan { join_after_loss: MS * 30, ..plan() };
    let mut end = TermEnd::new(replica("a"), lease(), fence(7), plan);
    assert_eq!(end.step(at(0), Event::WorkerEnded), [Action::KillWorker, Action::WakeAt(at(100))]);
    assert_eq!(end.step(at(10), Event::Lost), [Action::WakeAt(at(40))]);
    assert!(end.step(at(40), Event::Wake).contains(&Action::Overrun { waited: MS * 40 }));
}

/// Renewals fail while candidates are asked: the worker must end in its last call, whoever is ready.
#[test]
fn a_term_that_must_end_asks_nobody_any_more() {
    let (mut end, _) = asked(To::Anyone, MS * 1000, Otherwise::LeadOn, &["b"]);
    let todo = end.step(at(1), Event::Leave { within: MS * 50 });
    assert!(todo.contains(&Action::Quiesce { within: MS * 50 }), "{todo:?}");
    assert!(
        todo.iter().any(|a| matches!(a, Action::Send { message, .. } if message.kind == MessageKind::Abort))
    );
    heard(&mut end, 2, "b", MessageKind::Ready);
    assert!(ended(&mut end, 3).contains(&Action::Release { successor: None }));
    let todo = end.step(at(4), Event::Released(Release::Released));
    assert!(todo.contains(&Action::ReportStep(Step::Released(None))));
    assert_eq!(ending(&todo), Some(&Ending::Released(Vacated::ToAnyone)));
}

/// A candidate that has just come is in the roster a moment later.
#[test]
fn candidates_are_read_again_while_there_are_none() {
    let mut end = TermEnd::new(replica("a"), lease(), fence(7), Plan { enlist: MS * 100, ..plan() });
    end.step(at(0), Event::HandOff { id: id(1), ask: ask(To::Anyone, MS * 1000, Otherwise::LeadOn) });
    let todo = end.step(at(0), Event::Candidates(Some(vec![replica("a")])));
    assert_eq!(todo, [Action::WakeAt(at(50))]);
    assert!(end.step(at(50), Event::Wake).contains(&Action::ReadCandidates));
    let todo = end.step(at(50), Event::Candidates(Some(vec![replica("a"), replica("b")])));
    assert_eq!(proposed(&todo), ["b"]);
}

/// One that has 4 s to hand over to `b`, and reads the roster.
fn looking_for_b() -> TermEnd {
    let mut leader = TermEnd::new(replica("a"), lease(), fence(7), Plan { enlist: MS * 1000, ..plan() });
    let ask = ask(To::Replica(replica("b")), MS * 4000, Otherwise::LeadOn);
    leader.step(at(0), Event::HandOff { id: id(1), ask });
    leader
}

#[test]
fn slow_reads_look_for_a_candidate_only_for_a_quarter_of_the_time() {
    let mut leader = looking_for_b();
    assert_eq!(leader.step(at(500), Event::Candidates(Some(Vec::new()))), [Action::WakeAt(at(550))]);
    leader.step(at(550), Event::Wake);
    let todo = leader.step(at(1050), Event::Candidates(Some(Vec::new())));
    assert_eq!(ending(&todo), Some(&Ending::Aborted(Kept::NotACandidate)));
}

#[test]
fn the_requested_successor_can_decline_before_it_is_found() {
    let mut leader = looking_for_b();
    let decline = || MessageKind::Decline { why: "it leaves".into() };
    assert_eq!(ending(&heard(&mut leader, 1, "c", decline())), None);
    heard(&mut leader, 2, "b", MessageKind::Ready);
    assert!(leader.phase() == Phase::Working, "it was not asked, so it cannot be ready");
    assert_eq!(ending(&heard(&mut leader, 3, "b", decline())), Some(&Ending::Aborted(Kept::NobodyReady)));
}

fn committing() -> TermEnd {
    let (mut leader, _) = asked(To::Anyone, MS * 1000, Otherwise::LeadOn, &["b"]);
    heard(&mut leader, 5, "b", MessageKind::Ready);
    ended(&mut leader, 10);
    leader
}

#[test]
fn an_unknown_release_is_asked_again_and_never_assumed() {
    let mut leader = committing();
    let todo = leader.step(at(10), unknown());
    assert_eq!(todo, [Action::WakeAt(at(20))]);
    let todo = heard(&mut leader, 12, "b", MessageKind::Assumed { fence: fence(8) });
    assert!(releases(&todo) && ending(&todo).is_none(), "a message is a reason to ask, no answer: {todo:?}");
    let taken = Some((replica("b"), fence(8)));
    let todo = leader.step(at(13), not_holder(taken));
    assert_eq!(ending(&todo), Some(&Ending::Done { to: replica("b"), fence: fence(8) }));

    let mut leader = committing();
    leader.step(at(10), unknown());
    assert!(releases(&leader.step(at(20), Event::Wake)));
    let todo = leader.step(at(110), Event::Wake);
    assert_eq!(ending(&todo), Some(&Ending::Released(Vacated::Unsettled)));

    let todo = committing().step(at(11), not_holder(None));
    assert_eq!(
        ending(&todo),
        Some(&Ending::Released(Vacated::Lost)),
        "there was no doubt: it was lost before"
    );
}

#[test]
fn a_lost_assumed_is_made_good_by_the_record() {
    let mut leader = committing();
    leader.step(at(10), Event::Released(Release::Released));
    leader.step(at(11), Event::Observed(Some((replica("a"), fence(7)))));
    assert!(leader.step(at(110), Event::Wake).contains(&Action::ReadRecord));
    let todo = leader.step(at(111), Event::Observed(Some((replica("c"), fence(8)))));
    assert_eq!(ending(&todo), Some(&Ending::Released(Vacated::TakenByAnother)));
}

/// The successor's worker may take a while to start, and until then no replica leads.
#[test]
fn a_successor_that_holds_the_lease_leads_once_it_says_so_or_after_a_while() {
    let done = Ending::Done { to: replica("b"), fence: fence(8) };
    let taken = || Event::Observed(Some((replica("b"), fence(8))));
    let released = || Event::Released(Release::Released);

    for [first, second] in [[released(), taken()], [taken(), released()]] {
        let mut leader = committing();
        assert_eq!(ending(&leader.step(at(10), first)), None);
        assert_eq!(ending(&leader.step(at(11), second)), None);
        assert_eq!(ending(&leader.step(at(12), taken())), None, "seen again");
        let mut silent = leader.clone();
        let todo = heard(&mut leader, 13, "b", MessageKind::Assumed { fence: fence(8) });
        assert_eq!(ending(&todo), Some(&done));
        assert_eq!(ending(&silent.step(at(111), Event::Wake)), Some(&done), "its word was lost");
    }

    let mut leader = committing();
    leader.step(at(10), released());
    leader.step(at(11), taken());
    let todo = leader.step(at(12), Event::Observed(Some((replica("c"), fence(9)))));
    assert_eq!(ending(&todo), Some(&done), "it had the lease, and has lost it since");
}

#[test]
fn messages_that_are_stale_or_strange_change_nothing() {
    let (mut leader, _) = asked(To::Anyone, MS * 1000, Otherwise::LeadOn, &["b", "c"]);
    let before = leader.clone();
    for (from, message) in [
        ("b", message(2, 7, MessageKind::Ready)),
        ("b", message(1, 6, MessageKind::Ready)),
        ("c", message(1, 7, MessageKind::Ready)),
        ("b", message(1, 7, MessageKind::Assumed { fence: fence(8) })),
        ("b", message(1, 7, MessageKind::Yours)),
    ] {
        leader.step(at(1), Event::Message { from: replica(from), message });
        assert_eq!(leader, before);
    }
}

#[test]
fn a_successor_that_takes_its_word_back_sends_the_worker_on() {
    let (mut leader, _) = asked(To::Anyone, MS * 1000, Otherwise::LeadOn, &["b"]);
    heard(&mut leader, 5, "b", MessageKind::Ready);
    let todo = heard(&mut leader, 6, "b", MessageKind::Decline { why: "leaving".into() });
    assert!(todo.contains(&Action::Resume));
    let todo = leader.step(at(7), Event::Resumed);
    assert_eq!(ending(&todo), Some(&Ending::Aborted(Kept::Withdrawn)));
}

#[test]
fn a_second_ask_joins_or_is_refused() {
    let (mut leader, _) = asked(To::Replica(replica("b")), MS * 1000, Otherwise::LeadOn, &["b", "c"]);
    let c = ask(To::Replica(replica("c")), MS * 1000, Otherwise::LeadOn);
    let todo = leader.step(at(1), Event::HandOff { id: id(2), ask: c });
    assert!(todo.contains(&Action::Refuse { id: id(2), why: Refusal::Busy(id(1)) }));
    let leave = ask(To::Anyone, Duration::ZERO, Otherwise::Leave);
    let todo = leader.step(at(2), Event::HandOff { id: id(3), ask: leave });
    assert!(!todo.iter().any(|action| matches!(action, Action::Refuse { .. })), "it has the same ending");
    assert!(todo.contains(&Action::KillWorker), "no time is left: {todo:?}");
}

#[test]
fn no_plan_and_no_time_is_endless_or_nothing() {
    for each in [Duration::ZERO, Duration::MAX] {
        let plan = all(each);
        let mut leader = TermEnd::new(replica("a"), lease(), fence(7), plan);
        let longest = Plan::new(plan).longest(Duration::MAX);
        assert!(longest <= 5 * Duration::from_hours(24));
        let ask = ask(To::Anyone, Duration::MAX, Otherwise::Leave);
        leader.step(at(0), Event::HandOff { id: id(1), ask });
        leader.step(at(0), Event::Candidates(None));
        for _ in 0..3 {
            leader.step(at(0).after(longest), Event::Wake);
        }
        leader.step(at(0).after(longest * 2), Event::Wake);
        assert!(leader.handoff().is_none(), "it has ended");
        assert_eq!(leader.phase(), Phase::Joining, "and nothing is released under a worker");
    }
}
