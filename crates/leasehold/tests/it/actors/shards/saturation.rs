//! A store that serves one request at a time, and needs longer than a ttl to grant all shards.

use super::fleet::Fleet;
use crate::actors::{metered::Metered, stage::TTL};
use std::time::Duration;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn acquisitions_leave_room_for_renewals() {
    let mut fleet = Fleet::new(96);
    let queued = Metered::new(&fleet.stage).queued();
    for id in ["a", "b", "c"] {
        fleet.join_on(queued.store(), id, |group| group).await;
    }
    for stall in [Duration::ZERO, 2 * TTL] {
        queued.occupy(stall).await;
        let took = fleet.until_led().await;
        sleep(2 * TTL).await;
        let terms = fleet.take_terms().len();
        println!("all were led after {took:?}, in {terms} terms");
        assert!(terms < if stall.is_zero() { 2 * 96 } else { 5 * 96 });
    }
}
