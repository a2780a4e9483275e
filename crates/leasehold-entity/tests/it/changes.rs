//! A program is compared with the rows that another one has stored.

mod defaults;
mod roll_forward;
mod rules;
mod shapes;

use crate::{
    cluster::{Cluster, Database, MINUTE, assert_failed, group, network, on_both},
    failures::logs::Warnings,
};
use leasehold::{Term, observe::Measurement, shards::Shards};
use leasehold_entity::{
    Host, ServeError, StorageError,
    extension::{Sql, in_memory},
    prelude::*,
};
use leasehold_service::Network;
use leasehold_testkit::steps::{TTL, within};
use serde::{Deserialize, Serialize};
use std::{
    cell::Cell,
    fmt::Debug,
    sync::{Arc, Mutex},
    time::SystemTime,
};
use tokio::time::sleep;
use tracing::field::Field;
use tracing_subscriber::{Layer, layer::Context, prelude::*};

on_both!(
    a_start_tries_each_version_variant_and_type_of_task,
    a_check_reads_all_rows_and_needs_only_to_read,
    a_checkpoint_is_compared_before_it_is_replaced,
    a_revived_alarm_is_no_mismatch,
);

#[derive(Serialize, Deserialize)]
enum Msg {
    Visit(Reply<u64>),
    Count(Reply<u64>),
    Add { visits: u64 },
}

protocol!(Msg, name = "customer");

#[derive(Default, Serialize, Deserialize)]
struct Customer {
    visits: u64,
}

thread_local! {
    static UPGRADES: Cell<u32> = const { Cell::new(0) };
    static MEASURED: Cell<u32> = const { Cell::new(0) };
}

impl Entity for Customer {
    const KIND: &str = "customer";
    const VERSION: u32 = 2;
    const REMOVED_MESSAGE_FIELDS: &[&str] = &["Add.source"];
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Visit(reply) => {
                self.visits += 1;
                reply.send(self.visits);
            }
            Msg::Count(reply) => reply.send(self.visits),
            Msg::Add { visits } => self.visits += visits,
        }
        Ok(())
    }

    fn upgrade(_: u32, json: &str) -> Result<Self, BoxError> {
        UPGRADES.set(UPGRADES.get() + 1);
        Ok(serde_json::from_str(json)?)
    }
}

#[derive(Serialize, Deserialize)]
struct Import {
    visits: u64,
}

impl Task for Import {
    const KIND: &str = "import";
    const REMOVED_FIELDS: &[&str] = &["source"];
    type Entity = Customer;

    async fn run(self, _: &Run<Customer>) -> Result<Msg, BoxError> {
        Ok(Msg::Add { visits: self.visits })
    }
}

/// The fields of each warning about a mismatch.
#[derive(Clone, Default)]
struct MismatchLog(Arc<Mutex<Vec<String>>>);

impl<S: tracing::Subscriber> Layer<S> for MismatchLog {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| line += &format!("{field}={value:?} "));
        if line.contains("does not match what is stored") {
            assert_eq!(*event.metadata().level(), tracing::Level::WARN);
            self.0.lock().unwrap().push(line);
        }
    }
}

impl MismatchLog {
    /// Since the last call, there has been one warning with each of these names.
    #[track_caller]
    fn assert_names(&self, names: &[&str]) {
        let lines = std::mem::take(&mut *self.0.lock().unwrap());
        assert_eq!(lines.len(), names.len(), "{lines:#?}");
        for name in names {
            assert!(lines.iter().any(|line| line.contains(&format!("name={name:?}"))), "{name}: {lines:#?}");
        }
        assert!(!lines.concat().contains("secret"), "{lines:#?}");
    }
}

struct Served {
    customers: Entities<Msg>,
    _shards: Shards,
    _network: Network,
    _node: leasehold::Node,
}

async fn serve(cluster: &Cluster, host: Host<Customer>) -> Result<Served, ServeError> {
    let count = |measurement: &Measurement<'_>| {
        if matches!(measurement, Measurement::EntityMismatch { .. }) {
            MEASURED.set(MEASURED.get() + 1);
        }
    };
    let node = cluster.builder("a").measure(count).start().await.unwrap();
    let network = network(&node).await;
    let shards = host.task::<Import>().max_failures(2).serve(&network, group(&node, "customers", 1)).await?;
    let customers = Entities::new(&network, "customers", 1).unwrap();
    Ok(Served { customers, _shards: shards, _network: network, _node: node })
}

