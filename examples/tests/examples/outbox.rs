//! The example `outbox` delivers each committed row once, in whatever order its producers commit.

use super::{STORE, interrupt, start};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    process::Process,
    steps::PATIENCE,
};
use tempfile::{TempDir, tempdir};

const DELIVERED: &str = "SELECT string_agg(body, ' ' ORDER BY id) FROM outbox_example.delivery";

fn add(body: &str) -> String {
    format!("INSERT INTO outbox_example.outbox (shard, body) VALUES (0, '{body}')")
}

async fn join(server: &PostgresServer, dir: &TempDir) -> Process {
    let mut replica = start("outbox", &[&server.url(), STORE], dir);
    replica.line("joined", PATIENCE).await;
    server.until("SELECT count(*) FROM leasehold.progress WHERE position <> '?'", "2").await;
    replica
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_late_commit_is_delivered_and_a_rollback_holds_nothing_up() {
    let server = Postgres::new().start().await.unwrap();
    let dir = tempdir().unwrap();
    let first = join(&server, &dir).await;
    let mut late = server.session();
    late.sql(&format!("BEGIN; {}", add("late"))).await;
    let mut undone = server.session();
    undone.sql(&format!("BEGIN; {}", add("undone"))).await;
    server.session().sql(&add("early")).await;
    server.until(DELIVERED, "early").await;

    interrupt(first).await;
    let _second = join(&server, &dir).await;
    undone.sql("ROLLBACK").await;
    late.sql("COMMIT").await;
    server.until(DELIVERED, "early late").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_rows_of_concurrent_producers_come_once_and_in_the_order_of_each() {
    let server = Postgres::new().start().await.unwrap();
    let dir = tempdir().unwrap();
    let first = join(&server, &dir).await;
    // Each stays in its transactions for other times, and rolls every fifth back.
    let produce = async |producer: u32| {
        let mut session = server.session();
        for n in 0..50 {
            let seconds = f64::from(n * (producer + 2) % 7) / 100.0;
            let end = if n % 5 == 0 { "ROLLBACK" } else { "COMMIT" };
            let insert = add(&format!("{producer}-{n:02}"));
            session.sql(&format!("BEGIN; {insert}; SELECT pg_sleep({seconds}); {end}")).await;
        }
    };
    let deploy = async {
        let second = join(&server, &dir).await;
        server.until("SELECT count(*) > 0 FROM outbox_example.delivery", "t").await;
        interrupt(first).await;
        second
    };
    let (_second, ..) = tokio::join!(deploy, produce(0), produce(1), produce(2), produce(3));

    server.until("SELECT position FROM leasehold.progress WHERE source = 'outbox:0'", "160").await;
    let delivered = server.sql(DELIVERED);
    for producer in 0..4 {
        let prefix = format!("{producer}-");
        let own = Vec::from_iter(delivered.split(' ').filter(|body| body.starts_with(&prefix)));
        assert_eq!(
            own,
            Vec::from_iter((0..50).filter(|n| n % 5 != 0).map(|n| format!("{prefix}{n:02}"))),
            "I36"
        );
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deleted_rows_are_a_gap_only_if_they_were_unread() {
    let server = Postgres::new().start().await.unwrap();
    let dir = tempdir().unwrap();
    let _replica = join(&server, &dir).await;
    let mut session = server.session();
    session.sql(&add("a")).await;
    server.until(DELIVERED, "a").await;

    let rows = ["b", "c", "d", "e"].map(add).join("; ");
    let delete = "DELETE FROM outbox_example.outbox WHERE body IN ('a', 'c', 'e')";
    session.sql(&format!("BEGIN; {rows}; SELECT outbox_example.number_rows(0); {delete}; COMMIT")).await;
    for (skip_to, delivered) in [("3", "a b"), ("5", "a b d")] {
        server.until("SELECT skip_to FROM leasehold.progress WHERE source = 'outbox:0'", skip_to).await;
        assert_eq!(session.sql(DELIVERED).await, delivered, "I36");
        session.sql("UPDATE leasehold.progress SET position = skip_to WHERE source = 'outbox:0'").await;
    }
    session.sql(&add("f")).await;
    server.until(DELIVERED, "a b d f").await;
}
