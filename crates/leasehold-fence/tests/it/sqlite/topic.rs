//! Topics in the user's SQLite file. The test cluster has the faults.

use leasehold::{
    BoxError, Node,
    feed::{Handler, Record},
    observe::Measurement,
    shards::Shards,
    topic::{Event, Start, Topic, TopicErrorKind, Topics},
};
use leasehold_core::internal::feed::topic::{Log, MAX_READ_NUMBERS, Offset, Shard};
use leasehold_fence::sqlite::{Database, Transaction};
use leasehold_testkit::steps::{PATIENCE, TTL, eventually, until_answer, within};
use rusqlite::Connection;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tempfile::TempDir;

pub(super) const COPIES: &str =
    "SELECT coalesce(group_concat(value), '') FROM (SELECT value FROM copy ORDER BY rowid)";
const BEGINNING: Offset = Offset { number: 0, stamp: None };

fn whole_topic() -> Shard {
    Shard { topic: "orders".to_owned(), consumer: "copy".to_owned(), index: 0, count: 1 }
}

pub(super) struct App {
    folder: TempDir,
    pub(super) database: Database,
    pub(super) orders: Topic<Database, i64>,
    pub(super) node: Node,
}

impl App {
    pub(super) async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let connection = Connection::open(folder.path().join("app.db")).unwrap();
        let tables =
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = off; CREATE TABLE copy (id, key, value)";
        connection.execute_batch(tables).unwrap();
        let database = Database::new(connection);
        Self {
            folder,
            orders: database.topic("orders"),
            database,
            node: Node::connect("memory:").await.unwrap(),
        }
    }

    pub(super) fn connect(&self) -> Connection {
        let connection = Connection::open(self.folder.path().join("app.db")).unwrap();
        connection.busy_timeout(PATIENCE).unwrap();
        connection
    }

    /// The operator's statements block, so they must not keep the consumer's thread.
    pub(super) async fn execute(&self, sql: &'static str) {
        let connection = self.connect();
        tokio::task::spawn_blocking(move || connection.execute_batch(sql)).await.unwrap().unwrap();
    }

    pub(super) fn ask(&self, query: &str) -> String {
        self.connect().query_row(query, [], |row| row.get(0)).unwrap_or_else(|error| error.to_string())
    }

    pub(super) async fn until(&self, query: &str, wanted: &str) {
        until_answer(query, wanted, async || self.ask(query)).await;
    }

    pub(super) async fn copy(&self) -> Shards {
        let copy = self.orders.subscription("copy").await.unwrap();
        let group = self.node.shards(copy.group(), copy.count()).ttl(TTL);
        let work = move |shard, term| copy.consumer(term, shard, Copying).start_at_oldest().run();
        group.lead(work).await.unwrap()
    }
}

struct Copying;

impl Handler<Transaction, Event<i64>> for Copying {
    async fn write(
        &self,
        tx: &mut Transaction,
        records: &[Record<Event<i64>>],
        (): &mut (),
    ) -> Result<(), BoxError> {
        for Record { value: Event { id, key, value, .. }, .. } in records {
            tx.execute("INSERT INTO copy VALUES (?1, ?2, ?3)", (id, key, value))?;
        }
        Ok(())
    }
}

/// Appends each record's double to a second topic, in any database.
struct Doubling<D>(Topic<D, i64>);

impl<D: Topics> Handler<D::Transaction, Event<i64>> for Doubling<D> {
    async fn write(
        &self,
        tx: &mut D::Transaction,
        records: &[Record<Event<i64>>],
        (): &mut (),
    ) -> Result<(), BoxError> {
        for Record { value: Event { key, value, .. }, .. } in records {
            self.0.append(&mut *tx, key, &(2 * value)).await?;
        }
        Ok(())
    }
}

async fn double<D: Topics>(node: &Node, database: D) -> Result<Shards, BoxError> {
    let orders = database.topic::<i64>("orders").subscription("double").await?;
    let group = node.shards(orders.group(), orders.count()).ttl(TTL);
    Ok(group
        .lead(move |shard, term| orders.consumer(term, shard, Doubling(database.topic("doubles"))).run())
        .await?)
}

#[derive(Clone, Default)]
struct Hooks(Arc<Mutex<Vec<serde_json::Value>>>);

impl<Tx: Send> Handler<Tx, Event<serde_json::Value>> for Hooks {
    async fn prepare(&self, records: &[Record<Event<serde_json::Value>>]) -> Result<(), BoxError> {
        self.0.lock().unwrap().extend(records.iter().map(|record| record.value.value.clone()));
        Ok(())
    }

    async fn write(
        &self,
        _: &mut Tx,
        _: &[Record<Event<serde_json::Value>>],
        (): &mut (),
    ) -> Result<(), BoxError> {
        Ok(())
    }
}

