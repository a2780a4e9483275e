//! What can be asked for, and what comes of it.

use crate::handoffs::scene::{LONG, Scene, WITHIN};
use leasehold::store::handoff::request::{News, Outcome};
use leasehold_tests::{Replica, Site, What, on_every_store};
use std::time::Duration;

on_every_store!(
    leadership_goes_round_and_round_while_work_is_done,
    two_who_ask_at_once_are_told_of_one_handoff,
    what_cannot_be_done_is_said_and_the_work_goes_on,
    a_worker_that_never_quiesces_is_killed_before_the_lease_is_released,
);

/// Case B95: the next one begins when the last one has ended, and not before.
fn leadership_goes_round_and_round_while_work_is_done(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut replicas = vec![scene.leader(), scene.candidate(), scene.candidate()];
    let mut leader = 0;
    for round in 0..15 {
        let before = site.inspect().fence();
        let end = site.hand_over(&replicas[leader], None, LONG).end();
        assert_eq!(end.outcome(), Some(Outcome::Done), "round {round}: {end:?}");
        let successor = |replica: &Replica| Some(replica.id()) == end.to.as_deref();
        leader = replicas.iter().position(successor).expect("one of them");
        let term = replicas[leader].acquired();
        assert_eq!((Some(term.fence), term.after), (end.fence, ("handed-off".into(), Some(before))));
        scene.goes_on(term.fence);
    }
    let lost = |what: &What| matches!(what, What::Lost { .. });
    assert!(replicas.iter().all(|replica| replica.count(lost) == 0), "nothing was lost, all was given");
    replicas.rotate_left(leader + 1);
    scene.judge(replicas);
}

fn two_who_ask_at_once_are_told_of_one_handoff(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let (mut leader, mut next) = (scene.leader(), scene.candidate());
    let third = scene.candidate();
    leader.halt_at("ready");
    let one = site.hand_over(&leader, Some(next.id()), LONG);
    leader.halted("ready");
    let another = site.hand_over(&leader, None, LONG);
    let contrary = site.hand_over(&leader, Some(third.id()), LONG);
    leader.order(leasehold_tests::Order::Go);
    let (one, another, contrary) = (one.end(), another.end(), contrary.end());
    let gist = |news: &News| (news.outcome(), news.to.clone(), news.fence);
    let term = next.acquired();
    assert_eq!(gist(&one), (Some(Outcome::Done), Some(next.id().into()), Some(term.fence)));
    assert_eq!(gist(&another), gist(&one));
    assert_eq!((contrary.step.as_str(), contrary.outcome()), ("refused", Some(Outcome::Aborted)));
    scene.judge([third, leader, next]);
}

fn what_cannot_be_done_is_said_and_the_work_goes_on(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let leader = scene.leader();
    let fence = site.inspect().fence();
    let declining = scene.casting().declining().elect();
    site.wait_until_in_line(&[&declining]);
    let gone = scene.candidate();
    let its_id = gone.id().to_owned();
    scene.kill(gone);
    for (to, within, step, why) in [
        (Some(leader.id()), WITHIN, "aborted", "is already the leader"),
        (Some("nobody"), WITHIN, "aborted", "not a candidate for this lease"),
        (Some(declining.id()), WITHIN, "aborted", "no candidate was ready"),
        // It is in the roster still, and answers nothing.
        (Some(&*its_id), WITHIN, "aborted", "no candidate was ready"),
        (None, WITHIN, "aborted", "no candidate was ready"),
        (None, Duration::ZERO, "aborted", "no time"),
    ] {
        let end = site.hand_over(&leader, to, within).end();
        assert_eq!(end.step, step, "{end:?}");
        assert!(end.why.as_deref().is_some_and(|said| said.contains(why)), "{why}: {end:?}");
        scene.goes_on(fence);
    }
    assert_eq!(site.inspect().fence(), fence);
    // Whoever does not lead says who is to be asked.
    let end = site.hand_over(&declining, None, WITHIN).end();
    assert_eq!(end.step, "refused", "{end:?}");
    scene.judge([declining, leader]);
}

fn a_worker_that_never_quiesces_is_killed_before_the_lease_is_released(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut deaf = scene.casting().deaf().elect();
    let first = deaf.acquired().fence;
    let mut next = scene.candidate();
    let end = site.hand_over(&deaf, Some(next.id()), Duration::from_secs(4)).end();
    assert_eq!(end.outcome(), Some(Outcome::Done), "{end:?}");
    assert!(end.elapsed_ms >= 2_000, "it had its time: {end:?}");
    let killed = deaf.heard("the worker's end", |said| matches!(said.what, What::WorkerEnded { .. }));
    assert_eq!(killed.what, What::WorkerEnded { outcome: "killed".into() });
    let term = next.acquired();
    assert_eq!(term.after, ("handed-off".into(), Some(first)));
    let last = scene.log.journal().into_iter().rfind(|entry| entry.fence == first).expect("it worked");
    assert!(last.at < term.at, "its last write came before the next term");
    scene.judge([deaf, next]);
}
