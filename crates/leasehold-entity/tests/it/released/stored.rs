//! The databases of the releases open whole, each with the leases that it kept too.

use super::{
    Replica, WITH_BULK_SENDS, WITH_FILTERS, WITH_HISTORIES, WITH_KEPT_FIELDS, WITH_MESSAGES, WITH_REVISION_3,
    WITHOUT_MESSAGES, fixture,
    stored_change::assert_bulk_sends_go_on,
    stored_fields::assert_kept_fields_are_read_and_written_alike,
    stored_history::assert_journals_go_on,
    stored_mail::{assert_another_store_is_refused, assert_mail_goes_on, pass_for_the_original},
    url_of,
};
use crate::cluster::{Cluster, Database};
use leasehold_entity::Storage;
use leasehold_testkit::steps::eventually;

const OWNERS: &str =
    "SELECT fence FROM @owner WHERE lease IN ('carts/shard/0', 'carts/shard/1', 'consumer') ORDER BY lease";

/// `write.sh` has the orders that made the rows.
async fn assert_whole(cluster: &Cluster, url: &str) {
    let tokens = || cluster.sql(OWNERS).lines().map(|token| token.parse().unwrap()).collect::<Vec<u64>>();
    let before = tokens();
    assert_eq!(before.len(), 3);
    let mut replica = Replica::of_this_version("new", url).await;
    for (order, answer) in [
        ("items ada", "tea \"mïlk\"\\"),
        ("items {ö}'%", "salt"),
        ("items eve", "rice"),
        // Its receipt answers.
        ("add ada tea order-1", "1"),
        ("add ada sugar order-2", "3"),
        ("add eve beans", "2"),
        ("count", "3"),
        ("count", "4"),
    ] {
        assert_eq!(replica.ask(order).await, answer, "{order}");
    }
    eventually("the due alarm has run", async || replica.ask("items due").await == "reminded").await;
    replica.stop().await;
    assert_eq!(cluster.sql("SELECT key FROM @alarm WHERE kind = 'cart'"), "later");
    assert_eq!(cluster.stored("ada"), ["tea", "\"mïlk\"\\", "sugar"]);
    let after = tokens();
    assert!(
        after.len() == 3 && after.iter().zip(&before).all(|(now, then)| now > then),
        "{before:?} {after:?}"
    );
}

/// Also returns its address.
pub(super) fn sqlite_of(release: &str) -> (Cluster, String) {
    let cluster = Cluster::sqlite();
    let Database::Sqlite(dir) = &cluster.database else { unreachable!() };
    let db = rusqlite::Connection::open(dir.path().join("app.db")).unwrap();
    db.pragma_update(None, "journal_mode", "WAL").unwrap();
    db.execute_batch(&fixture(release, "sqlite.sql")).unwrap();
    let url = format!("{}?busy_timeout=30s", cluster.url());
    (cluster, url)
}

#[tokio::test]
async fn a_sqlite_file_opens_whole() {
    let (cluster, url) = sqlite_of(WITHOUT_MESSAGES);
    assert_whole(&cluster, &url).await;
}

#[tokio::test]
async fn a_sqlite_file_with_messages_opens_whole_as_it_is_and_after_an_installation() {
    for (release, is_installed) in [(WITH_MESSAGES, false), (WITH_MESSAGES, true), (WITH_HISTORIES, false)] {
        let (cluster, url) = sqlite_of(release);
        pass_for_the_original(&cluster);
        if is_installed {
            Storage::install(&url).await.unwrap();
        } else {
            assert_another_store_is_refused(&cluster, &url).await;
        }
        assert_mail_goes_on(&cluster, &url, release).await;
        assert_whole(&cluster, &url).await;
    }
}

#[tokio::test]
async fn a_sqlite_file_with_histories_opens_whole() {
    let (cluster, url) = sqlite_of(WITH_HISTORIES);
    pass_for_the_original(&cluster);
    Storage::install(&url).await.unwrap();
    Box::pin(assert_journals_go_on(&cluster, &url, WITH_HISTORIES)).await;
}

