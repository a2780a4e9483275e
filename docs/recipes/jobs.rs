//! The guide's jobs, as they are printed, on PostgreSQL and beside a writer.

use super::interrupted::{Stage, deadpool, pool, under_each_fault};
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

const BILLING_TABLES: &str = "CREATE TABLE due (id int); CREATE TABLE invoice (id int)";

/// `bill` moves the rows of `due` to `invoice`, for a slot and through the server's address that it is given.
async fn assert_each_row_is_billed_once(
    stage: &Stage,
    bill: impl AsyncFn(&str, SlotId) -> Result<(), BoxError>,
) {
    stage.slow_down_commits("invoice").await;
    let mut number = 0;
    under_each_fault(&stage.proxy, async |trial| {
        number += 2;
        stage.sql("DELETE FROM invoice; INSERT INTO due VALUES (1)").await;
        let repeat = async {
            stage.sql("INSERT INTO due VALUES (2)").await;
            bill(&stage.direct(), night(number)).await
        };
        trial.run(bill(&stage.proxied(), night(number)), repeat).await.rival.unwrap();
        // If the repetition has billed both rows, the next night is quiet.
        bill(&stage.direct(), night(number + 1)).await.unwrap();
        assert_eq!(stage.column("invoice", "id").await, "{1,2}");
    })
    .await;
}

#[tokio::test]
async fn an_interrupted_billing_bills_each_row_once() {
    let stage = Stage::start(BILLING_TABLES).await;
    let (proxied, direct) = (pool(&stage.proxied()), pool(&stage.direct()));
    assert_each_row_is_billed_once(&stage, async |url, id| {
        let pool = if url == stage.direct() { &direct } else { &proxied };
        bill(Database::new(pool.clone()), id).await.map(drop)
    })
    .await;
}

#[tokio::test]
async fn an_interrupted_billing_on_tokio_postgres_bills_each_row_once() {
    let stage = Stage::start(BILLING_TABLES).await;
    let (proxied, direct) = (deadpool(&stage.proxied()), deadpool(&stage.direct()));
    assert_each_row_is_billed_once(&stage, async |url, id| {
        let mut connection = if url == stage.direct() { &direct } else { &proxied }.get().await?;
        let client = &mut **connection;
        recipe_block!("api-once-postgres");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn an_interrupted_billing_under_a_lock_bills_each_row_once() {
    let stage = Stage::start(BILLING_TABLES).await;
    let (proxied, direct) = (deadpool(&stage.proxied()), deadpool(&stage.direct()));
    assert_each_row_is_billed_once(&stage, async |url, _| {
        let mut client = if url == stage.direct() { &direct } else { &proxied }.get().await?;
        recipe_block!("exclusive");
        Ok(())
    })
    .await;
}

#[test]
fn the_documentation_of_the_lock_has_the_statement_that_is_tested() {
    let statement = recipe_text!("exclusive").lines().find(|line| line.starts_with("let sql")).unwrap();
    assert!(include_str!("../../crates/leasehold-postgres-locks/src/exclusive.rs").contains(statement));
}

#[tokio::test]
async fn an_interrupted_import_imports_each_row_once() {
    let tables = "CREATE TABLE sale (id int, cents int, is_imported bool DEFAULT false);
                  CREATE TABLE revenue (id int, cents int)";
    let stage = Stage::start(tables).await;
    stage.slow_down_commits("revenue").await;
    let (proxied, direct) = (pool(&stage.proxied()), pool(&stage.direct()));
    under_each_fault(&stage.proxy, async |trial| {
        stage.sql("DELETE FROM sale; DELETE FROM revenue; INSERT INTO sale VALUES (1)").await;
        let rival = async {
            stage.sql("INSERT INTO sale VALUES (2)").await;
            import(&direct).await
        };
        trial.run(import(&proxied), rival).await.rival.unwrap();
        import(&proxied).await.unwrap();
        assert_eq!(stage.column("revenue", "id").await, "{1,2}");
    })
    .await;
}
