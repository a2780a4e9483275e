//! A gate that several processes extend.

use crate::{
    common::{self, ME},
    driver::faulty::Faulty,
};
use leasehold_core::{
    Acquire, DriverStore, FenceChecks, GateGuard, LeaseStore, ManualClock, ResourceName,
    driver::{Collection, Driver, Selection, Swap, Swapped},
    memory::MemoryDriver,
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// The server, and the guards of a process with this latency and of one without any.
async fn shared_gate(latency: Duration) -> (MemoryDriver, [GateGuard; 2]) {
    let server = MemoryDriver::new(Arc::new(ManualClock::starting_at(common::at(1_800_000_000_000))));
    let far = DriverStore::on(Faulty::distant_server(server.clone(), latency));
    let near = DriverStore::on(Faulty::faultless_server(server.clone()));
    let Acquire::Granted(granted) = near.acquire(&common::request(ME, 30 * SECOND)).await else {
        panic!("the lease is free")
    };
    let resource = ResourceName::new("file").unwrap();
    let claim = granted.claim;
    let far = far.share_gate(&resource, &claim.name, claim.fence).await.unwrap();
    let near = near.share_gate(&resource, &claim.name, claim.fence).await.unwrap();
    (server, [far, near])
}

#[tokio::test(start_paused = true)]
async fn a_late_extension_does_not_shorten_what_another_holder_trusts() {
    let (server, _guards) = shared_gate(Duration::ZERO).await;
    let (key, entry) = server.list(Collection::Gate, Selection::Prefix("")).await.unwrap().remove(0);
    // On etcd, the time of an extension runs while it is under way.
    let late = Swap::extend(key, entry.unwrap().version, 3 * SECOND);
    sleep(7 * SECOND).await;
    let answer = server.compare_and_swap(&[late]).await.remove(0);
    assert!(matches!(answer, Ok(Swapped::Conflict(_))), "I1: {answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_loses_every_swap_to_a_nearer_one_keeps_the_gate() {
    let (_server, [far, _near]) = shared_gate(Duration::from_millis(2100)).await;
    sleep(20 * SECOND).await;
    let before = far.trusted_until();
    sleep(20 * SECOND).await;
    assert!(far.trusted_until() > before);
}
