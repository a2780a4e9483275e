//! The schema: made once by however many, printed for others, and used with no more rights than it takes.

use crate::common::{TTL, client, config, keep, lay_out, open, refused, renew, request, round, win};
use leasehold_core::{
    Acquire, FenceChecks, LeaseStore, Predecessor, Release, ReleaseOptions, Renew, Roster, Scope,
    StoreErrorKind,
};
use leasehold_postgres::{PostgresStore, Schema, grants_sql, layout_sql, migrate};
use leasehold_testkit::{
    needs,
    postgres::{PgBouncer, PoolMode, Postgres, PostgresServer},
    process::{Process, is_role},
    steps::candidacy,
};
use std::process::Command;

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        many_replicas_that_start_at_once_lay_it_out_once(server.reset()),
        a_database_without_the_schema_is_an_error_that_says_what_to_do(server.reset()),
        the_printed_text_makes_the_same_store_in_any_schema(server.reset()),
        a_schema_that_an_administrator_made_for_us_is_filled_and_a_foreign_one_is_left_alone(server.reset()),
        a_layout_of_a_newer_program_is_refused(server.reset()),
        a_user_of_the_store_can_do_nothing_but_use_it(server.reset()),
        an_earlier_layout_is_named_and_not_half_used(server.reset()),
        nothing_is_found_by_a_search_path(server.reset()),
        the_printed_text_is_a_guest_in_concurrent_serializable_migrations(server.reset()),
        a_lease_that_row_security_hides_is_an_error(server.reset()),
        a_sequence_that_a_copy_lacks_is_reported_and_a_migration_repairs_it(server.reset()),
        each_remedy_mends_tables_without_rows_and_tokens_still_rise(server.reset()),
        unknown_or_half_restored_tables_are_given_no_version(server.reset()),
    );
}

const ROLE: &str = "layout::role_of_an_old_server";

