//! The first writes of a new holder, whatever the sessions of former holders do.

use crate::postgres::{
    fenced::{fence, invoices},
    once::{BLOCKED, INVOICES, first_slot},
    support::{ADAPTERS, Adapter, client, impatient, server, url_of, with_roles, within},
};
use futures_util::future::join_all;
use leasehold_core::fenced::MAX_JUMP;
use leasehold_fence::{
    FencedError, Mark,
    postgres::{FenceColumn, Marks, OnceError, accept, exactly_once, marks_sql, sql_state},
};
use leasehold_postgres_locks::pooler::backend;
use leasehold_testkit::{
    Proxy,
    postgres::{PgBouncer, PoolMode, Postgres, PostgresServer},
    steps::ok,
};
use std::future::ready;
use tokio::sync::Barrier;
use tokio_postgres::{Client, error::SqlState, types::Type};

/// Begins a transaction under a fence, writes, and leaves it open. Returns its server process.
async fn begin(client: &Client, mark: &Mark, number: u64) -> i32 {
    client.batch_execute("BEGIN").await.unwrap();
    accept(client, mark, fence(number)).await.unwrap();
    client.batch_execute(&format!("INSERT INTO invoice VALUES ({number})")).await.unwrap();
    backend(client).await.unwrap()
}

fn assert_names(error: &FencedError, text: &str) {
    assert!(!error.is_unknown() && error.to_string().contains(text), "{text} is not in: {error}");
}

/// All at once, because each takes the five seconds that a former holder is given.
#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_new_holder_ends_a_former_one_of_its_role_in_every_state() {
    let server = Postgres::new().config("max_connections", "100").start().await.unwrap();
    let (server, url) = (with_roles(&server), &url_of(&server, "app"));
    let pooler =
        PgBouncer::new(PoolMode::Transaction).config("ignore_startup_parameters", "extra_float_digits");
    let pooler = pooler.in_front_of(server).await.unwrap();
    let operator = client(&server.url()).await;
    operator.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();

    let take_over = async |adapter: Adapter, state: &str| {
        let mark = Mark::new(state, format!("{adapter:?}")).unwrap();
        let proxy = Proxy::start(server.addr()).await.unwrap();
        let proxied = url.replace(&server.addr().to_string(), &proxy.addr().to_string());
        let (old_url, new_url) =
            if state == "pooled" { (pooler.url(), pooler.url()) } else { (proxied, url.clone()) };
        let old = client(&old_url).await;
        accept(&old, &mark, fence(if state == "raising" { 6 } else { 7 })).await.unwrap();
        let pid = begin(&old, &mark, 7).await;
        let (statement, event) = match state {
            "killed" | "pooled" => ("SELECT pg_sleep(600)", "PgSleep"),
            "sending" => ("SELECT repeat('x', 100000), generate_series(1, 100000)", "ClientWrite"),
            "locked" => ("SELECT pg_advisory_lock(1)", "advisory"),
            _ => ("SELECT", "ClientRead"),
        };
        // The client reads no answer, like a paused one.
        let _unread = old.simple_query_raw(statement).await.unwrap();
        server.until(&format!("SELECT wait_event FROM pg_stat_activity WHERE pid = {pid}"), event).await;
        if state == "killed" {
            proxy.reset();
        }
        adapter
            .write(&new_url, &mark, fence(8), ready(()))
            .await
            .unwrap_or_else(|error| panic!("{mark}: {error}"));
    };
    let states = ["idle", "raising", "killed", "sending", "locked", "pooled"];
    let adapters =
        join_all(ADAPTERS.iter().flat_map(|adapter| states.map(|state| take_over(*adapter, state))));
    // Other languages. The plain call has the rights of the function's owner.
    let in_sql = async |role: &str, resource: &str| {
        let (old, new) = (client(&url_of(server, role)).await, client(&url_of(server, role)).await);
        begin(&old, &Mark::new(role, "sql").unwrap(), 7).await;
        let write = format!("SELECT leasehold.fenced({resource}, 'sql', 8); INSERT INTO invoice VALUES (8)");
        new.batch_execute(&write).await.unwrap();
    };
    let (written, (), ()) =
        tokio::join!(adapters, in_sql("app", "'app'::varchar"), in_sql("keeper", "'keeper'"));
    assert_eq!(
        server.sql("SELECT fence, count(*) FROM invoice GROUP BY 1"),
        format!("8|{}", written.len() + 2)
    );
    operator.batch_execute("SELECT").await.expect("it only held what a former holder waited for");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_case_holds() {
    let server = Postgres::new().config("max_prepared_transactions", "2").start().await.unwrap();
    leasehold_testkit::run_cases!(
        a_former_holder_that_cannot_be_ended_is_named(with_roles(&server)),
        only_the_transactions_of_former_holders_are_ended(with_roles(&server)),
        a_statement_on_a_guarded_table_waits_for_a_limited_time(with_roles(&server)),
        a_locked_fence_column_names_its_session(with_roles(&server)),
        a_run_that_stays_in_its_slot_is_named(with_roles(&server)),
    );
}

