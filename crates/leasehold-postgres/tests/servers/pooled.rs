//! Behind a pooler that gives each transaction another session.

use crate::{
    common::{
        client, config, fresh, note_sessions, open, prepared, refused, renew, request, round, until, win,
        within,
    },
    replaying,
};
use leasehold_core::{
    Acquire, AcquireRequest, FenceChecks, LeaseState, LeaseStore, Messages, Release, ReleaseOptions, Scope,
    StoreErrorKind, internal::link::as_renewal,
};
use leasehold_postgres::extension::{Query, Session};
use leasehold_testkit::{
    Proxy,
    conformance::{lease, replica},
    postgres::{PgBouncer, PoolMode, Postgres, PostgresServer},
};
use tokio::time::timeout;

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        leases_are_held_and_seen_though_no_session_lasts(fresh(&server).await),
        there_is_no_session_and_both_the_request_and_the_doctor_say_why(fresh(&server).await),
        a_pooler_that_replays_the_options_of_a_login_is_not_taken_for_the_server(fresh(&server).await),
        statements_are_prepared_in_sessions_of_our_own_only(fresh(&server).await),
        nobody_waits_for_long_behind_a_pooler_either(fresh(&server).await),
        no_other_client_gets_the_answer_for_a_process_that_has_crashed(&server),
        a_renewal_goes_before_the_requests_that_wait(&server),
        a_current_schema_is_migrated_without_a_transaction_block(fresh(&server).await),
        a_store_that_polls_says_how_late_it_learns_of_a_release(fresh(&server).await),
    );
}

async fn leases_are_held_and_seen_though_no_session_lasts(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    let (store, other) = (open(&pooler.url()).await, open(&pooler.url()).await);
    round(&store, "job").await;
    let granted = win(&store, "job").await;
    let mut watch = other.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    until(&mut watch, |record| record.claim() == Some(&granted.claim)).await;
    drop(renew(&store, &granted.claim).await);
    assert_eq!(store.release(&granted.claim, &ReleaseOptions::default()).await, Release::Released);
    // It is found by asking.
    until(&mut watch, |record| record.state == LeaseState::Vacant).await;
    // A gate is a transaction, which is kept together.
    let granted = win(&store, "job").await;
    let file = leasehold_core::ResourceName::new("file").unwrap();
    let job = lease("job");
    let guard = store.hold_gate(&file, &job, granted.claim.fence).await.unwrap();
    let second = other.hold_gate(&file, &job, granted.claim.fence);
    tokio::pin!(second);
    timeout(std::time::Duration::from_millis(100), &mut second).await.expect_err("it is shut");
    drop(guard);
    within(second).await.unwrap();
    // Messages come, too.
    let mut inbox = other.inbox(&replica("b")).await.unwrap();
    let message = leasehold_testkit::steps::message("test");
    store.send(&replica("b"), &message).await.unwrap();
    assert_eq!(within(inbox.next()).await, Some(message));
}

async fn there_is_no_session_and_both_the_request_and_the_doctor_say_why(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    let store = open(&pooler.url()).await;
    let kind = refused(store.acquire(&AcquireRequest { crash_witness: true, ..request("job", "me") }).await);
    match kind {
        StoreErrorKind::Config(why) => assert!(why.contains("pooler"), "{why}"),
        other => panic!("{other:?}"),
    }
    let codes: Vec<_> = store.diagnose().await.unwrap().into_iter().map(|finding| finding.code).collect();
    assert!(codes.contains(&"pooler"), "{codes:?}");
    // Where it keeps sessions, and where there is none, all is well.
    let keeping = PgBouncer::new(PoolMode::Session).in_front_of(server).await.unwrap();
    for url in [keeping.url(), server.url()] {
        let store = open(&url).await;
        assert!(store.diagnose().await.unwrap().iter().all(|finding| finding.code != "pooler"), "{url}");
        let request = AcquireRequest { crash_witness: true, ..request(&format!("job at {url}"), "me") };
        assert!(matches!(store.acquire(&request).await, Acquire::Granted(_)), "{url}");
    }
}

async fn a_pooler_that_replays_the_options_of_a_login_is_not_taken_for_the_server(server: &PostgresServer) {
    note_sessions(server);
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    let (url, _replaying) = replaying::in_front_of(pooler.addr()).await;
    let store = open(&url).await;
    let kind = refused(store.acquire(&AcquireRequest { crash_witness: true, ..request("job", "me") }).await);
    assert!(matches!(&kind, StoreErrorKind::Config(why) if why.contains("pooler")), "{kind:?}");
    assert!(store.diagnose().await.unwrap().iter().any(|finding| finding.code == "pooler"));
    assert_eq!(store.capabilities().wake_up.as_millis(), 1_000, "it polls");
    round(&store, "job").await;
    assert_eq!(prepared(server), 0);
}

