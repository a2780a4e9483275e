//! The program on a PostgreSQL server.

use crate::{anywhere, launch::output};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use std::process::Command;
use tokio::runtime::Runtime;

/// A server, and what keeps it.
struct Host {
    server: PostgresServer,
    _runtime: Runtime,
}

impl Host {
    fn new(postgres: Postgres) -> Self {
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(postgres.start()).unwrap();
        Self { server, _runtime: runtime }
    }

    /// With the layout made, as an operator does it first.
    fn ready(postgres: Postgres) -> Self {
        let host = Self::new(postgres);
        let (code, out, err) = output(&mut host.run(&["doctor", "--migrate"]));
        assert_eq!(code, 0, "{out}{err}");
        host
    }

    fn run(&self, args: &[&str]) -> Command {
        anywhere::on(&self.server.url(), args)
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_killed_wrapper_is_followed_at_once_by_one_that_knows_of_the_crash() {
    let host = Host::ready(Postgres::new());
    anywhere::a_killed_wrapper_is_followed_at_once_by_one_that_knows_of_the_crash(&host.server.url());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn run_status_release_and_fence_check_work_as_on_any_store() {
    let host = Host::ready(Postgres::new());
    anywhere::run_status_release_and_fence_check_work_as_on_any_store(&host.server.url());
}

/// The first start on a database where nobody has made the layout: what to do is said, and doing it twice is no harm.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_database_without_the_layout_is_refused_with_what_to_do() {
    let host = Host::new(Postgres::new());
    let (code, out, err) = output(&mut host.run(&["run", "job", "--", "echo", "worked"]));
    assert_eq!((code, &*out), (69, ""), "{err}");
    assert!(err.contains("doctor --migrate"), "{err}");
    for _ in 0..2 {
        let (code, out, err) = output(&mut host.run(&["doctor", "--migrate"]));
        assert_eq!(code, 0, "{out}{err}");
    }
    let (code, out, err) = output(&mut host.run(&["run", "job", "--", "echo", "worked"]));
    assert!(code == 0 && out.contains("worked"), "{code} {out} {err}");
}

/// An init container of each pod does it.
#[test]
#[ignore = "needs PostgreSQL"]
fn any_number_of_hosts_may_lay_out_a_database_at_once() {
    let host = Host::new(Postgres::new());
    // A snapshot from before the others had finished must not be looked at.
    host.server.sql("ALTER DATABASE postgres SET default_transaction_isolation = 'serializable'");
    for _ in 0..2 {
        let all: Vec<_> = (0..6)
            .map(|_| {
                let mut migrate = host.run(&["doctor", "--migrate"]);
                std::thread::spawn(move || output(&mut migrate))
            })
            .collect();
        for (code, out, err) in all.into_iter().map(|one| one.join().unwrap()) {
            assert_eq!(code, 0, "{out}{err}");
        }
    }
}

/// What an administrator runs by hand does as much as `--migrate`, and a role needs no more than what is printed for it.
#[test]
#[ignore = "needs PostgreSQL"]
fn the_printed_statements_lay_out_a_database_for_a_role_that_may_nothing_else() {
    let host = Host::new(Postgres::new());
    let (code, text, err) = output(&mut host.run(&["doctor", "--print-sql", "--role", "app"]));
    assert_eq!(code, 0, "{err}");
    host.server.sql("CREATE ROLE app LOGIN");
    host.server.sql(&format!("BEGIN; {text}; COMMIT"));
    let address = format!("postgres://app@{}/postgres", host.server.addr());
    let work = |args: &[&str]| output(host.run(args).env("LEASEHOLD_STORE", &address));
    let (code, out, err) = work(&["run", "job", "--", "echo", "worked"]);
    assert!(code == 0 && out.contains("worked"), "{code} {out} {err}");
    let (code, out, err) = work(&["doctor"]);
    assert!(code == 0 && out.contains("for writes to this database"), "{code} {out}{err}");
    host.server
        .try_sql("SET ROLE app; DROP TABLE leasehold.entry")
        .expect_err("a role may use the table, and do nothing else to it");
    // It is the layout that `--migrate` makes: done already, so that this role can do it, too.
    let (code, out, err) = work(&["doctor", "--migrate"]);
    assert!(code == 0 && out.contains("layout version"), "{out}{err}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_password_is_in_no_argument_and_in_no_output() {
    let host = Host::ready(Postgres::new().password("canary"));
    anywhere::a_password_is_in_no_argument_and_in_no_output(&host.server.url(), || {
        host.server.sql("ALTER ROLE postgres PASSWORD 'other'");
    });
}
