//! Deployments: replicas are told to end, one after the other, or all at once.

use crate::handoffs::scene::{LONG, Scene};
use leasehold_tests::{Replica, Site, on_every_store};

on_every_store!(
    a_rolling_deploy_hands_leadership_from_replica_to_replica,
    a_deploy_that_ends_all_replicas_at_once_ends_in_order_and_leaves_the_lease_free,
);

/// Each leader is replaced while it leads: the worst order there is.
fn a_rolling_deploy_hands_leadership_from_replica_to_replica(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    let mut leader = scene.leader();
    let mut left = Vec::new();
    for _ in 0..4 {
        let before = site.inspect().fence();
        let mut next = scene.candidate();
        leader.terminate();
        let term = next.acquired();
        assert_eq!(term.after, ("handed-off".into(), Some(before)));
        scene.goes_on(term.fence);
        left.push(std::mem::replace(&mut leader, next));
    }
    left.into_iter().for_each(|replica| scene.see_off(replica));
    scene.judge([leader]);
}

fn a_deploy_that_ends_all_replicas_at_once_ends_in_order_and_leaves_the_lease_free(site: &Site) {
    let mut scene = Scene::open(site, LONG);
    for _ in 0..3 {
        let before = site.inspect().fence();
        let mut replicas = vec![scene.leader()];
        replicas.extend((0..4).map(|_| scene.candidate()));
        site.wait_until_in_line(&replicas[1..].iter().collect::<Vec<_>>());
        scene.goes_on(before + 1);
        replicas.iter().for_each(Replica::terminate);
        replicas.into_iter().for_each(|replica| scene.see_off(replica));
        // Nobody waits for a ttl, nor for the window of a successor that has gone.
        site.wait_until_vacant();
    }
    scene.judge([]);
}
