//! A watch yields a reply, and then exactly the later events.

use crate::{
    cart::{Msg, Then},
    cluster::{Cluster, MINUTE, SECOND, SHARDS, add, assert_failed, items, network, on_both},
};
use futures_util::{FutureExt, future::join_all};
use leasehold::{shards::Layout, store::LeaseStore};
use leasehold_entity::{Entities, Update};
use leasehold_service::CallError;
use leasehold_testkit::steps::{eventually, within};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use tokio::time::timeout;

on_both!(watches_agree_with_the_state_through_a_handoff_and_a_lost_lease);

async fn caller(cluster: &Cluster) -> Entities<Msg> {
    Entities::new(&network(&cluster.node("caller").await).await, "carts", SHARDS).unwrap()
}

/// Starts watches while others write, and then lets `change` happen. Returns how many replies each watch has had.
async fn replies_during(
    cluster: &Cluster,
    carts: &Entities<Msg>,
    key: &str,
    change: impl Future,
) -> Vec<usize> {
    let (cart, is_over) = (carts.key(key), AtomicBool::new(false));
    let write = async |writer| {
        for n in (0..).take_while(|_| !is_over.load(SeqCst)) {
            add(&cart, format!("{writer}.{n}")).await.unwrap();
        }
    };
    let further_turns = async || {
        let turns = cluster.probe.turns();
        eventually("the writers go on", async || cluster.probe.turns() > turns + 8).await;
    };
    let start = async {
        let mut watches = Vec::new();
        for _ in 0..5 {
            further_turns().await;
            watches.push(cart.watch(Msg::Items).await.unwrap());
        }
        change.await;
        further_turns().await;
        is_over.store(true, SeqCst);
        watches
    };
    let (_, watches) = tokio::join!(join_all((0..4).map(write)), start);
    add(&cart, "last").await.unwrap();
    let (all, mut counts) = (items(&cart).await, Vec::new());
    for mut watch in watches {
        let (mut seen, mut replies) = (Vec::new(), 0);
        while seen != all {
            match within(watch.recv()).await.unwrap() {
                Update::Reply(items) => (seen, replies) = (items, replies + 1),
                Update::Event(item) => seen.push(item),
            }
            assert!(all.starts_with(&seen), "an event is missing, or has come twice");
        }
        counts.push(replies);
    }
    counts
}

async fn watches_agree_with_the_state_through_a_handoff_and_a_lost_lease(cluster: Cluster) {
    let (a, b, carts) = (cluster.replica("a").await, cluster.replica("b").await, caller(&cluster).await);
    b.drain_to(&a).await;
    assert_eq!(replies_during(&cluster, &carts, "moved", a.drain_to(&b)).await, [1; 5]);

    let lose = async {
        let layout = Layout::new("carts", SHARDS).unwrap();
        let (lease, by) = (layout.lease(layout.shard_of("lost")), "operator".try_into().unwrap());
        let _ = cluster.store.force_release(&lease, &by, "a test").await;
        eventually("a term begins", async || cluster.store.inspect(&lease).await.unwrap().claim().is_some())
            .await;
    };
    assert!(replies_during(&cluster, &carts, "lost", lose).await.iter().all(|replies| *replies > 1));
}

#[tokio::test(start_paused = true)]
async fn a_watch_only_reads_and_outlasts_errors_and_dropped_calls() {
    let cluster = Cluster::memory().await;
    let (a, cart) = (cluster.replica("a").await, caller(&cluster).await.key("ada"));
    assert_failed(cart.watch(|reply| Msg::Try(Then::Nothing, reply)).await, "watch");
    assert_eq!(cart.watch(Msg::Items).await.unwrap().recv().await, Ok(Update::Reply(vec![])));
    add(&cart.once("used"), "tea").await.unwrap();
    let mut watch = cart.once("used").timeout(5 * SECOND).watch(Msg::Items).await.unwrap();
    assert_eq!(watch.recv().await, Ok(Update::Reply(vec!["tea".into()])));

    let _ = a.node.shutdown(MINUTE).await;
    // Each of these is dropped long before the call's timeout, which must end the call all the same.
    let error = timeout(2 * MINUTE, async {
        loop {
            if let Ok(update) = timeout(SECOND, watch.recv()).await {
                break update.unwrap_err();
            }
        }
    });
    assert!(matches!(error.await.unwrap(), CallError::NotDelivered(_)));

    let _b = cluster.replica("b").await;
    add(&cart, "milk").await.unwrap();
    assert!(watch.recv().now_or_never().is_none());
    assert_eq!(watch.recv().await, Ok(Update::Reply(vec!["tea".into(), "milk".into()])));
    add(&cart, "rum").await.unwrap();
    assert_eq!(watch.recv().await, Ok(Update::Event("rum".into())));
}
