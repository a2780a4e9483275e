//! Sends to many keys and to all, and live messages beside a backlog. The faults of replicas and servers are in the simulation.

use crate::{
    cluster::{Cluster, Database, MINUTE, SECOND, SHARDS, group, network, on_both},
    failures::logs::Warnings,
};
use leasehold::{
    BoxError, Node, Term,
    shards::{Layout, Shards},
};
use leasehold_entity::{
    BulkSend, Entities, Entity, Storage, Turn,
    extension::{self, Fate, Verb, admin::Admin},
};
use leasehold_service::{Reply, call, protocol};
use leasehold_testkit::steps::{TTL, count_down, eventually};
use serde::{Deserialize, Serialize};
use std::{
    future::{pending, ready},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{sleep, timeout},
};

on_both!(
    #[ignore = "takes long"]
    an_import_is_paced_and_resumed_and_each_key_gets_one_message,
    a_bad_source_stops_the_send_and_a_mended_one_goes_on,
    a_send_to_all_stores_upgrades_and_recreates_nothing,
    a_send_to_all_finishes_the_removal_of_a_field,
    an_import_for_few_keys_waits_for_their_turns,
    #[ignore = "takes long"]
    a_live_message_passes_the_backlog_of_one_large_transaction,
);

/// A send has at most two pages of messages waiting.
const MOST_WAITING: usize = 1024;

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Waits for a permit of the gate, and counts.
    Import(String),
    Add,
    Nothing,
    /// Notes how many imports have had their turn.
    Live,
    /// Waits for a permit of the gate, and deletes.
    Delete,
    Count(Reply<u64>),
}

protocol!(Msg, name = "customer");

#[derive(Default, Serialize, Deserialize)]
struct Customer<const VERSION: u32 = 1> {
    count: u64,
}

struct World {
    gate: Semaphore,
    imported: AtomicUsize,
    /// For each live message that has had its turn: its key, and the imports before it.
    live: Mutex<Vec<(String, usize)>>,
}

impl World {
    fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self { gate: Semaphore::new(permits), imported: 0.into(), live: Mutex::default() })
    }

    fn open_gate(&self) {
        self.gate.add_permits(Semaphore::MAX_PERMITS / 2);
    }

    async fn until_imported(&self, count: usize) {
        count_down("the imports have their turns", async || count.saturating_sub(self.imported.load(SeqCst)))
            .await;
    }

    /// Returns how many imports have had their turn before the live message of this key.
    async fn until_live(&self, key: &str) -> usize {
        let find =
            || self.live.lock().unwrap().iter().find(|(of, _)| of == key).map(|(_, imported)| *imported);
        eventually("the live message has its turn", async || find().is_some()).await;
        find().unwrap()
    }
}

impl<const VERSION: u32> Entity for Customer<VERSION> {
    const KIND: &str = "customer";
    const VERSION: u32 = VERSION;
    const REMOVED_FIELDS: &[&str] = &["fax"];
    type Protocol = Msg;
    type Shared = Arc<World>;

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let world = turn.shared().clone();
        match msg {
            Msg::Import(_) => {
                world.gate.acquire().await?.forget();
                world.imported.fetch_add(1, SeqCst);
                self.count += 1;
            }
            Msg::Add => self.count += 1,
            Msg::Nothing => {}
            Msg::Live => world.live.lock().unwrap().push((turn.key().into(), world.imported.load(SeqCst))),
            Msg::Delete => {
                world.gate.acquire().await?.forget();
                turn.delete();
            }
            Msg::Count(reply) => reply.send(self.count),
        }
        Ok(())
    }

    fn upgrade(_: u32, json: &str) -> Result<Self, BoxError> {
        Ok(serde_json::from_str(json)?)
    }
}

struct Service {
    node: Node,
    storage: Storage,
    admin: Admin,
    customers: Entities<Msg>,
    _shards: Shards,
}

impl Service {
    async fn start<const VERSION: u32>(cluster: &Cluster, id: &str, world: &Arc<World>) -> Self {
        let node = cluster.node(id).await;
        let network = network(&node).await;
        let storage = cluster.storage().await;
        let host = storage.host::<Customer<VERSION>>(world.clone());
        let shards = host.serve(&network, group(&node, "customers", SHARDS)).await.unwrap();
        eventually("it leads all shards", async || shards.leading().len() == SHARDS as usize).await;
        let admin = Admin::beside(&storage).await.unwrap();
        let customers = Entities::new(&network, "customers", SHARDS).unwrap();
        Self { node, storage, admin, customers, _shards: shards }
    }

