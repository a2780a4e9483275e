//! The guide's scheduled jobs, as they are printed, on PostgreSQL and beside a writer.

use leasehold::schedule::Slot;
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use sqlx::PgPool;

recipe!("billing");
recipe!("import");

/// Creates a job's tables, with row 1 in `source`. An insert into `target` ends by waiting for advisory lock 1.
async fn start(source: &str, target: &str) -> (PostgresServer, PgPool) {
    let server = Postgres::new().start().await.unwrap();
    server.sql(&format!(
        "CREATE TABLE {source} (id int, cents int, is_imported bool DEFAULT false);
         CREATE TABLE {target} (LIKE {source});
         INSERT INTO {source} VALUES (1);
         CREATE FUNCTION halt() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
         CREATE TRIGGER halt AFTER INSERT ON {target} EXECUTE FUNCTION halt()"
    ));
    let pool = PgPool::connect(&server.url()).await.unwrap();
    Database::new(pool.clone()).install().await.unwrap();
    (server, pool)
}

/// Writes row 2 before `job` begins and row 3 after it has read, and commits both before it goes on.
async fn beside_a_writer<T>(server: &PostgresServer, source: &str, job: impl Future<Output = T>) -> T {
    let mut writer = server.session();
    writer.sql(&format!("BEGIN; SELECT pg_advisory_xact_lock(1); INSERT INTO {source} VALUES (2)")).await;
    let commit = async {
        server.until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", "1").await;
        writer.sql(&format!("INSERT INTO {source} VALUES (3); COMMIT")).await;
    };
    tokio::join!(job, commit).0
}

fn ids(server: &PostgresServer, table: &str) -> String {
    server.sql(&format!("SELECT array_agg(id ORDER BY id) FROM {table}"))
}

fn night(number: i64) -> SlotId {
    SlotId { schedule: "billing".try_into().unwrap(), slot: Slot::from_unix(number * 86_400) }
}

#[tokio::test]
async fn rows_that_arrive_during_the_billing_are_billed_in_the_next_night() {
    let (server, pool) = start("due", "invoice").await;
    let db = Database::new(pool);
    assert!(beside_a_writer(&server, "due", Box::pin(bill(db.clone(), night(1)))).await.unwrap().is_new());
    assert!(!bill(db.clone(), night(1)).await.unwrap().is_new());
    assert_eq!(ids(&server, "invoice"), "{1}");
    assert!(bill(db, night(2)).await.unwrap().is_new());
    assert_eq!(ids(&server, "invoice"), "{1,2,3}");
}

#[tokio::test]
async fn the_billing_goes_on_after_its_connections_were_cut() {
    let (server, pool) = start("due", "invoice").await;
    let node = Node::connect("memory:").await.unwrap();
    let schedule = bill_nightly(&node, pool).await.unwrap();
    assert!(server.terminate_clients() > 0);
    let _ = schedule.run_now().await.unwrap();
    server.until("SELECT count(*) FROM invoice", "1").await;
}

#[tokio::test]
async fn rows_that_are_committed_during_an_import_are_imported_once() {
    let (server, pool) = start("sale", "revenue").await;
    beside_a_writer(&server, "sale", import(&pool)).await.unwrap();
    for _ in 0..2 {
        import(&pool).await.unwrap();
        assert_eq!(ids(&server, "revenue"), "{1,2,3}");
    }
}
