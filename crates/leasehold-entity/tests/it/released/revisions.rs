//! An installation on PostgreSQL replaces the functions of an earlier revision, and never those of a later one.

use super::{WITH_HISTORIES, fixture, url_of};
use crate::cluster::Cluster;
use leasehold_entity::{Storage, extension::admin::Admin};

fn functions(cluster: &Cluster) -> String {
    cluster.sql(
        "SELECT md5(string_agg(pg_get_functiondef(oid), '' ORDER BY oid::regprocedure::text))
        FROM pg_proc WHERE pronamespace = 'leasehold_entity'::regnamespace",
    )
}

async fn is_reported_as_old(cluster: &Cluster) -> bool {
    let admin = Admin::open(&cluster.url(), false).await.unwrap();
    admin.diagnose().await.unwrap().iter().any(|finding| finding.code == "old-tables")
}

/// Puts the functions of 0.1.6 in place of those with their signatures, and leaves all others. So does its installation if it misses a
/// table, and a restore of its dump that does not drop the schema.
fn bring_back_functions(cluster: &Cluster) {
    let dump = fixture(WITH_HISTORIES, "postgres.sql");
    let mut replacements = String::new();
    for rest in dump.split("CREATE FUNCTION leasehold_entity.").skip(1) {
        let (function, _) = rest.split_once("$;\n").unwrap();
        replacements += &format!("CREATE OR REPLACE FUNCTION leasehold_entity.{function}$;\n");
    }
    cluster.server().sql(&replacements);
}

#[tokio::test]
async fn the_functions_of_an_earlier_release_are_replaced_also_when_they_have_come_back() {
    let cluster = Cluster::postgres().await;
    Storage::install(&cluster.url()).await.unwrap();
    let latest = functions(&cluster);
    let assert_upgrade = async || {
        assert!(is_reported_as_old(&cluster).await);
        Storage::install(&cluster.url()).await.unwrap();
        assert_eq!(functions(&cluster), latest);
        assert!(!is_reported_as_old(&cluster).await);
    };

    cluster.sql("CREATE ROLE app; DROP SCHEMA leasehold_entity CASCADE");
    cluster.server().sql(&fixture(WITH_HISTORIES, "postgres.sql"));
    assert_upgrade().await;

    bring_back_functions(&cluster);
    assert_upgrade().await;
}

#[tokio::test]
async fn the_functions_of_a_later_revision_stay_even_if_a_table_is_missing() {
    let cluster = Cluster::postgres().await;
    let sql = Storage::postgres_sql("leasehold").unwrap();
    cluster.server().sql(&sql.replace("revision CONSTANT int := ", "revision CONSTANT int := 9"));
    let later = functions(&cluster);
    Admin::open(&cluster.url(), true).await.unwrap().need_upgraded_tables().await.unwrap();
    assert_eq!(functions(&cluster), later);

    cluster.sql("DROP TABLE @task_run");
    Storage::install(&cluster.url()).await.unwrap();
    assert_eq!(functions(&cluster), later);
}

#[tokio::test]
async fn a_rare_statement_needs_neither_its_function_nor_the_right_to_call_it() {
    let cluster = Cluster::postgres().await;
    Storage::install(&cluster.url()).await.unwrap();
    cluster.sql(
        "INSERT INTO @state VALUES ('k', 'ada', 1, '0'); CREATE ROLE reader LOGIN;
        GRANT USAGE ON SCHEMA leasehold_entity TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA leasehold_entity TO reader",
    );
    let admin = Admin::open(&url_of(cluster.server(), "reader"), false).await.unwrap();
    for loss in ["REVOKE EXECUTE ON FUNCTION @run_statement FROM PUBLIC", "DROP FUNCTION @run_statement"] {
        cluster.sql(loss);
        assert_eq!(admin.keys("k", "", "", 9).await.unwrap(), ["ada"], "{loss}");
    }
}

#[tokio::test]
async fn an_installation_brings_back_a_function_that_was_dropped() {
    let cluster = Cluster::postgres().await;
    Storage::install(&cluster.url()).await.unwrap();
    let latest = functions(&cluster);
    for function in ["sweep_history", "sweep_history_of", "run_statement"] {
        cluster.sql(&format!("DROP FUNCTION @{function}"));
        Storage::install(&cluster.url()).await.unwrap();
        assert_eq!(functions(&cluster), latest, "{function}");
    }
}

#[tokio::test]
async fn a_role_that_may_not_read_the_text_of_functions_installs_and_connects() {
    let cluster = Cluster::postgres().await;
    cluster.sql(
        "DROP SCHEMA IF EXISTS leasehold_entity CASCADE; CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app;
        REVOKE EXECUTE ON FUNCTION pg_get_functiondef(oid) FROM PUBLIC",
    );
    let url = url_of(cluster.server(), "app");
    Storage::install(&url).await.unwrap();
    Storage::install(&url).await.unwrap();
    Storage::connect(&url).await.unwrap();
}