    async fn run<F>(
        &self,
        lease: &str,
        job: impl FnOnce(Storage, Term) -> F + Send + 'static,
    ) -> Result<BulkSend, String>
    where
        F: Future<Output = Result<BulkSend, BoxError>> + Send + 'static,
    {
        run_on(&self.node, self.storage.clone(), lease, job).await
    }

    async fn send_live(&self, key: &str) {
        self.admin.send("customer", key, "\"Live\"").await.unwrap();
    }
}

/// Runs a job under a lease, and returns its own result.
async fn run_on<F>(
    node: &Node,
    storage: Storage,
    lease: &str,
    job: impl FnOnce(Storage, Term) -> F + Send + 'static,
) -> Result<BulkSend, String>
where
    F: Future<Output = Result<BulkSend, BoxError>> + Send + 'static,
{
    let (sender, result) = oneshot::channel();
    let work = move |term| async move {
        let _ = sender.send(job(storage, term).await.map_err(|error| error.to_string()));
        Ok::<_, BoxError>(())
    };
    let _ = node.lease(lease).ttl(TTL).hold(work).await;
    result.await.unwrap()
}

type Row = (usize, String, Msg);

/// Up to `length` rows behind a position, of a table with the ids from 1 to `last`.
fn page(after: Option<usize>, length: usize, last: usize) -> Vec<Row> {
    let ids = after.unwrap_or(0) + 1..=last;
    ids.take(length).map(|id| (id, format!("c{id}"), Msg::Import(String::new()))).collect()
}

/// Imports a table, and checks at each page that the send has waited for the receivers.
async fn import(storage: Storage, term: Term, world: Arc<World>, last: usize) -> Result<BulkSend, BoxError> {
    // The source borrows, as one with a pool of connections does.
    let world = &world;
    let source = |after: Option<usize>| async move {
        let waiting = after.unwrap_or(0) - world.imported.load(SeqCst);
        if waiting > MOST_WAITING {
            return Err(format!("{waiting} messages wait").into());
        }
        Ok(page(after, 700, last))
    };
    storage.send_to_many::<Customer, _, _>(&term, source).await
}

