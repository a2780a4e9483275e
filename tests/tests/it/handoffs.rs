//! Handoffs between real processes, and their failures (cases B71, B92, B95; I1 to I8).
//!
//! A replica can be ordered to halt at any step of a handoff. So a fault of either replica, or of their store, happens at
//! exactly that step.

mod asks;
mod faults;
pub(crate) mod messages;
mod scene;

use leasehold_tests::{Replica, Site, What};
use scene::Scene;

/// Case B71: first an operator asks by message, then a deployment sends SIGTERM.
pub(crate) fn a_request_and_a_signal_each_hand_over_the_lease_with_its_note(site: &Site) {
    let inherits = |replica: &mut Replica, fence| {
        let began = replica.wait("its worker", |said| matches!(said.what, What::Began { .. }));
        let What::Began { note, .. } = began.what else { unreachable!() };
        assert_eq!(note, Some(format!("left by {fence}")));
    };
    let mut scene = Scene::open(site);
    let (mut a, mut b) = (scene.leader(), scene.candidate());
    let first = site.fence();
    let second = scene.hand_over(&a, &mut b);
    inherits(&mut b, first);

    scene.rejoins(&a);
    b.terminate();
    assert_eq!(a.acquired().after, ("handed-off".into(), Some(second)));
    inherits(&mut a, second);
    scene.see_off(b);
    scene.judge([a]);
}

/// A leader may choose a successor that is itself about to exit.
#[test]
fn a_deploy_that_ends_all_replicas_at_once_ends_in_order_and_leaves_the_lease_free() {
    let site = crate::sqlite();
    let mut scene = Scene::open(&site);
    let mut replicas = vec![scene.leading(scene.casting())];
    replicas.extend((0..4).map(|_| scene.casting().elect()));
    replicas[1..].iter().for_each(|replica| site.wait_until_in_line(replica));
    replicas.iter().for_each(Replica::terminate);
    replicas.into_iter().for_each(|replica| scene.see_off(replica));
    site.wait_until_vacant();
    scene.judge([]);
}
