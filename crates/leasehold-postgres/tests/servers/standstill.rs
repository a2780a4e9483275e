//! What others forget, or what never comes: a transaction, a standby. It keeps back what it concerns, and nothing else.

use crate::common::{
    TTL, client, eventually, fresh, keep, open, open_impatient, open_write_connection, release, renew,
    request, retry_acquire, round, server, set, unknown, win, with,
};
use leasehold_core::{
    Acquire, Claim, FenceChecks, LeaseStore, Renew, Renewal, ResourceName, Scope, StoreErrorKind,
};
use leasehold_postgres::{PostgresStore, Schema, grants_sql};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use std::time::Duration;
use tokio::time::timeout;

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        a_forgotten_transaction_holds_back_one_lease_and_no_other(fresh(&server).await),
        a_change_that_waits_for_a_lock_holds_back_no_other_request(fresh(&server).await),
        a_locked_table_is_waited_for_as_long_as_the_time_limit_allows(fresh(&server).await),
        a_gate_is_shut_without_a_transaction(fresh(&server).await),
        renewals_do_not_read_the_whole_table_however_it_has_grown(fresh(&server).await),
        a_refused_request_locks_nothing_and_writes_nothing(fresh(&server).await),
    );
}

async fn a_forgotten_transaction_holds_back_one_lease_and_no_other(server: &PostgresServer) {
    let store = open(&with(&server.url(), "connections=1")).await;
    let mut renewals = Vec::new();
    for n in 0..10 {
        renewals.push(Renewal { claim: win(&store, &format!("job {n}")).await.claim, ttl: TTL });
    }
    let forgotten = client(server).await;
    forgotten
        .batch_execute("BEGIN; SELECT FROM leasehold.entry WHERE name = 'job 7' FOR UPDATE")
        .await
        .unwrap();
    for (n, answer) in store.renew(&renewals).await.iter().enumerate() {
        match answer {
            Renew::Refused(error) if n == 7 => {
                assert!(matches!(error.kind(), StoreErrorKind::Locked(_)), "{error}");
            }
            answer => assert!(n != 7 && matches!(answer, Renew::Renewed { .. }), "{n}: {answer:?}"),
        }
    }
    // A request that waited for the row would be refused.
    let held = store.acquire(&request("job 7", "another")).await;
    assert!(matches!(held, Acquire::Held(_)), "{held:?}");
    forgotten.batch_execute("ROLLBACK").await.unwrap();
    assert!(matches!(renew(&store, &renewals[7].claim).await, Renew::Renewed { .. }));
}

async fn a_change_that_waits_for_a_lock_holds_back_no_other_request(server: &PostgresServer) {
    let store = open(&server.url()).await;
    open_write_connection(server, &store).await;
    let stuck = win(&store, "stuck").await.claim;
    // The wait for a locked row would end after a second. This one lasts until the test ends it.
    let blocker = client(server).await;
    let block = "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
                   AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END';
                 CREATE TRIGGER wait BEFORE UPDATE ON leasehold.entry FOR EACH ROW WHEN (old.name = 'stuck')
                   EXECUTE FUNCTION wait();
                 SELECT pg_advisory_lock(1)";
    blocker.batch_execute(block).await.unwrap();
    tokio::join!(release(&store, &stuck), async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        server.until(waiting, "1").await;
        round(&store, "another").await;
        assert_eq!(server.sql(waiting), "1", "it still waits");
        drop(blocker);
    });
}

async fn a_locked_table_is_waited_for_as_long_as_the_time_limit_allows(server: &PostgresServer) {
    let (store, blocker) = (open(&server.url()).await, client(server).await);
    blocker.batch_execute("BEGIN; LOCK leasehold.entry").await.unwrap();
    tokio::join!(win(&store, "job"), async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE waitstart < clock_timestamp() - interval '1.2 s'";
        server.until(waiting, "1").await;
        drop(blocker);
    });
}

const WAITING_COMMITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Makes all commits wait for a standby that does not exist. Returns when a renewal has timed out for that reason.
async fn await_a_missing_standby(server: &PostgresServer, store: &PostgresStore, claim: &Claim) {
    set(server, "synchronous_standby_names = 'nobody'");
    let mut session = server.session();
    eventually("commits wait", async || {
        matches!(renew(store, claim).await, Renew::Unknown(_)) && session.sql(WAITING_COMMITS).await != "0"
    })
    .await;
    session.close().await;
}

