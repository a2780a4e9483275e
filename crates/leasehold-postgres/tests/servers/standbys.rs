//! Synchronous standbys, and planned changes of the primary.

use crate::common::{
    client, eventually, keep, lease, open, open_impatient, renew, request, retry, retry_acquire,
    retry_release, server, set, unknown, until, win, within,
};
use leasehold_core::{
    Acquire, AcquireRequest, Admit, FenceChecks, Force, LeaseStore, Release, ReleaseOptions, Renew,
    ResourceName, Retry, Scope, StoreErrorKind,
    schedule::{Definition, Ledger, Ledgers, Missed, Overlap, Promise, Slot, Timetable, WriteLedger},
};
use leasehold_postgres::PostgresStore;
use leasehold_testkit::{
    conformance::replica,
    postgres::{PgBouncer, PoolMode, Postgres, PostgresServer},
};
use std::time::Duration;

/// A primary, its standby, and an address with both.
async fn pair() -> (PostgresServer, PostgresServer, String) {
    // This hides the warning that a wait was cancelled.
    let primary = server(Postgres::new().config("client_min_messages", "error")).await;
    let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    let both = format!("postgres://postgres@{},{}/postgres", primary.addr(), standby.addr());
    (primary, standby, both)
}

/// Runs `work` while an operator calls `function` for each session that waits for a standby.
async fn interrupted(server: &PostgresServer, function: &str, work: impl Future<Output = ()>) {
    let operator = client(server).await;
    let statement = format!("SELECT {function}(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    let interrupt = eventually("the work ends", async || {
        operator.batch_execute(&statement).await.unwrap();
        false
    });
    tokio::select! {
        () = Box::pin(work) => {}
        () = interrupt => {}
    }
}

fn ledger() -> Ledger {
    let definition = Definition {
        revision: 0,
        timetable: Timetable::every(Duration::from_secs(60)).unwrap(),
        promise: Promise::AtMostOnce,
        missed: Missed::RunLatest,
        overlap: Overlap::Allow,
        pause_after: None,
    };
    Ledger::new(definition, Slot::from_unix(0))
}

#[tokio::test]
async fn no_change_succeeds_until_the_synchronous_standby_has_it() {
    let (mut primary, mut standby, both) = pair().await;
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&primary).await.unwrap();
    let (direct, pooled) = (open(&both).await, open(&pooler.url()).await);
    let mut cases = Vec::new();
    for store in [&direct, &pooled] {
        for function in ["pg_cancel_backend", "pg_terminate_backend"] {
            let name = format!("case {}", cases.len());
            let claims =
                [win(store, &format!("{name} a")).await.claim, win(store, &format!("{name} b")).await.claim];
            cases.push((store, function, claims, request(&name, "me")));
        }
    }
    standby.stop().await;
    set(&primary, "synchronous_standby_names = '*'");
    let commits_wait = async || matches!(renew(&direct, &cases[0].2[0]).await, Renew::Unknown(_));
    interrupted(&primary, "pg_cancel_backend", eventually("commits wait", commits_wait)).await;

    let (file, ledger, options) = (ResourceName::new("file").unwrap(), ledger(), ReleaseOptions::default());
    for (store, function, [held, forced], wanted) in &cases {
        interrupted(&primary, function, async {
            unknown!(Acquire, store.acquire(wanted));
            // This one finds its own grant.
            unknown!(Acquire, store.acquire(wanted));
            unknown!(Renew, renew(*store, held));
            unknown!(WriteLedger, store.write_ledger(&wanted.name, None, &ledger));
            unknown!(Admit, store.admit(&file, &held.name, held.fence));
            unknown!(Release, store.release(held, &options));
            unknown!(Force, store.force_release(&forced.name, &replica("operator"), "test"));
        })
        .await;
    }
    // After its time limit, the store itself ends the waiting session.
    let (impatient, wanted) = (open_impatient(&both).await, request("impatient", "me"));
    let mut session = primary.session();
    eventually("the grant is on the primary", async || {
        let is_there =
            session.sql("SELECT count(*) FROM leasehold.entry WHERE name = 'impatient'").await == "1";
        unknown!(Acquire, impatient.acquire(&wanted));
        is_there
    })
    .await;

    standby.restart().await.unwrap();
    let claim = retry_acquire(&direct, &cases[0].3).await;
    primary.kill().await;
    standby.promote();
    keep(&direct, &claim).await;
    assert_held(&open(&both).await, claim.name.as_str()).await;
}

