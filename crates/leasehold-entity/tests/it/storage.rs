//! Addresses, the installation of the tables, and poolers.

use crate::{
    agent::{Agents, Step, World, note},
    cart::{Cart, Msg},
    cluster::{Cluster, Database, MINUTE, SECOND, add, group, items, network, on_both},
};
use futures_util::future::join_all;
use leasehold::store::{LeaseStore, StoreErrorKind, Verb};
use leasehold_entity::{Entities, Host, Storage, extension::admin::Admin};
use leasehold_testkit::{
    faults::{Fault, FaultyStore},
    postgres::{PgBouncer, PoolMode, Postgres},
    steps::eventually,
};
use std::time::Duration;

on_both!(
    several_processes_install_at_once_and_the_leases_can_share_the_database,
    the_tables_of_a_later_release_are_refused,
    a_lost_table_of_states_is_not_replaced_by_an_empty_one,
    an_installation_mends_tables_without_rows,
    a_replica_with_a_copy_of_the_database_is_refused,
);

async fn refusal(url: &str) -> String {
    Storage::connect(url).await.unwrap_err().to_string()
}

async fn several_processes_install_at_once_and_the_leases_can_share_the_database(cluster: Cluster) {
    let url = cluster.url();
    let url = &format!("{url}{}", if url.starts_with("sqlite") { "?busy_timeout=30s" } else { "" });
    for installed in join_all((0..4).map(|_| Storage::install(url))).await {
        installed.unwrap();
    }
    assert_eq!(cluster.sql("SELECT version FROM @layout"), "1");
    leasehold::migrate(url).await.unwrap();
    let node = leasehold::Node::connect(url).await.unwrap();
    let a =
        cluster.serve(node, &Storage::connect(&format!(" \"{url}\"\n")).await.unwrap(), |host| host).await;
    assert_eq!(add(&a.carts.key("ada"), "tea").await, Ok(1));
}

async fn the_tables_of_a_later_release_are_refused(cluster: Cluster) {
    cluster.storage().await;
    cluster.sql("UPDATE @layout SET version = 2");
    let error = Storage::install(&cluster.url()).await.unwrap_err().to_string();
    assert!(error.contains("layout 2") && error.contains("upgrade this program"), "{error}");
}

async fn a_lost_table_of_states_is_not_replaced_by_an_empty_one(cluster: Cluster) {
    cluster.storage().await;
    // An installation only adds to the tables of an earlier revision.
    cluster.sql(if cluster.url().starts_with("sqlite") {
        "UPDATE @revision SET revision = 0"
    } else {
        "DROP FUNCTION @assign"
    });
    cluster.sql("ALTER TABLE @state RENAME TO gone");
    let _refused = Storage::install(&cluster.url()).await;
    let tables = if cluster.url().starts_with("sqlite") {
        "sqlite_schema WHERE name"
    } else {
        "pg_tables WHERE tablename"
    };
    assert_eq!(cluster.sql(&format!("SELECT count(*) FROM {tables} LIKE '%state'")), "0");
}

/// A dump of the schema alone leaves them so.
async fn an_installation_mends_tables_without_rows(cluster: Cluster) {
    drop(cluster.storage().await);
    cluster.sql("DELETE FROM @layout");
    if cluster.url().starts_with("sqlite") {
        cluster.sql("DELETE FROM @revision");
    }
    let error = Admin::open(&cluster.url(), false).await.map(drop).unwrap_err().to_string();
    for _ in ["mends", "changes nothing"] {
        Storage::install(&cluster.url()).await.unwrap();
        assert_eq!(cluster.sql("SELECT version FROM @layout"), "1");
    }
    assert!(error.contains("no row") && error.contains("doctor --migrate"), "{error}");
    let a = cluster.serve(cluster.node("a").await, &cluster.storage().await, |host| host).await;
    assert_eq!(add(&a.carts.key("ada"), "tea").await, Ok(1));
}

