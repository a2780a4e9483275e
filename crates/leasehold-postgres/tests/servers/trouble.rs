//! What servers do to their clients.

use crate::common::{
    TTL, client, eventually, fresh, keep, lay_out, open, renew, request, retry, retry_acquire, round, server,
    until, win, with, within,
};
use leasehold_core::{Acquire, LeaseStore, Renew, Retry, Scope, StoreErrorKind};
use leasehold_postgres::{PostgresStore, Schema, grants_sql};
use leasehold_testkit::{
    conformance::lease,
    postgres::{Postgres, PostgresServer},
};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};

/// B19: a port that accepts and says nothing, and one where nobody is.
#[tokio::test]
async fn a_server_that_says_nothing_is_no_server() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // It keeps its port, and refuses connections.
    let nobody = TcpSocket::new_v4().unwrap();
    nobody.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    for address in [silent.local_addr().unwrap(), nobody.local_addr().unwrap()] {
        let url = format!("postgres://u@{address}/d?connect_timeout=200ms");
        let error = within(Box::pin(PostgresStore::open(&url))).await.unwrap_err();
        assert!(matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_)), "{error}");
    }
    eventually("no task is left", async || tasks() <= before).await;
}

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        connections_that_are_ended_cost_no_renewal(fresh(&server).await),
        idle_sessions_that_the_server_ends_cost_neither_a_renewal_nor_news(fresh(&server).await),
        at_every_isolation_level_one_of_many_wins_and_nobody_is_refused(fresh(&server).await),
        batches_that_cross_do_not_wait_for_each_other_for_ever(fresh(&server).await),
        a_store_that_is_removed_says_so_and_lives_on_when_it_is_there_again(fresh(&server).await),
    );
}

/// B20: an operator, or a firewall, ends what is idle.
async fn connections_that_are_ended_cost_no_renewal(server: &PostgresServer) {
    let store = open(&server.url()).await;
    let granted = win(&store, "job").await;
    for _ in 0..5 {
        assert!(server.terminate_clients() > 0);
        let answer = renew(&store, &granted.claim).await;
        assert!(matches!(answer, Renew::Renewed { .. }), "{answer:?}");
    }
}

async fn idle_sessions_that_the_server_ends_cost_neither_a_renewal_nor_news(server: &PostgresServer) {
    let grants = grants_sql(&Schema::default(), "app").unwrap();
    server
        .sql(&format!("CREATE ROLE app LOGIN; {grants}; ALTER ROLE app SET idle_session_timeout = '300ms'"));
    // On a slow machine the limit also ends sessions in the middle of a step.
    let url = format!("postgres://app@{}/postgres?response_timeout=30s", server.addr());
    let store = retry(async || PostgresStore::open(&url).await).await;
    let claim = retry_acquire(&store, &request("job", "me")).await;
    let findings = retry(async || store.diagnose().await).await;
    assert!(findings.iter().any(|finding| finding.code == "idle-session-timeout"), "{findings:?}");
    let mut watch = retry(async || store.watch(Scope::All).await).await;

    // The sessions so far keep the limit. Later ones have none.
    let sessions = "ARRAY(SELECT pid FROM pg_stat_activity WHERE usename = 'app')";
    let old = server.sql(&format!("SELECT {sessions}; ALTER ROLE app RESET ALL"));
    server.until(&format!("SELECT {sessions} && '{old}'"), "f").await;
    assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
    let next = win(&open(&server.url()).await, "next").await.claim;
    until(&mut watch, |record| record.claim() == Some(&next)).await;
}

#[tokio::test]
async fn a_server_that_is_gone_is_called_unreachable() {
    let mut server = server(Postgres::new()).await;
    let store = open(&server.url()).await;
    server.kill().await;
    match store.acquire(&request("other", "me")).await {
        Acquire::Unknown(error) | Acquire::Refused(error) => {
            assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
        }
        other => panic!("there is no server: {other:?}"),
    }
}

/// A primary that was demoted, or set to read only, says so; nothing was done.
#[tokio::test]
async fn a_server_that_takes_no_writes_any_more_refuses_clearly() {
    let server = server(Postgres::new()).await;
    let store = open(&server.url()).await;
    let granted = win(&store, "job").await;
    server.sql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    server.terminate_clients();
    eventually("it is refused", async || match store.acquire(&request("other", "me")).await {
        Acquire::Refused(error) => {
            assert_eq!(*error.kind(), StoreErrorKind::ReadOnly, "{error}");
            true
        }
        // It was sent on a connection that was just being ended.
        Acquire::Unknown(error) => {
            assert_eq!(*error.kind(), StoreErrorKind::ReadOnly, "{error}");
            false
        }
        other => panic!("{other:?}"),
    })
    .await;
    server.sql("BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT");
    keep(&store, &granted.claim).await;
}

