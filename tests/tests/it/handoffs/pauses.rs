//! A process is stopped at each step of a handoff, for longer than its ttl, and wakes in the middle of it (I4, I8).

use crate::handoffs::scene::{SHORT, Scene, WITHIN};
use leasehold::store::handoff::request::Outcome;
use leasehold_tests::{Order, Site, on_stores_with_crash_witness};
use std::mem::swap;

on_stores_with_crash_witness!(
    a_leader_that_is_paused_at_any_step_is_followed_and_wakes_as_a_candidate,
    a_successor_that_is_paused_at_any_step_wakes_as_a_candidate,
);

fn a_leader_that_is_paused_at_any_step_is_followed_and_wakes_as_a_candidate(site: &Site) {
    let mut scene = Scene::open(site, SHORT);
    let (mut leader, mut next) = (scene.leader(), scene.candidate());
    for step in ["proposed", "ready", "quiescing", "joined", "released"] {
        site.wait_until_in_line(&[&next]);
        let before = site.inspect().fence();
        leader.halt_at(step);
        let _errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        leader.halted(step);
        scene.pause(&leader);
        // It finds this when it wakes, and goes on with the next step at once.
        leader.order(Order::Go);
        let term = next.acquired();
        let fate = if step == "released" { "handed-off" } else { "expired" };
        assert_eq!(term.after, (fate.into(), Some(before)), "paused at {step:?}");
        scene.goes_on(term.fence);
        scene.resume(&leader);
        scene.rejoins(&leader);
        assert_eq!(site.inspect().fence(), term.fence, "paused at {step:?}: it took nothing back");
        scene.goes_on(term.fence);
        swap(&mut leader, &mut next);
    }
    scene.judge([next, leader]);
}

fn a_successor_that_is_paused_at_any_step_wakes_as_a_candidate(site: &Site) {
    let mut scene = Scene::open(site, SHORT);
    let (mut leader, mut next) = (scene.leader(), scene.candidate());
    // Not while it may be writing: a process that is stopped in a transaction of SQLite stops the store, see its page.
    for step in ["proposed", "ready", "joined", "warmed-up", "assumed"] {
        site.wait_until_in_line(&[&next]);
        let before = site.inspect().fence();
        let is_its_own = matches!(step, "warmed-up" | "assumed");
        let halting = if is_its_own { &mut next } else { &mut leader };
        halting.halt_at(step);
        let errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        if is_its_own { &mut next } else { &mut leader }.halted(step);
        scene.pause(&next);
        if is_its_own { &mut next } else { &mut leader }.order(Order::Go);
        let end = errand.end();
        let leads_on = matches!(step, "proposed" | "warmed-up");
        let outcome = match step {
            "assumed" => Outcome::Done,
            _ if leads_on => Outcome::Aborted,
            _ => Outcome::Released,
        };
        assert_eq!(end.outcome(), Some(outcome), "paused at {step:?}: {end:?}");
        let fence = if leads_on { before } else { leader.acquired().fence };
        scene.goes_on(fence);
        scene.resume(&next);
        scene.rejoins(&next);
        assert_eq!(site.inspect().fence(), fence, "paused at {step:?}: it took nothing");
        scene.goes_on(fence);
    }
    scene.judge([next, leader]);
}
