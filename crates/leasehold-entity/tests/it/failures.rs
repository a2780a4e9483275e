//! Bad code, bad rows and overload stay with their key.

pub(crate) mod logs;

use crate::{
    cart::{Msg, Then},
    cluster::{Cluster, MINUTE, SECOND, add, assert_failed, items, on_both},
};
use futures_util::future::join_all;
use leasehold_service::{CallError, Reason, call};
use leasehold_testkit::{Proxy, faults::Direction, steps::eventually};
use std::time::Duration;
use tokio::time::{Instant, sleep};
#[cfg(feature = "_all-tests")]
use tokio_postgres::NoTls;

on_both!(a_turn_that_fails_changes_nothing_and_ends_no_term, a_change_that_the_database_rejects_fails_alone);

const TERMS: &str = "SELECT sum(fence) FROM @owner";

async fn claimed(cluster: &Cluster) -> String {
    cluster.until("SELECT count(*) FROM @owner WHERE fence = 0", "0").await;
    cluster.sql(TERMS)
}

async fn a_turn_that_fails_changes_nothing_and_ends_no_term(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let (ada, terms) = (a.carts.key("ada"), claimed(&cluster).await);
    add(&ada, "tea").await.unwrap();
    for (then, cause) in [
        (Then::Fail, "out of stock"),
        (Then::Panic, "panicked: a bug"),
        (Then::Forget, "without sending its reply"),
        (Then::StoreNan, "could not be read again"),
        (Then::StoreMuch, "but may have 262144"),
        (Then::ReplyMuch, "the reply has 262146 bytes"),
        (Then::PublishMuch, "events exceed 1048576"),
    ] {
        assert_failed(call!(ada, Msg::Try, then), cause);
    }
    // Its JSON is that of the state before.
    assert_failed(ada.tell(Msg::SetDiscountToNan).await, "its field `discount` has a NaN");
    assert_eq!(add(&ada, "milk").await, Ok(2));
    assert_eq!((cluster.stored("ada"), cluster.sql(TERMS)), (vec!["tea".into(), "milk".into()], terms));
}

