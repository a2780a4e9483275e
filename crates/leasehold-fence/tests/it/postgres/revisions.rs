//! The revision of the functions: who replaces whose.

use crate::postgres::{
    fenced::{fence, invoices},
    support::{ADAPTERS, Adapter, client, server, url_of, with_roles},
    upgrade::restore,
};
use leasehold_fence::{
    FencedError,
    postgres::{Identifier, install_marks, marks_sql},
};
use leasehold_testkit::{postgres::PostgresServer, steps::within};
use std::{future::ready, process::Command};

const REVISION: &str = "SELECT leasehold.marks_revision()";
const WAIT_LIMIT: &str = "SELECT leasehold.wait_limit()";
/// Changes nothing but the body.
const CHANGE_WAIT_LIMIT: &str =
    "CREATE OR REPLACE FUNCTION leasehold.wait_limit() RETURNS interval LANGUAGE sql
    SET search_path = pg_catalog, pg_temp AS $$SELECT interval '7 s'$$";
/// Changes whenever a function is created or replaced.
const ROW_VERSIONS: &str = "SELECT string_agg(xmin::text, ' ' ORDER BY oid) FROM pg_proc WHERE pronamespace = 'leasehold'::regnamespace";
const WITHOUT_REVISIONS: &str = "402b3d5";

fn schema() -> Identifier {
    Identifier::new("leasehold").unwrap()
}

async fn install(adapter: Adapter, server: &PostgresServer, role: &str) -> Result<(), FencedError> {
    match adapter {
        Adapter::Tokio => install_marks(&mut client(&url_of(server, role)).await, &schema()).await,
        #[cfg(feature = "sqlx")]
        Adapter::Sqlx => super::support::database(&url_of(server, role)).install().await,
    }
}

async fn assert_starts_change_nothing(server: &PostgresServer, roles: &[&str]) {
    let before = server.sql(ROW_VERSIONS);
    for adapter in ADAPTERS {
        for role in roles {
            install(*adapter, server, role).await.unwrap();
        }
    }
    assert_eq!(server.sql(ROW_VERSIONS), before);
}

fn set_revision(server: &PostgresServer, revision: u32) {
    server.sql(&format!(
        "CREATE OR REPLACE FUNCTION leasehold.marks_revision() RETURNS integer LANGUAGE sql AS 'SELECT {revision} -- 1'"
    ));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn no_installer_undoes_the_correction_of_a_later_revision() {
    let server = server().await;
    with_roles(&server).sql(CHANGE_WAIT_LIMIT);
    set_revision(&server, 1000);

    assert_starts_change_nothing(&server, &["app", "keeper", "postgres"]).await;
    server.sql(&marks_sql(&schema()));
    assert_eq!((server.sql(WAIT_LIMIT), server.sql(REVISION)), ("00:00:07".into(), "1000".into()));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_owner_replaces_an_earlier_revision_and_what_has_changed_under_the_seal() {
    let server = server().await;
    let current = with_roles(&server).sql(REVISION);
    for adapter in ADAPTERS {
        // A release without revisions leaves the seal when it replaces a function.
        for is_earlier in [true, false] {
            server.sql(CHANGE_WAIT_LIMIT);
            if is_earlier {
                set_revision(&server, 0);
            }
            assert_starts_change_nothing(&server, &["app"]).await;

            install(*adapter, &server, "keeper").await.unwrap();
            assert_eq!((server.sql(WAIT_LIMIT), server.sql(REVISION)), ("00:00:30".into(), current.clone()));
            assert_starts_change_nothing(&server, &["app", "keeper"]).await;
        }
    }
}

/// A raise calls it seven times. If the server plans each call, that is nearly half of the cost.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_upgrade_lets_the_server_inline_the_wait_limit() {
    let server = server().await;
    let is_called = || server.sql(&format!("EXPLAIN VERBOSE {WAIT_LIMIT}")).contains("wait_limit");
    restore(&server, WITHOUT_REVISIONS);
    assert!(is_called());
    install(Adapter::Tokio, &server, "keeper").await.unwrap();
    assert!(!is_called());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_upgrade_waits_for_no_job_and_drops_the_copies_of_former_functions() {
    const COPIES: &str = "SELECT count(*) FROM pg_proc WHERE proname IN ('fenced_0_1_3', 'guard_0_1_3')";
    let server = server().await;
    for adapter in ADAPTERS {
        restore(&server, WITHOUT_REVISIONS);
        assert_eq!(server.sql(COPIES), "2");
        assert_starts_change_nothing(&server, &["app"]).await;
        server.sql("ALTER ROLE keeper SET default_transaction_read_only = on");
        assert_starts_change_nothing(&server, &["keeper"]).await;
        server.sql("ALTER ROLE keeper RESET default_transaction_read_only");

        let job = client(&url_of(&server, "app")).await;
        job.batch_execute("BEGIN; INSERT INTO leasehold.slot_mark VALUES ('running', now())").await.unwrap();
        within(install(*adapter, &server, "keeper")).await.unwrap();
        job.batch_execute("COMMIT").await.unwrap();

        assert_ne!(server.sql(REVISION), "0");
        assert_eq!(server.sql(COPIES), "0");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_owner_can_upgrade_after_an_administrator_has() {
    let server = server().await;
    // This release has fewer functions, and no table of offsets.
    restore(&server, "f1cb9cc");
    install(Adapter::Tokio, &server, "postgres").await.unwrap();
    server.sql(CHANGE_WAIT_LIMIT);

    install(Adapter::Tokio, &server, "keeper").await.unwrap();
    assert_eq!(server.sql(WAIT_LIMIT), "00:00:30");
    Adapter::Tokio.write(&url_of(&server, "app"), &invoices(), fence(7), ready(())).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_role_that_may_not_replace_unusable_functions_is_told_what_to_run() {
    let server = server().await;
    restore(&server, "f1cb9cc");
    for adapter in ADAPTERS {
        let error = install(*adapter, &server, "app").await.unwrap_err();
        assert!(error.to_string().contains("run `leasehold doctor --migrate` as the owner"), "{error}");
    }

    // A migration that changes nothing must not pass for an upgrade.
    restore(&server, WITHOUT_REVISIONS);
    let error = server.try_sql(&format!("SET ROLE app; {}", marks_sql(&schema()))).unwrap_err();
    assert!(error.contains("as the owner"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_restored_dump_is_up_to_date_and_a_renamed_schema_is_not() {
    let server = server().await;
    with_roles(&server);
    let dump = Command::new(server.flavour().bin().unwrap().join("pg_dump"))
        .args(["--schema=leasehold", "--no-comments", "--inserts", &server.url()])
        .output()
        .unwrap();
    let dump = String::from_utf8(dump.stdout).unwrap();
    let statements: Vec<_> = dump.lines().filter(|line| !line.starts_with('\\')).collect();
    server.sql(&format!("DROP SCHEMA leasehold CASCADE; {}", statements.join("\n")));
    assert_starts_change_nothing(&server, &["app", "keeper"]).await;

    server.sql("ALTER SCHEMA leasehold RENAME TO renamed");
    let renamed = Identifier::new("renamed").unwrap();
    install_marks(&mut client(&url_of(&server, "keeper")).await, &renamed).await.unwrap();
    server.sql("SELECT renamed.fenced('invoices', 'run', 7)");
}