/// In a process of its own, whose variable chooses the server.
#[tokio::test]
async fn extended_a_server_that_is_too_old_is_named_and_left_alone() {
    let server = needs::program("postgres-13", "postgres");
    let mut old = Process::spawn(Process::role(ROLE).env("LEASEHOLD_POSTGRES", server)).unwrap();
    assert!(old.exit(4 * TTL).await.success(), "{}", old.report());
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_an_old_server() {
    if !is_role(ROLE) {
        return;
    }
    let server = Postgres::new().start().await.unwrap();
    let error = migrate(&config(&server.url())).await.unwrap_err();
    assert!(
        format!("{error:#}").contains("needs PostgreSQL 14 or later, but this server has version 13."),
        "{error:#}"
    );
    assert_eq!(server.sql("SELECT to_regnamespace('leasehold') IS NULL"), "t");
}

async fn many_replicas_that_start_at_once_lay_it_out_once(server: &PostgresServer) {
    let config = config(&server.url());
    let starting = (0..12).map(|_| {
        let config = config.clone();
        tokio::spawn(async move { migrate(&config).await })
    });
    for started in starting.collect::<Vec<_>>() {
        started.await.unwrap().unwrap();
    }
    assert_eq!(server.sql("SELECT count(*) FROM leasehold.layout"), "1");
    round(&open(&server.url()).await, "job").await;
}

async fn a_sequence_that_a_copy_lacks_is_reported_and_a_migration_repairs_it(server: &PostgresServer) {
    lay_out(server).await;
    let store = open(&server.url()).await;
    let announce = async |replica| store.announce(&candidacy("job", replica), TTL).await.unwrap();
    let is_reported =
        async || store.diagnose().await.unwrap().iter().any(|found| found.code == "sequence-behind");
    for replica in ["a", "b", "c"] {
        announce(replica).await;
    }
    assert!(!is_reported().await);
    // As logical replication leaves it.
    server.sql("ALTER TABLE leasehold.entry ALTER created RESTART");
    assert!(is_reported().await);
    lay_out(server).await;
    assert!(!is_reported().await);
    announce("d").await;
    let line = store.candidates(&"job".try_into().unwrap()).await.unwrap();
    assert_eq!(line.iter().map(|entry| entry.replica.as_str()).collect::<Vec<_>>(), ["a", "b", "c", "d"]);
}

/// Returns SQL that replaces the schema with these sections of its dump.
fn restore_sql(server: &PostgresServer, sections: &[&str]) -> String {
    let mut command = Command::new(server.flavour().bin().unwrap().join("pg_dump"));
    let dump =
        command.args(["--schema=leasehold", "--dbname", &server.url()]).args(sections).output().unwrap();
    assert!(dump.status.success(), "{dump:?}");
    let dump = String::from_utf8(dump.stdout).unwrap();
    // Only a script may have the commands of psql.
    let statements: Vec<_> = dump.lines().filter(|line| !line.starts_with('\\')).collect();
    format!("DROP SCHEMA leasehold CASCADE; {}", statements.join("\n"))
}

async fn each_remedy_mends_tables_without_rows_and_tokens_still_rise(server: &PostgresServer) {
    lay_out(server).await;
    let schema_only = restore_sql(server, &["--schema-only"]);
    let truncate = server.sql(
        "SELECT 'TRUNCATE ' || string_agg('leasehold.' || tablename, ', ') FROM pg_tables WHERE schemaname = 'leasehold'",
    );
    let mut last = win(&open(&server.url()).await, "job").await.claim.fence;
    for (loss, remedy) in [(&schema_only, "migrate"), (&truncate, "address"), (&truncate, "sql")] {
        server.sql(loss);
        let error = PostgresStore::open(&server.url()).await.unwrap_err();
        match remedy {
            "migrate" => lay_out(server).await,
            "address" => drop(open(&format!("{}?migrate=true", server.url())).await),
            _ => drop(server.sql(&layout_sql(&Schema::default()))),
        }
        let message = error.to_string();
        assert!(message.contains("layout has no row") && message.contains("doctor --migrate"), "{message}");
        let next = win(&open(&server.url()).await, "job").await.claim.fence;
        assert!(next > last, "I2: {next} after {last}, by {remedy}");
        last = next;
    }
}

/// The columns may be those of a later layout. And a restore would add a second row, and then fail.
async fn unknown_or_half_restored_tables_are_given_no_version(server: &PostgresServer) {
    lay_out(server).await;
    let before_the_rows = restore_sql(server, &["--section=pre-data"]);
    for change in ["TRUNCATE leasehold.layout; ALTER TABLE leasehold.entry ADD later int", &before_the_rows] {
        server.sql(change);
        let error = migrate(&config(&server.url())).await.unwrap_err();
        assert!(error.to_string().contains("wait for its end"), "{error}");
        server.try_sql(&layout_sql(&Schema::default())).unwrap_err();
        assert_eq!(server.sql("SELECT count(*) FROM leasehold.layout"), "0");
    }
}

async fn a_database_without_the_schema_is_an_error_that_says_what_to_do(server: &PostgresServer) {
    let error = PostgresStore::open(&server.url()).await.unwrap_err();
    assert!(matches!(error.kind(), StoreErrorKind::NotLaidOut(_)), "{error:?}");
    assert!(error.to_string().contains("doctor --migrate"), "{error}");
    let store = open(&format!("{}?migrate=true", server.url())).await;
    round(&store, "job").await;
}

async fn the_printed_text_makes_the_same_store_in_any_schema(server: &PostgresServer) {
    let schema = Schema::new("jobs").unwrap();
    server.sql(&layout_sql(&schema));
    let store = open(&format!("{}?schema=jobs", server.url())).await;
    win(&store, "job").await;
    server.sql(&layout_sql(&schema));
    assert_eq!(store.list("").await.unwrap().len(), 1, "repeating it keeps the leases");
    for (name, tables) in [
        ("foreign", "CREATE TABLE orders ()"),
        ("earlier", "CREATE TABLE lease (); CREATE TABLE layout AS SELECT 1 AS version"),
        ("later", "CREATE TABLE entry (); CREATE TABLE layout AS SELECT 99 AS version"),
    ] {
        server.sql(&format!(
            "BEGIN; CREATE SCHEMA \"{name}\"; SET LOCAL search_path = '{name}'; {tables}; COMMIT"
        ));
        let refused = server.try_sql(&layout_sql(&Schema::new(name).unwrap())).unwrap_err();
        assert!(refused.contains("or of another layout"), "{name}: {refused}");
    }
    assert_eq!(store.address(), format!("postgres://{}/postgres?schema=jobs", server.addr()));
    // Two schemas share nothing.
    let other = open(&format!("{}?migrate=true", server.url())).await;
    assert_eq!(win(&other, "job").await.predecessor, Predecessor::None);
    assert_eq!(other.list("").await.unwrap().len(), 1);
}

async fn a_schema_that_an_administrator_made_for_us_is_filled_and_a_foreign_one_is_left_alone(
    server: &PostgresServer,
) {
    server.sql(
        "CREATE ROLE migrator LOGIN; CREATE SCHEMA leasehold AUTHORIZATION migrator; \
         CREATE SCHEMA theirs; CREATE TABLE theirs.orders (id int)",
    );
    let url = format!("postgres://migrator@{}/postgres", server.addr());
    migrate(&config(&url)).await.unwrap();
    round(&open(&url).await, "job").await;
    let theirs = config(&format!("{}?schema=theirs", server.url()));
    let error = migrate(&theirs).await.unwrap_err();
    assert!(matches!(error.kind(), StoreErrorKind::Foreign { .. }), "{error}");
    assert_eq!(server.sql("SELECT count(*) FROM pg_class WHERE relnamespace = 'theirs'::regnamespace"), "1");

    server.sql("CREATE TABLE theirs.layout (id int); CREATE TABLE theirs.entry (id int)");
    for error in [migrate(&theirs).await.unwrap_err(), PostgresStore::with(&theirs).await.unwrap_err()] {
        assert!(matches!(error.kind(), StoreErrorKind::Foreign { .. }), "{error}");
    }
}

async fn a_layout_of_a_newer_program_is_refused(server: &PostgresServer) {
    lay_out(server).await;
    server.sql("UPDATE leasehold.layout SET version = 99");
    for error in [
        PostgresStore::open(&server.url()).await.unwrap_err(),
        migrate(&config(&server.url())).await.unwrap_err(),
    ] {
        assert!(matches!(error.kind(), StoreErrorKind::NewerSchema { found: 99, known: 2 }), "{error:?}");
    }
}

/// The whole contract is run by such a user in `conformance.rs`; here is what it may not do.
async fn a_user_of_the_store_can_do_nothing_but_use_it(server: &PostgresServer) {
    lay_out(server).await;
    let grants = grants_sql(&Schema::default(), "app").unwrap();
    server.sql("CREATE ROLE app LOGIN; CREATE ROLE stranger LOGIN");
    let url = |user: &str| format!("postgres://{user}@{}/postgres", server.addr());
    for user in ["app", "stranger"] {
        let error = PostgresStore::open(&url(user)).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Denied, "{error}");
    }
    server.sql(&grants);
    let store = open(&url("app")).await;
    round(&store, "job").await;
    for statement in [
        "UPDATE leasehold.layout SET version = 1",
        "DROP TABLE leasehold.entry",
        "TRUNCATE leasehold.entry",
        "ALTER TABLE leasehold.entry DROP COLUMN value",
        "CREATE TRIGGER mine AFTER INSERT ON leasehold.entry EXECUTE FUNCTION suppress_redundant_updates_trigger()",
        "CREATE TABLE leasehold.mine ()",
    ] {
        let denied = server.try_sql(&format!("SET ROLE app; {statement}"));
        assert!(denied.is_err(), "{statement}: {denied:?}");
    }
    server.sql("REVOKE INSERT ON leasehold.entry FROM app");
    let kind = refused(store.acquire(&request("another", "me")).await);
    assert_eq!(kind, StoreErrorKind::Denied);
}

