//! What `doctor` finds after a database was moved, and what mends it.

use super::stage::has;
use crate::{
    launch::{Store, leasehold, on, output, succeeds},
    pages::Tools,
    postgres::migrated,
};
use leasehold_testkit::postgres::{Postgres, PostgresServer};

/// Moves the database with a dump into a new one, and returns the address of that.
fn restore(server: &PostgresServer, name: &str, dump: &str) -> String {
    server.sql(&format!("CREATE DATABASE {name}"));
    let url = format!("postgres://postgres@{}/{name}", server.addr());
    run(server, &format!("pg_dump \"$DATABASE\" {dump} | psql -Xq -v ON_ERROR_STOP=1 {url}"));
    url
}

fn run(server: &PostgresServer, script: &str) -> String {
    Tools::Postgres(server, "postgres").run(&Store::new(), script)
}

/// Returns the status and the output of `doctor`, which are alike for a store and for a database.
fn diagnose(url: &str) -> [(i32, String); 2] {
    let of_store = output(&mut on(url, &["doctor", "--for=1ms"]));
    let of_database = output(leasehold().args(["doctor", "--database", url]));
    [of_store, of_database].map(|(code, out, remarks)| (code, out + &remarks))
}

/// Runs `--migrate`, or else the statements that `--print-sql` prints.
fn mend(server: &PostgresServer, url: &str, is_by_hand: bool) {
    if !is_by_hand {
        succeeds(&mut on(url, &["doctor", "--migrate"]));
        return;
    }
    let files = Store::new();
    std::fs::write(files.path("mend.sql"), succeeds(&mut on(url, &["doctor", "--print-sql"]))).unwrap();
    let script = format!("psql -Xq -1 -v ON_ERROR_STOP=1 -f mend.sql {url} 2>&1");
    Tools::Postgres(server, "postgres").run(&files, &script);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn functions_that_a_restore_has_opened_are_reported_and_closed() {
    let server = migrated(Postgres::new());
    succeeds(leasehold().args(["doctor", "--migrate", "--database", &server.url()]));
    server.sql(
        "SELECT leasehold.subscribe('orders', 'totals', 1, 0); CREATE ROLE producer;
         CREATE FUNCTION leasehold.not_ours() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'",
    );
    for (code, report) in diagnose(&server.url()) {
        assert!(code == 0 && !report.contains("public-functions"), "{report}");
    }

    for (name, is_by_hand) in [("migrated", false), ("by_hand", true)] {
        let url = restore(&server, name, "--no-acl --no-owner");
        let read = format!(
            "psql -XAtq {url} -c \"GRANT USAGE ON SCHEMA leasehold TO producer; SET ROLE producer; \
             SELECT count(*) FROM leasehold.topic_read('orders', 0, 1, 0, NULL, 1)\" 2>&1 || true"
        );
        assert_eq!(run(&server, &read), "1\n");
        for (code, report) in diagnose(&url) {
            assert_eq!(code, 1, "{report}");
            has(&report, &["danger public-functions:", "fenced", "`leasehold doctor --migrate --store URL`"]);
        }

        mend(&server, &url, is_by_hand);
        has(&run(&server, &read), &["permission denied for function topic_read"]);
        for (code, report) in diagnose(&url) {
            assert!(code == 0 && !report.contains("public-functions"), "{name}: {report}");
        }
    }
}

/// Logical replication copies rows and no sequences, like this dump.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_sequence_that_is_behind_is_reported_and_set() {
    let server = migrated(Postgres::new());
    server.sql(
        "SELECT leasehold.subscribe('orders', 'totals', 1, 0);
         SELECT count(leasehold.append('orders', 'ann', to_json(n))) FROM generate_series(1, 3) n",
    );
    let check = |url: &str| output(&mut on(url, &["feed", "list", "--check"]));
    assert_eq!(check(&server.url()).0, 0);

    for (name, is_by_hand) in [("migrated", false), ("by_hand", true)] {
        let url = restore(&server, name, "| grep -v '^SELECT pg_catalog.setval'");
        for (code, report) in diagnose(&url) {
            assert_eq!(code, 1, "{report}");
            has(&report, &["danger topic-sequence:", "`leasehold doctor --migrate --store URL`"]);
        }
        let (code, _, remarks) = check(&url);
        assert!(code == 1 && remarks.contains("doctor --migrate"), "{code} {remarks}");

        mend(&server, &url, is_by_hand);
        assert_eq!(check(&url).0, 0);
        for (code, report) in diagnose(&url) {
            assert!(code == 0 && !report.contains("topic-sequence"), "{name}: {report}");
        }
        let order = format!(
            "psql -XAtq {url} -c \"SELECT FROM leasehold.append('orders', 'ann', '4')\" \
             -c \"SELECT string_agg(value, ' ' ORDER BY arrival) FROM leasehold.topic_pending\""
        );
        assert_eq!(run(&server, &order).trim(), "1 2 3 4");
    }
}
