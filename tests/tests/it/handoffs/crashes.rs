//! A process is killed at each step of a handoff (I8).

use crate::handoffs::scene::{LONG, Scene, WITHIN};
use leasehold::store::handoff::request::Outcome;
use leasehold_tests::{Order, Site, on_stores_with_crash_witness};

on_stores_with_crash_witness!(
    a_leader_that_is_killed_at_any_step_is_followed,
    a_leader_that_comes_back_under_its_name_disturbs_nobody,
    a_successor_that_is_killed_at_any_step_costs_its_window_at_most,
    a_successor_that_is_killed_at_any_step_of_its_own_leaves_the_lease_with_the_leader,
);

fn a_leader_that_is_killed_at_any_step_is_followed(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut leader = scene.leader();
    for step in ["asked", "proposed", "ready", "quiescing", "joined", "released", "done"] {
        let before = site.inspect().fence();
        let mut next = scene.candidate();
        leader.halt_at(step);
        let _errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        leader.halted(step);
        scene.kill(leader);
        let term = next.acquired();
        // The release is the one commit point: before it the term ends as any that a crash ends.
        let fate = if matches!(step, "released" | "done") { "handed-off" } else { "crashed" };
        assert_eq!(term.after, (fate.into(), Some(before)), "killed at {step:?}");
        scene.goes_on(term.fence);
        leader = next;
    }
    scene.judge([leader]);
}

/// Case B92: messages for the dead one reach the new one, and mean nothing to it.
fn a_leader_that_comes_back_under_its_name_disturbs_nobody(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut leader = scene.leader();
    for step in ["proposed", "ready", "joined"] {
        let before = site.inspect().fence();
        let next = scene.candidate();
        leader.halt_at(step);
        let _errand = site.hand_over(&leader, Some(next.id()), LONG);
        leader.halted(step);
        let id = leader.id().to_owned();
        scene.kill(leader);
        let back = scene.again(&id).elect();
        // Either may be the first. The other one is handed to then: nothing of the old handoff stands in the way.
        let glance = site.wait_until("somebody leads", |glance| glance.fence() > before);
        scene.goes_on(glance.fence());
        let leads = glance.record.claim().is_some_and(|claim| claim.replica.as_str() == id);
        let (first, mut second) = if leads { (back, next) } else { (next, back) };
        site.wait_until_in_line(&[&second]);
        let end = site.hand_over(&first, Some(second.id()), LONG).end();
        assert_eq!(end.outcome(), Some(Outcome::Done), "killed at {step:?}: {end:?}");
        second.acquired();
        first.terminate();
        scene.see_off(first);
        leader = second;
    }
    scene.judge([leader]);
}

fn a_successor_that_is_killed_at_any_step_costs_its_window_at_most(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut leader = scene.leader();
    for step in ["proposed", "ready", "quiescing", "joined", "released"] {
        let before = site.inspect().fence();
        let next = scene.candidate();
        leader.halt_at(step);
        let errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        leader.halted(step);
        scene.kill(next);
        leader.order(Order::Go);
        let end = errand.end();
        if step == "proposed" {
            // Nobody was ready: nothing has happened to the lease, nor to the work.
            assert_eq!(end.outcome(), Some(Outcome::Aborted), "killed at {step:?}: {end:?}");
            assert_eq!(site.inspect().fence(), before);
            scene.goes_on(before);
            continue;
        }
        // It was free for anyone after the window, long before its ttl; or it was taken, in the instant before the kill.
        let taken = step == "released" && end.outcome() == Some(Outcome::Done);
        assert!(taken || end.outcome() == Some(Outcome::Released), "killed at {step:?}: {end:?}");
        let term = leader.acquired();
        assert!(term.fence > before, "killed at {step:?}: {term:?}");
        scene.goes_on(term.fence);
    }
    scene.judge([leader]);
}

fn a_successor_that_is_killed_at_any_step_of_its_own_leaves_the_lease_with_the_leader(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut leader = scene.leader();
    for (step, outcome) in [
        ("warming-up", Outcome::Aborted),
        // It is ready, and has not said so yet.
        ("warmed-up", Outcome::Aborted),
        // Its worker was started, and the leader has not been told.
        ("assumed", Outcome::Done),
    ] {
        let before = site.inspect().fence();
        let mut next = scene.candidate();
        next.halt_at(step);
        let errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        next.halted(step);
        scene.kill(next);
        let end = errand.end();
        assert_eq!(end.outcome(), Some(outcome), "killed at {step:?}: {end:?}");
        if outcome == Outcome::Done {
            let term = leader.acquired();
            assert_eq!(term.after, ("crashed".into(), end.fence), "killed at {step:?}");
        } else {
            assert_eq!(site.inspect().fence(), before);
        }
        scene.goes_on(site.wait_until("somebody holds it", |glance| glance.fence() > 0).fence());
    }
    scene.judge([leader]);
}
