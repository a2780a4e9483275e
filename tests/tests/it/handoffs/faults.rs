//! One side is killed, paused or cut off from the store at each step of a handoff, or the store restarts (I4, I7, I8).

use crate::handoffs::scene::{Scene, WITHIN};
use leasehold_core::internal::handoff::request::Outcome;
use leasehold_testkit::{Proxy, faults::Direction, steps::blocking_poll};
use leasehold_tests::{Casting, Order, Replica, Site, What};
use std::time::Duration;

/// A module with one test for each step, which runs `$case` with the name of that step.
macro_rules! at_each_step {
    ($name:ident: $($step:ident),+ => $case:expr) => {
        mod $name {
            use super::*;

            $(#[test]
            fn $step() {
                let case: fn(&str) = $case;
                case(&stringify!($step).replace('_', "-"));
            })+
        }
    };
}

/// How a replica fails.
enum Fault {
    Kill,
    Pause,
    Cut(Proxy),
}

impl Fault {
    fn cut(site: &Site) -> Self {
        Self::Cut(site.proxy())
    }

    fn prepare(&self, site: &Site, casting: Casting) -> Casting {
        match self {
            Self::Cut(proxy) => casting.at(site.address_via(proxy)),
            Self::Kill | Self::Pause => casting,
        }
    }

    /// Returns the replica, unless it is dead.
    fn begin(&self, scene: &mut Scene<'_>, replica: Replica) -> Option<Replica> {
        match self {
            Self::Kill => {
                scene.kill(replica);
                return None;
            }
            Self::Pause => scene.site.between_writes(|| scene.history.pause(&replica)),
            Self::Cut(proxy) => proxy.blackhole(Direction::Both),
        }
        Some(replica)
    }

    /// Resumes the replica, and waits until it is a candidate again.
    fn end(&self, scene: &mut Scene<'_>, replica: &Replica) {
        if let Self::Cut(proxy) = self {
            // A connection that began before the healing would lose its first bytes, and hang.
            proxy.refuse();
            proxy.reset();
            proxy.heal();
        } else {
            scene.history.resume(replica);
        }
        scene.rejoins(replica);
    }
}

at_each_step! {
    a_leader_that_is_killed_at_any_step_is_followed:
    asked, proposed, ready, quiescing, joined, released, done =>
    |step| leader_fails(&crate::sqlite(), &Fault::Kill, step)
}

at_each_step! {
    a_leader_that_is_paused_at_any_step_is_followed_and_wakes_as_a_candidate:
    proposed, ready, quiescing, joined, released =>
    |step| leader_fails(&crate::sqlite(), &Fault::Pause, step)
}

at_each_step! {
    a_leader_that_is_cut_off_at_any_step_is_followed:
    ready, joined, released => |step| {
        let site = crate::redis();
        leader_fails(&site, &Fault::cut(&site), step);
    }
}

fn leader_fails(site: &Site, fault: &Fault, step: &str) {
    let mut scene = Scene::open(site);
    let is_killed = matches!(fault, Fault::Kill);
    let casting = fault.prepare(site, scene.casting().flags("--patient"));
    let mut leader = scene.leading(if is_killed { casting.flags("--crash-witness") } else { casting });
    let (mut next, before) = (scene.candidate(), site.fence());
    leader.halt_at(step);
    let _errand = site.hand_over(&leader, Some(next.id()), WITHIN);
    leader.halted(step);
    let mut leader = fault.begin(&mut scene, leader);
    leader.iter_mut().for_each(|leader| leader.order(Order::Go));

    // The release is the commit point. Before it, the term ends like any other whose holder fails.
    let fate = match step {
        "released" | "done" => "handed-off",
        _ if is_killed => "crashed",
        _ => {
            scene.expire();
            "expired"
        }
    };
    let term = next.acquired();
    assert_eq!(term.after, (fate.into(), Some(before)));
    scene.goes_on(term.fence);
    leader.iter().for_each(|leader| fault.end(&mut scene, leader));
    assert_eq!(site.fence(), term.fence, "the old leader took the lease back");
    scene.goes_on(term.fence);
    scene.judge(leader.into_iter().chain([next]));
}

at_each_step! {
    a_successor_that_is_killed_at_any_step_leaves_the_lease_to_the_leader:
    proposed, warming_up, warmed_up, ready, quiescing, joined, assumed =>
    |step| successor_fails(&crate::sqlite(), &Fault::Kill, step)
}

