//! Requests for a handoff, by message from another process.

use crate::handoffs::scene::{Scene, WITHIN};
use leasehold_core::internal::handoff::request::{News, Outcome};
use leasehold_tests::{Order, Replica, What};
use std::time::Duration;

/// Case B95: each worker begins only after the one before has ended.
#[test]
fn leadership_goes_round_and_round_while_work_is_done() {
    let site = crate::sqlite();
    let scene = Scene::open(&site);
    let mut replicas = vec![scene.leader(), scene.candidate(), scene.candidate()];
    let mut leader = 0;
    for round in 0..9 {
        let before = site.fence();
        let end = site.hand_over(&replicas[leader], None, WITHIN).end();
        assert_eq!(end.outcome(), Some(Outcome::Done), "round {round}: {end:?}");
        scene.rejoins(&replicas[leader]);
        let successor = |replica: &Replica| Some(replica.id()) == end.to.as_deref();
        leader = replicas.iter().position(successor).expect("one of them");
        let term = replicas[leader].acquired();
        assert_eq!((Some(term.fence), term.after), (end.fence, ("handed-off".into(), Some(before))));
        scene.goes_on(term.fence);
    }
    let lost = |what: &What| matches!(what, What::Lost { .. });
    assert!(replicas.iter().all(|replica| replica.count(lost) == 0), "a handoff is no loss");
    replicas.rotate_left(leader + 1);
    scene.judge(replicas);
}

#[test]
fn two_who_ask_at_once_are_told_of_one_handoff() {
    let site = crate::sqlite();
    let scene = Scene::open(&site);
    let (leader, mut next, third) = (scene.leader(), scene.candidate(), scene.candidate());
    next.halt_at("warming-up");
    let one = site.hand_over(&leader, Some(next.id()), WITHIN);
    next.halted("warming-up");
    let another = site.hand_over(&leader, None, WITHIN);
    // Messages are read in order, so this answer also shows that the request before it has arrived.
    let contrary = site.hand_over(&leader, Some(third.id()), WITHIN).end();
    assert_eq!((contrary.step.as_str(), contrary.outcome()), ("refused", Some(Outcome::Aborted)));
    next.order(Order::Go);
    let (one, another) = (one.end(), another.end());
    let gist = |news: &News| (news.outcome(), news.to.clone(), news.fence);
    let term = next.acquired();
    assert_eq!(gist(&one), (Some(Outcome::Done), Some(next.id().into()), Some(term.fence)));
    assert_eq!(gist(&another), gist(&one));
    scene.judge([third, leader, next]);
}

#[test]
fn what_cannot_be_done_is_said_and_the_work_goes_on() {
    let site = crate::sqlite();
    let scene = Scene::open(&site);
    let leader = scene.leader();
    let fence = site.fence();
    let declining = scene.waiting(scene.casting().flags("--declines"));
    declining.heard("its refusal to take over", |said| said.what == What::Declines);
    for (to, within, why) in [
        (Some(leader.id()), WITHIN, "is already the leader"),
        (Some("nobody"), WITHIN, "not a candidate for this lease"),
        (Some(declining.id()), WITHIN, "no candidate was ready"),
        (None, WITHIN, "no candidate was ready"),
        (None, Duration::ZERO, "no time"),
    ] {
        let end = site.hand_over(&leader, to, within).end();
        assert_eq!(end.step, "aborted", "{end:?}");
        assert!(end.why.as_deref().is_some_and(|said| said.contains(why)), "{why}: {end:?}");
        scene.goes_on(fence);
    }
    assert_eq!(site.fence(), fence);
    let end = site.hand_over(&declining, None, WITHIN).end();
    assert_eq!(end.step, "refused", "it does not lead: {end:?}");
    scene.judge([declining, leader]);
}
