//! The program on a PostgreSQL server.

use crate::{
    cases::in_turn,
    launch::{Running, block_on, exits, on, output, succeeds},
    site::SECRET,
};
use leasehold_fence::postgres::marks_sql;
use leasehold_testkit::postgres::{Postgres, PostgresServer};

/// A server with the layout, as an operator makes it first.
pub fn migrated(postgres: Postgres) -> PostgresServer {
    let server = block_on(postgres.start()).unwrap();
    succeeds(&mut on(&server.url(), &["doctor", "--migrate"]));
    server
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_empty_database_can_be_laid_out() {
    let server = block_on(Postgres::new().start()).unwrap();
    let database = |name: &str| {
        server.sql(&format!("CREATE DATABASE {name}"));
        format!("postgres://postgres@{}/{name}", server.addr())
    };
    let strict = database("strict");
    // A snapshot from before the others had finished must not be looked at.
    server.sql("ALTER DATABASE strict SET default_transaction_isolation = 'serializable'");
    in_turn![
        a_verb_that_reads_creates_the_schema_only_if_the_address_asks(&database),
        any_number_of_hosts_may_lay_out_a_database_at_once(&strict),
        the_printed_statements_lay_out_a_database_for_a_role_that_may_nothing_else(&server),
        a_migration_keeps_offsets_and_adds_their_table(&server),
    ];
}

/// The last renewals are shorter than the pool's pause before it reconnects.
#[test]
#[ignore = "needs PostgreSQL"]
fn real_deadline_a_stopped_server_is_not_called_slow() {
    let mut server = migrated(Postgres::new());
    let command = on(&server.url(), &["run", "job", "--ttl=9s", "--", "sh", "-c", "echo up; exec sleep 100"]);
    let mut running = Running::until(command, "up");
    block_on(server.stop());
    assert_eq!(running.code(), 76);
    let said = running.stderr();
    let last_warning = said.lines().rfind(|line| line.contains("not renewed"));
    assert!(last_warning.is_some_and(|line| line.contains("cannot be reached")), "{said}");
}

fn a_verb_that_reads_creates_the_schema_only_if_the_address_asks(database: &impl Fn(&str) -> String) {
    for (name, line, expected) in
        [("status", "status", 0), ("list", "schedule list", 0), ("history", "schedule history job", 64)]
    {
        let (url, words) = (database(name), Vec::from_iter(line.split(' ')));
        for _ in 0..2 {
            exits(&mut on(&url, &words), 69, "does not exist");
        }
        let (code, _, err) = output(&mut on(&format!("{url}?migrate=yes&password={SECRET}"), &words));
        assert!(code == expected && !err.contains(SECRET), "{line}: {code} {err}");
        let (code, _, err) = output(&mut on(&url, &["run", "job", "--", "true"]));
        assert_eq!(code, 0, "after {line}: {err}");
    }
}

/// An init container of each pod does it.
fn any_number_of_hosts_may_lay_out_a_database_at_once(url: &str) {
    let mut run = on(url, &["run", "job", "--", "echo", "worked"]);
    exits(&mut run, 69, "doctor --migrate --store URL`, add `migrate=true`");
    for _ in 0..2 {
        for mut host in [(); 6].map(|()| Running::start(on(url, &["doctor", "--migrate"]))) {
            assert_eq!(host.code(), 0, "{}", host.stderr());
        }
    }
    assert_eq!(succeeds(&mut run), "worked\n");
}

/// What an administrator runs by hand does as much as `--migrate`, and a role needs no more than what is printed for it.
fn the_printed_statements_lay_out_a_database_for_a_role_that_may_nothing_else(server: &PostgresServer) {
    let text = succeeds(&mut on(
        &server.url(),
        &["doctor", "--print-sql", "--role", "app", "--database", &server.url()],
    ));
    server.sql("CREATE ROLE app LOGIN");
    server.sql(&format!("BEGIN; {text}; COMMIT"));
    // Repeated, it grants the rights again.
    server.sql("REVOKE ALL ON leasehold.entry FROM app");
    server.sql(&text);
    let address = format!("postgres://app@{}/postgres", server.addr());
    let work = |args: &[&str]| output(&mut on(&address, args));
    let (code, out, err) = work(&["run", "job", "--", "echo", "worked"]);
    assert!(code == 0 && out.contains("worked"), "{code} {out} {err}");
    let (code, out, err) = work(&["doctor", "--for=1ms"]);
    assert!(code == 0 && out.contains("for writes to this database"), "{code} {out}{err}");
    assert!(!out.contains("unread-topic"), "{out}");
    server.sql("SET ROLE app; SELECT leasehold.append('odrers', 'ann', '1')");
    let (code, out, err) = work(&["doctor", "--for=1ms"]);
    assert!(code == 0 && out.contains("unread-topic: The topic odrers has"), "{code} {out}{err}");
    server
        .try_sql("SET ROLE app; DROP TABLE leasehold.entry")
        .expect_err("a role may use the table, and do nothing else to it");
    // It is the layout that `--migrate` makes: done already, so that this role can do it, too.
    let (code, out, err) = work(&["doctor", "--migrate"]);
    assert!(code == 0 && out.contains("layout version"), "{out}{err}");
}

/// The consumers' program has installed the marks, while its leases were in another store.
fn a_migration_keeps_offsets_and_adds_their_table(server: &PostgresServer) {
    let url = format!("{}?schema=feeds", server.url());
    let marks = marks_sql(&"feeds".try_into().unwrap());
    let printed = succeeds(&mut on(&url, &["doctor", "--print-sql"]));
    let migrate = || drop(succeeds(&mut on(&url, &["doctor", "--migrate"])));
    for lay_out in [&migrate as &dyn Fn(), &|| drop(server.sql(&printed))] {
        server.sql(&format!("DROP SCHEMA IF EXISTS feeds CASCADE; CREATE SCHEMA feeds; {marks}"));
        server.sql("INSERT INTO feeds.progress VALUES ('ledger', 'events', '7')");
        lay_out();
        assert_eq!(succeeds(&mut on(&url, &["run", "job", "--", "echo", "worked"])), "worked\n");
        assert_eq!(server.sql("SELECT position FROM feeds.progress"), "7");

        // This is the schema of an earlier release.
        server.sql("DROP TABLE feeds.progress");
        lay_out();
        assert_eq!(server.sql("SELECT count(*) FROM feeds.progress"), "0");
    }
}
