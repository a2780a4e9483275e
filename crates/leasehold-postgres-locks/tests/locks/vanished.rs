//! A host loses power while it holds a lock.

use crate::support::{LOCKS, client};
use leasehold_postgres_locks::exclusive;
use leasehold_testkit::{
    lab::{self, Lab},
    process::{Process, is_role},
    steps::blocking_eventually,
};

const HOLDER: &str = "vanished::role_of_holder";

/// Runs the statement in its first line of input under a lock, and then keeps the lock.
#[tokio::test]
#[ignore = "a process that other tests start"]
async fn role_of_holder() {
    if !is_role(HOLDER) {
        return;
    }
    let statement = std::io::stdin().lines().next().unwrap().unwrap();
    let mut client = client("postgres://postgres@db/postgres").await;
    let held = exclusive(&mut client, "job", async |tx| {
        tx.batch_execute(&statement).await?;
        std::future::pending::<Result<(), tokio_postgres::Error>>().await
    });
    held.await.unwrap();
}

/// Removes the power when the holder's session is in `state` with `statement`, and waits until its lock is free.
fn the_lock_is_freed(lab: &Lab, statement: &str, state: &str) {
    let postgres = lab::Postgres::start(lab, &["db"]);
    let wait_for = |count: &str, expected: &str| {
        // The pause keeps the number of started programs low.
        let sql = format!("SELECT pg_sleep(0.2); {count}");
        blocking_eventually(&sql, || postgres.sql("db", &sql).trim() == expected);
    };
    lab.add_host("a");
    let mut holder = lab.spawn("a", &Process::role(HOLDER));
    holder.write_line(statement).unwrap();
    wait_for(
        &format!("SELECT count(*) FROM pg_stat_activity WHERE query = '{statement}' AND state = '{state}'"),
        "1",
    );
    lab.power_off("a");
    assert_eq!(postgres.sql("db", LOCKS), "1");
    wait_for(LOCKS, "0");
}

#[test]
fn extended_an_idle_transaction_ends() {
    lab::run(|lab| the_lock_is_freed(lab, "SELECT 1", "idle in transaction"));
}

#[test]
fn extended_a_transaction_with_an_unacknowledged_answer_ends() {
    lab::run(|lab| the_lock_is_freed(lab, "SELECT pg_sleep(5)", "active"));
}