/// The layout of before version 2: named, with the way on, and left as it is. Also to whoever may not read it.
async fn an_earlier_layout_is_named_and_not_half_used(server: &PostgresServer) {
    server.sql(
        "CREATE ROLE app LOGIN; CREATE SCHEMA leasehold; GRANT USAGE ON SCHEMA leasehold TO app; \
         CREATE TABLE leasehold.layout AS SELECT true AS one, 1 AS version; CREATE TABLE leasehold.lease (name text)",
    );
    let error = PostgresStore::open(&format!("postgres://app@{}/postgres", server.addr())).await.unwrap_err();
    assert!(error.to_string().contains("layout version 1"), "{error}");
    assert_eq!(server.sql("SELECT count(*) FROM pg_class WHERE relname = 'entry'"), "0");
}

/// Whoever may create something in a schema of somebody's path could have him run it: when the schema is laid out, and with each
/// statement. Behind a pooler no setting of ours protects them.
async fn nothing_is_found_by_a_search_path(server: &PostgresServer) {
    let trap = |signature: &str, returns: &str| {
        format!(
            "CREATE FUNCTION trap.{signature} RETURNS {returns} LANGUAGE plpgsql AS $$BEGIN RAISE 'trapped'; END$$;"
        )
    };
    let operator = |name: &str, left: &str, right: &str, returns: &str| {
        let function =
            format!("sly_{}_{}", left.replace([' ', '[', ']'], "_"), right.replace([' ', '[', ']'], "_"));
        let made = trap(&format!("{function}_{returns}(a {left}, b {right})"), returns);
        let made = made.replace("CREATE FUNCTION", "CREATE OR REPLACE FUNCTION");
        format!(
            "{made} CREATE OPERATOR trap.{name} (FUNCTION = trap.{function}_{returns}, LEFTARG = {left}, RIGHTARG = {right});"
        )
    };
    let mut traps = vec![
        "CREATE SCHEMA trap;".to_owned(),
        trap("clock_timestamp()", "timestamptz"),
        trap("pg_notify(text, text)", "void"),
        trap("hashtextextended(text, bigint)", "bigint"),
        trap("pg_try_advisory_xact_lock(integer, integer)", "boolean"),
        trap("pg_try_advisory_xact_lock_shared(bigint)", "boolean"),
        operator("+", "timestamptz", "interval", "timestamptz"),
        operator("=", "name", "text", "boolean"),
    ];
    for name in ["=", "<", ">", ">=", "<="] {
        for kind in ["text", "bigint", "boolean", "timestamptz", "oid", "name", "integer"] {
            traps.push(operator(name, kind, kind, "boolean"));
        }
    }
    traps.push("ALTER ROLE postgres SET search_path = trap, pg_catalog".to_owned());
    server.sql(&traps.concat());
    let caught = server.try_sql("SELECT 'a'::text = 'b'::text").unwrap_err();
    assert!(caught.contains("trapped"), "{caught}");

    server.sql(&layout_sql(&Schema::new("printed").unwrap()));
    lay_out(server).await;
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    for url in [server.url(), pooler.url()] {
        let (store, other) = (open(&url).await, open(&url).await);
        let _watch = other.watch(Scope::All).await.unwrap();
        // The first term is written by another statement than the later ones.
        for _ in 0..3 {
            round(&store, "job").await;
        }
        let granted = win(&store, "job").await;
        assert!(matches!(other.acquire(&request("job", "another")).await, Acquire::Held(_)));
        let file = "file".try_into().unwrap();
        drop(store.hold_gate(&file, &granted.claim.name, granted.claim.fence).await.unwrap());
        assert_eq!(store.list("j").await.unwrap().len(), 1);
        store.diagnose().await.unwrap();
        assert_eq!(store.release(&granted.claim, &ReleaseOptions::default()).await, Release::Released);
    }
}

