//! What it costs to find a place among many.

use super::{arrive, start_nodes};
use crate::actors::{
    metered::Metered,
    stage::{MS, SECOND, Stage, TTL},
};
use leasehold::{Defeat, HoldError, Node};
use std::{future::pending, time::Duration};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_free_place_or_a_refusal_takes_a_few_requests_however_many_places_are_held() {
    for (held, wait) in [(40, TTL), (40, Duration::ZERO), (80, Duration::ZERO)] {
        let stage = Stage::new();
        let other = stage.sound("other").await;
        for place in 0..held {
            tokio::spawn(other.lease(format!("s/place/{place}")).hold(|_| pending::<()>()));
        }
        sleep(MS).await;
        let store = Metered::new(&stage).distant(MS);
        let nodes = start_nodes(&stage, &store, 3).await;
        let call = |node: &Node| node.semaphore("s", 80).wait(wait).hold(|_, _| sleep(50 * MS));
        let calls = arrive(&nodes, 20, 2 * SECOND, call).await;
        let requests = store.take_counts().of("request") / calls.len();
        assert!(requests <= 8, "{requests} requests for a call: {held} held, {wait:?}");
        for call in calls {
            match held {
                80 => assert!(matches!(call, Err(HoldError::NotAcquired { defeat: Defeat::Busy(_), .. }))),
                _ => assert_eq!(call.unwrap().lost, None),
            }
        }
    }
}