#[tokio::test]
async fn too_many_connections_are_told_with_what_to_do() {
    let server = server(Postgres::new().config("max_connections", "8")).await;
    server.sql(&format!("CREATE ROLE app LOGIN; {}", grants_sql(&Schema::default(), "app").unwrap()));
    let url = format!("postgres://app@{}/postgres?connections=1", server.addr());
    // A session that is still ending would take a connection now, and be missing from the doctor's count.
    let observer = client(&server).await;
    eventually("the earlier sessions have ended", async || {
        let sessions = "SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'";
        observer.query(sessions, &[]).await.unwrap().len() == 1
    })
    .await;
    let mut stores = Vec::new();
    let error = loop {
        match PostgresStore::open(&url).await {
            Ok(store) => stores.push(store),
            Err(error) => break error,
        }
        assert!(stores.len() < 8);
    };
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable);
    assert!(error.to_string().contains("max_connections"), "{error}");
    // Those who are in go on; and the doctor among them sees it coming.
    round(&stores[0], "job").await;
    let codes: Vec<_> = stores[0].diagnose().await.unwrap().into_iter().map(|finding| finding.code).collect();
    assert!(codes.contains(&"connections-nearly-full"), "{codes:?}");
}

/// Whatever isolation a database is set to: what the server undoes for the sake of another transaction is asked again.
async fn at_every_isolation_level_one_of_many_wins_and_nobody_is_refused(server: &PostgresServer) {
    for level in ["read committed", "repeatable read", "serializable"] {
        server.sql(&format!("ALTER ROLE postgres SET default_transaction_isolation = '{level}'"));
        let store = open(&with(&server.url(), "connections=8")).await;
        for round in 0..5 {
            let requests: Vec<_> =
                (0..8).map(|n| request(&format!("{level} {round}"), &format!("r{n}"))).collect();
            // If the winner's commit takes over a second, the others stop waiting for its row.
            let ask = async |request| {
                retry(async || match store.acquire(request).await {
                    Acquire::Refused(error)
                        if *error.kind() == StoreErrorKind::Locked(Duration::from_secs(1)) =>
                    {
                        Err(error)
                    }
                    answer => Ok(answer),
                })
                .await
            };
            let answers = futures_util::future::join_all(requests.iter().map(&ask)).await;
            let won = answers.iter().filter(|answer| matches!(answer, Acquire::Granted(_))).count();
            let held = answers.iter().filter(|answer| matches!(answer, Acquire::Held(_))).count();
            assert_eq!((won, held), (1, 7), "{level}: {answers:?}");
        }
    }
}

async fn batches_that_cross_do_not_wait_for_each_other_for_ever(server: &PostgresServer) {
    let store = open(&with(&server.url(), "connections=8")).await;
    let mut renewals = Vec::new();
    for n in 0..40 {
        let claim = win(&store, &format!("job {n}")).await.claim;
        renewals.push(leasehold_core::Renewal { claim, ttl: TTL });
    }
    let mut reversed = renewals.clone();
    reversed.reverse();
    for _ in 0..20 {
        let batches = [&renewals, &reversed, &renewals, &reversed].map(|batch| store.renew(batch));
        for answers in futures_util::future::join_all(batches).await {
            assert!(answers.iter().all(|answer| matches!(answer, Renew::Renewed { .. })), "{answers:?}");
        }
    }
}

/// A schema that is dropped under a running store, and laid out anew.
async fn a_store_that_is_removed_says_so_and_lives_on_when_it_is_there_again(server: &PostgresServer) {
    let store = open(&server.url()).await;
    win(&store, "job").await;
    server.sql("DROP SCHEMA leasehold CASCADE");
    let Acquire::Refused(error) = store.acquire(&request("job", "me")).await else {
        panic!("there is no store")
    };
    assert!(error.to_string().contains("doctor --migrate"), "{error}");
    // A restore brings it back: an election that gave up for good would miss it.
    assert_eq!(error.retry(), Retry::AfterRepair);
    lay_out(server).await;
    round(&store, "job").await;
    assert!(store.inspect(&lease("job")).await.unwrap().counter.is_some());
}