async fn a_former_holder_that_cannot_be_ended_is_named(server: &PostgresServer) {
    let (url, mark) = (impatient(&url_of(server, "app")), invoices());
    let old = client(&url_of(server, "other")).await;
    let pid = begin(&old, &mark, 7).await;
    let names = async |text: &str| {
        for adapter in ADAPTERS {
            assert_names(&adapter.write(&url, &mark, fence(8), ready(())).await.unwrap_err(), text);
        }
    };
    names(&format!("session {pid} (user other, application 'billing', state hidden)")).await;
    server.sql("GRANT pg_read_all_stats TO app");
    names("state idle in transaction").await;
    old.batch_execute("PREPARE TRANSACTION 'transfer 12'").await.unwrap();
    names("prepared transaction 'transfer 12' (user other)").await;
    old.batch_execute("COMMIT PREPARED 'transfer 12'").await.unwrap();
    Adapter::Tokio.write(&url, &mark, fence(8), ready(())).await.unwrap();
    assert_eq!(server.sql(INVOICES), "2");
}

/// As a superuser, who may end every session.
async fn only_the_transactions_of_former_holders_are_ended(server: &PostgresServer) {
    let (url, mark) = (url_of(server, "postgres"), invoices());
    let (bystander, new) = (client(&url).await, client(&impatient(&url)).await);
    let pid = backend(&bystander).await.unwrap();
    let spares = async |number| {
        let blocked = accept(&new, &mark, fence(number)).await.unwrap_err();
        assert_eq!(sql_state(&blocked), Some(&SqlState::LOCK_NOT_AVAILABLE), "{blocked}");
        assert_names(&blocked, &format!("session {pid} (user postgres"));
        bystander.batch_execute("ROLLBACK").await.expect("it is spared");
    };
    // An operator, on a connection that a former holder has used.
    accept(&bystander, &mark, fence(7)).await.unwrap();
    bystander.batch_execute("BEGIN; SELECT FROM leasehold.mark FOR UPDATE").await.unwrap();
    spares(8).await;
    // The same holder, and a later one, while they raise the mark.
    for number in [8, 9] {
        begin(&bystander, &mark, number).await;
        spares(8).await;
    }
    // A later one, from a snapshot that is older than its raise.
    new.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM invoice").await.unwrap();
    accept(&bystander, &mark, fence(9)).await.unwrap();
    begin(&bystander, &mark, 9).await;
    spares(8).await;
    new.batch_execute("ROLLBACK").await.unwrap();
    // The holder of a lease of the same name in another schema.
    let schema = "staging".try_into().unwrap();
    server.sql(&format!("CREATE SCHEMA staging; {}", marks_sql(&schema)));
    bystander.batch_execute("BEGIN").await.unwrap();
    Marks::in_schema(&schema).accept(&bystander, &mark, fence(1)).await.unwrap();
    spares(10).await;
    // The present holder, for a token that is refused.
    begin(&bystander, &mark, 9).await;
    assert!(matches!(accept(&new, &mark, fence(10 + MAX_JUMP)).await, Err(FencedError::Stray { .. })));
    bystander.batch_execute("COMMIT").await.expect("it is spared");
}