/// Calls `check` after each way to install, and for the last release also for the schemas as it has left them. It gets the address of a
/// role that owns nothing, and has only the grants of the release.
async fn with_each_installation(release: &str, check: impl AsyncFn(&Cluster, &str)) {
    let cluster = Cluster::postgres().await;
    let server = cluster.server();
    server
        .sql("CREATE ROLE keeper LOGIN; CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO keeper");
    // A dump can be longer than an argument of `psql` may be.
    let dump = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&dump, format!("SET ROLE keeper; {}", fixture(release, "postgres.sql"))).unwrap();
    let restore = || {
        server.sql("DROP SCHEMA IF EXISTS leasehold, leasehold_entity CASCADE");
        server.sql(&format!("\\i '{}'", dump.path().display()));
    };
    let app = url_of(server, "app");

    if release == WITH_REVISION_3 {
        restore();
        // A program that calls this at each start goes on working without the right to change the schema.
        Storage::install(&app).await.unwrap();
        check(&cluster, &app).await;
    }

    restore();
    Storage::install(&url_of(server, "keeper")).await.unwrap();
    check(&cluster, &app).await;

    restore();
    server.sql(&format!("SET ROLE keeper; {}", Storage::postgres_sql("leasehold").unwrap()));
    check(&cluster, &app).await;
}

#[tokio::test]
async fn postgres_schemas_open_whole_after_an_installation() {
    with_each_installation(WITHOUT_MESSAGES, assert_whole).await;
}

#[tokio::test]
async fn postgres_schemas_with_messages_open_whole_after_an_installation() {
    with_each_installation(WITH_MESSAGES, async |cluster, url| {
        pass_for_the_original(cluster);
        assert_another_store_is_refused(cluster, url).await;
        assert_mail_goes_on(cluster, url, WITH_MESSAGES).await;
        assert_whole(cluster, url).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_schemas_with_histories_open_whole_after_an_installation() {
    with_each_installation(WITH_HISTORIES, async |cluster, url| {
        pass_for_the_original(cluster);
        Box::pin(assert_journals_go_on(cluster, url, WITH_HISTORIES)).await;
        assert_mail_goes_on(cluster, url, WITH_HISTORIES).await;
        assert_whole(cluster, url).await;
    })
    .await;
}

async fn assert_revision_2_is_whole(cluster: &Cluster, url: &str, release: &str) {
    pass_for_the_original(cluster);
    Box::pin(assert_journals_go_on(cluster, url, release)).await;
    assert_bulk_sends_go_on(cluster, url).await;
    assert_mail_goes_on(cluster, url, release).await;
    assert_whole(cluster, url).await;
}

#[tokio::test]
async fn a_sqlite_file_of_revision_2_opens_whole() {
    let (cluster, url) = sqlite_of(WITH_BULK_SENDS);
    // A replica migrates the file as it starts, and the command line refuses it until then.
    Storage::connect(&url).await.unwrap();
    assert_revision_2_is_whole(&cluster, &url, WITH_BULK_SENDS).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_schemas_of_revision_2_open_whole_after_an_installation() {
    with_each_installation(WITH_BULK_SENDS, async |cluster, url| {
        assert_revision_2_is_whole(cluster, url, WITH_BULK_SENDS).await;
    })
    .await;
}

async fn assert_whole_with_kept_fields(cluster: &Cluster, url: &str, release: &str) {
    Box::pin(assert_revision_2_is_whole(cluster, url, release)).await;
    assert_kept_fields_are_read_and_written_alike(cluster, url).await;
}

#[tokio::test]
async fn a_sqlite_file_with_kept_fields_opens_whole() {
    for release in [WITH_KEPT_FIELDS, WITH_FILTERS, WITH_REVISION_3] {
        let (cluster, url) = sqlite_of(release);
        if release != WITH_REVISION_3 {
            Storage::connect(&url).await.unwrap();
        }
        assert_whole_with_kept_fields(&cluster, &url, release).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_schemas_with_kept_fields_open_whole() {
    for release in [WITH_KEPT_FIELDS, WITH_FILTERS, WITH_REVISION_3] {
        with_each_installation(release, async |cluster, url| {
            assert_whole_with_kept_fields(cluster, url, release).await;
        })
        .await;
    }
}
