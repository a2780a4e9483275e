//! A program works with the tables of its own revision and of the one before. An installation on PostgreSQL replaces the functions of an
//! earlier revision, and never those of a later one.

use super::{
    WITH_FILTERS, WITH_HISTORIES, WITH_MESSAGES, WITH_REVISION_3, WITHOUT_MESSAGES, fixture,
    stored::sqlite_of, url_of,
};
use crate::cluster::{Cluster, MINUTE, SECOND, add};
use leasehold_entity::{
    Storage, StorageError,
    extension::admin::{Admin, Error},
};
use leasehold_service::{CallError, Reason};
use leasehold_testkit::steps::eventually;

const COMMAND: &str = "run `leasehold doctor --migrate --database URL` as the owner of the tables";

/// Replaces the schemas in one transaction, like the runbook's restore. The tokens of another store would outrank those of the cluster.
fn restore(cluster: &Cluster, release: &str) {
    run_file(
        cluster,
        &format!(
            "BEGIN; DROP SCHEMA IF EXISTS leasehold, leasehold_entity CASCADE; {}; UPDATE leasehold_entity.owner SET fence = 0; COMMIT",
            fixture(release, "postgres.sql")
        ),
    );
}

/// A dump can be longer than an argument of `psql` may be.
fn run_file(cluster: &Cluster, sql: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, sql).unwrap();
    cluster.server().sql(&format!("\\i '{}'", file.path().display()));
}

#[track_caller]
fn assert_names_command<T>(result: Result<T, Error>) {
    let error = result.err().unwrap();
    assert!(matches!(&error, Error::Unavailable(why) if why.contains(COMMAND)), "{error:?}");
}

/// The command line opens these as they are, and an installation makes them current.
async fn assert_revision_3_is_usable_but_not_current(url: &str) {
    let admin = Admin::open(url, false).await.unwrap();
    assert!(admin.keys("cart", "", "", 9).await.unwrap().contains(&"ada".to_owned()));
    admin.need_upgraded_tables().await.unwrap_err();
    Storage::install(url).await.unwrap();
    admin.need_upgraded_tables().await.unwrap();
}

#[tokio::test]
async fn a_sqlite_file_older_than_revision_3_is_refused_until_a_replica_has_opened_it() {
    for release in [WITHOUT_MESSAGES, WITH_MESSAGES, WITH_HISTORIES, WITH_FILTERS] {
        let (_cluster, url) = sqlite_of(release);
        assert_names_command(Admin::open(&url, false).await);
        Storage::connect(&url).await.unwrap();
        Admin::open(&url, false).await.unwrap().need_upgraded_tables().await.unwrap();
    }
    let (_cluster, url) = sqlite_of(WITH_REVISION_3);
    assert_revision_3_is_usable_but_not_current(&url).await;
}

#[tokio::test]
async fn postgres_tables_older_than_revision_3_are_refused_until_they_are_migrated() {
    let cluster = Cluster::postgres().await;
    cluster.sql("CREATE ROLE app LOGIN");
    let app = url_of(cluster.server(), "app");
    for release in [WITHOUT_MESSAGES, WITH_MESSAGES, WITH_HISTORIES, WITH_FILTERS] {
        restore(&cluster, release);
        // This role may not upgrade them.
        for opened in [Storage::connect(&app).await, Storage::install(&app).await] {
            assert!(matches!(&opened, Err(StorageError::Config(why)) if why.contains(COMMAND)), "{opened:?}");
        }
        assert_names_command(Admin::open(&app, false).await);
        Storage::connect(&format!("{}&migrate=true", url_of(cluster.server(), "postgres"))).await.unwrap();
        Admin::open(&app, false).await.unwrap().need_upgraded_tables().await.unwrap();
    }
    restore(&cluster, WITH_REVISION_3);
    assert_revision_3_is_usable_but_not_current(&cluster.url()).await;
}

