//! The database is the user's, with its own migrations, policies and settings.

use crate::{
    cart::Msg,
    cluster::{Cluster, Database, SECOND, add, items},
};
use futures_util::future::join_all;
use leasehold_entity::Storage;
use leasehold_service::{Reason, call};
use leasehold_testkit::{
    postgres::{PgBouncer, PoolMode, Postgres},
    steps::{eventually, poll},
};
#[cfg(feature = "_all-tests")]
use tokio_postgres::NoTls;

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_sql_leaves_the_settings_of_a_migration_as_they_were() {
    let (cluster, sql) = (Cluster::postgres().await, Storage::postgres_sql("leasehold").unwrap());
    let all = "SELECT string_agg(name || setting, '' ORDER BY name) AS settings FROM pg_settings";
    cluster.sql("CREATE SCHEMA app; CREATE TABLE app.migrations (unchanged boolean)");
    for _ in ["installs", "finds it installed"] {
        // The first `DO` of a session adds the settings of its language.
        cluster.server().sql(&format!(
            "DO 'BEGIN END'; BEGIN; SET search_path = app; CREATE TEMP TABLE before AS {all}; {sql}
             INSERT INTO migrations SELECT settings = ({all}) FROM before; COMMIT"
        ));
    }
    assert_eq!(cluster.sql("TABLE app.migrations"), "t\nt");
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn serializable_installations_whose_snapshots_are_older_than_the_tables_succeed() {
    let server =
        Postgres::new().config("default_transaction_isolation", "serializable").start().await.unwrap();
    let bouncer = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    let (first, connection) = tokio_postgres::connect(&server.url(), NoTls).await.unwrap();
    tokio::spawn(connection);
    first.batch_execute(&format!("BEGIN; {}", Storage::postgres_sql("leasehold").unwrap())).await.unwrap();
    let url = format!("{}?response_timeout=60s", bouncer.url());
    let (others, ()) = tokio::join!(join_all((0..3).map(|_| Storage::install(&url))), async {
        server.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "3").await;
        first.batch_execute("COMMIT").await.unwrap();
    });
    assert!(others.iter().all(Result::is_ok), "{others:?}");
    assert_eq!(server.sql("SELECT count(*) FROM leasehold_entity.layout"), "1");
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_role_without_grants_is_told_where_to_find_them() {
    let cluster = Cluster::postgres().await;
    drop(cluster.storage().await);
    cluster.sql("CREATE ROLE app LOGIN");
    let error = Storage::connect(&cluster.url().replacen("//postgres", "//app", 1)).await.unwrap_err();
    let error = error.to_string();
    assert!(error.contains("permission denied") && error.contains("doctor --print-sql"), "{error}");
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_table_of_another_program_is_not_taken_for_an_old_backup() {
    let cluster = Cluster::postgres().await;
    cluster.sql("CREATE SCHEMA other_entity; CREATE TABLE other_entity.layout (page text)");
    for migrate in [false, true] {
        let url = format!("{}?schema=other&migrate={migrate}", cluster.url().split('?').next().unwrap());
        let error = Storage::connect(&url).await.unwrap_err().to_string();
        assert!(error.contains("other_entity.layout is a table of another program"), "{error}");
    }
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_row_that_a_policy_hides_is_not_taken_for_a_missing_one() {
    let cluster = Cluster::postgres().await;
    drop(cluster.storage().await);
    cluster.sql(
        "CREATE ROLE app LOGIN; CREATE ROLE reports; GRANT USAGE ON SCHEMA leasehold_entity TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA leasehold_entity TO app",
    );
    let url = cluster.url().replacen("//postgres", "//app", 1);
    let storage = Storage::connect(&url).await.unwrap();
    let a = cluster.serve(cluster.node("a").await, &storage, |host| host.max_cached(0)).await;
    let ada = a.carts.key("ada");
    add(&ada, "tea").await.unwrap();

    for hide in [
        "ALTER TABLE @state ENABLE ROW LEVEL SECURITY; CREATE POLICY reports ON @state TO reports USING (true)",
        "ALTER POLICY ours ON @state USING (key <> 'ada')",
        "CREATE POLICY others ON @state AS RESTRICTIVE USING (key <> 'ada')",
    ] {
        cluster.sql(hide);
        let refusal = poll("a call names the cause", async || {
            let error = call!(ada.timeout(SECOND), Msg::Items).unwrap_err();
            if let Reason::Database(why) = error.reason() { Some(why.clone()) } else { None }
        });
        assert!(refusal.await.contains("row security"));
        let at_the_start = Storage::connect(&url).await.unwrap_err().to_string();
        assert!(at_the_start.contains("USING (true)"), "{at_the_start}");

        cluster.sql("DROP POLICY IF EXISTS ours ON @state; DROP POLICY IF EXISTS others ON @state");
        cluster.sql("CREATE POLICY ours ON @state TO app USING (true)");
        assert_eq!(items(&ada).await, ["tea"]);
    }
    assert_eq!(add(&ada, "milk").await, Ok(2));
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn no_reply_leaves_before_a_standby_has_the_commit_even_if_warnings_are_off() {
    let server = Postgres::new().config("client_min_messages", "error").start().await.unwrap();
    let cluster = Cluster::new(Database::Postgres(Box::new(server)));
    let a = cluster.replica("a").await;
    cluster.until("SELECT count(*) FROM @owner WHERE fence = 0", "0").await;
    let standbys = |names: &str| {
        cluster.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        cluster.sql("SELECT pg_reload_conf()");
    };
    standbys("missing");
    // The setting reaches commits through another process of the server.
    let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let mut calls = (0..).map(|n| a.carts.key(format!("{n}")));
    let mut call = tokio::spawn(async { Ok(0) });
    let mut connection = cluster.connect();
    eventually("a commit waits", async || {
        if call.is_finished() {
            let cart = calls.next().unwrap();
            call = tokio::spawn(async move { add(&cart, "tea").await });
        }
        connection.sql(&format!("SELECT count(*) {waiting}")).await == "1"
    })
    .await;
    let since = cluster.sql(&format!("SELECT query_start, pg_cancel_backend(pid) {waiting}"));
    let again = format!("SELECT count(*) {waiting} AND query_start > '{}'", since.trim_end_matches("|t"));
    eventually("it waits again", async || call.is_finished() || connection.sql(&again).await == "1").await;
    assert!(!call.is_finished(), "{:?}", call.await);
    standbys("");
    assert_eq!(call.await.unwrap(), Ok(1));
}

/// A server in FIPS mode refuses that function.
#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_server_without_md5_serves_and_has_the_id_that_earlier_releases_compute() {
    let cluster = Cluster::postgres().await;
    drop(cluster.storage().await);
    let id = cluster.sql("SELECT md5(concat(id, current_database())) FROM @layout");
    cluster.sql("ALTER FUNCTION md5(text) RENAME TO refused");
    let a = cluster.replica("a").await;
    assert_eq!(add(&a.carts.key("ada"), "tea").await, Ok(1));
    let roster = a.node.store_handle().candidates(&"carts/database".try_into().unwrap()).await.unwrap();
    assert_eq!(roster[0].replica.as_str(), id);
}

#[tokio::test]
async fn a_sqlite_file_in_utf_16_is_refused_and_not_changed() {
    for rest in ["", "DROP TABLE orders"] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("app.db");
        let made = format!("PRAGMA encoding = 'UTF-16le'; CREATE TABLE orders (id); {rest}");
        rusqlite::Connection::open(&path).unwrap().execute_batch(&made).unwrap();
        let before = std::fs::read(&path).unwrap();
        let error = Storage::connect(&format!("sqlite:{}", path.display())).await.unwrap_err().to_string();
        assert!(error.contains("UTF-16le") && error.contains("UTF-8"), "{error}");
        assert!(std::fs::read(&path).unwrap() == before);
    }
}