#[tokio::test]
async fn a_service_a_later_projection_and_an_election_get_what_has_committed() {
    let app = App::new().await;
    let mut producer = app.connect();
    // This one creates the tables, and takes them back.
    let tx = producer.transaction().unwrap();
    app.orders.append_blocking(&tx, "ann", &-1).unwrap();
    tx.rollback().unwrap();
    let tx = producer.transaction().unwrap();
    let id = app.orders.append(&tx, "ann", &1).await.unwrap();
    app.orders.append_blocking(&tx, "ann", &2).unwrap();
    tx.commit().unwrap();
    app.orders.append(&producer, "ann", &3).await.unwrap();

    app.orders.subscribe("copy", 4, Start::First).await.unwrap();
    let _copy = app.copy().await;
    app.until(COPIES, "1,2,3").await;
    assert_eq!(app.ask("SELECT id FROM copy WHERE value = 1"), id);
    assert_eq!((id.len(), &id[14..15]), (36, "4"));

    let doubles = app.database.topic::<serde_json::Value>("doubles");
    doubles.send("ann", &"too early".into()).await.unwrap();
    doubles.subscribe("hooks", 1, Start::Next).await.unwrap();
    let subscription = doubles.subscription("hooks").await.unwrap();
    let hooks = Hooks::default();
    let handler = hooks.clone();
    let work = move |term| subscription.sole_consumer(term, handler.clone()).run();
    let _hooks = app.node.election("hooks").ttl(TTL).lead(work).await.unwrap();

    app.orders.subscribe("double", 2, Start::First).await.unwrap();
    let _double = double(&app.node, app.database.clone()).await.unwrap();
    let orders = app.orders.clone();
    tokio::spawn(async move { orders.send("ann", &4).await }).await.unwrap().unwrap();
    app.until(COPIES, "1,2,3,4").await;
    eventually("the hooks are called", async || *hooks.0.lock().unwrap() == [2, 4, 6, 8]).await;
}

#[tokio::test]
async fn an_append_keeps_the_id_of_the_producers_last_row() {
    let app = App::new().await;
    let producer = app.connect();
    // The first append also creates the tables.
    for id in [501, 502] {
        producer.execute("INSERT INTO copy (rowid) VALUES (?1)", [id]).unwrap();
        app.orders.append_blocking(&producer, "ann", &1).unwrap();
        assert_eq!(producer.last_insert_rowid(), id);
    }
    app.execute("DROP TRIGGER leasehold_append_record").await;
    app.orders.append_blocking(&producer, "ann", &1).unwrap();
    assert_eq!(app.orders.lags().await.unwrap()[0].records, 3);
}

#[tokio::test]
async fn an_append_refuses_a_connection_to_another_file() {
    let app = App::new().await;
    let other = App::new().await;
    other.orders.send("ann", &1).await.unwrap();
    for connection in [other.connect(), Connection::open_in_memory().unwrap()] {
        let error = app.orders.append(&connection, "ann", &2).await.unwrap_err();
        assert!(!error.is_unknown() && error.to_string().contains("the topic's file"), "{error}");
    }
    assert_eq!(other.orders.lags().await.unwrap()[0].records, 1);

    let same_file = Connection::open(app.folder.path().join("./app.db")).unwrap();
    app.orders.append(&same_file, "ann", &3).await.unwrap();
}

#[tokio::test]
async fn a_replica_that_restarts_after_a_rename_applies_nothing_again() {
    let app = App::new().await;
    app.orders.subscribe("copy", 1, Start::First).await.unwrap();
    app.orders.rename("copy", "sums").await.unwrap();
    let error = app.orders.subscribe("copy", 1, Start::First).await.unwrap_err();
    assert!(error.to_string().contains("`leasehold feed revive`"), "I36: {error}");
    let of_last_release = "REPLACE INTO leasehold_subscription VALUES ('orders', 'copy', 1)";
    let error = app.connect().execute_batch(of_last_release).unwrap_err();
    assert!(error.to_string().contains("`leasehold feed revive`"), "I36: {error}");

    app.orders.rename("sums", "copy").await.unwrap();
    app.orders.split("copy", 2).await.unwrap();
    app.orders.subscribe("sums", 1, Start::First).await.unwrap_err();
    assert!(app.orders.revive("sums").await.unwrap() && !app.orders.revive("sums").await.unwrap());
    app.orders.subscribe("sums", 1, Start::First).await.unwrap();
}

