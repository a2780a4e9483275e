//! Plain writes run at the session's isolation level.

use super::{
    fenced::{TABLE, fence},
    once::{BLOCKED, INVOICES},
    support::{Adapter, client, server, with_marks, within},
};
use futures_util::future::join_all;
use leasehold_fence::{
    FencedError, Mark,
    postgres::{self, accept},
};
use leasehold_testkit::{fenced::term, postgres::PostgresServer};
use std::{future::ready, time::Duration};

const HIGHER_LEVELS: [&str; 2] = ["repeatable read", "serializable"];

on_each_client!(a_write_loses_no_update, first_writes_under_one_token_do_not_fail_each_other);

fn prepare(server: &PostgresServer, level: &str) {
    with_marks(server)
        .sql(&format!("{TABLE}; ALTER ROLE postgres SET default_transaction_isolation = '{level}'"));
}

/// Reads the balance, runs `meanwhile`, and writes the balance back with 10 more.
async fn deposit(adapter: Adapter, url: &str, meanwhile: impl FnOnce()) -> Result<(), FencedError> {
    const READ: &str = "SELECT set_config('test.balance', cents::text, true) FROM account";
    const WRITE: &str = "UPDATE account SET cents = current_setting('test.balance')::int + 10";
    let mark = Mark::new("accounts", "teller").unwrap();
    match adapter {
        Adapter::Tokio => {
            let mut client = client(url).await;
            let write = postgres::write(&mut client, &mark, fence(7), async |tx| {
                tx.batch_execute(READ).await?;
                meanwhile();
                tx.batch_execute(WRITE).await
            });
            write.await
        }
        #[cfg(feature = "sqlx")]
        Adapter::Sqlx => {
            use sqlx::Executor;
            let db = super::support::database(url);
            let write = db.write(&mark, fence(7), async |tx| {
                tx.execute(READ).await?;
                meanwhile();
                tx.execute(WRITE).await.map(drop)
            });
            write.await
        }
    }
}

async fn a_write_loses_no_update(adapter: Adapter) {
    let server = server().await;
    for level in HIGHER_LEVELS {
        prepare(&server, level);
        server.sql("CREATE TABLE account AS SELECT 0 AS cents");
        let other_deposit = || drop(server.sql("UPDATE account SET cents = cents + 10"));
        let refused = deposit(adapter, &server.url(), other_deposit).await.unwrap_err();
        assert!(refused.to_string().contains("40001") && !refused.is_unknown(), "{refused}");
        deposit(adapter, &server.url(), || ()).await.unwrap();
        assert_eq!(server.sql("SELECT cents FROM account"), "20", "{level}");
    }
}

async fn first_writes_under_one_token_do_not_fail_each_other(adapter: Adapter) {
    let server = server().await;
    let (url, mark) = (server.url(), Mark::new("invoices", "readers").unwrap());
    for level in HIGHER_LEVELS {
        prepare(&server, level);
        let mut old = client(&url).await;
        let last = old.transaction().await.unwrap();
        accept(&last, &mark, fence(7)).await.unwrap();
        let writes = join_all((0..3).map(|_| adapter.write(&url, &mark, fence(8), ready(()))));
        let end = async {
            server.until(BLOCKED, "3").await;
            last.commit().await.unwrap();
        };
        let (results, ()) = Box::pin(within(async { tokio::join!(writes, end) })).await;
        assert!(results.iter().all(Result::is_ok), "{level}: {results:?}");
    }
}

/// The process has seen this token accepted, but by another database.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_follows_the_last_commit_of_the_former_holder_in_each_database() {
    let server = server().await;
    let mark = Mark::new("invoices", "of two databases").unwrap();
    let term = term(&mark, fence(8), Duration::from_secs(600));
    for level in HIGHER_LEVELS {
        prepare(&server, level);
        let (mut old, mut new) = (client(&server.url()).await, client(&server.url()).await);
        let last = old.transaction().await.unwrap();
        accept(&last, &mark, fence(7)).await.unwrap();
        last.batch_execute("INSERT INTO invoice (fence) VALUES (7)").await.unwrap();
        let read =
            postgres::write(&mut new, &mark, term.grant(), async |tx| tx.query_one(INVOICES, &[]).await);
        let end = async {
            server.until(BLOCKED, "1").await;
            last.commit().await.unwrap();
        };
        let (found, ()) = Box::pin(within(async { tokio::join!(read, end) })).await;
        assert_eq!(found.unwrap().get::<_, i64>(0), 1, "{level}");
    }
}