async fn assert_held(rival: &PostgresStore, name: &str) {
    retry(async || match rival.acquire(&request(name, "rival")).await {
        Acquire::Held(_) => Ok(()),
        Acquire::Refused(error) | Acquire::Unknown(error) => Err(error),
        Acquire::Granted(granted) => panic!("a second holder: {granted:?}"),
    })
    .await;
}

#[tokio::test]
async fn all_follow_a_switchover_from_a_primary_that_stops() {
    switchover(async |primary| primary.stop().await).await;
}

#[tokio::test]
async fn all_follow_a_switchover_from_a_primary_that_comes_back_as_a_standby() {
    switchover(async |primary| {
        primary.stop().await;
        std::fs::write(primary.dir().join("data/standby.signal"), "").unwrap();
        primary.restart().await.unwrap();
    })
    .await;
}

/// It keeps its sessions, and what they read there stays as it was.
#[tokio::test]
async fn all_follow_a_switchover_from_a_primary_that_stays_up_read_only() {
    switchover(async |primary| set(primary, "default_transaction_read_only = on")).await;
}

async fn switchover(demote: impl AsyncFnOnce(&mut PostgresServer)) {
    let (mut primary, standby, both) = pair().await;
    let [holder, rival, watcher, reader] =
        [open(&both).await, open(&both).await, open(&both).await, open(&both).await];
    let claim = win(&holder, "job").await.claim;
    let witnessed =
        retry_acquire(&holder, &AcquireRequest { crash_witness: true, ..request("witnessed", "me") }).await;
    assert_held(&rival, "job").await;
    let mut watch = watcher.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
    standby.catch_up_with(&primary).await;
    let error = PostgresStore::open(&standby.url()).await.unwrap_err();
    assert_eq!(*error.kind(), StoreErrorKind::ReadOnly, "a standby is refused: {error}");

    demote(&mut primary).await;
    eventually("there is no primary", async || match renew(&holder, &claim).await {
        Renew::Refused(error) | Renew::Unknown(error) => {
            assert_eq!(error.retry(), Retry::Soon, "{error}");
            true
        }
        Renew::Renewed { .. } => false,
        lost @ Renew::NotHolder(_) => panic!("{lost:?}"),
    })
    .await;
    standby.promote();

    for claim in [&claim, &witnessed] {
        keep(&holder, claim).await;
        assert_held(&rival, claim.name.as_str()).await;
    }
    retry_release(&holder, &claim).await;
    let next = retry_acquire(&rival, &request("job", "rival")).await;
    assert!(next.fence > claim.fence, "I2");
    until(&mut watch, |seen| seen.claim() == Some(&next)).await;
    let seen = within(retry(async || reader.inspect(&next.name).await)).await;
    assert_eq!(seen.claim(), Some(&next), "a store that only reads has left the former primary too");
}

/// A pooler keeps the store from choosing its isolation level, so the standby refuses even the first query.
#[tokio::test]
async fn a_standby_at_serializable_is_recognized_behind_a_pooler() {
    let primary = server(Postgres::new()).await;
    primary.sql("ALTER ROLE postgres SET default_transaction_isolation = serializable");
    let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&standby).await.unwrap();
    let refused = PostgresStore::with(&crate::common::config(&pooler.url())).await.unwrap_err();
    assert_eq!(*refused.kind(), StoreErrorKind::ReadOnly, "{refused}");
}