async fn a_statement_on_a_guarded_table_waits_for_a_limited_time(server: &PostgresServer) {
    let old = client(&url_of(server, "other")).await;
    old.batch_execute("BEGIN; SELECT leasehold.fenced('invoices', 'run', 7)").await.unwrap();
    server.sql("SELECT leasehold.guard_table('invoice', 'invoices', 'run')");
    let write = "SET lock_timeout = 300; SET leasehold.fence = 8; INSERT INTO invoice VALUES (8)";
    let blocked = server.try_sql(write).unwrap_err();
    assert!(blocked.contains("(user other, application 'billing'"), "{blocked}");
}

async fn a_locked_fence_column_names_its_session(server: &PostgresServer) {
    server.sql(
        "CREATE TABLE shard AS SELECT 1::bigint AS id, NULL::bigint AS fence; GRANT ALL ON shard TO app",
    );
    let column = FenceColumn::new(
        &"shard".try_into().unwrap(),
        &"id".try_into().unwrap(),
        &"fence".try_into().unwrap(),
    );
    let accept = async |client: &Client, number| {
        client.batch_execute("BEGIN").await.unwrap();
        column.accept(client, &invoices(), &1_i64, Type::INT8, fence(number)).await
    };
    let url = url_of(server, "app");
    let (old, new) = (client(&url).await, client(&url).await);
    accept(&old, 7).await.unwrap();
    let blocked = accept(&client(&impatient(&url)).await, 8).await.unwrap_err();
    assert_names(&blocked, &format!("session {} (user app", backend(&old).await.unwrap()));
    let (accepted, ()) = tokio::join!(accept(&new, 8), async {
        server.until(BLOCKED, "1").await;
        old.batch_execute("COMMIT").await.unwrap();
    });
    accepted.unwrap();
    assert_eq!(new.query_one("SHOW lock_timeout", &[]).await.unwrap().get::<_, &str>(0), "0");
}

async fn a_run_that_stays_in_its_slot_is_named(server: &PostgresServer) {
    let (url, slot) = (url_of(server, "app"), first_slot());
    let mut first = client(&url).await;
    let session =
        format!("session {} (user app, application 'billing', state idle in", backend(&first).await.unwrap());
    let run = exactly_once(&mut first, &slot, async |tx| {
        assert_eq!(tx.query_one("SHOW lock_timeout", &[]).await.unwrap().get::<_, &str>(0), "0");
        let busy =
            exactly_once(&mut client(&impatient(&url)).await, &slot, async |_| ok(())).await.unwrap_err();
        assert!(matches!(&busy, OnceError::Busy { by, .. } if by.starts_with(&session)), "{busy}");
        #[cfg(feature = "sqlx")]
        {
            let db = super::support::database(&impatient(&url));
            let busy = db.exactly_once(&slot, async |_| ok(())).await.unwrap_err();
            assert!(!busy.is_unknown() && busy.to_string().contains(&session), "{busy}");
        }
        ok(())
    });
    assert!(run.await.unwrap().is_new());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_first_writes_under_a_new_fence_run_in_parallel() {
    let server = server().await;
    let (url, mark) = (url_of(with_roles(&server), "app"), invoices());
    let mut numbers = (1..).map(fence);
    for adapter in ADAPTERS {
        let (all_begun, new) = (Barrier::new(8), numbers.next().unwrap());
        let writes = (0..8).map(|_| adapter.write(&url, &mark, new, all_begun.wait()));
        within(join_all(writes)).await.into_iter().for_each(Result::unwrap);

        let new = numbers.next().unwrap();
        let nested = Box::pin(async { adapter.write(&url, &mark, new, ready(())).await.unwrap() });
        within(adapter.write(&url, &mark, new, nested)).await.unwrap();
    }
    // In transactions of one's own, all wait for the one that raises the mark, but not for each other.
    let (raiser, new, all_begun) = (client(&url).await, numbers.next().unwrap().get(), Barrier::new(4));
    begin(&raiser, &mark, new).await;
    let waiting = (0..4).map(|_| async {
        let client = client(&url).await;
        begin(&client, &mark, new).await;
        all_begun.wait().await;
    });
    tokio::join!(within(join_all(waiting)), async {
        server.until(BLOCKED, "4").await;
        raiser.batch_execute("COMMIT").await.unwrap();
    });
}