async fn serve_in_memory(is_strict: bool) -> (Served, Sql) {
    let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH + 600 * MINUTE).await.unwrap();
    let host = storage.host::<Customer>(()).strict(is_strict);
    (serve(&Cluster::memory().await, host).await.unwrap(), sql)
}

/// Adds a row for each number `n` from 1 to `count`, with keys in that order.
fn insert(cluster: &Cluster, table: &str, count: u32, values: &str) {
    let values = values.replace("<key>", "'secret' || (10000 + n)");
    cluster.sql(&format!(
        "WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count})
        INSERT INTO {table} SELECT {values} FROM numbers"
    ));
}

/// The rows are not due during the test. `values` are the name, the task, the version and the body.
fn insert_waiting(cluster: &Cluster, count: u32, values: &str) {
    let later = match cluster.database {
        Database::Postgres(_) => "now() + interval '30 days'",
        _ => "1000 * unixepoch('now', '+30 days')",
    };
    let table = "@message (kind, key, slot, sent_at, due_at, name, task, version, body)";
    insert(cluster, table, count, &format!("'customer', <key>, 0, {later}, {later}, {values}"));
}

/// The rows are due at once, in a database of [`serve_in_memory`].
fn insert_due(sql: &Sql, values: &str) {
    let slot = leasehold::shards::Layout::new("slots", 4096).unwrap().shard_of("ada");
    let now = (600 * MINUTE).as_millis();
    let columns = "kind, key, slot, sent_at, due_at, name, task, version, body";
    sql(&[&format!(
        "INSERT INTO @message ({columns}) VALUES ('customer', 'ada', {slot}, {now}, {now}, {values})"
    )])
    .unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_strictness_each_dropped_field_is_logged_once_and_the_work_goes_on() {
    let log = MismatchLog::default();
    let _log = tracing_subscriber::registry().with(log.clone()).set_default();
    let (served, sql) = serve_in_memory(false).await;
    for key in ["secret 1", "secret 2"] {
        sql(&[&format!(
            r#"INSERT INTO @state VALUES ('customer', '{key}', 2, '{{"visits":1,"email":"secret"}}')"#
        )])
        .unwrap();
        assert_eq!(call!(served.customers.key(key), Msg::Visit), Ok(2));
    }
    log.assert_names(&["email"]);

    insert_due(&sql, r#"NULL, NULL, 1, '{"Add":{"visits":1,"unit":"secret","source":"web"}}'"#);
    insert_due(&sql, r#"'timer', NULL, 1, '{"Add":{"visits":2,"unit":"secret"}}'"#);
    insert_due(&sql, r#"'task', 'import', 1, '{"visits":4,"file":"secret","source":"web"}'"#);
    sleep(MINUTE / 6).await;
    assert_eq!(call!(served.customers.key("ada"), Msg::Count), Ok(7));
    log.assert_names(&["Add.unit", "import.file"]);
    assert_eq!(MEASURED.get(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_cached_state_is_not_compared_again() {
    let (served, sql) = serve_in_memory(false).await;
    sql(&[r#"INSERT INTO @state VALUES ('customer', 'ada', 1, '{"visits":1,"email":"a"}')"#]).unwrap();
    assert_eq!(call!(served.customers.key("ada"), Msg::Count), Ok(1));
    assert!(UPGRADES.replace(0) > 1, "the first turn has not probed");
    sleep(MINUTE / 60).await;
    assert_eq!(call!(served.customers.key("ada"), Msg::Count), Ok(1));
    assert_eq!(UPGRADES.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_strict_turn_fails_and_keeps_the_row_until_it_is_repaired() {
    let (served, sql) = serve_in_memory(true).await;
    let ada = served.customers.key("ada");
    sql(&[r#"INSERT INTO @state VALUES ('customer', 'ada', 2, '{"visits":1,"credit":100}')"#]).unwrap();
    for _ in 0..2 {
        assert_failed(call!(ada, Msg::Visit), "would drop `credit`");
    }
    assert_eq!(sql(&["SELECT state ->> 'credit' FROM @state"]).unwrap(), Some(100));
    sql(&[r#"UPDATE @state SET state = '{"visits":5}'"#]).unwrap();
    assert_eq!(call!(ada, Msg::Visit), Ok(6));
}

#[tokio::test(start_paused = true)]
async fn strictness_makes_no_dead_letter_however_old_the_work_is() {
    const FITS: &str = r#"{"Add":{"visits":1}}"#;
    let cases = [
        (r#"{"visits":0,"credit":1}"#, format!("NULL, NULL, 1, '{FITS}'")),
        (r#"{"visits":0}"#, r#"NULL, NULL, 1, '{"Add":{"visits":1,"credit":1}}'"#.to_owned()),
        (r#"{"visits":0}"#, r#"NULL, NULL, NULL, '{"Add":{"visits":1,"credit":1}}'"#.to_owned()),
        (r#"{"visits":0}"#, r#"'timer', NULL, 1, '{"Add":{"visits":1,"credit":1}}'"#.to_owned()),
        (r#"{"visits":0}"#, r#"'task', 'import', 1, '{"visits":1,"credit":1}'"#.to_owned()),
    ];
    for (state, row) in cases {
        let (served, sql) = serve_in_memory(true).await;
        sql(&[&format!("INSERT INTO @state VALUES ('customer', 'ada', 2, '{state}')")]).unwrap();
        insert_due(&sql, &row);
        sql(&["UPDATE @message SET sent_at = 0"]).unwrap();
        // Without the wait for another program, the second attempt would make a dead letter.
        for _ in 0..3 {
            sql(&["UPDATE @message SET due_at = 0 WHERE due_at IS NOT NULL"]).unwrap();
            sleep(MINUTE / 15).await;
        }
        let waiting = "SELECT count(*) FROM @message WHERE due_at IS NOT NULL AND error LIKE '%would drop%'";
        assert_eq!(sql(&[waiting]).unwrap(), Some(1), "{row}");

        let repair = r#"UPDATE @message SET body = replace(body, ',"credit":1', ''), due_at = 0"#;
        sql(&[repair, r#"UPDATE @state SET state = '{"visits":0}'"#]).unwrap();
        sleep(MINUTE / 6).await;
        assert_eq!(call!(served.customers.key("ada"), Msg::Count), Ok(1), "{row}");
    }
}

async fn a_start_tries_each_version_variant_and_type_of_task(cluster: Cluster) {
    let log = MismatchLog::default();
    let _log = tracing_subscriber::registry().with(log.clone()).set_default();
    let storage = cluster.storage().await;
    insert(&cluster, "@state", 1500, r#"'customer', <key>, 2, '{"visits":1}'"#);
    insert_waiting(&cluster, 600, r#"'visit', NULL, 1, '{"Add":{"visits":1}}'"#);
    let old_state =
        r#"UPDATE @state SET version = 1, state = '{"visits":1,"email":"secret"}' WHERE key = 'secret11333'"#;
    let refusal = async || match serve(&cluster, storage.host::<Customer>(()).strict(true)).await {
        Err(ServeError::Storage(StorageError::Unreadable(why))) => why,
        other => panic!("{:?}", other.err()),
    };

    let rows = [
        (r#"'renewal', NULL, 1, '{"Renew":"secret"}'"#, "Renew", "`Renew` is not a"),
        (r#"NULL, NULL, 1, '"Cancel"'"#, "Cancel", "`Cancel` is not a"),
        (r#"'task', 'export', 1, '"secret"'"#, "export", "has not registered the task `export`"),
    ];
    for (values, name, cause) in rows {
        insert_waiting(&cluster, 1, values);
        let why = refusal().await;
        assert!(why.contains(cause) && !why.contains("secret"), "{why}");
        log.assert_names(&[name]);
        cluster.sql("DELETE FROM @message WHERE body NOT LIKE '%Add%'");
    }
    cluster.sql(r#"UPDATE @state SET state = '{"visits":1,"email":"secret"}' WHERE key = 'secret10001'"#);
    assert!(refusal().await.contains("would drop `email`"));
    log.assert_names(&["email"]);
    assert_eq!(cluster.sql("SELECT count(*) FROM @assignment"), "0", "a refused start has taken the kind");

    // No probe can show that an `upgrade` ignores a field, so that costs only the row's own key.
    cluster.sql("DELETE FROM @state WHERE key = 'secret10001'");
    cluster.sql(old_state);
    let served = serve(&cluster, storage.host::<Customer>(()).strict(true)).await.unwrap();
    log.assert_names(&["email"]);
    assert_failed(
        call!(served.customers.key("secret11333").timeout(MINUTE), Msg::Visit),
        "would drop `email`",
    );
}

async fn a_revived_alarm_is_no_mismatch(cluster: Cluster) {
    let storage = cluster.storage().await;
    insert_waiting(&cluster, 1, r#"'', NULL, 0, '"the alarm: its process has ended"'"#);
    let report = storage.check::<Customer>().run().await.unwrap();
    assert!(report.mismatches.is_empty(), "{report}");
    serve(&cluster, storage.host::<Customer>(()).strict(true)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_blank_field_of_work_is_logged_and_one_of_an_upgraded_state_is_kept() {
    let (warnings, _captured) = Warnings::capture();
    let (served, sql) = serve_in_memory(true).await;
    sql(&[r#"INSERT INTO @state VALUES ('customer', 'ada', 1, ' { "visits": 0, "price": 0 } ')"#]).unwrap();
    insert_due(&sql, r#"NULL, NULL, 1, '{"Add":{"visits":1,"is_paid":false,"unit":null,"source":""}}'"#);
    insert_due(&sql, r#"'task', 'import', 1, '{"visits":2,"limit":"0.0"}'"#);
    sleep(MINUTE / 6).await;
    assert_eq!(call!(served.customers.key("ada"), Msg::Count), Ok(3));
    assert_eq!(sql(&["SELECT state ->> 'price' FROM @state WHERE version = 2"]).unwrap(), Some(0));
    let mut names = warnings.values("name");
    names.sort();
    assert_eq!(names, [r#""Add.is_paid""#, r#""import.limit""#]);
    assert_eq!(MEASURED.get(), 0, "a safe deploy raises an alert");
}

#[tokio::test(start_paused = true)]
async fn a_start_warns_without_strictness_and_is_not_refused_for_a_message_from_sql_or_a_dead_letter() {
    let log = MismatchLog::default();
    let _log = tracing_subscriber::registry().with(log.clone()).set_default();
    for (is_strict, version, name) in [(false, "1", "Renew"), (true, "NULL", "from SQL")] {
        let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH).await.unwrap();
        insert_due(&sql, r#"NULL, NULL, 1, '"Dead"'"#);
        sql(&["UPDATE @message SET due_at = NULL"]).unwrap();
        insert_due(&sql, &format!(r#"NULL, NULL, {version}, '"Renew"'"#));
        serve(&Cluster::memory().await, storage.host::<Customer>(()).strict(is_strict)).await.unwrap();
        log.assert_names(&[name]);
    }
}

async fn a_check_reads_all_rows_and_needs_only_to_read(cluster: Cluster) {
    let storage = cluster.storage().await;
    let served = serve(&cluster, storage.host::<Customer>(()).keep_history(60 * MINUTE)).await.unwrap();
    assert_eq!(call!(served.customers.key("ada").timeout(MINUTE), Msg::Visit), Ok(1));
    insert(&cluster, "@state", 1499, r#"'customer', <key>, 2, '{"visits":1}'"#);
    insert(&cluster, "@state", 3, r#"'other', <key>, 1, '0'"#);
    insert_waiting(&cluster, 1100, r#"'visit', NULL, 1, '{"Add":{"visits":1}}'"#);
    insert_waiting(&cluster, 2, r#"'task', 'import', 1, '{"visits":1,"file":"secret"}'"#);
    cluster.sql(r#"UPDATE @state SET state = '{"visits":1,"credit":5}' WHERE key = 'secret10750'"#);
    cluster.sql(r#"UPDATE @message SET body = '"Renew"' WHERE key = 'secret10999'"#);
    cluster.sql("UPDATE @message SET kind = 'other', body = '!' WHERE key = 'secret10500'");

    let mut url = cluster.url();
    if let Database::Postgres(server) = &cluster.database {
        cluster.sql(
            "CREATE ROLE viewer LOGIN; ALTER ROLE viewer SET default_transaction_read_only = on;
            GRANT USAGE ON SCHEMA leasehold_entity TO viewer; GRANT SELECT ON ALL TABLES IN SCHEMA leasehold_entity TO viewer",
        );
        url = server.url().replacen("//postgres", "//viewer", 1);
        assert!(Storage::connect(&url).await.unwrap_err().to_string().contains("read-only"));
    }
    let reader = Storage::connect_read_only(&url).await.unwrap();
    let report = reader.check::<Customer>().task::<Import>().run().await.unwrap();
    let found: Vec<_> =
        report.mismatches.iter().map(|found| (found.stored, &*found.name, found.rows, &*found.key)).collect();
    let expected = [
        ("state", "credit", 1, "secret10750"),
        ("message", "Renew", 1, "secret10999"),
        ("task", "import.file", 2, "secret10001"),
    ];
    assert_eq!(found, expected);
    assert_eq!((report.states, report.messages), (1500, 1101));
    assert!(!format!("{report} {report:?}").contains("secret"));

    assert_eq!(reader.history::<Customer>("ada").after::<u64>(0, 9).await.unwrap().len(), 1);
    let refusals = [
        reader.stored_checkpoint("feed").reset(1, &0).await.unwrap_err().to_string(),
        serve(&cluster, reader.host::<Customer>(())).await.err().unwrap().to_string(),
    ];
    assert!(refusals.iter().all(|why| why.contains("only for reading")), "{refusals:?}");
}

#[tokio::test(start_paused = true)]
async fn a_read_only_storage_creates_and_sweeps_nothing() {
    let cluster = Cluster::sqlite();
    assert!(
        Storage::connect_read_only(&cluster.url()).await.unwrap_err().to_string().contains("has no tables")
    );
    drop(cluster.storage().await);
    cluster.sql("INSERT INTO @receipt VALUES ('old', 'customer', 'ada', 'null', 1)");
    let _reader = Storage::connect_read_only(&cluster.url()).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(cluster.sql("SELECT count(*) FROM @receipt"), "1");
}

#[derive(Serialize, Deserialize)]
struct Renamed {
    #[serde(alias = "visits")]
    limit: u64,
}

async fn a_checkpoint_is_compared_before_it_is_replaced(cluster: Cluster) {
    let log = MismatchLog::default();
    let _log = tracing_subscriber::registry().with(log.clone()).set_default();
    let storage = cluster.storage().await;
    let (sender, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let work = move |term: Term| {
        sender.send(term).unwrap();
        std::future::pending::<Result<(), BoxError>>()
    };
    let node = cluster.node("a").await;
    let _election = node.election("feed").ttl(TTL).lead(work).await.unwrap();
    let term = within(terms.recv()).await.unwrap();
    let stored = || cluster.sql("SELECT state FROM @state");

    for (is_strict, version, is_saved) in [(true, 1, false), (true, 2, true), (false, 1, true)] {
        let newer = serde_json::json!({ "cursor": "secret", "visits": 1 });
        storage.checkpoint(&term).await.unwrap().save(1, &newer).await.unwrap();
        let mut checkpoint = storage.checkpoint(&term).await.unwrap().strict(is_strict);
        let saved = checkpoint.save(version, &Customer { visits: 2 }).await;
        assert_eq!(matches!(saved, Err(StorageError::Unreadable(_))), !is_saved, "{saved:?}");
        assert_eq!(stored().contains("cursor"), !is_saved);
        log.assert_names(if version == 1 { &["cursor"] } else { &[] });
    }

    let newer = serde_json::json!({ "limit": 0, "visits": 1 });
    storage.checkpoint(&term).await.unwrap().save(1, &newer).await.unwrap();
    let mut checkpoint = storage.checkpoint(&term).await.unwrap().strict(true);
    for visits in [2, 3] {
        checkpoint.save(1, &Customer { visits }).await.unwrap();
        assert_eq!(stored(), format!("{{\"visits\":{visits},\t\"limit\":0}}"));
    }

    let mut checkpoint = storage.checkpoint(&term).await.unwrap().strict(true);
    let renamed: Renamed = checkpoint.load(1).unwrap().unwrap();
    checkpoint.save(1, &renamed).await.unwrap();
    assert_eq!(stored(), r#"{"limit":3}"#);
}
