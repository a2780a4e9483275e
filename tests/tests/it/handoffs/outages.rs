//! The store restarts, or one side loses its way to it, in the middle of a handoff (I7, I8).

use crate::handoffs::scene::{SHORT, Scene, WITHIN};
use leasehold::store::{Claim, handoff::request::Outcome};
use leasehold_tests::{Glance, Order, Replica, Site, What, on_servers_with_crash_witness};
use std::time::Duration;

on_servers_with_crash_witness!(
    a_store_that_restarts_at_any_step_ends_no_work_for_good,
    a_leader_that_is_cut_off_at_any_step_is_followed,
    a_successor_that_is_cut_off_at_any_step_costs_its_window_at_most,
);

fn a_store_that_restarts_at_any_step_ends_no_work_for_good(site: &Site) {
    let mut scene = Scene::open(site, Duration::from_secs(8));
    let (mut leader, mut next) = (scene.leader(), scene.candidate());
    for step in ["proposed", "ready", "quiescing", "joined", "released"] {
        site.wait_until_in_line(&[&next]);
        let before = site.inspect().fence();
        leader.halt_at(step);
        let _errand = site.hand_over(&leader, Some(next.id()), Duration::from_secs(10));
        leader.halted(step);
        site.restart_server();
        leader.order(Order::Go);
        // Messages may be lost with the store: they are sent again. And it may have forgotten what it confirmed last.
        leader.wait("one of the endings", |said| match &said.what {
            What::Handoff { step, .. } => ["done", "aborted", "vacated"].contains(&step.as_str()),
            _ => false,
        });
        // Whoever leads then: somebody does, and above what was.
        scene.goes_on(before);
        // By the record alone it might be one whose release went down with the server.
        let leads = |glance: &Glance, replica: &Replica| {
            let holds = |claim: &Claim| claim.replica.as_str() == replica.id();
            glance.record.claim().is_some_and(holds) && replica.leads()
        };
        let holder = site
            .wait_until("somebody leads and works", |glance| leads(glance, &leader) || leads(glance, &next));
        if leads(&holder, &next) {
            std::mem::swap(&mut leader, &mut next);
        }
    }
    scene.log.wait("the last of it", |entry| entry.fence > 0);
    assert!(scene.log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
}

fn a_leader_that_is_cut_off_at_any_step_is_followed(site: &Site) {
    let mut scene = Scene::open(site, SHORT);
    let wires = [site.wire(), site.wire()];
    let mut leader = scene.casting().over(&wires[0]).elect();
    leader.acquired();
    let mut next = scene.casting().over(&wires[1]).elect();
    let mut at = 0;
    for step in ["ready", "joined", "released"] {
        site.wait_until_in_line(&[&next]);
        let before = site.inspect().fence();
        leader.halt_at(step);
        let _errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        leader.halted(step);
        wires[at].cut();
        leader.order(Order::Go);
        let term = next.acquired();
        assert_eq!(term.after.1, Some(before), "cut off at {step:?}");
        scene.goes_on(term.fence);
        wires[at].mend();
        scene.rejoins(&leader);
        std::mem::swap(&mut leader, &mut next);
        at = 1 - at;
    }
    scene.judge([next, leader]);
}

fn a_successor_that_is_cut_off_at_any_step_costs_its_window_at_most(site: &Site) {
    let mut scene = Scene::open(site, SHORT);
    let wire = site.wire();
    let mut leader = scene.leader();
    let next = scene.casting().over(&wire).elect();
    for (step, outcome) in
        [("proposed", Outcome::Aborted), ("ready", Outcome::Released), ("released", Outcome::Released)]
    {
        site.wait_until_in_line(&[&next]);
        let before = site.inspect().fence();
        leader.halt_at(step);
        let errand = site.hand_over(&leader, Some(next.id()), WITHIN);
        leader.halted(step);
        wire.cut();
        leader.order(Order::Go);
        let end = errand.end();
        // In the instant before the cut it may have been faster: then its lease expires.
        let taken = step == "released" && end.outcome() == Some(Outcome::Done);
        assert!(taken || end.outcome() == Some(outcome), "cut off at {step:?}: {end:?}");
        let fence = if outcome == Outcome::Aborted { before } else { leader.acquired().fence };
        scene.goes_on(fence);
        wire.mend();
    }
    scene.rejoins(&next);
    scene.judge([next, leader]);
}