/// A session that is lent to many clients must not keep what one of them has prepared: its name would mean another's to them.
async fn statements_are_prepared_in_sessions_of_our_own_only(server: &PostgresServer) {
    note_sessions(server);
    for mode in [PoolMode::Transaction, PoolMode::Statement, PoolMode::Session] {
        let pooler = PgBouncer::new(mode).in_front_of(server).await.unwrap();
        let store = open(&pooler.url()).await;
        round(&store, "job").await;
        assert_eq!(prepared(server), 0, "{mode:?}");
    }
    let store = open(&server.url()).await;
    round(&store, "job").await;
    assert!(prepared(server) > 0);
    assert_eq!(server.sql("TABLE noted"), "", "all is read");
}

/// No settings of ours reach a session behind a pooler: a row that somebody has locked is waited for as briefly as elsewhere.
async fn nobody_waits_for_long_behind_a_pooler_either(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    let store = open(&pooler.url()).await;
    let granted = win(&store, "job").await;
    let forgotten = client(server).await;
    forgotten
        .batch_execute("BEGIN; SELECT FROM leasehold.entry WHERE name = 'job' FOR UPDATE")
        .await
        .unwrap();
    match store.release(&granted.claim, &ReleaseOptions::default()).await {
        Release::Refused(error) => assert!(matches!(error.kind(), StoreErrorKind::Locked(_)), "{error}"),
        other => panic!("the server gives up first: {other:?}"),
    }
    forgotten.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(store.release(&granted.claim, &ReleaseOptions::default()).await, Release::Released);
}

/// The pooler has one session, so the other client gets either that of the crashed process, or its replacement.
async fn no_other_client_gets_the_answer_for_a_process_that_has_crashed(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "1");
    let pooler = pooler.in_front_of(server).await.unwrap();
    let proxy = Proxy::start(pooler.addr()).await.unwrap();
    let session = |url: &str| Session::new(&config(url)).unwrap();
    let (crashing, other) = (session(&server.url_at(proxy.addr())), session(&pooler.url()));
    let ask = async |session: &Session, sql: &str| {
        let rows = session.query(&Query::new(sql.to_owned(), &[], None), &[]).await.ok()?;
        Some(rows[0].get::<_, i32>(0))
    };
    for session in [&crashing, &other] {
        assert_eq!(ask(session, "SELECT 0").await, Some(0));
    }

    let blocker = client(server).await;
    blocker.batch_execute("SELECT pg_advisory_lock(7)").await.unwrap();
    let crash = async {
        server.until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", "1").await;
        proxy.reset();
    };
    let (first, second) =
        (ask(&crashing, "SELECT 1"), ask(&crashing, "SELECT 2 FROM pg_advisory_xact_lock(7)"));
    let (_, second, ()) = tokio::join!(biased; first, second, crash);
    assert_eq!(second, None);
    assert_eq!(within(ask(&other, "SELECT 3")).await, Some(3));
}

async fn a_renewal_goes_before_the_requests_that_wait(server: &PostgresServer) {
    server.sql("CREATE SEQUENCE arrival");
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    let session = Session::new(&config(&pooler.url())).unwrap();
    let query = Query::new("SELECT nextval('arrival')".to_owned(), &[], None);
    let arrive = async || session.query(&query, &[]).await.unwrap()[0].get::<_, i64>(0);
    assert_eq!(arrive().await, 1);
    let arrivals = tokio::join!(biased; arrive(), arrive(), arrive(), as_renewal(arrive()));
    assert_eq!(arrivals, (2, 4, 5, 3));
}

async fn a_current_schema_is_migrated_without_a_transaction_block(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Statement).in_front_of(server).await.unwrap();
    leasehold_postgres::migrate(&config(&pooler.url())).await.unwrap();
}

/// The turn of a waiter follows from this.
async fn a_store_that_polls_says_how_late_it_learns_of_a_release(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
    let single =
        format!("{}{}connections=1", server.url(), if server.url().contains('?') { '&' } else { '?' });
    for (url, millis) in [(server.url(), 5), (single, 1_000), (pooler.url(), 1_000)] {
        assert_eq!(open(&url).await.capabilities().wake_up.as_millis(), millis, "{url}");
    }
}
