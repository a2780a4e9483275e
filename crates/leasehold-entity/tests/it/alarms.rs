//! Alarms are kept until a turn that handles them is committed.

use crate::{
    cart::{Msg, Then},
    cluster::{Cluster, MINUTE, SECOND, add, items, on_both},
};
use futures_util::{StreamExt, stream};
use leasehold_service::call;
use leasehold_testkit::steps::count_down;
use std::time::Duration;
use tokio::time::sleep;

on_both!(
    an_alarm_can_set_itself_for_now_and_delete_its_entity,
    an_alarm_that_fails_stays_and_the_state_is_unchanged,
    #[ignore = "takes long"]
    many_due_alarms_run_once_each_beside_some_that_hang,
);

async fn an_alarm_can_set_itself_for_now_and_delete_its_entity(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let steps = vec![Then::AlarmNow, Then::AlarmNow, Then::Delete];
    a.carts.key("ada").tell(Msg::SetAlarm(Duration::ZERO, steps)).await.unwrap();
    a.carts.key("bob").tell(Msg::SetAlarm(Duration::MAX, Vec::new())).await.unwrap();
    cluster.until("SELECT key FROM @state UNION ALL SELECT key FROM @alarm", "bob").await;
    assert_eq!(cluster.probe.turns(), 5);
}

async fn an_alarm_that_fails_stays_and_the_state_is_unchanged(cluster: Cluster) {
    let a = cluster.replica("a").await;
    a.carts.key("ada").tell(Msg::SetAlarm(Duration::ZERO, vec![Then::Panic])).await.unwrap();
    cluster.until("SELECT key FROM @alarm WHERE failures >= 2", "ada").await;
    assert!(cluster.stored("ada").is_empty());
    a.carts.key("ada").tell(Msg::CancelAlarm).await.unwrap();
    assert_eq!(cluster.sql("SELECT count(*) FROM @alarm"), "0");
}

async fn many_due_alarms_run_once_each_beside_some_that_hang(cluster: Cluster) {
    all_due_at_once(cluster, 1500).await;
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn extended_a_hundred_thousand_alarms_are_due_at_once() {
    all_due_at_once(Cluster::postgres().await, 100_000).await;
}

async fn all_due_at_once(cluster: Cluster, count: usize) {
    let a = cluster
        .serve(cluster.node("a").await, &cluster.storage().await, |host| host.turn_timeout(60 * MINUTE))
        .await;
    // More than one request finds.
    let hanging = 300;
    let set = async |n: usize| {
        let then = if n < hanging { Then::Hang } else { Then::Nothing };
        a.carts.key(n.to_string()).tell(Msg::SetAlarm(60 * MINUTE, vec![then])).await.unwrap();
    };
    stream::iter(0..hanging + count).for_each_concurrent(200, set).await;
    let (first, then) =
        if cluster.url().starts_with("sqlite") { ("0", "1") } else { ("'2000-01-01'", "'2000-01-02'") };
    cluster.sql(&format!("UPDATE @alarm SET due_at = {first} WHERE CAST(key AS integer) < {hanging}"));
    cluster.sql(&format!("UPDATE @alarm SET due_at = {then} WHERE CAST(key AS integer) >= {hanging}"));
    count_down("alarms run", async || (2 * (hanging + count)).saturating_sub(cluster.probe.turns())).await;
    cluster.until("SELECT count(*) FROM @alarm", &hanging.to_string()).await;
    assert_eq!(cluster.probe.turns(), 2 * (hanging + count));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn an_alarm_is_not_early_and_outlives_its_replica_and_the_cache() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    ada.tell(Msg::SetAlarm(10 * MINUTE, Vec::new())).await.unwrap();
    add(&ada, "tea").await.unwrap();
    let replaced = async {
        let b = cluster.replica("b").await;
        let _ = a.node.shutdown(MINUTE).await;
        b
    };
    let (_b, ()) = tokio::join!(replaced, sleep(10 * MINUTE - SECOND));
    assert_eq!(cluster.probe.turns(), 2);
    sleep(3 * SECOND).await;
    assert_eq!(items(&ada).await, ["tea", "alarm"]);
}

#[tokio::test(start_paused = true)]
async fn a_due_alarm_waits_for_the_running_turn_and_can_be_cancelled_meanwhile() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    for (key, cancels, expected) in [("ada", false, &["x", "alarm"][..]), ("bob", true, &["x"])] {
        let cart = a.carts.key(key);
        cart.tell(Msg::SetAlarm(2 * SECOND, Vec::new())).await.unwrap();
        // Both calls are queued before the alarm is found.
        let (slow, _) = tokio::join!(biased; async { call!(cart, Msg::Try, Then::Sleep(5 * SECOND)) }, async {
            if cancels { cart.tell(Msg::CancelAlarm).await } else { Ok(()) }
        });
        slow.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(items(&cart).await, expected);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_pause_after_a_failed_alarm_grows_to_five_minutes() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    a.carts.key("ada").tell(Msg::SetAlarm(Duration::ZERO, vec![Then::Fail])).await.unwrap();
    // After 0, 1, 3, …, 511 s, and then after 811 and 1,111 s.
    sleep(20 * MINUTE).await;
    assert_eq!(cluster.probe.turns() - 1, 12);
}
