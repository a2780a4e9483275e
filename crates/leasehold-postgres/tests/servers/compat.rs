//! The names of version 0.0.1, on a server.
#![allow(deprecated, reason = "they are what is tested")]

use leasehold_core::Fence;
use leasehold_postgres::{FenceColumn, FenceTrigger, FencedError, Mark, migrate, present};
use leasehold_testkit::postgres::Postgres;
use tokio_postgres::{NoTls, types::Type};

#[tokio::test]
async fn marks_columns_and_triggers_refuse_a_stale_token() {
    let server = Postgres::new().start().await.unwrap();
    let config = crate::common::config(&server.url()).with_schema("own").unwrap();
    migrate(&config).await.unwrap();
    server.sql("CREATE TABLE account (id int, fence bigint); INSERT INTO account VALUES (1, 7)");
    let (mut client, connection) = tokio_postgres::connect(&server.url(), NoTls).await.unwrap();
    tokio::spawn(connection);
    let [stale, current] = [6, 7].map(|token| Fence::new(token).unwrap());
    let (resource, lease) = (|| "books".try_into().unwrap(), || "job".try_into().unwrap());

    let mark = Mark::new(resource(), lease()).in_schema(config.schema().clone());
    mark.accept(&client, current).await.unwrap();
    assert!(matches!(mark.accept(&client, stale).await, Err(FencedError::Stale(_))));

    let table = "account".try_into().unwrap();
    let column = FenceColumn::new(&table, &"id".try_into().unwrap(), &"fence".try_into().unwrap());
    column.accept(&client, &1, Type::INT4, current).await.unwrap();
    assert!(matches!(column.accept(&client, &1, Type::INT4, stale).await, Err(FencedError::Stale(_))));

    FenceTrigger::new(table, resource(), lease()).in_schema(config.schema()).install(&client).await.unwrap();
    for token in [stale, current] {
        let tx = client.transaction().await.unwrap();
        present(&tx, token).await.unwrap();
        assert_eq!(tx.batch_execute("DELETE FROM account").await.is_ok(), token == current);
    }
}
