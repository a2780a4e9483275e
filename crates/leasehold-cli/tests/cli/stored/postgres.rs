//! Schemas of the releases.

use super::*;
use crate::{cases::in_turn, launch::block_on};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    steps::{blocking_eventually, blocking_poll},
};

/// The cases take turns, because the name of the schema is in the fixtures.
#[test]
#[ignore = "needs PostgreSQL"]
fn the_schemas_of_all_releases_open_whole() {
    let server = block_on(Postgres::new().start()).unwrap();
    server
        .sql("CREATE ROLE keeper LOGIN; CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO keeper");
    let opens = |release| assert_whole(&stored(&server, release), release, "postgres");
    in_turn![
        opens(LAYOUT_2),
        opens(WITH_GROUPS),
        opens(WITH_HISTORY),
        opens(WITH_JOB_VERSIONS),
        opens(WITH_CAUSES),
        opens(WITH_DRAINS),
        opens(WITH_SHARERS),
        opens(WITH_BARRIERS),
        opens(WITH_FAILURES),
        opens(WITH_DEPLOYS),
        a_waiter_is_labelled_as_a_release_labelled_it(&server),
        a_waiter_that_polls_asks_for_a_long_turn_as_a_release_did(&server),
        layout_1_is_migrated_with_its_owner_grants_and_triggers(&server),
        the_functions_of_fences_are_replaced_and_keep_their_marks(&server),
        the_library_upgrades_the_functions_of_a_current_layout(&server),
        a_holder_or_a_view_of_the_user_stops_the_migration_and_nothing_is_lost(&server),
    ];
}

/// Replaces the schema. It is owned by a role that is no superuser, and guards a table of the user.
fn stored(server: &PostgresServer, release: &str) -> String {
    server.sql("DROP SCHEMA IF EXISTS leasehold CASCADE; DROP TABLE IF EXISTS account");
    server.sql(&format!("SET ROLE keeper; {}", fixture(release, "postgres.sql")));
    server.sql(&format!(
        "CREATE TABLE account (i int); GRANT ALL ON account TO app; CREATE TRIGGER g BEFORE INSERT ON account \
         FOR EACH STATEMENT EXECUTE FUNCTION leasehold.guard('{RESOURCE}', '{NOTED}')"
    ));
    format!("postgres://keeper@{}/postgres?connect_timeout=30&response_timeout=30s", server.addr())
}