async fn a_change_that_the_database_rejects_fails_alone(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let terms = claimed(&cluster).await;
    cluster.sql(if cluster.url().starts_with("sqlite") {
        "CREATE TRIGGER legal BEFORE INSERT ON @state WHEN new.state LIKE '%poison%' BEGIN SELECT RAISE(ABORT, 'legal'); END"
    } else {
        "ALTER TABLE @state ADD CONSTRAINT legal CHECK (state::text NOT LIKE '%poison%')"
    });
    let carts: Vec<_> = (0..40).map(|n| a.carts.key(n.to_string())).collect();
    let mut events = carts[17].subscribe().await.unwrap();
    let calls = carts.iter().enumerate().map(|(n, cart)| add(cart, if n == 17 { "poison" } else { "tea" }));
    let mut results = join_all(calls).await;
    assert_failed(results.remove(17), "legal");
    assert!(results.iter().all(|result| *result == Ok(1)), "{results:?}");
    assert_eq!(add(&carts[17], "milk").await, Ok(1));
    assert_eq!((events.recv().await.unwrap().value, cluster.sql(TERMS)), ("milk".into(), terms));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_row_that_somebody_has_locked_holds_up_no_other_key() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let (carts, terms) =
        ((0..20).map(|n| a.carts.key(n.to_string())).collect::<Vec<_>>(), claimed(&cluster).await);
    add(&carts[0], "tea").await.unwrap();
    let (client, connection) = tokio_postgres::connect(&cluster.url(), NoTls).await.unwrap();
    tokio::spawn(connection);
    client
        .batch_execute("BEGIN; SELECT FROM leasehold_entity.state WHERE key = '0' FOR UPDATE")
        .await
        .unwrap();

    let mut results = join_all(carts.iter().map(|cart| add(cart, "milk"))).await;
    assert_failed(results.remove(0), "locked its row");
    assert!(results.iter().all(|result| *result == Ok(1)), "{results:?}");
    assert_eq!(items(&carts[0]).await, ["tea"]);
    client.batch_execute("ROLLBACK").await.unwrap();
    eventually("the key works again", async || add(&carts[0], "sugar").await.is_ok()).await;
    assert_eq!((cluster.stored("0"), cluster.sql(TERMS)), (vec!["tea".into(), "sugar".into()], terms));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_replica_that_cannot_reach_the_database_hands_its_shards_over_and_no_call_fails() {
    let cluster = Cluster::postgres().await;
    let proxy = Proxy::start(cluster.server().addr()).await.unwrap();
    let storage = leasehold_entity::Storage::install(&cluster.server().url_at(proxy.addr())).await.unwrap();
    let (a, b) =
        (cluster.serve(cluster.node("a").await, &storage, |host| host).await, cluster.replica("b").await);
    let carts: Vec<_> = (0..8).map(|n| b.carts.key(n.to_string()).timeout(2 * MINUTE)).collect();
    join_all(carts.iter().map(|cart| add(cart, "tea"))).await;
    proxy.refuse();
    proxy.reset();
    let results = join_all(carts.iter().map(|cart| add(cart, "milk"))).await;
    assert!(results.iter().all(|result| *result == Ok(2)), "{results:?}");
    eventually("a leads nothing", async || a.shards.leading().is_empty()).await;
    proxy.heal();
    eventually("a leads again", async || !a.shards.leading().is_empty()).await;
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn an_outside_effect_can_wait_for_the_turns_before_it() {
    let cluster = Cluster::postgres().await;
    let proxy = Proxy::start(cluster.server().addr()).await.unwrap();
    let storage = leasehold_entity::Storage::install(&cluster.server().url_at(proxy.addr())).await.unwrap();
    let a = cluster.serve(cluster.node("a").await, &storage, |host| host).await;
    let ada = a.carts.key("ada");
    add(&ada, "bread").await.unwrap();
    proxy.hold(Direction::Up);
    let observe = async {
        eventually("the second turn has begun", async || cluster.probe.turns() == 3).await;
        assert_eq!((cluster.stored("ada").len(), cluster.probe.gate.available_permits()), (1, 0));
        proxy.heal();
        drop(cluster.probe.gate.acquire().await);
        assert_eq!(cluster.stored("ada")[1], "tea");
    };
    let second = async { call!(ada, Msg::Try, Then::AwaitCommit) };
    let (first, second, ()) = tokio::join!(biased; add(&ada, "tea"), second, observe);
    assert_eq!((first, second), (Ok(2), Ok("done".into())));
}

#[tokio::test(start_paused = true)]
async fn a_turn_that_hangs_fails_and_delays_only_its_key() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let (ada, began) = (a.carts.key("ada"), Instant::now());
    let others = async {
        eventually("the turn has begun", async || cluster.probe.turns() == 1).await;
        let hasty = add(&ada.timeout(SECOND), "hasty").await;
        assert_eq!(hasty, Err(CallError::NotDelivered(Reason::Overloaded)));
        for key in 0..8 {
            add(&a.carts.key(key.to_string()), "tea").await.unwrap();
        }
        assert!(began.elapsed() < 5 * SECOND);
        let crowd = join_all((0..600).map(|_| add(&ada, "patient"))).await;
        assert_eq!(crowd.iter().filter(|result| result.is_ok()).count(), 511);
        assert!(
            crowd
                .iter()
                .flat_map(|result| result.as_ref().err())
                .all(|error| *error == hasty.clone().unwrap_err())
        );
    };
    let (hung, ()) = tokio::join!(async { call!(ada, Msg::Try, Then::Hang) }, others);
    assert_failed(hung, "longer than 10s");
    assert_eq!(items(&ada).await, ["patient"; 511]);
}

#[tokio::test(start_paused = true)]
async fn a_cycle_of_calls_ends_and_a_chain_works() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let chain = |keys: [&str; 2]| Then::Call(keys.map(String::from).into());
    assert_eq!(call!(a.carts.key("ada"), Msg::Try, chain(["bob", "eve"])), Ok("done".into()));
    assert_failed(call!(a.carts.key("ada"), Msg::Try, chain(["bob", "ada"])), "longer than");
    assert_eq!(items(&a.carts.key("eve")).await, ["x"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_key_under_tenfold_load_answers_what_it_can_and_runs_nothing_else() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    items(&ada).await;
    let hasty = ada.timeout(SECOND);
    let results = join_all((0..2000).map(async |n| {
        sleep(Duration::from_millis(10 * n)).await;
        call!(hasty, Msg::Try, Then::Sleep(SECOND / 10))
    }))
    .await;
    let answered = results.iter().flatten().count();
    assert!(answered >= 195, "{answered} in 20 s");
    assert!(results.iter().flat_map(|result| result.as_ref().err()).all(|error| !error.is_unknown()));
    assert_eq!(items(&ada).await.len(), answered);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_that_has_not_begun_never_runs() {
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    let cancel = async {
        eventually("the turn has begun", async || cluster.probe.turns() == 1).await;
        tokio::time::timeout(Duration::from_millis(1), add(&ada, "cancelled")).await.unwrap_err();
        cluster.probe.gate.add_permits(1);
    };
    tokio::join!(async { call!(ada, Msg::Try, Then::Wait).unwrap() }, cancel);
    assert_eq!(items(&ada).await, ["x"]);
}

#[tokio::test(start_paused = true)]
async fn a_turn_that_hangs_does_not_hold_up_a_handoff_and_runs_again_at_the_successor() {
    let cluster = Cluster::memory().await;
    let (a, b) = (cluster.replica("a").await, cluster.replica("b").await);
    b.drain_to(&a).await;
    let ada = a.carts.key("ada");
    let hand_off = async {
        eventually("the turn has begun", async || cluster.probe.turns() == 1).await;
        b.shards.set_weight(1);
        let began = Instant::now();
        let (queued, stopped) = tokio::join!(add(&ada, "tea"), async {
            let stopped = a.node.shutdown(MINUTE).await;
            assert!(began.elapsed() < 3 * SECOND, "{:?}", began.elapsed());
            cluster.probe.gate.add_permits(1);
            stopped
        });
        assert!(queued.is_ok() && stopped == leasehold::Stopped::Clean, "{queued:?} {stopped:?}");
    };
    tokio::join!(async { call!(ada, Msg::Try, Then::Wait).unwrap() }, hand_off);
    assert_eq!(items(&ada).await.len(), 2);
}

/// Stands for a failover after which the connection for reads still leads to the former server.
#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_state_from_a_server_that_lacks_the_latest_commit_is_not_used() {
    let cluster = Cluster::postgres().await;
    let a = cluster.serve(cluster.node("a").await, &cluster.storage().await, |host| host.max_cached(0)).await;
    let ada = a.carts.key("ada");
    add(&ada, "tea").await.unwrap();
    let reader = cluster
        .sql("SELECT pid FROM pg_stat_activity WHERE query LIKE '%read_batch(%' AND pid <> pg_backend_pid()");
    cluster.sql(&format!(
        "CREATE SCHEMA former; CREATE TABLE former.owner AS TABLE @owner; CREATE TABLE former.state AS TABLE @state;
         ALTER FUNCTION @read_batch(text[], text[], text[], text[], bigint[]) RENAME TO read_current;
         CREATE FUNCTION @read_batch(tables text[], kinds text[], keys text[], ids text[], allowances bigint[])
         RETURNS TABLE (at_position bigint, first_number bigint, its_json text, second_number bigint) LANGUAGE sql AS $$
           SELECT * FROM @read_current(tables, kinds, keys, ids, allowances) WHERE pg_backend_pid() <> {reader}
           UNION ALL SELECT array_position(keys, lease), fence, '', sequence FROM former.owner
             WHERE lease = ANY (keys) AND pg_backend_pid() = {reader}
           UNION ALL SELECT array_position(keys, key), version, state::text, 0 FROM former.state
             WHERE key = ANY (keys) AND pg_backend_pid() = {reader} $$"
    ));
    assert_eq!((add(&ada, "milk").await, add(&ada, "sugar").await), (Ok(2), Ok(3)));
    cluster.until(&format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {reader}"), "0").await;
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_call_that_waits_for_the_database_in_vain_is_told_why() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    claimed(&cluster).await;
    cluster.sql("ALTER TABLE @state RENAME TO gone");
    let ada = a.carts.key("ada");
    eventually("a call names the cause", async || {
        let result = add(&ada.timeout(SECOND), "tea").await;
        matches!(result, Err(CallError::NotDelivered(Reason::Database(why))) if why.contains("does not exist"))
    })
    .await;
    cluster.sql("ALTER TABLE @gone RENAME TO state");
    assert_eq!(add(&ada, "milk").await, Ok(1));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_flood_on_one_key_from_several_callers_refuses_no_other_key() {
    let cluster = Cluster::memory().await;
    let (a, b) = (cluster.replica("a").await, cluster.replica("b").await);
    let hot = [a.carts.key("hot"), b.carts.key("hot")];
    let flood = join_all((0..6000).map(async |n| call!(hot[n % 2], Msg::Try, Then::Sleep(SECOND / 100))));
    let others = async {
        eventually("the flood has begun", async || cluster.probe.turns() > 0).await;
        join_all((0..40).map(async |n| add(&a.carts.key(n.to_string()).timeout(SECOND), "tea").await)).await
    };
    let (flood, others) = tokio::join!(flood, others);
    assert!(others.iter().all(Result::is_ok), "{others:?}");
    assert!((512..600).contains(&flood.iter().flatten().count()));
}
