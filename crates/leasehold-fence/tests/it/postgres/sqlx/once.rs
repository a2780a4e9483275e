//! The effect of a slot, made once through sqlx.

use super::{bill, database};
use crate::postgres::{
    fenced::{fence, invoices},
    once::{BLOCKED, INVOICES, first_slot, id},
    support::{client, within},
};
use leasehold_fence::{postgres::exactly_once, sqlx::TransactionError};
use leasehold_testkit::{
    Proxy,
    postgres::{PgBouncer, PoolMode, PostgresServer, framing},
};
use sqlx::Executor;
use std::time::Duration;
use tokio::sync::Notify;

pub(super) async fn a_run_waits_for_that_of_the_other_client_and_does_what_that_did_not(
    server: &PostgresServer,
) {
    let (mut other, slot) = (client(&server.url()).await, first_slot());
    for level in ["read committed", "repeatable read", "serializable"] {
        server.sql(&format!("ALTER ROLE postgres SET default_transaction_isolation = '{level}'"));
        for first_commits in [true, false] {
            server.sql("TRUNCATE invoice, leasehold.slot_mark");
            let begun = Notify::new();
            let first = exactly_once(&mut other, &slot, async |tx| {
                tx.batch_execute("INSERT INTO invoice DEFAULT VALUES").await.unwrap();
                begun.notify_one();
                server.until(BLOCKED, "1").await;
                first_commits.then_some(()).ok_or("it fails")
            });
            let second = async {
                begun.notified().await;
                database(&server.url()).exactly_once(&slot, bill).await.unwrap().is_new()
            };
            let (_, is_new) = tokio::join!(first, second);
            assert_eq!((is_new, &*server.sql(INVOICES)), (!first_commits, "1"), "{level}");
        }
    }
}

pub(super) async fn only_a_commit_leaves_a_mark_even_if_its_answer_is_lost_and_marks_expire(
    server: &PostgresServer,
) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let db = database(&format!("{}?sslmode=disable", server.url_at(proxy.addr()))).keep_for(Duration::ZERO);
    let failed = db.exactly_once(&first_slot(), async |tx| Err::<(), _>(bill(tx).await.is_ok())).await;
    assert!(matches!(failed, Err(TransactionError::Work(true))));
    let overlooked =
        db.exactly_once(&first_slot(), async |tx| Ok::<_, ()>(tx.execute("SELECT 1 / 0").await)).await;
    assert!(matches!(overlooked, Err(TransactionError::Aborted)));
    proxy.lose_reply_to(1, "COMMIT\0");
    assert!(matches!(within(db.exactly_once(&first_slot(), bill)).await, Err(TransactionError::Unknown(_))));
    assert!(!db.exactly_once(&first_slot(), bill).await.unwrap().is_new());
    assert_eq!(server.sql(INVOICES), "1");

    assert_eq!(server.sql("SELECT expires_at - marked_at FROM leasehold.slot_mark"), "1 day");
    server.sql("UPDATE leasehold.slot_mark SET expires_at = now() - interval '1 hour'");
    assert!(db.exactly_once(&first_slot(), bill).await.unwrap().is_new());
}

pub(super) async fn all_works_behind_a_pooler_in_transaction_mode(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "2");
    let pooler = pooler.config("ignore_startup_parameters", "extra_float_digits");
    let pooler = pooler.in_front_of(server).await.unwrap();
    let replica = async |_| {
        let db = database(&pooler.url());
        db.install().await.unwrap();
        for number in 10..20 {
            let _ = db.exactly_once(&id("daily", number), bill).await.unwrap();
            db.write(&invoices(), fence(7), bill).await.unwrap();
            db.exclusive("run", bill).await.unwrap();
        }
    };
    futures_util::future::join_all((0..4).map(&replica)).await;
    assert_eq!(server.sql(INVOICES), "90");
}
