//! Waiters of several nodes, each with its own connections, on every store.

use leasehold::{LeaseName, Node};
use leasehold_tests::{Site, on_every_store};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

on_every_store!(waiters_move_up_in_order_and_within_the_limit);

/// Longer than the test may take, so that no expiry and no refresh can make a waiter move.
const TTL: Duration = Duration::from_secs(600);
const PATIENCE: Duration = Duration::from_secs(100);
const CALLERS: usize = 6;

#[tokio::main]
async fn waiters_move_up_in_order_and_within_the_limit(site: &Site) {
    let mut nodes = Vec::new();
    for _ in 0..3 {
        nodes.push(Node::connect(site.address()).await.unwrap());
    }
    for limit in [1, 2] {
        // A node that stalls for its whole turn is rightly passed, so one round in order is what can be demanded.
        let in_order = async { while round(&nodes, limit).await != Vec::from_iter(0..CALLERS) {} };
        timeout(PATIENCE, in_order).await.expect("a round in the order of arrival");
    }
}

/// Lets the callers arrive one by one, and returns the order in which they worked.
async fn round(nodes: &[Node], limit: usize) -> Vec<usize> {
    let name = format!("q{}", leasehold::store::AttemptId::random().to_hex());
    let roster = LeaseName::new(if limit == 1 { name.clone() } else { format!("{name}/waiters") }).unwrap();
    let (working, mut calls) = (Arc::new(Mutex::new(BTreeMap::new())), JoinSet::new());
    let (begin, mut begun) = mpsc::unbounded_channel();
    for (who, node) in [0, 1, 1, 2, 0, 2].map(|at| &nodes[at]).into_iter().enumerate() {
        let (begin, working) = (begin.clone(), working.clone());
        let work = async move |place: u32| {
            assert!((place as usize) < limit && working.lock().unwrap().insert(place, who).is_none(), "I3");
            let (end, ended) = oneshot::channel::<()>();
            begin.send((who, end)).unwrap();
            let _ = ended.await;
            working.lock().unwrap().remove(&place);
        };
        match limit {
            1 => calls.spawn(node.lease(&name).ttl(TTL).hold(async move |_| work(0).await)),
            _ => calls.spawn(
                node.semaphore(&name, limit as u32).ttl(TTL).hold(async move |place, _| work(place).await),
            ),
        };
        let expected = (limit.min(who + 1), (who + 1).saturating_sub(limit));
        while (begun.len(), node.store().candidates(&roster).await.unwrap().len()) != expected {
            sleep(Duration::from_millis(10)).await;
        }
    }
    let (mut order, mut ends) = (Vec::new(), Vec::new());
    while order.len() < CALLERS {
        let (who, end) = begun.recv().await.unwrap();
        order.push(who);
        ends.push(end);
        if ends.len() == limit {
            ends.remove(0);
        }
    }
    drop(ends);
    for held in calls.join_all().await {
        assert_eq!(held.unwrap().lost, None);
    }
    order
}