at_each_step! {
    a_successor_that_is_paused_at_any_step_wakes_as_a_candidate:
    proposed, warmed_up, ready, joined, assumed =>
    |step| successor_fails(&crate::sqlite(), &Fault::Pause, step)
}

at_each_step! {
    a_successor_that_is_cut_off_at_any_step_leaves_the_lease_to_the_leader:
    proposed, ready, joined, assumed => |step| {
        let site = crate::redis();
        successor_fails(&site, &Fault::cut(&site), step);
    }
}

fn successor_fails(site: &Site, fault: &Fault, step: &str) {
    let (outcome, within) = match step {
        // The leader waits for `Ready` during half of this time, in which the successor must reach the step.
        "proposed" | "warming-up" | "warmed-up" => (Outcome::Aborted, Duration::from_secs(16)),
        "assumed" => (Outcome::Done, WITHIN),
        _ => (Outcome::Released, WITHIN),
    };
    let mut scene = Scene::open(site);
    // Only the last step needs a long window. In the others it must run out.
    let mut leader = if outcome == Outcome::Done { scene.leader() } else { scene.leading(scene.casting()) };
    let mut next = scene.waiting(fault.prepare(site, scene.casting()));
    let (before, id) = (site.fence(), next.id().to_owned());

    let is_successors_step = matches!(step, "warming-up" | "warmed-up" | "assumed");
    if is_successors_step { &mut next } else { &mut leader }.halt_at(step);
    let errand = site.hand_over(&leader, Some(&id), within);
    if is_successors_step { &mut next } else { &mut leader }.halted(step);
    let mut next = fault.begin(&mut scene, next);
    if let Some(halted) = if is_successors_step { next.as_mut() } else { Some(&mut leader) } {
        halted.order(Order::Go);
    }

    let end = errand.end();
    assert_eq!(end.outcome(), Some(outcome), "{end:?}");
    let fence = match outcome {
        Outcome::Aborted => before,
        Outcome::Done => {
            scene.expire();
            let term = leader.acquired();
            assert_eq!(term.after, ("expired".into(), end.fence));
            term.fence
        }
        _ => leader.acquired().fence,
    };
    scene.goes_on(fence);
    next.iter().for_each(|next| fault.end(&mut scene, next));
    assert_eq!(site.fence(), fence, "the failed successor took the lease");
    scene.goes_on(fence);
    scene.judge(next.into_iter().chain([leader]));
}

at_each_step! {
    a_leader_that_comes_back_under_its_name_disturbs_nobody:
    proposed, ready, joined => leader_comes_back
}

/// Case B92: messages for the dead process reach the new one, which ignores them.
fn leader_comes_back(step: &str) {
    let site = crate::sqlite();
    let mut scene = Scene::open(&site);
    let mut leader = scene.leading(scene.named("a").flags("--crash-witness"));
    let (next, before) = (scene.candidate(), site.fence());
    leader.halt_at(step);
    let _errand = site.hand_over(&leader, Some(next.id()), WITHIN);
    leader.halted(step);
    scene.kill(leader);
    let back = scene.named("a").flags("--patient").elect();
    // Either may win, and can then hand over to the other.
    scene.goes_on(site.wait_for_fence_above(before));
    let (first, mut second) = if back.leads() { (back, next) } else { (next, back) };
    site.wait_until_in_line(&second);
    scene.hand_over(&first, &mut second);
    scene.judge([first, second]);
}

at_each_step! {
    a_store_that_restarts_at_any_step_ends_no_work_for_good:
    proposed, ready, quiescing, joined, released => store_restarts
}

fn store_restarts(step: &str) {
    let site = crate::redis();
    let scene = Scene::open(&site);
    let (mut leader, next) = (scene.leading(scene.casting()), scene.waiting(scene.casting()));
    let before = site.fence();
    leader.halt_at(step);
    let _errand = site.hand_over(&leader, Some(next.id()), WITHIN);
    leader.halted(step);
    site.restart_server();
    leader.order(Order::Go);
    leader.wait(
        "the end of the handoff",
        |said| matches!(&said.what, What::Handoff { step } if ["done", "vacated"].contains(&step.as_str())),
    );
    // The window may have run out during the restart, so either may lead.
    scene.goes_on(site.wait_for_fence_above(before));
    blocking_poll("exactly one leads", || (leader.leads() != next.leads()).then_some(()));
    assert!(scene.log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
}