async fn a_replica_with_a_copy_of_the_database_is_refused(cluster: Cluster) {
    drop(cluster.storage().await);
    let copy = if let Database::Sqlite(dir) = &cluster.database {
        let file = dir.path().join("copy.db").display().to_string();
        cluster.sql(&format!("VACUUM INTO '{file}'"));
        format!("sqlite:{file}")
    } else {
        // A template must have no sessions.
        let others = "backend_type = 'client backend' AND pid <> pg_backend_pid()";
        cluster.until(&format!("SELECT count(*) FROM pg_stat_activity WHERE {others}"), "0").await;
        let copied = async || cluster.server().try_sql("CREATE DATABASE copy TEMPLATE postgres").is_ok();
        eventually("the database is copied", copied).await;
        format!("{}/copy", cluster.url().rsplit_once('/').unwrap().0)
    };
    let (a, node) = (cluster.replica("a").await, cluster.node("b").await);
    let host = Storage::connect(&copy).await.unwrap().host::<Cart>((cluster.probe.clone(), a.carts.clone()));
    let error = host.serve(&network(&node).await, group(&node, "carts", 2)).await.unwrap_err().to_string();
    assert!(error.contains("in another database"), "{error}");
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn an_address_that_cannot_work_is_refused_without_its_password() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(
        dir.path().join("text"),
        "This is no database, but it is long enough for a header.".repeat(9),
    )
    .unwrap();
    for (url, cause) in [
        ("redis://app:secret@db".into(), "postgres://…, sqlite:PATH or memory:"),
        ("app:secret@db".into(), "postgres://…"),
        ("postgres://app:secret@db/shop?shema=x".into(), "shema"),
        ("sqlite:".into(), "path"),
        (format!("sqlite:{}/text", dir.path().display()), "not a database"),
    ] {
        let error = refusal(&url).await;
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn a_setting_that_cannot_work_is_refused_and_assigns_nothing() {
    let cluster = Cluster::sqlite();
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let network = network(&node).await;
    let carts = Entities::<Msg>::new(&network, "carts", 2).unwrap();
    let host = || storage.host::<Cart>((cluster.probe.clone(), carts.clone()));
    let cases: [(Host<Cart>, _, _); 4] = [
        (host(), 12, "power of two"),
        (host().turn_timeout(Duration::ZERO), 2, "turn_timeout"),
        (host().keep_receipts(SECOND), 2, "from 5 minutes"),
        (host().replacing("carts"), 2, "cannot replace itself"),
    ];
    for (host, count, cause) in cases {
        let error = host.serve(&network, group(&node, "carts", count)).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(cluster.sql("SELECT count(*) FROM @assignment"), "0");
}

#[tokio::test]
async fn a_start_that_fails_changes_nothing() {
    let cluster = Cluster::sqlite();
    let (a, storage) = (cluster.replica("a").await, cluster.storage().await);
    let (store, faults) = FaultyStore::new(cluster.store.clone());
    let node = leasehold::Node::builder(store).replica("b").start().await.unwrap();
    let network = network(&node).await;
    let host = || storage.host::<Cart>((cluster.probe.clone(), a.carts.clone()));

    host().serve(&network, group(&node, "more", 4)).await.unwrap_err();
    host().replacing("carts").serve(&network, group(&node, "more", 8).ttl(Duration::ZERO)).await.unwrap_err();
    assert!(cluster.store.list("more").await.unwrap().is_empty());
    faults.always(Verb::Watch, Fault::Error(StoreErrorKind::Other));
    host().replacing("carts").serve(&network, group(&node, "more", 16)).await.unwrap_err();
    assert_eq!(cluster.sql("SELECT group_name FROM @assignment"), "carts");
    assert_eq!(add(&a.carts.key("ada"), "tea").await, Ok(1));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_printed_sql_and_its_rights_serve_a_role_behind_a_pooler() {
    let server =
        Postgres::new().config("default_transaction_isolation", "serializable").start().await.unwrap();
    let bouncer = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "2");
    let bouncer = bouncer.in_front_of(&server).await.unwrap();
    let url = bouncer.url();
    let missing = refusal(&url).await;
    assert!(missing.contains("Storage::install") && missing.contains("leasehold_entity"), "{missing}");

    let sql = Storage::postgres_sql("leasehold").unwrap();
    let rights: String = sql.lines().filter_map(|line| line.strip_prefix("--   ")).collect();
    // The text is too long to be an argument of `psql` twice.
    let mut owner = server.session();
    owner.sql(&format!("BEGIN; {sql} {sql} COMMIT")).await;
    owner.close().await;
    server.sql(&format!("CREATE ROLE app LOGIN; {rights} ALTER ROLE postgres SET role = app"));
    // The sessions that the pooler has opened have the former role.
    server.sql("SET role = none; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'postgres' AND pid <> pg_backend_pid()");
    assert_eq!(server.sql("SELECT current_user"), "app");
    let cluster = Cluster::new(Database::Postgres(Box::new(server)));
    let storage =
        leasehold_testkit::steps::poll("it connects", async || Storage::install(&url).await.ok()).await;
    let a = cluster.serve(cluster.node("a").await, &storage, |host| host.max_cached(0)).await;
    let carts: Vec<_> = (0..50).map(|n| a.carts.key(n.to_string()).timeout(MINUTE)).collect();
    for result in join_all(carts.iter().map(async |cart| add(&cart.once("order"), "tea").await)).await {
        assert_eq!(result, Ok(1));
    }
    carts[0].tell(Msg::SetAlarm(Duration::ZERO, Vec::new())).await.unwrap();
    eventually("the alarm has run", async || items(&carts[0]).await == ["tea", "alarm"]).await;
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn commits_are_forced_even_if_the_server_does_not_force_them() {
    let server = Postgres::new().config("synchronous_commit", "off").start().await.unwrap();
    let cluster = Cluster::new(Database::Postgres(Box::new(server)));
    let a = cluster.replica("a").await;
    // A deferred trigger runs when the transaction commits.
    cluster.sql(
        "CREATE TABLE public.seen (setting text); CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql AS
         $$ BEGIN INSERT INTO public.seen VALUES (current_setting('synchronous_commit')); RETURN NULL; END $$;
         CREATE CONSTRAINT TRIGGER note AFTER INSERT ON @state INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.note()",
    );
    add(&a.carts.key("ada"), "tea").await.unwrap();
    assert_eq!(cluster.sql("SELECT setting FROM seen"), "on");
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn installations_assignments_and_bindings_are_forced_too() {
    let server = Postgres::new().config("synchronous_commit", "off").start().await.unwrap();
    let cluster = Cluster::new(Database::Postgres(Box::new(server)));
    let note =
        |what| format!("INSERT INTO public.seen VALUES ({what}, current_setting('synchronous_commit'))");
    cluster.sql(&format!(
        "CREATE TABLE public.seen (what text, setting text);
         CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {}; RETURN NULL; END $$;
         CREATE FUNCTION public.note_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN {}; END $$;
         CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION public.note_ddl()",
        note("TG_TABLE_NAME"),
        note("'install'")
    ));
    cluster.storage().await;
    for table in ["assignment", "lease_store"] {
        cluster.sql(&format!(
            "CREATE CONSTRAINT TRIGGER note AFTER INSERT ON @{table} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.note()"
        ));
    }
    let _a = cluster.replica("a").await;
    let seen = cluster.sql("SELECT DISTINCT what || ' ' || setting FROM seen ORDER BY 1");
    assert_eq!(seen, "assignment on\ninstall on\nlease_store on");
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_another_database_is_refused_while_the_others_run() {
    let cluster = Cluster::memory().await;
    let (a, node) = (cluster.replica("a").await, cluster.node("b").await);
    let (other, network) = (Storage::connect("sqlite::memory:").await.unwrap(), network(&node).await);
    let host = || other.host::<Cart>((cluster.probe.clone(), a.carts.clone()));
    let error = host().serve(&network, group(&node, "carts", 2)).await.unwrap_err().to_string();
    assert!(error.contains("in another database than memory:"), "{error}");
    let _ = a.node.shutdown(MINUTE).await;
    tokio::time::sleep(15 * SECOND).await;
    let _shards = host().serve(&network, group(&node, "carts", 2)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_group_serves_only_one_kind() {
    let cluster = Cluster::memory().await;
    let (_a, node) = (cluster.replica("a").await, cluster.node("b").await);
    let host = cluster.storage().await.host::<crate::versions::Account>(());
    let error = host.serve(&network(&node).await, group(&node, "carts", 2)).await.unwrap_err().to_string();
    assert!(error.contains("serve the kind `cart`"), "{error}");
}

/// SQLite does not call the busy handler when it switches a file to a write-ahead log.
#[tokio::test]
async fn a_file_of_the_application_is_opened_when_its_writer_is_done() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("app.db");
    let writer = rusqlite::Connection::open(&path).unwrap();
    writer.execute_batch("CREATE TABLE own (x); BEGIN IMMEDIATE").unwrap();
    let url = format!("sqlite:{}", path.display());
    let mut connecting = std::pin::pin!(Storage::connect(&url));
    tokio::time::timeout(Duration::from_millis(300), &mut connecting).await.expect_err("it waits");
    writer.busy_timeout(MINUTE).unwrap();
    writer.execute_batch("COMMIT").unwrap();
    connecting.await.unwrap();
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn an_index_whose_build_has_failed_is_reported_and_built_again() {
    let cluster = Cluster::postgres().await;
    cluster.storage().await;
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    let findings = async || {
        admin
            .diagnose()
            .await
            .unwrap()
            .into_iter()
            .filter(|it| it.code == "invalid-index")
            .collect::<Vec<_>>()
    };
    cluster.sql("UPDATE pg_index SET indisvalid = false WHERE indexrelid = '@receipt_key'::regclass");
    assert!(findings().await[0].text.contains("REINDEX INDEX CONCURRENTLY leasehold_entity.receipt_key"));
    cluster.storage().await;
    assert!(findings().await.is_empty());
}

#[tokio::test]
async fn an_erased_state_cannot_be_read_in_the_file() {
    let cluster = Cluster::sqlite();
    let agents = Agents::with::<false>(&cluster, "a", &World::new(0), |host| host.keep_history(MINUTE)).await;
    let checkpoint = || cluster.until("PRAGMA wal_checkpoint(TRUNCATE)", "0|0|0");
    let is_in_file = || {
        String::from_utf8_lossy(&std::fs::read(&cluster.url()["sqlite:".len()..]).unwrap()).contains("secret")
    };
    for (key, times) in [("small", 1), ("large", 5000)] {
        agents.tell(key, [note("secret".repeat(times)), Step::Record("secret".repeat(times))]).await.unwrap();
        checkpoint().await;
        assert!(is_in_file());
        agents.tell(key, [Step::Erase]).await.unwrap();
        checkpoint().await;
        assert!(!is_in_file());
    }
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_rights_of_the_guide_let_sql_send_but_not_forge_a_sender_or_store_other_bytes_than_utf_8() {
    let server = Postgres::new().start().await.unwrap();
    server.sql("CREATE DATABASE bytes ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0");
    let url = format!("postgres://postgres@{}/bytes", server.addr());
    let (cluster, storage) =
        (Cluster::new(Database::Postgres(Box::new(server))), Storage::install(&url).await.unwrap());
    let agents = Agents::on::<false>(&cluster, storage, "a", &World::new(0), |host| host).await;
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    let guide = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guide/messages.md"))
        .unwrap();
    let rights: String = guide.lines().filter(|line| line.starts_with("GRANT ")).collect();
    client.batch_execute(&format!("CREATE ROLE sender; {rights} SET ROLE sender")).await.unwrap();

    let refusal = async |sql| client.batch_execute(sql).await.unwrap_err().code().unwrap().code().to_owned();
    assert_eq!(refusal("INSERT INTO leasehold_entity.message (sender_kind) VALUES ('agent')").await, "42501");
    assert_eq!(refusal(r#"SELECT leasehold_entity.send('agent', 'x', E'"\xe9"')"#).await, "22021");
    client
        .batch_execute(r#"SELECT leasehold_entity.send('agent', 'x', '{"Do":[{"Note":"é"}]}')"#)
        .await
        .unwrap();
    agents.until("x", &["é"]).await;
}
