//! What servers do to their clients.

use crate::common::{
    acquire_all, connections_made, eventually, fresh, keep, numbered, open, release, renew, request, settle,
    try_open, win, win_all, within,
};
use leasehold_core::{Acquire, LeaseStore, Renew, StoreErrorKind};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::Redis;
use tokio::net::{TcpListener, TcpSocket};

/// B38.
#[tokio::test]
async fn scripts_that_the_server_forgets_are_sent_again_in_the_same_call() {
    let (server, store) = fresh().await;
    let names = numbered("job", 20);
    let forget = || server.cli(&["SCRIPT", "FLUSH"]);
    // In the second round, each script has run before.
    for _ in 0..2 {
        forget();
        let renewals = win_all(&store, &names).await;
        forget();
        assert!(store.renew(&renewals).await.iter().all(|answer| matches!(answer, Renew::Renewed { .. })));
        forget();
        assert_eq!(store.list("job").await.unwrap().len(), names.len());
        for renewal in &renewals {
            forget();
            release(&store, &renewal.claim).await;
        }
    }
}

/// B19: a port that accepts and says nothing, and one where nobody is.
#[tokio::test]
async fn a_server_that_says_nothing_is_no_server() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // It does not listen, and keeps other processes from its port.
    let nobody = TcpSocket::new_v4().unwrap();
    nobody.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    for address in [silent.local_addr().unwrap(), nobody.local_addr().unwrap()] {
        let url = format!("redis://{address}?timeout=200ms");
        let error = within(RedisStore::open(&url)).await.unwrap_err();
        assert!(matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_)), "{error}");
    }
    eventually("no task is left", async || tasks() <= before).await;
}

/// B20: the server closes what is idle.
#[tokio::test]
async fn a_connection_that_the_server_closed_costs_no_renewal() {
    let (server, store) = fresh().await;
    let granted = win(&store, "job").await;
    for _ in 0..5 {
        server.cli(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        let answer = renew(&store, &granted.claim).await;
        assert!(matches!(answer, Renew::Renewed { .. }), "{answer:?}");
    }
    release(&store, &granted.claim).await;
}

#[tokio::test]
async fn a_password_that_is_changed_is_told_as_denied() {
    let server = Redis::new().start().await.unwrap();
    server.cli(&["ACL", "SETUSER", "me", "on", ">old", "~*", "&*", "+@all"]);
    let store = open(&format!("redis://me:old@{}", server.addr())).await;
    let granted = win(&store, "job").await;
    server.cli(&["ACL", "SETUSER", "me", "resetpass", ">new"]);
    server.cli(&["CLIENT", "KILL", "USER", "me"]);
    eventually("denied", async || match renew(&store, &granted.claim).await {
        Renew::Refused(error) => *error.kind() == StoreErrorKind::Denied,
        _ => false,
    })
    .await;
    server.cli(&["ACL", "SETUSER", "me", "resetpass", ">old"]);
    keep(&store, &granted.claim).await;
}

/// The herd: many callers, one attempt to connect at a time.
#[tokio::test]
async fn callers_who_lost_their_server_do_not_storm_it() {
    let mut server = Redis::new().appendonly("always").start().await.unwrap();
    let store = open(&server.url()).await;
    server.kill().await;
    let answers = acquire_all(&store, &numbered("job", 200)).await;
    assert!(answers.iter().all(|answer| !matches!(answer, Acquire::Granted(_))));
    server.restart().await.unwrap();
    settle(&store, &request("after", "me")).await;
    let came = connections_made(&server);
    assert!(came < 10, "{came} connections for 200 callers");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_loads_its_data_is_not_opened_before_its_layout_is_known() {
    let slow =
        Redis::new().config("key-load-delay", "1000").config("loading-process-events-interval-bytes", "1024");
    let server = std::sync::Arc::new(slow.start().await.unwrap());
    server.cli(&["DEBUG", "POPULATE", "100000"]);
    server.cli(&["SET", "leasehold:layout", "3"]);
    let loading = server.clone();
    let loading = std::thread::spawn(move || drop(loading.try_cli(&["DEBUG", "RELOAD"])));
    let is_loading = || server.cli(&["INFO", "persistence"]).text().contains("\nloading:1");
    eventually("it loads", async || is_loading()).await;
    let error = try_open(&server.url()).await.unwrap_err();
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
    server.cli(&["CONFIG", "SET", "key-load-delay", "0"]);
    loading.join().unwrap();
    eventually("it has loaded", async || !is_loading()).await;
    let error = try_open(&server.url()).await.unwrap_err();
    assert!(matches!(error.kind(), StoreErrorKind::NewerSchema { .. }), "{error}");
}