/// Every commit waits for a standby that is not there, with its locks in hand, though its client has gone.
#[tokio::test]
async fn a_missing_standby_keeps_nobody_from_watching_and_no_backends_pile_up() {
    let server = server(Postgres::new()).await;
    let (store, other) = (open_impatient(&server.url()).await, open(&server.url()).await);
    let claim = retry_acquire(&store, &request("job", "me")).await;
    await_a_missing_standby(&server, &store, &claim).await;
    for n in 0..6 {
        let wanted = request(&format!("job {n}"), "me");
        let renewal = async { unknown!(Renew, renew(&store, &claim)) };
        tokio::join!(renewal, async { unknown!(Acquire, store.acquire(&wanted)) });
        drop(other.watch(Scope::All).await.unwrap());
    }
    // Each store has four connections for requests, and one that listens.
    let backends = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leasehold'";
    server.until(&format!("SELECT ({WAITING_COMMITS}) <= 4 AND ({backends}) <= 10"), "t").await;
    set(&server, "synchronous_standby_names = ''");
    keep(&store, &claim).await;
}

/// A hardened server: a session that does not answer stays, and costs no lease.
#[tokio::test]
async fn a_role_that_may_end_no_session_goes_on_after_a_silence() {
    let server = server(Postgres::new()).await;
    server.sql(&format!("CREATE ROLE app LOGIN; {}", grants_sql(&Schema::default(), "app").unwrap()));
    server.sql("REVOKE EXECUTE ON FUNCTION pg_terminate_backend(int, bigint) FROM PUBLIC");
    let store = open_impatient(&format!("postgres://app@{}/postgres", server.addr())).await;
    let claim = retry_acquire(&store, &request("job", "me")).await;
    await_a_missing_standby(&server, &store, &claim).await;
    set(&server, "synchronous_standby_names = ''");
    keep(&store, &claim).await;
}

/// So a server that ends long transactions leaves it shut.
async fn a_gate_is_shut_without_a_transaction(server: &PostgresServer) {
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let granted = win(&store, "job").await;
    let (file, job) = (ResourceName::new("file").unwrap(), granted.claim.name.clone());
    let guard = store.hold_gate(&file, &job, granted.claim.fence).await.unwrap();
    let transactions = "SELECT count(xact_start) FROM pg_stat_activity WHERE application_name = 'leasehold'";
    server.until(transactions, "0").await;
    let second = other.hold_gate(&file, &job, granted.claim.fence);
    tokio::pin!(second);
    timeout(Duration::from_millis(200), &mut second).await.expect_err("it is shut");
    drop(guard);
    second.await.unwrap();
}

/// A plan that was made for an empty table would read all of it, for as long as its connection lasts.
async fn renewals_do_not_read_the_whole_table_however_it_has_grown(server: &PostgresServer) {
    let store = open(&server.url()).await;
    let mut renewals = Vec::new();
    for n in 0..300 {
        renewals.push(Renewal { claim: win(&store, &format!("job {n}")).await.claim, ttl: TTL });
        if n % 30 == 0 {
            assert!(matches!(store.renew(&renewals).await[..], [Renew::Renewed { .. }, ..]));
        }
    }
    drop(store);
    let mut session = server.session();
    let mut scans = async |kind: &str| {
        let sql = format!(
            "SELECT {kind}_scan FROM pg_stat_user_tables WHERE schemaname = 'leasehold' AND relname = 'entry'"
        );
        session.sql(&sql).await.parse::<u64>().unwrap()
    };
    // A session counts when it ends.
    eventually("its reads are counted", async || scans("idx").await > 300).await;
    assert!(scans("seq").await <= 1, "its index was made by one");
}

async fn a_refused_request_locks_nothing_and_writes_nothing(server: &PostgresServer) {
    win(&open(&server.url()).await, "held").await;
    let row = || server.sql("SELECT xmin, xmax, ctid FROM leasehold.entry");
    let before = row();
    assert!(matches!(open(&server.url()).await.acquire(&request("held", "another")).await, Acquire::Held(_)));
    assert_eq!(row(), before);
}