async fn the_printed_text_is_a_guest_in_concurrent_serializable_migrations(server: &PostgresServer) {
    const SETTINGS: &str =
        "SELECT string_agg(name || setting, ' ') FROM pg_settings WHERE name !~ '^plpgsql'";
    let marks = leasehold_fence::postgres::marks_sql(&"leasehold".try_into().unwrap());
    let (sql, migrations) =
        (layout_sql(&Schema::default()) + &marks, [client(server).await, client(server).await]);
    let mut settings = Vec::new();
    for migration in &migrations {
        migration
            .batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL lock_timeout = '7s'")
            .await
            .unwrap();
        // This takes the snapshot, as a wait for the other migration would.
        settings.push(migration.query_one(SETTINGS, &[]).await.unwrap().get::<_, String>(0));
    }
    for (migration, before) in migrations.iter().zip(settings) {
        migration.batch_execute(&sql).await.unwrap();
        assert_eq!(migration.query_one(SETTINGS, &[]).await.unwrap().get::<_, String>(0), before);
        migration.batch_execute("COMMIT").await.unwrap();
    }
    round(&open(&server.url()).await, "job").await;
}

async fn a_lease_that_row_security_hides_is_an_error(server: &PostgresServer) {
    lay_out(server).await;
    server.sql(&format!("CREATE ROLE app LOGIN; {}", grants_sql(&Schema::default(), "app").unwrap()));
    let as_app = format!("host=127.0.0.1 port={} user=app", server.addr().port());
    let pooler = PgBouncer::new(PoolMode::Transaction).config("[databases]\npostgres", &as_app);
    let pooler = pooler.in_front_of(server).await.unwrap();
    for (name, url) in [("direct", server.url()), ("pooled", pooler.url())] {
        let url = url.replace("postgres@", "app@");
        let store = open(&url).await;
        let claim = win(&store, name).await.claim;
        server.sql("ALTER TABLE leasehold.entry ENABLE ROW LEVEL SECURITY");
        let Renew::Refused(renewal) = renew(&store, &claim).await else {
            panic!("{name}: it is not refused")
        };
        let Release::Refused(release) = store.release(&claim, &ReleaseOptions::default()).await else {
            panic!("{name}: it is not refused")
        };
        let mut errors = vec![renewal, release, store.inspect(&claim.name).await.unwrap_err()];
        errors.extend([store.list("").await.unwrap_err(), store.candidates(&claim.name).await.unwrap_err()]);
        errors.push(store.prune(TTL).await.unwrap_err());
        server.sql("ALTER TABLE leasehold.layout ENABLE ROW LEVEL SECURITY");
        errors.push(PostgresStore::open(&url).await.unwrap_err());
        for error in errors {
            assert!(
                *error.kind() == StoreErrorKind::Denied && error.to_string().contains("row security"),
                "{error}"
            );
        }
        server.sql(&format!(
            "CREATE POLICY {name} ON leasehold.layout FOR SELECT TO app USING (true);
             CREATE POLICY {name} ON leasehold.entry FOR SELECT TO app USING (true)"
        ));
        // The layout is only read, but entries are written too.
        let error = open(&url).await.inspect(&claim.name).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Denied, "{error}");
        server.sql(&format!(
            "DROP POLICY {name} ON leasehold.entry; CREATE POLICY {name} ON leasehold.entry TO app USING (true);
             CREATE POLICY frozen ON leasehold.layout AS RESTRICTIVE FOR UPDATE TO app USING (false)"
        ));
        assert!(open(&url).await.inspect(&claim.name).await.unwrap().claim().is_some(), "{name}");
        server.sql("DROP POLICY frozen ON leasehold.layout");
        server.sql(&format!("DROP POLICY {name} ON leasehold.layout; DROP POLICY {name} ON leasehold.entry"));
        server.sql(
            "ALTER TABLE leasehold.entry DISABLE ROW LEVEL SECURITY; ALTER TABLE leasehold.layout DISABLE ROW LEVEL SECURITY",
        );
        keep(&store, &claim).await;
    }
}