#[tokio::test]
async fn a_running_replica_fails_clearly_on_restored_tables_that_are_too_old_and_works_on_those_of_revision_3()
 {
    let cluster = Cluster::postgres().await;
    cluster.sql("CREATE ROLE app");
    let replica = cluster.replica("a").await;
    let cart = replica.carts.key("new").timeout(2 * MINUTE);
    cluster.until("SELECT count(*) FROM @owner WHERE fence > 0", "2").await;
    let states = "SELECT key, state FROM @state WHERE kind = 'cart' AND key IN ('ada', 'new')";

    restore(&cluster, WITH_MESSAGES);
    let restored = cluster.sql(states);
    eventually("a call names the remedy", async || {
        let result = add(&cart.timeout(SECOND), "refused").await;
        assert!(result.is_err());
        matches!(result, Err(CallError::NotDelivered(Reason::Database(why))) if why.contains(COMMAND))
    })
    .await;
    assert_eq!(cluster.sql(states), restored);
    Storage::install(&cluster.url()).await.unwrap();
    assert_eq!(add(&cart, "tea").await, Ok(1));

    restore(&cluster, WITH_REVISION_3);
    assert_eq!(add(&cart, "milk").await, Ok(1));
    assert_eq!(cluster.stored("new"), ["milk"]);
}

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

/// Puts the functions of a release in place of those with their signatures, and leaves all others. So does a restore of its dump
/// that does not drop the schema.
fn bring_back_functions(cluster: &Cluster, release: &str) {
    let dump = fixture(release, "postgres.sql");
    let mut replacements = String::new();
    for rest in dump.split("CREATE FUNCTION leasehold_entity.").skip(1) {
        let (function, _) = rest.split_once("$;\n").unwrap();
        replacements += &format!("CREATE OR REPLACE FUNCTION leasehold_entity.{function}$;\n");
    }
    run_file(cluster, &replacements);
}

#[tokio::test]
async fn the_functions_of_an_earlier_release_are_replaced_also_when_they_have_come_back() {
    let cluster = Cluster::postgres().await;
    Storage::install(&cluster.url()).await.unwrap();
    let latest = functions(&cluster);
    cluster.sql("CREATE ROLE app");

    for release in [WITH_HISTORIES, WITH_FILTERS, WITH_REVISION_3] {
        for put_back in [restore, bring_back_functions] {
            put_back(&cluster, release);
            if release == WITH_REVISION_3 {
                assert!(is_reported_as_old(&cluster).await);
            } else {
                assert_names_command(Admin::open(&cluster.url(), false).await);
            }
            Storage::install(&cluster.url()).await.unwrap();
            assert_eq!(functions(&cluster), latest);
            assert!(!is_reported_as_old(&cluster).await);
        }
    }
}

#[tokio::test]
async fn the_functions_of_a_later_revision_stay() {
    let cluster = Cluster::postgres().await;
    let sql = Storage::postgres_sql("leasehold").unwrap();
    cluster.server().sql(&sql.replace("revision CONSTANT int := ", "revision CONSTANT int := 9"));
    let later = functions(&cluster);
    Admin::open(&cluster.url(), true).await.unwrap().need_upgraded_tables().await.unwrap();
    assert_eq!(functions(&cluster), later);
}

#[tokio::test]
#[ignore = "takes long"]
async fn an_installation_may_take_longer_than_other_requests() {
    let cluster = Cluster::postgres().await;
    let url = url_of(cluster.server(), "postgres").replace("response_timeout=30s", "response_timeout=3s");
    let mut other_installation = cluster.connect();
    other_installation
        .sql("BEGIN; SELECT pg_advisory_xact_lock(hashtextextended('leasehold entities', 0))")
        .await;
    let hold_up = async {
        let has_waited = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory' AND now() > query_start + '3.5 s'";
        cluster.until(has_waited, "1").await;
        other_installation.sql("COMMIT").await;
    };
    let (installed, ()) = tokio::join!(Storage::install(&url), hold_up);
    installed.unwrap();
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

    Admin::open(&url, false).await.unwrap().need_upgraded_tables().await.unwrap();

    restore(&cluster, WITH_REVISION_3);
    Storage::install(&url).await.unwrap();
    Admin::open(&url, false).await.unwrap().need_upgraded_tables().await.unwrap_err();
    for release in [WITH_HISTORIES, WITH_FILTERS] {
        restore(&cluster, release);
        let opened = Storage::connect(&url).await;
        assert!(matches!(&opened, Err(StorageError::Config(why)) if why.contains(COMMAND)), "{opened:?}");
    }

    // The owner of the tables is not locked out either.
    cluster.sql("DROP SCHEMA leasehold, leasehold_entity CASCADE");
    run_file(&cluster, &format!("SET ROLE app; {}", fixture(WITH_FILTERS, "postgres.sql")));
    Admin::open(&url, true).await.unwrap().need_upgraded_tables().await.unwrap();
    assert!(!is_reported_as_old(&cluster).await);
}
