//! An error says whether its transaction may have been committed.

use crate::postgres::{
    fenced::{fence, invoices},
    once::{INVOICES, first_slot},
    support::{client, server, url_of, with_roles},
};
use leasehold_fence::postgres::{self, exactly_once};
use leasehold_postgres_locks::exclusive;
use leasehold_testkit::{Proxy, postgres::PostgresServer};
use tokio_postgres::Transaction;

const BILL: &str = "INSERT INTO invoice VALUES (7)";

/// Runs the statements and then `last` as the work of each verb, which must fail. The work ignores their errors, unless `is_honest`.
async fn assert_all_fail(
    server: &PostgresServer,
    url: &str,
    statements: &[&'static str],
    is_honest: bool,
    wanted: (bool, &str),
    last: impl Fn(),
) {
    let (mark, slot) = (invoices(), first_slot());
    let check = |verb: &str, is_unknown: bool, text: String| {
        let case = format!("{verb}, {statements:?}, {is_honest}: {text}");
        assert_eq!((is_unknown, &*server.sql(INVOICES)), wanted, "{case}");
        assert_eq!(text.contains("unknown"), is_unknown, "{case}");
        server.sql("TRUNCATE invoice, leasehold.slot_mark");
    };
    macro_rules! check {
        ($verb:literal, $call:expr) => {
            let error = $call.await.expect_err($verb);
            check($verb, error.is_unknown(), error.to_string());
        };
    }
    let work = async |tx: &Transaction<'_>| {
        for statement in statements {
            tx.batch_execute(statement).await.or_else(|error| if is_honest { Err(error) } else { Ok(()) })?;
        }
        last();
        Ok::<_, tokio_postgres::Error>(())
    };
    check!("write", postgres::write(&mut client(url).await, &mark, fence(7), work));
    check!("exactly_once", exactly_once(&mut client(url).await, &slot, work));
    check!("exclusive", exclusive(&mut client(url).await, "key", work));
    #[cfg(feature = "sqlx")]
    {
        use sqlx::Executor;
        let work = async |tx: &mut sqlx::PgConnection| {
            for statement in statements {
                tx.execute(*statement)
                    .await
                    .map(drop)
                    .or_else(|error| if is_honest { Err(error) } else { Ok(()) })?;
            }
            last();
            Ok::<_, sqlx::Error>(())
        };
        let db = super::support::database(url);
        check!("sqlx write", db.write(&mark, fence(7), work));
        check!("sqlx exactly_once", db.exactly_once(&slot, work));
        check!("sqlx exclusive", db.exclusive("key", work));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_case_holds() {
    let server = server().await;
    leasehold_testkit::run_cases!(
        work_that_ends_its_transaction_is_told_and_the_next_one_is_rolled_back(with_roles(&server)),
        only_an_error_of_the_server_refuses_a_commit(with_roles(&server)),
    );
}

async fn work_that_ends_its_transaction_is_told_and_the_next_one_is_rolled_back(server: &PostgresServer) {
    let url = url_of(server, "app");
    for (statements, is_honest, wanted) in [
        (&[BILL, "ROLLBACK"][..], true, (true, "0")),
        (&[BILL, "ROLLBACK AND CHAIN", BILL], true, (true, "0")),
        (&[BILL, "COMMIT; BEGIN", BILL], true, (true, "1")),
        (&[BILL, "COMMIT AND CHAIN", BILL], true, (true, "1")),
        (&[BILL, "COMMIT AND CHAIN", "SELECT 1 / 0"], true, (true, "1")),
        (&[BILL, "COMMIT AND CHAIN", "SELECT 1 / 0"], false, (true, "1")),
        (&[BILL, "SELECT 1 / 0"], true, (false, "0")),
        (&[BILL, "SELECT 1 / 0"], false, (false, "0")),
    ] {
        assert_all_fail(server, &url, statements, is_honest, wanted, || ()).await;
    }
}

async fn only_an_error_of_the_server_refuses_a_commit(server: &PostgresServer) {
    server.sql("CREATE TABLE late (id int UNIQUE DEFERRABLE INITIALLY DEFERRED); GRANT ALL ON late TO app");
    let url = url_of(server, "app");
    assert_all_fail(server, &url, &[BILL, "INSERT INTO late VALUES (1), (1)"], true, (false, "0"), || ())
        .await;
    // As poolers send them when they have lost their server.
    for fields in ["SFATAL\0VFATAL\0CXX000\0Mhandler exited\0", "SERROR\0CXX000\0Mcompute is gone\0"] {
        let pooler = Proxy::start(server.addr()).await.unwrap();
        let url = url.replace(&server.addr().to_string(), &pooler.addr().to_string());
        let error =
            [b"E", &u32::try_from(fields.len() + 5).unwrap().to_be_bytes()[..], fields.as_bytes(), b"\0"]
                .concat();
        let fail_commit = || pooler.replace_reply_to(1, "COMMIT\0", &error);
        assert_all_fail(server, &url, &[BILL], true, (true, "1"), &fail_commit).await;
        let mut own = client(&url).await;
        let tx = own.transaction().await.unwrap();
        tx.batch_execute(BILL).await.unwrap();
        fail_commit();
        assert!(postgres::commit(tx).await.unwrap_err().is_unknown());
        server.sql("TRUNCATE invoice");
    }
}
