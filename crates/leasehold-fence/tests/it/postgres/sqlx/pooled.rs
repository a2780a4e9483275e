//! Behind a pooler, no call runs a statement that another client has left in a session.

use super::bill;
use crate::postgres::{
    fenced::{fence, invoices},
    once::{first_slot, ready},
    support::{client, database, server},
};
use leasehold_core::internal::feed::destination::{Destination, Key};
use leasehold_fence::{postgres::exactly_once, sqlx::TransactionError};
use leasehold_testkit::{
    postgres::{PgBouncer, PgBouncerServer, PoolMode, PostgresServer},
    steps::ok,
};
use sqlx::{Connection, PgConnection};

/// Starts a pooler with two sessions, which it gives out in turns. So whatever takes two exchanges outside of a
/// transaction meets both.
async fn alternating_pooler(server: &PostgresServer) -> PgBouncerServer {
    server.sql("ALTER ROLE postgres SET lock_timeout = '300ms'");
    let pooler = PgBouncer::new(PoolMode::Transaction)
        .config("default_pool_size", "2")
        .config("server_round_robin", "1")
        .config("ignore_startup_parameters", "extra_float_digits");
    let pooler = pooler.in_front_of(server).await.unwrap();
    let clients = [client(&pooler.url()).await, client(&pooler.url()).await];
    for statement in ["BEGIN", "COMMIT"] {
        for client in &clients {
            client.batch_execute(statement).await.unwrap();
        }
    }
    pooler
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_offset_is_read_by_our_own_statement() {
    let server = server().await;
    let pooler = alternating_pooler(ready(&server)).await;
    server.sql(
        "INSERT INTO leasehold.progress (consumer, source, position) VALUES ('ledger', 'payments', '7')",
    );
    let key = Key { consumer: "ledger".to_owned(), source: "payments".to_owned() };
    let row = Box::pin(database(&pooler.url()).peek(&key)).await.unwrap();
    assert_eq!(row.unwrap().position, "7");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_mark_is_raised_outside_of_a_transaction_by_our_own_statement() {
    let server = server().await;
    let pooler = alternating_pooler(ready(&server)).await;
    let mut connection = PgConnection::connect(&pooler.url()).await.unwrap();
    database(&pooler.url()).accept(&mut connection, &invoices(), fence(7)).await.unwrap();
    assert_eq!(server.sql("SELECT fence FROM leasehold.mark"), "7");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_other_run_of_a_slot_is_looked_up_by_our_own_statement() {
    let server = server().await;
    let pooler = alternating_pooler(ready(&server)).await;
    let (mut other, slot) = (client(&server.url()).await, first_slot());
    let first = exactly_once(&mut other, &slot, async |_| {
        let busy = database(&pooler.url()).exactly_once(&slot, bill).await.unwrap_err();
        assert!(
            matches!(&busy, TransactionError::SlotBusy { by, .. } if by.starts_with("session ")),
            "{busy}"
        );
        ok(())
    });
    assert!(Box::pin(first).await.unwrap().is_new());
}
