//! Sets of names that change.

use super::fleet::SETTLED;
use crate::actors::stage::{SECOND, Stage, TTL};
use leasehold::shards::Shards;
use std::collections::BTreeSet;
use tokio::{sync::watch, time::sleep};

fn tenants(count: usize) -> BTreeSet<String> {
    (0..count).map(|tenant| format!("é/{tenant}")).collect()
}

async fn join(stage: &Stage, id: &str, names: &watch::Sender<BTreeSet<String>>) -> Shards<String> {
    let group = stage.node(id).await.partitions("g", names.subscribe());
    let joined = group.lead(|name, term| async move {
        assert_eq!(term.name().as_str(), format!("g/partition/{name}"));
        term.quiescing().await;
    });
    joined.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn workers_follow_the_names() {
    let (stage, names) = (Stage::new(), watch::Sender::default());
    let (a, b) = (join(&stage, "a", &names).await, join(&stage, "b", &names).await);
    for (count, led) in [(10, 10), (4, 4), (5_000, 4), (0, 0), (6, 6)] {
        names.send_replace(tenants(count).into_iter().chain(["in\nvalid".to_owned()]).collect());
        sleep(SECOND / 2).await;
        assert_eq!(a.leading().into_iter().chain(b.leading()).collect::<BTreeSet<_>>(), tenants(led));
        sleep(SETTLED).await;
        assert_eq!([a.leading().len(), b.leading().len()], [led / 2; 2]);
    }
    assert_eq!(stage.holder("g/partition/é/9").await, None);
    drop(names);
    sleep(SETTLED).await;
    assert_eq!(a.leading().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn names_that_one_replica_knows_are_led_and_spread_once_all_do() {
    let (stage, late) = (Stage::new(), watch::Sender::default());
    let mut replicas = vec![join(&stage, "a", &watch::Sender::new(tenants(8))).await];
    for id in ["b", "c", "d"] {
        replicas.push(join(&stage, id, &late).await);
    }
    let loads = || replicas.iter().map(|replica| replica.leading().len()).collect::<Vec<_>>();
    sleep(TTL + SECOND).await;
    assert_eq!(loads(), [8, 0, 0, 0]);
    late.send_replace(tenants(8));
    sleep(SETTLED).await;
    assert_eq!(loads(), [2; 4]);
}
