//! `entity` and `doctor` beside a running service, and the runbook's backup.

mod incident;

use crate::{
    launch::{Store, block_on, eventually, in_shell, leasehold, output},
    pages::{Tools, backup_and_restore},
    site::SECRET,
};
use leasehold::{BoxError, Node, Term, shards::Layout};
use leasehold_entity::{Entities, Entity, Run, Storage, Task, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    steps::{TTL, within},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::sync::{Notify, mpsc, watch::Sender};

const HOUR: Duration = Duration::from_hours(1);
/// It would act on a terminal.
const ODD: &str = "a\u{1b}[2J\u{9b}\u{202e}\r\nb";

#[derive(Serialize, Deserialize)]
enum Msg {
    Add(String),
    AddSlowly(String, Reply<usize>),
    Items(Reply<Vec<String>>),
    Plan,
}
protocol!(Msg, name = "cart");

#[derive(Default, Serialize, Deserialize)]
struct Cart(Vec<String>);

#[derive(Default)]
struct Probe {
    is_broken: AtomicBool,
    is_waiting: Notify,
    is_open: Sender<bool>,
}

impl Entity for Cart {
    const KIND: &str = "cart";
    type Protocol = Msg;
    type Shared = Arc<Probe>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Add(_) if turn.shared().is_broken.load(SeqCst) => return Err(ODD.into()),
            Msg::Add(item) => {
                turn.record(&(item.clone(), u128::MAX));
                self.0.push(item);
            }
            Msg::AddSlowly(item, reply) => {
                turn.shared().is_waiting.notify_one();
                let mut is_open = turn.shared().is_open.subscribe();
                is_open.wait_for(|is_open| *is_open).await?;
                self.0.push(item);
                reply.send(self.0.len());
            }
            Msg::Items(reply) => reply.send(self.0.clone()),
            Msg::Plan => {
                turn.alarm_in(HOUR);
                turn.timer("reminder", HOUR, Msg::Add("late".into()));
                turn.start("payment", Charge(u128::MAX));
            }
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Charge(u128);

impl Task for Charge {
    const KIND: &str = "charge";
    type Entity = Cart;

    async fn run(self, _: &Run<Cart>) -> Result<Msg, BoxError> {
        std::future::pending().await
    }
}

/// One replica, in the process of the test.
struct Service {
    node: Node,
    storage: Storage,
    carts: Entities<Msg>,
    probe: Arc<Probe>,
    _shards: leasehold::shards::Shards,
}

impl Service {
    fn start(site: &Site) -> Self {
        block_on(Box::pin(async {
            let node = Node::builder(leasehold::connect(&site.store).await.unwrap()).replica("one");
            let (node, storage) =
                (node.start().await.unwrap(), Storage::connect(&site.database).await.unwrap());
            let network = Network::builder(&node, Transport::in_process()).start().await.unwrap();
            let probe = Arc::<Probe>::default();
            let host = storage.host::<Cart>(probe.clone()).task::<Charge>().max_failures(1).turn_timeout(TTL);
            let host = host.keep_history(HOUR);
            let _shards =
                host.serve(&network, node.shards("carts", 2).ttl(TTL).settle(Duration::ZERO)).await.unwrap();
            Self { carts: Entities::new(&network, "carts", 2).unwrap(), node, storage, probe, _shards }
        }))
    }

    /// A shard that waited for the ttl would not answer in time.
    fn items(&self, key: &str) -> Vec<String> {
        block_on(async { call!(self.carts.key(key).timeout(TTL / 2), Msg::Items) }).unwrap()
    }

    fn stop(self) {
        let _ = block_on(self.node.shutdown(TTL));
    }
}

struct Site {
    store: String,
    database: String,
    files: Store,
    server: Option<PostgresServer>,
}

impl Site {
    fn command(&self, line: &str) -> Command {
        let mut command = leasehold();
        command.env("LEASEHOLD_DATABASE", &self.database).args(line.split(' '));
        command
    }

    #[track_caller]
    fn text(&self, line: &str) -> String {
        let (code, out, err) = output(&mut self.command(line));
        assert_eq!((code, &*err), (0, ""), "{line}");
        assert!(!out.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']) && !out.contains("\nb"), "{out:?}");
        out
    }

    /// The output of a command that also prints this note.
    #[track_caller]
    fn noted(&self, line: &str, note: &str) -> String {
        let (code, out, err) = output(&mut self.command(line));
        assert!(code == 0 && err.contains(note), "{line}: {code} {err}");
        out
    }

    #[track_caller]
    fn json(&self, line: &str) -> Vec<Value> {
        self.text(&format!("{line} --json")).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[track_caller]
    fn fails(&self, line: &str, status: i32, cause: &str) {
        let (code, out, err) = output(&mut self.command(line));
        assert!(code == status && err.contains(cause) && !err.contains(SECRET), "{line}: {code} {out}{err}");
    }

    fn sql(&self, sql: &str) {
        let Some(server) = &self.server else {
            let file = rusqlite::Connection::open(self.files.path("app.db")).unwrap();
            file.busy_timeout(TTL).unwrap();
            return file.execute_batch(&sql.replace('@', "leasehold_entity_")).unwrap();
        };
        server.sql(&sql.replace('@', "leasehold_entity."));
    }

    /// Runs a command of the runbook.
    fn follow(&self, line: &str) {
        let tools = self.server.as_ref().map_or(Tools::Sqlite, |server| Tools::Postgres(server, "postgres"));
        tools.run(&self.files, line);
    }
}

#[test]
#[ignore = "needs the program sqlite3"]
fn entities_are_operated_in_sqlite() {
    let files = Store::new();
    let (store, database) = (files.url(), format!("sqlite:{}", files.path("app.db").display()));
    let site = Site { store, database, files, server: None };
    site.fails("entity kinds", 69, "doctor --migrate");
    site.fails("doctor", 69, "doctor --migrate");
    assert!(!site.files.path("app.db").exists());
    site.text("doctor --migrate");
    operate(&site);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn entities_are_operated_in_postgres_by_a_role_with_the_printed_rights() {
    let server = block_on(Postgres::new().config("max_prepared_transactions", "1").start()).unwrap();
    let (owner, app) =
        (server.url(), format!("postgres://app:{SECRET}@{}/postgres?response_timeout=30s", server.addr()));
    let site = Site { store: app.clone(), database: app.clone(), files: Store::new(), server: Some(server) };
    site.fails(&format!("entity kinds --database {owner}?migrate=yes"), 69, "doctor --migrate");
    site.sql("CREATE ROLE app LOGIN; ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC");
    let server = site.server.as_ref().unwrap();
    server.sql(&site.text(&format!("doctor --print-sql --role app --store {app} --database {app}")));
    operate(&site);

    an_upgrade_that_is_left_out_fails(&site, &owner);

    site.sql("REVOKE DELETE ON @message FROM app; DROP INDEX @receipt_key");
    site.sql("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'forgotten'");
    site.sql("DO $$ BEGIN FOR i IN 1..5000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$");
    let report = site.json(&format!("doctor --for=1ms --store {app}")).remove(0);
    let (of_store, of_entities) =
        (report["findings"].to_string(), report["entities"]["findings"].to_string());
    assert!(of_store.contains("old-snapshot") && of_store.contains("forgotten"), "{report}");
    for text in ["old-snapshot", "DELETE on message", "no-receipt-index"] {
        assert!(of_entities.contains(text), "{text}: {report}");
    }
}

fn operate(site: &Site) {
    let service = Service::start(site);
    assert_eq!(site.json("entity kinds"), [json!({ "kind": "cart", "group": "carts", "shards": 2 })]);
    site.fails(
        &format!("entity rename cart basket --store {}", site.store),
        64,
        "still serves the kind `cart`",
    );
    let other = site.files.path("other.db");
    site.fails(
        &format!("entity rename cart basket --store sqlite:{}", other.display()),
        64,
        "does not know the group",
    );
    site.fails(&format!("entity rename cart cart --force --store {}", site.store), 64, "names are the same");
    messages_arrive_and_all_is_shown(site, &service);
    versions_are_counted_and_the_retention_is_corrected(site);
    the_history_comes_in_pages(site, &service);
    stuck_work_is_found_and_repaired(site, &service);
    keys_come_in_pages(site);
    dead_letters_are_revived_or_dropped(site, &service);
    a_checkpoint_is_reset_under_its_worker(site, &service);
    let service = a_backup_is_restored(site, service);
    nothing_comes_back_after_an_erasure(site, service);
    the_kind_is_renamed_and_back(site);
}

fn the_kind_is_renamed_and_back(site: &Site) {
    let keys = site.text("entity list cart");
    site.fails("entity rename crat basket", 64, "no entities of the kind `crat`");
    assert_eq!(
        site.json(&format!("entity rename cart basket --store {}", site.store))[0]["states"],
        keys.lines().count()
    );
    assert_eq!(site.json("entity kinds"), [json!({ "kind": "basket", "group": "carts", "shards": 2 })]);
    assert_eq!(site.text("entity list basket"), keys);
    assert!(site.noted("entity rename basket cart", "not checked").ends_with("from `basket` to `cart`\n"));
}

fn messages_arrive_and_all_is_shown(site: &Site, service: &Service) {
    site.text(r#"entity send cart ada "Plan""#);
    let piped = format!("printf '\u{feff}%s\\r\\n' '{:#}' | \"$0\" \"$@\"", json!({ "Add": ODD }));
    assert_eq!(output(&mut in_shell(&piped, &site.command("entity send cart ada"))).0, 0);
    eventually("both have arrived", || service.items("ada") == [ODD]);
    site.fails("entity send cart ada {", 64, "not JSON");
    for (bytes, cause) in [(r"\377\376\061\000", "never had entities"), (r#""caf\351""#, "UTF-8")] {
        let piped = format!("printf '{bytes}' | \"$0\" \"$@\"");
        let (code, _, said) = output(&mut in_shell(&piped, &site.command("entity send carts ada")));
        assert!(code == 64 && said.contains(cause), "{said}");
    }
    site.fails("entity send carts ada 1", 64, "never had entities of the kind `carts`");
    site.fails(&format!("entity show cart {}", "x".repeat(201)), 64, "1 to 200");

    let show = format!("entity show cart ada --store {}", site.store);
    let ada = site.json(&show).remove(0);
    let parts = json!([ada["state"], ada["owner"], ada["alarm"]["failures"], ada["timers"][0]["body"]]);
    assert_eq!(parts, json!([[ODD], "one", 0, { "Add": "late" }]));
    let timer = &ada["timers"][0];
    assert_eq!(timer["due_at_ms"].as_i64().unwrap() - timer["sent_at_ms"].as_i64().unwrap(), 3_600_000);
    assert!(site.text(&format!("{show} --json")).contains(&format!("\"body\":{}", u128::MAX)));
    assert!(site.text(&show).contains("task         payment (charge), due 2"));
}

/// There is one entity, with two entries that are kept for an hour.
fn versions_are_counted_and_the_retention_is_corrected(site: &Site) {
    assert_eq!(site.json("entity versions cart"), [json!({ "version": 1, "states": 1 })]);
    site.fails("entity versions carts", 64, "never had entities");

    assert_eq!(
        site.text("entity keep-history cart 10y --dry-run"),
        "would extend 2 entries, and shorten 0, which deletes 0\n"
    );
    let extended = site.json("entity keep-history cart 10y");
    assert_eq!(extended, [json!({ "extended": 2, "shortened": 0, "kept_longer": 0 })]);
    assert!(
        site.text("entity keep-history cart 1h").contains("2 expire later than that, which only --shorten")
    );
    assert_eq!(site.text("entity keep-history cart 1h --shorten"), "extended 0 entries, and shortened 2\n");
    site.fails("entity keep-history cart 90", 64, "the unit is missing");
    site.fails("entity keep-history cart 6m --shorten", 64, "minutes or months");
    site.fails("entity keep-history cart 101y", 64, "too long");
}

fn the_history_comes_in_pages(site: &Site, service: &Service) {
    let entries = site.json("entity history cart ada");
    assert_eq!(
        json!([entries[0]["variant"], entries[0]["recorded"][0][0], entries[1]["variant"]]),
        json!(["Add", ODD, "Plan"])
    );
    assert!(site.text("entity history cart ada --json").contains(&u128::MAX.to_string()));
    assert!(site.text("entity history cart ada").lines().nth(1).unwrap().ends_with("Z  message Plan"));

    block_on(service.carts.key("long").tell(Msg::Add("x".into()))).unwrap();
    site.sql(
        "WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n WHERE i < 2500)
        INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger)
        SELECT i, committed_at, expires_at, 0, kind, key, trigger FROM n, @history WHERE key = 'long'",
    );
    let numbers = |flags: &str| -> Vec<_> {
        site.json(&format!("entity history cart long{flags}"))
            .iter()
            .map(|entry| entry["sequence"].as_i64().unwrap())
            .collect()
    };
    assert!(numbers("").into_iter().eq((1..=2500).rev()));
    let page = site.noted("entity history cart long --after 7 --limit 1001", "go on with --after 1008");
    assert!(page.lines().map(|line| line.split(' ').next().unwrap().parse::<i64>().unwrap()).eq(8..=1008));
    assert_eq!(numbers(" --before 3"), [2, 1]);
    site.text("entity erase cart long");
    assert_eq!(numbers(""), [0; 0]);
    site.fails("entity history carts ada", 64, "never had entities");
}

fn stuck_work_is_found_and_repaired(site: &Site, service: &Service) {
    eventually("the task is shown to run", || {
        site.text("entity show cart ada").contains("runs on one since 2")
    });
    // Two messages that have failed, and pause for an hour, and one behind them. No replica sees them before that.
    let slot = Layout::new("slots", 4096).unwrap().shard_of("eve");
    for (body, failures) in [("1", 2), (r#"{"Add":"retried"}"#, 1), (r#"{"Add":"last"}"#, 0)] {
        site.sql(&format!(
            "INSERT INTO @message (kind, key, slot, body, sent_at, due_at, failures, error)
            SELECT kind, 'eve', {slot}, '{body}', sent_at, due_at, {failures}, 'why' FROM @message WHERE name = 'reminder'"
        ));
    }
    let stuck = site.json("entity stuck cart");
    assert_eq!(
        json!([stuck.len(), stuck[0]["key"], stuck[0]["waiting"], stuck[0]["error"]]),
        json!([1, "eve", 3, "why"])
    );
    let fullest = site.noted("entity stuck cart --by count -n 1", "only the first");
    assert!(fullest.lines().nth(1).unwrap().starts_with("eve  3"));
    assert_eq!(site.json("entity stuck cart --by age").len(), 2);
    assert_eq!(site.json("entity backlog cart")[0]["failing"], 2);

    let messages = site.json("entity show cart eve").remove(0)["messages"].take();
    site.fails("entity set-aside cart 99999", 64, "no waiting work");
    assert_eq!(
        site.json(&format!("entity set-aside cart {}", messages[0]["id"]))[0]["due_at_ms"],
        Value::Null
    );
    assert_eq!(site.noted("entity retry cart --all", "overtake a dead letter").lines().count(), 1);
    eventually("the mailbox goes on", || service.items("eve") == ["retried", "last"]);
    site.text(&format!("entity drop cart {}", messages[0]["id"]));
    let (code, out, err) = output(&mut site.command("entity set-aside cart --key eve"));
    assert!(code == 0 && out.is_empty() && err.contains("nothing was changed"), "{out}{err}");
    site.text("entity erase cart eve");
    assert_eq!(site.text("entity stuck cart"), "");
}

fn keys_come_in_pages(site: &Site) {
    site.sql(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2500)
        INSERT INTO @state SELECT 'cart', 'key-' || i, 1, '[]' FROM n",
    );
    let mut keys: Vec<_> = (1..=2500).map(|number| format!("key-{number}\n")).collect();
    keys.sort();
    assert_eq!(site.text("entity list cart"), format!("ada\n{}", keys.concat()));
    assert_eq!(site.text("entity list cart --prefix key-250"), "key-250\nkey-2500\n");
    assert_eq!(
        site.noted("entity list cart --after key-1 --limit 1001", "more keys"),
        keys[1..1002].concat()
    );
}

fn dead_letters_are_revived_or_dropped(site: &Site, service: &Service) {
    service.probe.is_broken.store(true, SeqCst);
    let send =
        |(key, item)| site.json(&format!(r#"entity send cart {key} {{"Add":"{item}"}}"#))[0]["id"].clone();
    let ids = [("bob", "tea"), ("bob", "milk"), (ODD, "jam"), ("ada", "secret")].map(send);
    eventually("all have died", || site.json("entity dead-letters cart").len() == 4);
    assert_eq!(site.text("entity dead-letters cart").lines().count(), 4);
    assert_eq!(site.json("entity dead-letters cart --key bob")[1]["body"], json!({ "Add": "milk" }));
    service.probe.is_broken.store(false, SeqCst);
    site.text(&format!("entity drop cart {}", ids[0]));
    site.fails(&format!("entity revive cart {}", ids[0]), 64, "no dead letter");
    site.text("entity revive cart --key bob");
    site.text(&format!("entity revive cart {}", ids[2]));
    eventually("they have arrived", || service.items("bob") == ["milk"] && service.items(ODD) == ["jam"]);

    site.sql(
        "INSERT INTO @message (kind, key, slot, body, sent_at)
        SELECT m.kind, 'many', 0, '1', sent_at FROM @message m, (SELECT key FROM @state LIMIT 250) s WHERE due_at IS NULL",
    );
    assert_eq!(site.json("entity dead-letters cart").len(), 251);
    assert_eq!(site.json("entity show cart many")[0]["has_more"], true);
    assert_eq!(site.json("entity drop cart --key many").len(), 250);
}

fn a_checkpoint_is_reset_under_its_worker(site: &Site, service: &Service) {
    site.fails("entity checkpoint feed --name audit", 64, "no value");
    site.fails("entity reset feed --name audit 7", 64, "--value-version");
    site.text("entity reset feed --name audit 7 --value-version 3");
    let (storage, (sender, mut loaded)) = (service.storage.clone(), mpsc::unbounded_channel());
    let work = move |term: Term| {
        let (storage, sender) = (storage.clone(), sender.clone());
        async move {
            let checkpoint = storage.named_checkpoint(&term, "audit").await?;
            sender.send(checkpoint.load::<u128>(3)?)?;
            let _ = term.quiescing().await;
            Ok::<_, BoxError>(())
        }
    };
    let election = block_on(async { service.node.election("feed").ttl(TTL).lead(work).await }).unwrap();
    let mut next = || block_on(async { within(loaded.recv()).await }).flatten();
    assert_eq!(next(), Some(7));
    site.text(&format!("entity reset feed --name audit {}", u128::MAX));
    assert_eq!(next(), Some(u128::MAX));
    assert_eq!(site.json("entity checkpoints fe"), [json!({ "lease": "feed", "name": "audit" })]);
    assert!(
        site.text("entity checkpoint feed --name audit --json").ends_with(&format!(":{}}}\n", u128::MAX))
    );
    let _ = block_on(election.stop(TTL));
}

fn a_backup_is_restored(site: &Site, mut service: Service) -> Service {
    let stored = || {
        let mut ada = site.json("entity show cart ada").remove(0);
        // These belong to the term, and not to the backup.
        for field in ["/fence", "/tasks/0/is_running", "/tasks/0/run"] {
            ada.pointer_mut(field).unwrap().take();
        }
        (ada, site.text("entity checkpoint feed --name audit"))
    };
    let before = stored();
    let [backup, restore] = backup_and_restore(site.server.is_some());
    site.follow(&backup);
    site.text("entity erase cart ada");
    site.text("entity reset feed --name audit 0");
    site.text(r#"entity send cart ada {"Add":"lost"}"#);
    eventually("the owner has the later state", || service.items("ada") == ["lost"]);
    if site.server.is_some() {
        site.follow(&restore);
    } else {
        service.stop();
        site.follow(&restore);
        service = Service::start(site);
    }
    assert_eq!((service.items("ada"), stored()), (vec![ODD.to_owned()], before));
    assert!(!site.text("doctor").contains("warning"));
    service
}

#[test]
#[ignore = "needs PostgreSQL"]
fn tables_that_an_upgrade_cannot_publish_are_named() {
    let server = block_on(Postgres::new().start()).unwrap();
    let files = Store::new();
    let database = format!("postgres://app@{}/postgres?response_timeout=30s", server.addr());
    let site = Site { store: files.url(), database, files, server: Some(server) };
    site.sql("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app");
    site.text("doctor --migrate");
    // Without `assign`, the tables have no revision.
    site.sql("DROP FUNCTION @assign; DROP TABLE @history; CREATE PUBLICATION copy FOR TABLE @owner");
    site.noted("doctor --migrate", "ALTER PUBLICATION copy ADD TABLE leasehold_entity.history");

    let findings = site.text("doctor");
    let (_, remedy) = findings.split_once("run this as its owner: ").expect(&findings);
    assert!(findings.contains("unpublished-tables") && remedy.contains(".history,"), "{findings}");
    site.sql(remedy.lines().next().unwrap());
    assert!(!site.text("doctor").contains("unpublished-tables"));
}

fn an_upgrade_that_is_left_out_fails(site: &Site, owner: &str) {
    let migrate = format!("doctor --migrate --database {owner}");
    // The text of `assign` has the revision. Making the trigger again needs a lock on the messages.
    site.sql(
        "DO $$ BEGIN EXECUTE regexp_replace(pg_get_functiondef('@assign'::regproc), 'int := [0-9]+', 'int := 3'); END $$;
         DROP FUNCTION @advance_ids CASCADE",
    );
    assert!(site.text("doctor").contains("old-tables"));
    site.fails("doctor --migrate", 69, "this role does not own them");
    site.sql("BEGIN; SELECT @send('cart', 'ada', '1'); PREPARE TRANSACTION 'sender'");
    site.fails(&migrate, 69, "an open transaction has sent a message");
    site.sql("ROLLBACK PREPARED 'sender'");
    site.text(&migrate);
    assert!(!site.text("doctor").contains("old-tables"));
}

fn nothing_comes_back_after_an_erasure(site: &Site, service: Service) {
    // The owner has this state in its cache.
    assert_eq!(service.items("bob"), ["milk"]);
    site.text("entity erase cart bob");
    assert_eq!(service.items("bob"), [""; 0]);

    // It stands still within a turn, while a message waits.
    let ada = service.carts.key("ada").timeout(TTL / 2).once("request-1");
    let added = block_on(async {
        let erase = async {
            within(service.probe.is_waiting.notified()).await;
            site.text(r#"entity send cart ada {"Add":"waiting"}"#);
            assert_eq!(site.json("entity show cart ada")[0]["messages"][0]["body"]["Add"], "waiting");
            site.text("entity erase cart ada");
            service.probe.is_open.send_replace(true);
        };
        tokio::join!(async { call!(ada, Msg::AddSlowly, "new".into()) }, erase).0
    });
    assert_eq!((added, service.items("ada")), (Ok(1), vec!["new".to_owned()]));
    let shown = site.json("entity show cart ada").remove(0);
    let rows = ["alarm", "timers", "tasks", "messages", "dead_letters"].map(|rows| &shown[rows]);
    assert_eq!(json!(rows), json!([null, [], [], [], []]));

    // No replica runs.
    service.stop();
    assert_eq!(site.text("entity list cart --prefix a\u{1b}"), format!("{ODD:?}\n"));
    assert_eq!(site.text("entity erase cart nobody"), "erased nobody, which had no state\n");
    assert_eq!(site.json(&format!("entity erase cart ada {ODD} ada")).len(), 2);
    let service = Service::start(site);
    assert_eq!((service.items("ada"), service.items(ODD)), (vec![], vec![]));
    let ada = service.carts.key("ada").once("request-1");
    let repeated = block_on(async { call!(ada, Msg::AddSlowly, "new".into()) });
    assert!(repeated.unwrap_err().to_string().contains("erased"));
    service.stop();
}