#[tokio::test]
async fn reads_create_no_table_and_take_no_write_lock() {
    let app = App::new().await;
    let error = app.orders.subscription("copy").await.unwrap_err();
    assert_eq!(error.kind(), TopicErrorKind::NotSubscribed, "{error}");
    assert_eq!(app.orders.lags().await.unwrap(), []);
    assert_eq!(app.ask("SELECT group_concat(name) FROM sqlite_schema"), "copy");

    app.orders.send("ann", &1).await.unwrap();
    let writer = app.connect();
    writer.execute_batch("BEGIN IMMEDIATE").unwrap();
    assert_eq!(app.database.look(&[("orders".to_owned(), 1)]).await.unwrap()[0].head, 1);
    let lags = app.orders.lags().await.unwrap();
    assert_eq!((lags.len(), &lags[0].consumer, lags[0].records), (1, &None, 1));
}

#[tokio::test]
async fn the_health_check_does_not_wait_for_a_slow_transaction() {
    let app = App::new().await;
    let guard = app.node.lease("import").ttl(TTL).acquire().await.unwrap();
    let opened = guard.term().open("import", app.database.clone()).await.unwrap();
    let tx = opened.begin().await.unwrap();
    app.orders.append(&tx, "ann", &1).await.unwrap();
    within(app.database.read(&whole_topic(), BEGINNING, 0)).await.unwrap();
    tx.commit().await.unwrap();
}

#[tokio::test]
async fn a_value_that_does_not_decode_stalls_after_the_records_before_it() {
    let app = App::new().await;
    app.orders.subscribe("copy", 1, Start::First).await.unwrap();
    for value in [serde_json::json!(1), 2.into(), "a secret".into(), 4.into()] {
        app.database.topic("orders").send("", &value).await.unwrap();
    }
    let _copy = app.copy().await;
    let stall = "SELECT format('%d %d %s', position, skip_to, cause) FROM leasehold_progress";
    app.until(stall, "2 3 record").await;
    let error = app.ask("SELECT error FROM leasehold_progress");
    assert!(error.contains("does not decode") && !error.contains("secret"), "{error}");
    assert_eq!(app.ask(COPIES), "1,2");

    app.execute("UPDATE leasehold_progress SET position = skip_to").await;
    app.until(COPIES, "1,2,4").await;
}

#[tokio::test]
async fn a_lost_offset_stalls_although_the_consumer_would_start_at_the_oldest_record() {
    let app = App::new().await;
    app.orders.subscribe("copy", 1, Start::First).await.unwrap();
    app.execute("DELETE FROM leasehold_progress").await;
    let _copy = app.copy().await;
    app.until("SELECT position || cause FROM leasehold_progress", "?gap").await;

    app.orders.send("ann", &1).await.unwrap();
    app.orders.send("ann", &2).await.unwrap();
    app.orders.subscribe("copy", 1, Start::First).await.unwrap();
    assert_eq!(app.orders.trim(Duration::ZERO).await.unwrap(), 0);
    assert_eq!(app.orders.split("copy", 2).await.unwrap_err().kind(), TopicErrorKind::Failed);
    assert_eq!(app.ask(COPIES), "");
    app.execute("UPDATE leasehold_progress SET position = '1'").await;
    app.until(COPIES, "2").await;
}

#[tokio::test]
async fn a_position_that_the_topic_does_not_have_keeps_all_records() {
    let app = App::new().await;
    app.orders.subscribe("copy", 1, Start::First).await.unwrap();
    for value in 1..=3 {
        app.orders.send("ann", &value).await.unwrap();
    }
    for mistake in
        ["UPDATE leasehold_progress SET position = '30'", "UPDATE leasehold_progress SET position = '3@1'"]
    {
        app.execute(mistake).await;
        assert_eq!(app.orders.trim(Duration::ZERO).await.unwrap(), 0, "{mistake}");
        assert_eq!(app.orders.lags().await.unwrap()[0].records, 3, "{mistake}");
    }
}

#[tokio::test]
async fn a_worker_whose_subscription_was_deleted_commits_nothing() {
    let app = App::new().await;
    app.orders.subscribe("copy", 1, Start::First).await.unwrap();
    let _copy = app.copy().await;
    app.execute("DELETE FROM leasehold_subscription").await;
    app.orders.send("ann", &1).await.unwrap();
    app.until("SELECT cause FROM leasehold_progress WHERE error LIKE '%restart%'", "gap").await;
    assert_eq!(app.ask(COPIES), "");
}