/// The commands are those by which `write.sh` has made `long-turn.txt`.
fn a_waiter_that_polls_asks_for_a_long_turn_as_a_release_did(server: &PostgresServer) {
    // These digits of an id are `trn`, and 2,000 milliseconds. The others are random.
    const TURN: std::ops::Range<usize> = 16..26;
    let url = stored(server, WITH_CAUSES);
    let start = |url: &str, replica| {
        Running::start(on(url, &["run", "polled", "--limit=1", "--ttl=60s", replica, "--", "sleep", "100"]))
    };
    let _holder = start(&url, "--replica=holder");
    blocking_eventually("the place is held", || {
        output(&mut on(&url, &["status", "polled"])).1.contains("holder")
    });
    let _waiter = start(&format!("{url}&connections=1"), "--replica=waiter");
    let ids = || server.sql(r#"SELECT item FROM leasehold.entry WHERE value LIKE '%"waiter"%'"#);
    assert_eq!(&fixture(WITH_CAUSES, "long-turn.txt")[TURN], "74726e07d0");
    blocking_eventually("it asks for the same turn", || ids().lines().any(|id| &id[TURN] == "74726e07d0"));
}

/// The commands are those by which `write.sh` has made `label.txt`. The scripts and statements of either release
/// wake the waiters of the other by the places of these digits.
fn a_waiter_is_labelled_as_a_release_labelled_it(server: &PostgresServer) {
    let url = stored(server, WITH_FAILURES);
    let start =
        |replica| Running::start(on(&url, &["run", "woken", "--ttl=60s", replica, "--", "sleep", "100"]));
    let _holder = start("--replica=holder");
    blocking_eventually("the lock is held", || {
        output(&mut on(&url, &["status", "woken"])).1.contains("holder")
    });
    let _waiter = start("--replica=waiter");
    // The address and the queue, which follow the rank, are random.
    let shape = |line: &str| {
        let (id, value) = line.trim().split_once('|').unwrap();
        format!("{} {} {}", &id[26..], &value[..17], &value[33..])
    };
    let line = blocking_poll("it waits", || {
        let line = server.sql(r#"SELECT item, value FROM leasehold.entry WHERE value LIKE '%"waiter"%'"#);
        (!line.is_empty()).then_some(line)
    });
    assert_eq!(shape(&line), shape(&fixture(WITH_FAILURES, "label.txt")));
}

fn layout_1_is_migrated_with_its_owner_grants_and_triggers(server: &PostgresServer) {
    let url = stored(server, LAYOUT_1);
    server.sql(
        "GRANT USAGE ON SCHEMA leasehold TO app; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA leasehold TO app",
    );
    let app = url.replace("keeper", "app");
    assert_needs_migration(&app);
    refused(&app, MIGRATE, "denied");
    migrate(&url.replace("keeper", "postgres"));
    assert_whole(&app, LAYOUT_1, "postgres");
    done(&url, &["run", "of the owner", "--", "true"]);

    let last = token(LAYOUT_1, "postgres");
    let as_app = |sql: &str| server.try_sql(&format!("SET ROLE app; {sql}"));
    assert!(as_app("INSERT INTO account VALUES (1)").unwrap_err().contains("only under a fence"));
    let fenced = format!("SELECT leasehold.fenced('{RESOURCE}', '{NOTED}', TOKEN)");
    let under = |sql: &str, token: u64| as_app(&sql.replace("TOKEN", &token.to_string()));
    for sql in ["SET leasehold.fence = 'TOKEN'; INSERT INTO account VALUES (1)", &fenced] {
        assert!(under(sql, last - 1).unwrap_err().contains("stale fence"), "{sql}");
        under(sql, last).unwrap();
    }
    // What an old program calls.
    assert_eq!(as_app("SELECT leasehold.version(), to_regproc('leasehold.acquire')").unwrap(), "2|");
}

fn the_functions_of_fences_are_replaced_and_keep_their_marks(server: &PostgresServer) {
    let url = stored(server, WITH_GROUPS);
    let write = |token: u64| {
        server
            .try_sql(&format!("SET ROLE app; SET leasehold.fence = {token}; INSERT INTO account VALUES (1)"))
    };
    write(7).unwrap();
    migrate(&url);
    assert_eq!(server.sql("SELECT to_regproc('leasehold.lock_mark') IS NOT NULL"), "t");
    assert!(write(6).unwrap_err().contains("stale fence"));
    write(8).unwrap();
}

fn the_library_upgrades_the_functions_of_a_current_layout(server: &PostgresServer) {
    const INSTALLED: &str =
        "SELECT num_nonnulls(to_regproc('leasehold.marks_revision'), to_regclass('leasehold.topic_record'))";
    let url = stored(server, WITH_FAILURES);
    assert_eq!(server.sql(INSTALLED), "0");
    block_on(leasehold::migrate(&url)).unwrap();
    assert_eq!(server.sql(INSTALLED), "2");
}

fn a_holder_or_a_view_of_the_user_stops_the_migration_and_nothing_is_lost(server: &PostgresServer) {
    let url = stored(server, LAYOUT_1);
    server.sql(
        "SELECT leasehold.acquire('held', 'old', uuid_send(gen_random_uuid()), 3600000000, 0, NULL, NULL, 0)",
    );
    refused(&url, MIGRATE, "lease \"held\" is held");
    server.sql("SELECT leasehold.force('held', 'ops', 'upgrade'); CREATE VIEW mine AS SELECT name FROM leasehold.lease");
    refused(&url, MIGRATE, "a view or function of yours");
    assert_eq!(server.sql("SELECT count(*), leasehold.version() FROM mine; DROP VIEW mine"), "4|1");
    block_on(leasehold::migrate(&url)).unwrap();
    assert_whole(&url, LAYOUT_1, "postgres");
}
