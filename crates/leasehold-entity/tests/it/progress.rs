//! A database that is slow, or fails for some requests, costs the others little.

use crate::{
    cart::Msg,
    cluster::{Cluster, MINUTE, SECOND, add, assert_failed, items},
};
use futures_util::future::join_all;
use leasehold_entity::Storage;
use leasehold_service::{CallError, Reason, call};
use leasehold_testkit::steps::eventually;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use tokio::time::sleep;
use tracing::{Subscriber, span::Id};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt},
};

/// SQLite reports this like damage: the outcome of the request is unknown.
const OVERFLOW: &str = "abs(-9223372036854775807 - length(key) / length(key))";
const TERMS: &str = "SELECT sum(fence) FROM @owner";

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_burst_that_exceeds_the_time_limit_of_statements_is_only_slow() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    // By the number of rows, so that the speed of this machine does not matter.
    cluster.sql(
        "CREATE FUNCTION public.cancel() RETURNS trigger LANGUAGE plpgsql AS
         $$ BEGIN IF (SELECT count(*) FROM rows) > 3 THEN RAISE query_canceled; END IF; RETURN NULL; END $$;
         CREATE TRIGGER slow AFTER INSERT ON @state REFERENCING NEW TABLE AS rows EXECUTE FUNCTION public.cancel();
         CREATE TRIGGER slow AFTER DELETE ON @receipt REFERENCING OLD TABLE AS rows EXECUTE FUNCTION public.cancel()",
    );
    let results =
        join_all((0..100).map(async |n| add(&a.carts.key(n.to_string()).once("order"), "tea").await)).await;
    assert!(results.iter().all(|result| *result == Ok(1)), "{results:?}");
    cluster.sql("UPDATE @receipt SET expires_at = now() WHERE key::int < 6");
    cluster.until("SELECT count(*) FROM @receipt", "94").await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_row_whose_writes_always_fail_fails_alone_but_an_outage_of_all_rows_fails_no_call() {
    let cluster = Cluster::sqlite();
    let (a, _b) = (cluster.replica("a").await, cluster.replica("b").await);
    let damage = |when| {
        format!(
            "CREATE TRIGGER damage AFTER INSERT ON @state WHEN {when} BEGIN SELECT {OVERFLOW} FROM @state; END"
        )
    };
    let write = async |key: String| add(&a.carts.key(key).timeout(2 * MINUTE), "tea").await;
    sleep(MINUTE).await;
    let terms = cluster.sql(TERMS);
    cluster.sql(&damage("new.key = 'bad'"));
    let others = join_all((0..200).map(async |n| {
        sleep(SECOND * (n / 20)).await;
        assert_eq!(add(&a.carts.key(n.to_string()).timeout(SECOND), "tea").await, Ok(1));
    }));
    assert_failed(tokio::join!(write("bad".into()), others).0, "overflow");
    assert_eq!(cluster.sql(TERMS), terms);

    cluster.sql("DROP TRIGGER damage");
    cluster.sql(&damage("true"));
    let (results, _) = tokio::join!(join_all((0..40).map(|n| write(format!("new {n}")))), async {
        sleep(MINUTE + 10 * SECOND).await;
        cluster.sql("DROP TRIGGER damage")
    });
    assert!(results.iter().all(|result| *result == Ok(1)), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn a_row_that_cannot_be_read_holds_up_no_other_and_moves_no_shard() {
    let cluster = Cluster::sqlite();
    let a = cluster.serve(cluster.node("a").await, &cluster.storage().await, |host| host.max_cached(0)).await;
    let carts: Vec<_> = (0..40).map(|n| a.carts.key(n.to_string())).collect();
    join_all(carts.iter().map(|cart| add(cart, "tea"))).await;
    cluster.sql("ALTER TABLE @state RENAME TO pages");
    cluster.sql(&format!(
        "CREATE VIEW @state AS SELECT kind, key, iif(key = '0', {OVERFLOW}, version) AS version, state FROM pages"
    ));
    let _b = cluster.replica("b").await;
    sleep(MINUTE).await;
    let terms = cluster.sql(TERMS);
    let others = join_all(carts[1..].iter().map(async |cart| items(&cart.timeout(SECOND)).await));
    let (bad, others) = tokio::join!(async { call!(carts[0], Msg::Items) }, others);
    assert!(
        matches!(&bad, Err(CallError::NotDelivered(Reason::Database(why))) if why.contains("overflow")),
        "{bad:?}"
    );
    assert!(others.iter().all(|items| *items == ["tea"]));
    assert_eq!(cluster.sql(TERMS), terms);
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_search_for_alarms_fails_hands_its_shards_over_until_it_works() {
    let cluster = Cluster::sqlite();
    let a = cluster.replica("a").await;
    cluster.sql("ALTER TABLE @alarm RENAME TO gone");
    sleep(10 * SECOND).await;
    // It has no shard yet, and so has not searched.
    let b = cluster.replica("b").await;
    eventually("a leads nothing", async || a.shards.leading().is_empty()).await;
    cluster.sql("ALTER TABLE gone RENAME TO @alarm");
    sleep(MINUTE).await;
    assert_eq!((a.shards.leading().len(), b.shards.leading().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_panic_after_a_commit_ends_only_the_terms_of_its_batch() {
    static PANICS: AtomicBool = AtomicBool::new(false);
    /// It panics in the task that commits.
    struct Exporter;
    impl<S: Subscriber> Layer<S> for Exporter {
        fn on_follows_from(&self, _: &Id, _: &Id, _: Context<'_, S>) {
            assert!(!PANICS.swap(false, SeqCst));
        }
    }
    // If there were only one, other threads would turn the spans off.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _exporter = tracing::subscriber::set_default(tracing_subscriber::registry().with(Exporter));
    let cluster = Cluster::memory().await;
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    add(&ada, "tea").await.unwrap();
    PANICS.store(true, SeqCst);
    assert_eq!((add(&ada, "milk").await, add(&ada, "sugar").await), (Ok(2), Ok(3)));
    assert!(!PANICS.load(SeqCst));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn no_plan_depends_on_a_table_that_was_analysed_while_it_was_empty() {
    let cluster = Cluster::postgres().await;
    let server = cluster.server();
    // The functions of the release are to be replaced, whether or not the later table is there.
    server.sql(&format!("CREATE ROLE app; {}", include_str!("../stored/dcc7307/postgres.sql")));
    cluster.sql("CREATE TABLE @lease_store (kind text)");
    drop(Storage::install(&cluster.url()).await.unwrap());
    cluster.sql("TRUNCATE @state, @alarm, @receipt, @owner");
    cluster.sql("VACUUM ANALYZE");
    let calls = "SELECT FROM @read_batch('{o,s,r,a}', '{k,k,k,k}', '{7,7,7,7}', '{7,7,7,7}', NULL);
        SELECT FROM @commit_batch('', '{k,k}', '{7,8}', '{0,0}', '{0,1}', '{2,3}', '{1}', '{7}', '{NULL}', '{NULL}',
          '{1}', '{7}', '{NULL}', '{NULL}', '{NULL}', '{}', '{}', '{}', '{}', '{}', '{}', '{}');
        SELECT FROM @due_alarms('k', 1, '{0}', '{}', 1); SELECT FROM @sweep_expired('@receipt', 1);";
    let rows = "generate_series(1, 1000) n";
    let read = cluster.sql(&format!(
        "BEGIN; INSERT INTO @owner VALUES ('k', '7'); {calls} UPDATE @owner SET sequence = 0;
         INSERT INTO @owner SELECT 'k', n FROM {rows} WHERE n <> 7; INSERT INTO @state SELECT 'k', n, 1, '1' FROM {rows};
         INSERT INTO @alarm SELECT 'k', n, 0, now(), 0 FROM {rows};
         INSERT INTO @receipt SELECT n, 'k', n, '', '2000-01-01' FROM {rows}; {calls}
         SELECT 'scanned:', string_agg(relname, ' ') FROM pg_class
         WHERE relnamespace = 'leasehold_entity'::regnamespace AND pg_stat_get_xact_tuples_returned(oid) > 50"
    ));
    assert_eq!(read.lines().last(), Some("scanned:|"));
}