#[tokio::test]
async fn a_consumer_that_would_miss_records_does_not_start() {
    let app = App::new().await;
    app.orders.subscribe("copy", 2, Start::First).await.unwrap();
    let copy = app.orders.subscription("copy").await.unwrap();
    let guard = app.node.lease("copy").ttl(TTL).acquire().await.unwrap();
    let term = || guard.term().clone();
    for consumer in [copy.sole_consumer(term(), Copying), copy.consumer(term(), 2, Copying)] {
        let error = within(consumer.run()).await.unwrap_err().to_string();
        assert!(error.contains("has 2 shards"), "{error}");
    }

    let (errors, mut ended) = tokio::sync::mpsc::unbounded_channel();
    let too_small = app.node.shards("small", 1).lead(move |shard, term| {
        let (run, errors) = (copy.consumer(term, shard, Copying).run(), errors.clone());
        async move { run.await.inspect_err(|error| drop(errors.send(error.to_string()))) }
    });
    let _group = too_small.await.unwrap();
    let error = within(ended.recv()).await.unwrap();
    assert!(error.contains("has 2 shards"), "{error}");
}

#[tokio::test]
async fn subscriptions_change_only_as_asked_and_each_call_can_be_repeated() {
    let app = App::new().await;
    let rows = "SELECT group_concat(format('%s %s %s', consumer, substr(source, 14), position), ', ') \
                FROM (SELECT * FROM leasehold_progress ORDER BY consumer, source)";
    app.orders.send("ann", &1).await.unwrap();
    app.orders.subscribe("a", 1, Start::Next).await.unwrap();
    app.orders.subscribe("a", 4, Start::First).await.unwrap();
    app.orders.subscribe("c", 1, Start::First).await.unwrap();
    for count in [2, 2, 1] {
        app.orders.split("a", count).await.unwrap();
    }
    for _ in 0..2 {
        app.orders.rename("a", "b").await.unwrap();
    }
    assert_eq!(app.ask(rows), "b 0/2 1, b 1/2 1, c 0/1 0");
    let lags = app.orders.lags().await.unwrap().into_iter().map(|lag| (lag.consumer.unwrap(), lag.records));
    assert_eq!(Vec::from_iter(lags), [("b".to_owned(), 0), ("c".to_owned(), 1)]);

    for (result, kind) in [
        (app.orders.rename("b", "c").await, TopicErrorKind::Failed),
        (app.orders.rename("x", "y").await, TopicErrorKind::Failed),
        (app.orders.split("x", 2).await, TopicErrorKind::Failed),
        (app.orders.split("b", 3).await, TopicErrorKind::Invalid),
        (app.orders.rename("b", "relay:b").await, TopicErrorKind::Invalid),
        (app.database.topic("").send("", &1).await.map(drop), TopicErrorKind::Invalid),
    ] {
        assert_eq!(result.unwrap_err().kind(), kind);
    }
    assert!(app.orders.unsubscribe("b").await.unwrap() && !app.orders.unsubscribe("b").await.unwrap());
    assert_eq!(app.ask(rows), "c 0/1 0");
}

#[tokio::test]
async fn a_shard_goes_on_at_once_after_a_long_stretch_and_a_trim_takes_several_steps() {
    let app = App::new().await;
    app.orders.subscribe("copy", 2, Start::First).await.unwrap();
    // Only the second shard runs. A pause after the stretch would outlast the test's patience.
    app.execute(
        "WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 150001)
         INSERT INTO leasehold_record SELECT 'orders', n, 1, n = 150001, n, '', NULL, n FROM s",
    )
    .await;
    assert_eq!(150_001 / MAX_READ_NUMBERS, 3);
    let copy = app.orders.subscription("copy").await.unwrap();
    let work = move |term| copy.consumer(term, 1, Copying).poll(Duration::from_mins(1)).run();
    let _copy = app.node.election("copy").ttl(TTL).lead(work).await.unwrap();
    app.until(COPIES, "150001").await;

    app.execute("UPDATE leasehold_progress SET position = '25000' WHERE source LIKE '%0/2'").await;
    assert_eq!(app.orders.trim(Duration::MAX).await.unwrap(), 0);
    assert_eq!(app.orders.trim(Duration::from_hours(1)).await.unwrap(), 24_999);
}

#[tokio::test(start_paused = true)]
async fn a_replica_measures_all_lags_once_in_ten_seconds() {
    let app = App::new().await;
    app.orders.subscribe("absent", 1, Start::First).await.unwrap();
    app.orders.send("ann", &1).await.unwrap();
    app.database.topic("unread").send("ann", &1).await.unwrap();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let lags = seen.clone();
    let meter = move |measurement: &Measurement<'_>| {
        if let Measurement::TopicLag { topic, consumer, records, .. } = measurement {
            lags.lock().unwrap().push(format!("{topic} {consumer:?} {records}"));
        }
    };
    let node = Node::builder(app.node.store().clone()).measure(meter).start().await.unwrap();
    for _ in 0..5 {
        let _monitors = [app.database.monitor(&node), app.database.monitor(&node)];
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(*seen.lock().unwrap(), ["orders Some(\"absent\") 1", "unread None 1"].repeat(2));
}