async fn an_import_is_paced_and_resumed_and_each_key_gets_one_message(cluster: Cluster) {
    const KEYS: usize = 2500;
    let world = World::new(0);
    let service = Service::start::<1>(&cluster, "a", &world).await;
    let job = || {
        let world = world.clone();
        move |storage, term| import(storage, term, world, KEYS)
    };

    // No import has its turn, so the send pauses after one page. A live message does not wait for it, and neither does a stop.
    let sender = cluster.node("sender").await;
    let stop = async {
        cluster.until("SELECT count(*) FROM @message", "512").await;
        service.send_live("live").await;
        assert_eq!(world.until_live("live").await, 0);
        let _ = sender.shutdown(MINUTE).await;
    };
    let (stopped, ()) = tokio::join!(run_on(&sender, cluster.storage().await, "import", job()), stop);
    let stopped = stopped.unwrap();
    assert_eq!((stopped.sent, stopped.is_done), (512, false));
    let progress = cluster.sql("SELECT state FROM @state WHERE kind = 'checkpoint'");
    assert_eq!(progress, r#"{"kind":"customer","sent":512,"after":512,"is_done":false}"#);

    world.open_gate();
    let other = cluster.node("other").await;
    let on_other = run_on(&other, cluster.storage().await, "import", job());
    let results: [_; 2] = tokio::join!(service.run("import", job()), on_other).into();
    for result in results {
        let result = result.unwrap();
        assert_eq!((result.sent, result.is_done), (KEYS as u64, true));
    }
    cluster.until("SELECT count(*) FROM @message", "0").await;
    let states = "SELECT CAST(state AS text), count(*) FROM @state WHERE kind = 'customer' GROUP BY 1";
    assert_eq!(cluster.sql(states), format!(r#"{{"count":1}}|{KEYS}"#), "I22");
}

async fn a_bad_source_stops_the_send_and_a_mended_one_goes_on(cluster: Cluster) {
    let world = World::new(usize::from(u16::MAX));
    let service = Service::start::<1>(&cluster, "a", &world).await;
    let send = async |source: fn(Option<usize>) -> Result<Vec<Row>, BoxError>| {
        let job = move |storage: Storage, term| async move {
            storage.send_to_many::<Customer, _, _>(&term, |after| ready(source(after))).await
        };
        service.run("import", job).await
    };
    let failed =
        send(|after| if after.is_none() { Ok(page(None, 2, 9)) } else { Err("no table".into()) }).await;
    assert_eq!(failed.unwrap_err(), "no table");
    let inclusive = send(|after| Ok(page(after.map(|after| after - 1), 2, 9))).await.unwrap_err();
    assert!(
        inclusive.contains("after 2 messages") && inclusive.contains("repeated a position"),
        "{inclusive}"
    );
    // This source begins anew. It ends by itself, so that a send which does not notice fails this test, and does not hang.
    let anew =
        send(|after| Ok(if after == Some(3) { Vec::new() } else { page(None, 3, 9) })).await.unwrap_err();
    assert!(anew.contains("after 2 messages") && anew.contains("repeated a position"), "{anew}");
    let no_key =
        send(|_| Ok(vec![(3, "c3".into(), Msg::Add), (4, String::new(), Msg::Add)])).await.unwrap_err();
    assert!(
        no_key.contains("after 2 messages") && no_key.contains("position 4, the key of a receiver"),
        "{no_key}"
    );

    // One page of these messages is more than a commit may have.
    let large = |after| {
        let rows = page(after, 9, 9).into_iter();
        Ok(rows.map(|(id, key, _)| (id, key, Msg::Import("x".repeat(200_000)))).collect())
    };
    assert_eq!(send(large).await.unwrap().sent, 9);
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert_eq!(world.imported.load(SeqCst), 9, "I22");
    assert_eq!(cluster.sql("SELECT count(*) FROM @state WHERE kind = 'customer'"), "9");

    let to_other_kind = |storage: Storage, term| async move {
        storage.send_to_many::<crate::cart::Cart, usize, _>(&term, |_| pending()).await
    };
    let refused = service.run("import", to_other_kind).await.unwrap_err();
    assert!(refused.contains("a lease of its own"), "{refused}");
}

async fn a_send_to_all_stores_upgrades_and_recreates_nothing(cluster: Cluster) {
    let world = World::new(0);
    let old = Service::start::<1>(&cluster, "old", &world).await;
    for key in ["a", "b", "deleted"] {
        old.customers.key(key).tell(Msg::Add).await.unwrap();
    }
    let _ = old.node.shutdown(MINUTE).await;
    let new = Service::start::<2>(&cluster, "new", &world).await;
    let versions = async || new.admin.versions("customer").await.unwrap().into_iter().collect::<Vec<_>>();

    // A rollback can still read the rows whose turns have changed nothing.
    assert_eq!(call!(new.customers.key("a"), Msg::Count), Ok(1));
    let to_one = |storage: Storage, term| async move {
        let rows =
            |after: Option<u8>| after.map_or_else(|| vec![(1, "b".into(), Msg::Nothing)], |_| Vec::new());
        storage.send_to_many::<Customer<2>, _, _>(&term, |after| ready(Ok(rows(after)))).await
    };
    new.run("one", to_one).await.unwrap();
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert_eq!(versions().await, [(1, 3)]);

    // The deletion waits at the gate, so the send still finds that state.
    new.admin.send("customer", "deleted", "\"Delete\"").await.unwrap();
    let to_all = |storage: Storage, term| async move {
        let message = |key: &str| if key == "a" { Msg::Nothing } else { Msg::Add };
        storage.send_to_all::<Customer<2>>(&term, message).await
    };
    for _ in 0..2 {
        assert_eq!(new.run("all", to_all).await.unwrap().sent, 3);
    }
    world.open_gate();
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert_eq!(
        cluster.sql("SELECT key, version, state FROM @state WHERE kind = 'customer' ORDER BY key"),
        "a|2|{\"count\":1}\nb|2|{\"count\":2}"
    );
    assert_eq!(versions().await, [(2, 2)]);
}

async fn a_send_to_all_finishes_the_removal_of_a_field(cluster: Cluster) {
    let service = Service::start::<1>(&cluster, "a", &World::new(0)).await;
    for (key, fax) in [("cached", "1"), ("cold", "1"), ("blank", "")] {
        cluster.sql(&format!(
            r#"INSERT INTO @state VALUES ('customer', '{key}', 1, '{{"count":1,"fax":"{fax}"}}')"#
        ));
    }
    assert_eq!(call!(service.customers.key("cached"), Msg::Count), Ok(1));
    let to_all = |storage: Storage, term| async move {
        storage.send_to_all::<Customer>(&term, |_| Msg::Nothing).await
    };
    service.run("all", to_all).await.unwrap();
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert_eq!(
        cluster.sql("SELECT DISTINCT CAST(state AS text) FROM @state WHERE kind = 'customer'"),
        r#"{"count":1}"#
    );
}

async fn an_import_for_few_keys_waits_for_their_turns(cluster: Cluster) {
    const ROWS: usize = 1600;
    let world = World::new(0);
    let service = Service::start::<1>(&cluster, "a", &world).await;
    // A handler gets on only when the send looks at the backlog, so a send that does not wait gets far ahead.
    let paced = world.clone();
    let storage = extension::intercept(&service.storage, move |request| {
        paced.gate.add_permits(if request.verb == Verb::SearchAlarms { 128 } else { 0 });
        Fate { runs_after: Some(Duration::ZERO), answers_after: Duration::ZERO, failure: None }
    });
    let of_job = world.clone();
    let job = |storage: Storage, term| async move {
        let source = |after: Option<usize>| {
            let waiting = after.unwrap_or(0) - of_job.imported.load(SeqCst);
            assert!(waiting <= MOST_WAITING, "{waiting} messages wait");
            let rows = page(after, 512, ROWS).into_iter();
            ready(Ok(rows.map(|(id, _, message)| (id, format!("c{}", id % 2), message)).collect()))
        };
        storage.send_to_many::<Customer, _, _>(&term, source).await
    };
    run_on(&service.node, storage, "import", job).await.unwrap();
    world.open_gate();
    world.until_imported(ROWS).await;
}

/// Serves a database in which the key `stuck` has so many messages that are not due during the test.
async fn start_with_stuck_key(messages: u32) -> Service {
    start_with_stuck_keys(["stuck".to_owned()], messages).await
}

async fn start_with_stuck_keys(keys: impl IntoIterator<Item = String>, messages: u32) -> Service {
    let (storage, _, sql) = extension::in_memory(UNIX_EPOCH).await.unwrap();
    for key in keys {
        sql(&[&format!(
            "WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {messages})
            INSERT INTO @message (kind, key, slot, body, sent_at, due_at, failures)
            SELECT 'customer', '{key}', {}, '\"Add\"', 1, 3600000, 1 FROM numbers",
            slot_of(&key)
        )])
        .unwrap();
    }
    Service::start::<1>(&Cluster::new(Database::Memory(storage)), "a", &World::new(0)).await
}

/// Sends so many messages to the key `stuck`, and then one to another key.
async fn send_past_stuck_key(storage: Storage, term: Term, messages: usize) -> Result<BulkSend, BoxError> {
    let row = |id| (id, if id <= messages { "stuck" } else { "other" }.to_owned(), Msg::Add);
    let source = |after: Option<usize>| ready(Ok((after.unwrap_or(0) + 1..=messages + 1).map(row).collect()));
    storage.send_to_many::<Customer, _, _>(&term, source).await
}

#[tokio::test(start_paused = true)]
async fn a_full_key_does_not_stop_the_send() {
    let service = start_with_stuck_key(10_001).await;
    // The mailboxes are counted every 2 s.
    sleep(3 * SECOND).await;
    let job = service.run("import", |storage, term| send_past_stuck_key(storage, term, 512));
    assert!(timeout(10 * SECOND, job).await.unwrap().unwrap().is_done);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_a_full_kind_pauses_the_send() {
    let (warnings, _captured) = Warnings::capture();
    let service = start_with_stuck_keys((0..100).map(|number| format!("full {number}")), 10_000).await;
    sleep(3 * SECOND).await;
    let job = service.run("import", |storage, term| send_past_stuck_key(storage, term, 0));
    assert!(timeout(12 * SECOND, job).await.is_err());
    let reasons = warnings.values("reason");
    assert!(reasons.len() == 1 && reasons[0].contains("the kind is full"), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn a_paused_send_says_why() {
    let (warnings, _captured) = Warnings::capture();
    let service = start_with_stuck_key(1).await;
    let job = service.run("import", |storage, term| send_past_stuck_key(storage, term, 513));
    assert!(timeout(15 * SECOND, job).await.is_err());
    let reasons = warnings.values("reason");
    assert!(reasons.len() == 1 && reasons[0].contains("512 of its messages wait"), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn a_send_whose_source_hangs_keeps_logging_its_progress() {
    let (warnings, _captured) = Warnings::capture();
    let service = Service::start::<1>(&Cluster::memory().await, "a", &World::new(3)).await;
    let job = |storage: Storage, term: Term| async move {
        let source = |after: Option<usize>| async move {
            if after.is_some() {
                sleep(25 * SECOND).await;
            }
            Ok(page(after, 3, 3))
        };
        storage.send_to_many::<Customer, _, _>(&term, source).await
    };
    assert!(timeout(MINUTE, service.run("import", job)).await.unwrap().unwrap().is_done);
    assert_eq!(warnings.values("sent"), ["3", "3"]);
    let reasons = warnings.values("reason");
    assert!(reasons.iter().any(|reason| reason.contains("its source")), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn a_second_send_of_a_term_is_refused() {
    let world = World::new(9);
    let service = Service::start::<1>(&Cluster::memory().await, "a", &world).await;
    // The first term finishes the job, and the second finds it done.
    for _ in 0..2 {
        let world = world.clone();
        let job = |storage: Storage, term: Term| async move {
            assert_eq!(import(storage.clone(), term.clone(), world.clone(), 3).await.unwrap().sent, 3);
            import(storage, term, world, 2).await
        };
        let refused = service.run("import", job).await.unwrap_err();
        assert!(refused.contains("a second one would send nothing"), "{refused}");
    }
}

/// The statement that sends an import to each of these keys. SQLite has no function for that, and so gets the rows that it would make.
fn import_by_sql(cluster: &Cluster, first: usize, last: usize) -> String {
    const BODY: &str = r#"'{"Import":""}'"#;
    if matches!(cluster.database, Database::Postgres(_)) {
        return format!(
            "SELECT count(@send('customer', 'c' || n, {BODY})) FROM generate_series({first}, {last}) n"
        );
    }
    let row = |id| {
        let key = format!("c{id}");
        format!("('customer', '{key}', {}, {BODY}, 1, 1)", slot_of(&key))
    };
    let rows: Vec<_> = (first..=last).map(row).collect();
    format!("INSERT INTO @message (kind, key, slot, body, sent_at, due_at) VALUES {}", rows.join(","))
}

fn slot_of(key: &str) -> u32 {
    Layout::new("slots", 4096).unwrap().shard_of(key)
}

/// Keys that the search for mailboxes visits at the end of its round.
fn last_in_round() -> impl Iterator<Item = String> {
    (0..).map(|number| format!("live {number}")).filter(|key| slot_of(key) > 4000)
}

async fn a_live_message_passes_the_backlog_of_one_large_transaction(cluster: Cluster) {
    const KEYS: usize = 12_000;
    const LET_PASS: usize = 300;
    let world = World::new(LET_PASS);
    let first = Service::start::<1>(&cluster, "first", &world).await;
    let _ = first.node.shutdown(MINUTE).await;
    let mut live_keys = last_in_round();

    // No search sees this message before the import, whose later rows bury it.
    let buried = live_keys.next().unwrap();
    let mut importer = cluster.connect();
    if matches!(cluster.database, Database::Postgres(_)) {
        importer.sql("BEGIN").await;
    }
    importer.sql(&import_by_sql(&cluster, 1, KEYS / 2)).await;
    first.send_live(&buried).await;
    importer.sql(&import_by_sql(&cluster, KEYS / 2 + 1, KEYS)).await;
    if matches!(cluster.database, Database::Postgres(_)) {
        importer.sql("COMMIT").await;
    }

    // The gate lets only a few imports pass, so a message that waits behind more of them never has its turn.
    let service = Service::start::<1>(&cluster, "a", &world).await;
    assert!(world.until_live(&buried).await <= LET_PASS, "I21");
    world.until_imported(LET_PASS).await;
    let later = live_keys.next().unwrap();
    service.send_live(&later).await;
    assert_eq!(world.until_live(&later).await, LET_PASS, "I21");
}

/// So many stuck keys look like a backlog, and the messages behind their failing ones like live messages.
#[tokio::test(start_paused = true)]
async fn messages_behind_a_pause_do_not_keep_waking_their_keys() {
    let (storage, _, sql) = extension::in_memory(UNIX_EPOCH).await.unwrap();
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    let storage = extension::intercept(&storage, move |request| {
        counted.fetch_add(usize::from(request.verb == Verb::Read), SeqCst);
        Fate { runs_after: Some(Duration::ZERO), answers_after: Duration::ZERO, failure: None }
    });
    let cluster = Cluster::new(Database::Memory(storage));
    let world = World::new(0);
    let service = Service::start::<1>(&cluster, "a", &world).await;
    let send_to_each = |due_at: u64, failures: u32| {
        let row = |id| {
            let key = format!("c{id}");
            format!("('customer', '{key}', {}, '\"Add\"', 1, {due_at}, {failures})", slot_of(&key))
        };
        let rows = (0..300).map(row).collect::<Vec<_>>().join(",");
        sql(&[&format!(
            "INSERT INTO @message (kind, key, slot, body, sent_at, due_at, failures) VALUES {rows}"
        )])
        .unwrap();
    };
    send_to_each(3_600_000, 1);
    send_to_each(1, 0);
    // The search pauses for at most a second.
    sleep(2 * SECOND).await;
    let first_reads = reads.load(SeqCst);
    sleep(2 * SECOND).await;
    assert_eq!(reads.load(SeqCst), first_reads);
    service.send_live("live").await;
    world.until_live("live").await;
    assert_eq!(sql(&["SELECT count(*) FROM @state WHERE kind = 'customer'"]).unwrap(), Some(0), "I23");
}

/// Imports `LEASEHOLD_IMPORT_KEYS` keys, by default 40,000, and sends live messages by SQL from its start to its end. The benchmarks
/// measure a million.
#[cfg(feature = "_all-tests")]
mod extended {
    use super::*;
    use tokio::time::Instant;

    /// A live message can wait for a second before the next search, in which no machine handles more imports than this.
    const MOST_PASSING: usize = 50_000;

    fn size() -> usize {
        std::env::var("LEASEHOLD_IMPORT_KEYS").map_or(40_000, |keys| keys.parse().unwrap())
    }

    async fn send_live_until_imported(cluster: &Cluster, world: &World) {
        let mut sender = cluster.connect();
        let mut most_passing = 0;
        let mut longest = Duration::ZERO;
        for key in (0..).map(|number| format!("live {number}")) {
            if world.imported.load(SeqCst) >= size() {
                break;
            }
            sender.sql(&format!("SELECT @send('customer', '{key}', '\"Live\"')")).await;
            let sent = Instant::now();
            let imported_before = world.imported.load(SeqCst);
            let passing = world.until_live(&key).await.saturating_sub(imported_before);
            most_passing = most_passing.max(passing);
            longest = longest.max(sent.elapsed());
        }
        eprintln!(
            "{} keys: at most {most_passing} passed a live message, which waited for up to {longest:?}",
            size()
        );
        assert!(
            most_passing <= MOST_PASSING.min(size() / 4),
            "I21: {most_passing} imports have passed a live message"
        );
    }

    #[tokio::test]
    #[ignore = "takes long"]
    async fn live_messages_pass_a_paced_import() {
        let cluster = Cluster::postgres().await;
        let world = World::new(size());
        let service = Service::start::<1>(&cluster, "a", &world).await;
        let of_job = world.clone();
        let job = async {
            service.run("import", |storage, term| import(storage, term, of_job, size())).await.unwrap()
        };
        tokio::join!(job, send_live_until_imported(&cluster, &world));
    }

    #[tokio::test]
    #[ignore = "takes long"]
    async fn live_messages_pass_an_import_by_sql() {
        let cluster = Cluster::postgres().await;
        let world = World::new(size());
        let _service = Service::start::<1>(&cluster, "a", &world).await;
        let mut importer = cluster.connect();
        let statement = import_by_sql(&cluster, 1, size());
        tokio::join!(importer.sql(&statement), send_live_until_imported(&cluster, &world));
    }
}
