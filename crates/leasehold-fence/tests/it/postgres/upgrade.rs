//! Schemas and programs of earlier releases.

use crate::postgres::{
    fenced::{fence, invoices},
    support::{ADAPTERS, Adapter, client, server, url_of, with_roles},
};
use leasehold_fence::{
    FencedError,
    postgres::{Identifier, grants_sql, install_marks, marks_sql},
};
use leasehold_testkit::postgres::PostgresServer;
use std::future::ready;
use tokio_postgres::types::Type;

const UPGRADED: &str = "SELECT to_regproc('leasehold.lock_mark') IS NOT NULL";

pub(crate) fn stored(release: &str) -> String {
    let path = format!("{}/../leasehold-cli/tests/stored/{release}/postgres.sql", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap()
}

async fn assert_fenced(server: &PostgresServer, number: u64) {
    for adapter in ADAPTERS {
        let url = url_of(server, "app");
        adapter.write(&url, &invoices(), fence(number), ready(())).await.unwrap();
        let late = adapter.write(&url, &invoices(), fence(number - 1), ready(())).await;
        assert!(matches!(late, Err(FencedError::Stale(_))), "{late:?}");
    }
}

/// What a program of release 0.1.3 sends at its start, and for a write.
async fn assert_old_programs_work(server: &PostgresServer, number: i64) {
    let (app, released) = (client(&url_of(server, "app")).await, stored("f1cb9cc"));
    let bodies: Vec<_> = released
        .split("$_$")
        .flat_map(|part| part.split("$$"))
        .filter(|part| part.starts_with("\nDECLARE"))
        .collect();
    let found =
        "SELECT count(*) FROM pg_proc WHERE pronamespace = 'leasehold'::regnamespace AND prosrc = ANY ($1)";
    assert_eq!(app.query_one(found, &[&bodies]).await.unwrap().get::<_, i64>(0), 3);
    let (mark, write) = (invoices(), "SELECT leasehold.fenced($1, $2, $3)");
    for (number, code) in [(number, None), (number - 1, Some("LH001"))] {
        let names = (mark.resource.as_str(), mark.lease.as_str());
        let answer = app
            .query_typed(write, &[(&names.0, Type::TEXT), (&names.1, Type::TEXT), (&number, Type::INT8)])
            .await;
        assert_eq!(answer.as_ref().err().map(|error| error.code().unwrap().code()), code);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn old_and_new_programs_work_with_old_and_new_functions_and_need_no_new_grants() {
    let (server, schema) = (server().await, Identifier::new("leasehold").unwrap());
    assert_old_programs_work(with_roles(&server), 7).await;
    for (release, by_printed_sql) in [("393a635", false), ("f1cb9cc", false), ("f1cb9cc", true)] {
        with_roles(&server).sql(&format!(
            "DROP SCHEMA leasehold CASCADE; GRANT CREATE ON DATABASE postgres TO keeper; SET ROLE keeper; {}; {};
             RESET ROLE; REVOKE CREATE ON DATABASE postgres FROM keeper",
            stored(release),
            grants_sql(&schema, "app")
        ));
        assert_fenced(&server, 7).await;
        if release == "f1cb9cc" {
            install_marks(&mut client(&url_of(&server, "app")).await, &schema).await.unwrap();
            #[cfg(feature = "sqlx")]
            super::support::database(&url_of(&server, "app")).install().await.unwrap();
        }
        assert_eq!(server.sql(UPGRADED), "f");
        if by_printed_sql {
            server.sql(&format!("SET ROLE keeper; {}", marks_sql(&schema)));
        } else {
            install_marks(&mut client(&url_of(&server, "keeper")).await, &schema).await.unwrap();
        }
        assert_eq!(server.sql(UPGRADED), "t");
        assert_old_programs_work(&server, 7).await;
        assert_fenced(&server, 8).await;
    }
}

/// I1. The functions of release 0.1.4 have the same bodies, and lack only the setting.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_mark_or_floor_that_row_security_hides_is_an_error_once_the_functions_are_replaced() {
    let (server, schema) = (server().await, Identifier::new("leasehold").unwrap());
    let released = marks_sql(&schema).replace(" SET row_security = off", "");
    with_roles(&server).sql(&format!("SET ROLE keeper; {released}"));
    assert_fenced(&server, 7).await;
    assert_eq!(server.sql("SELECT leasehold.retire_marks('it', 1, 7)"), "1");
    install_marks(&mut client(&url_of(&server, "app")).await, &schema).await.unwrap();
    install_marks(&mut client(&url_of(&server, "keeper")).await, &schema).await.unwrap();
    server.sql(
        "ALTER TABLE leasehold.mark ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
         CREATE POLICY named ON leasehold.mark USING (resource !~ 'floor')",
    );
    for adapter in ADAPTERS {
        let late = adapter.write(&url_of(&server, "app"), &invoices(), fence(6), ready(())).await;
        assert!(late.unwrap_err().to_string().contains("row-level security"));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_the_owner_adds_the_table_of_offsets_and_no_other_role_misses_it() {
    const HAS_TABLE: &str = "SELECT to_regclass('leasehold.progress') IS NOT NULL";
    const RIGHTS: &str = "SELECT string_agg(privilege_type, ' ' ORDER BY privilege_type)
        FROM information_schema.table_privileges WHERE table_name = 'progress' AND grantee = 'app'";
    let server = server().await;
    let schema = Identifier::new("leasehold").unwrap();
    let grant = format!("SET ROLE keeper; {}", grants_sql(&schema, "app"));
    for adapter in ADAPTERS {
        let install = async |role| match adapter {
            Adapter::Tokio => {
                install_marks(&mut client(&url_of(&server, role)).await, &schema).await.unwrap();
            }
            #[cfg(feature = "sqlx")]
            Adapter::Sqlx => super::support::database(&url_of(&server, role)).install().await.unwrap(),
        };
        // The first has today's functions, and the second does not.
        for release in ["b141436", "f1cb9cc"] {
            with_roles(&server).sql(&format!(
                "DROP SCHEMA leasehold CASCADE; GRANT CREATE ON DATABASE postgres TO keeper; SET ROLE keeper; {};
                 RESET ROLE; REVOKE CREATE ON DATABASE postgres FROM keeper; {grant}",
                stored(release)
            ));
            install("app").await;
            assert_eq!(server.sql(HAS_TABLE), "f");
            install("keeper").await;
            assert_eq!(server.sql(HAS_TABLE), "t");
            server.sql(&grant);
            assert_eq!(server.sql(RIGHTS), "INSERT SELECT UPDATE");
            server.sql("INSERT INTO leasehold.progress VALUES ('ledger', 'events', '7')");
            install("app").await;
            install("keeper").await;
            assert_eq!(server.sql("SELECT position FROM leasehold.progress"), "7");
        }

        // A program with more rights has come first, and owns the table. The owner's scripts must still work.
        with_roles(&server)
            .sql("DROP TABLE leasehold.progress; ALTER ROLE other SET default_transaction_read_only = on");
        server.sql("GRANT CREATE ON SCHEMA leasehold TO other");
        install("other").await;
        assert_eq!(server.sql(HAS_TABLE), "f", "a session that cannot write does without it");
        install("postgres").await;
        install("keeper").await;
        server.sql(&format!("{grant}; {}", marks_sql(&schema)));
    }
}
