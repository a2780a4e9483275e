//! How many requests and round trips a store needs, as the server counts them.

use crate::common::{eventually, lease, number, open, open_at, release, request, win, won};
use leasehold_core::{
    AcquireRequest, LeaseState, LeaseStore, Roster, Scope,
    driver::{Collection, Condition, Driver, Key, Selection, Swap, Swapped},
};
use leasehold_testkit::{
    Proxy,
    etcd::EtcdServer,
    faults::Direction,
    steps::{PATIENCE, TTL, candidacy, requests_of_a_turn, until},
};
use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

/// The longest ttl whose etcd lease is kept for the next term.
const REUSED: Duration = Duration::from_secs(60);

/// How many calls of this gRPC method have reached the server.
pub(crate) fn calls(server: &EtcdServer, method: &str) -> u64 {
    let mut stream = TcpStream::connect(server.addr()).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).unwrap();
    let counter = format!("grpc_server_started_total{{grpc_method=\"{method}\"");
    let line = metrics.lines().find(|line| line.starts_with(&counter)).unwrap();
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

/// Withholds all answers until so many calls of these methods have arrived, which therefore share a round trip.
async fn sent_together<T>(
    server: &EtcdServer,
    proxy: &Proxy,
    wanted: &[(&str, u64)],
    operation: impl Future<Output = T>,
) -> T {
    let totals: Vec<_> =
        wanted.iter().map(|(method, count)| (method, calls(server, method) + count)).collect();
    let have_arrived = async || totals.iter().all(|(method, total)| calls(server, method) >= *total);
    let mut operation = Box::pin(operation);
    proxy.hold(Direction::Down);
    tokio::select! {
        _ = &mut operation => panic!("{wanted:?} were not sent together"),
        () = eventually("the calls arrive", have_arrived) => proxy.heal(),
    }
    operation.await
}

pub(crate) async fn a_watcher_reads_nothing_after_a_release(server: &EtcdServer) {
    let holder = open_at(server, "herd").await;
    let watcher = open_at(server, "herd").await;
    let mut claim = win(&holder, "feed").await.claim;
    let mut watch = watcher.watch(Scope::Names(vec![lease("feed")])).await.unwrap();
    let before = calls(server, "Range");
    for _ in 0..10 {
        release(&holder, &claim).await;
        until(&mut watch, |record| record.state == LeaseState::Vacant).await;
        claim = win(&holder, "feed").await.claim;
        until(&mut watch, |record| record.claim() == Some(&claim)).await;
    }
    // The holder reads once for each grant. A stall may repeat a read.
    let reads = calls(server, "Range") - before;
    assert!(reads < 15, "{reads} reads for 10 terms");
}

pub(crate) async fn a_released_lease_is_acquired_in_two_round_trips(server: &EtcdServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&format!("etcd://{}?prefix=leasehold/trips/", proxy.addr())).await;
    for (ttl, method) in [(REUSED, "LeaseKeepAlive"), (TTL, "LeaseGrant")] {
        let acquire =
            async || won(store.acquire(&AcquireRequest { ttl, ..request(method, "me") }).await).claim;
        release(&store, &acquire().await).await;
        let before = calls(server, "Txn");
        sent_together(server, &proxy, &[("Range", 1), (method, 1)], acquire()).await;
        assert_eq!(calls(server, "Txn") - before, 1);
    }
}

pub(crate) async fn a_request_on_an_outdated_state_prolongs_no_claim_and_leaves_no_etcd_lease(
    server: &EtcdServer,
) {
    let store = open_at(server, "outdated").await;
    let other = open_at(server, "outdated").await;
    let put = async |by: &leasehold_etcd::EtcdStore, condition, ttl| {
        let swap = Swap::put(Key::lease(&lease("feed")), condition, "{}", ttl);
        match by.driver().compare_and_swap(&[swap]).await.remove(0).unwrap() {
            Swapped::Done(version) => Some(version),
            _ => None,
        }
    };
    let version = put(&store, Condition::Absent, Some(REUSED)).await.unwrap();
    let version = put(&store, Condition::Unchanged { version, live: true }, None).await.unwrap();
    let released = Condition::Unchanged { version, live: false };
    let version = put(&store, released.clone(), Some(REUSED)).await.unwrap();

    // A caller that has left before the answer to that grant still remembers the release.
    let before = calls(server, "LeaseKeepAlive");
    assert_eq!(put(&store, released.clone(), Some(REUSED)).await, None);
    assert_eq!(calls(server, "LeaseKeepAlive"), before, "I7");

    let before = calls(server, "LeaseGrant");
    assert_eq!(put(&other, Condition::Unchanged { version, live: false }, Some(REUSED)).await, None);
    assert_eq!(calls(server, "LeaseGrant"), before, "an expiry is only a guess");

    let before = calls(server, "LeaseRevoke");
    assert_eq!(put(&other, released, Some(REUSED)).await, None, "I3");
    eventually("its etcd lease is revoked", async || calls(server, "LeaseRevoke") > before).await;
}

pub(crate) async fn a_turn_in_a_line_costs_ten_requests_and_no_new_etcd_lease(server: &EtcdServer) {
    let store = open_at(server, "turns").await;
    let methods = ["Range", "Txn", "LeaseGrant", "LeaseKeepAlive", "LeaseTimeToLive", "LeaseRevoke"];
    let requests = || methods.iter().map(|method| calls(server, method)).sum();
    let before = calls(server, "LeaseGrant");
    assert_eq!(requests_of_a_turn(&store, requests).await, 10);
    assert_eq!(calls(server, "LeaseGrant") - before, 2, "one for all claims, and one for all candidacies");
}

pub(crate) async fn a_candidacy_inherits_only_an_unused_etcd_lease_of_its_length(server: &EtcdServer) {
    let store = open_at(server, "spare").await;
    let grants_for = async |waiter, ttl| {
        let before = calls(server, "LeaseGrant");
        store.announce(waiter, ttl).await.unwrap();
        calls(server, "LeaseGrant") - before
    };
    let [first, heir, other, after_refresh, shorter] = std::array::from_fn(|_| candidacy("feed", "me"));
    assert_eq!(grants_for(&first, REUSED).await, 1);
    store.withdraw(&first).await.unwrap();
    assert_eq!(grants_for(&heir, REUSED).await, 0);
    assert_eq!(grants_for(&other, REUSED).await, 1, "each entry expires by itself");

    assert_eq!(grants_for(&heir, REUSED).await, 0);
    store.withdraw(&heir).await.unwrap();
    assert_eq!(grants_for(&after_refresh, REUSED).await, 1, "a late refresh must not live on");

    store.withdraw(&other).await.unwrap();
    assert_eq!(grants_for(&shorter, REUSED / 2).await, 1);
}

pub(crate) async fn a_claim_reuses_the_etcd_lease_of_any_released_name_but_of_no_held_one(
    server: &EtcdServer,
) {
    let store = open_at(server, "orders").await;
    let acquire = async |name: &str| {
        won(store.acquire(&AcquireRequest { ttl: REUSED, ..request(name, "me") }).await).claim
    };
    let before = calls(server, "LeaseGrant");
    for order in 0..10 {
        release(&store, &acquire(&format!("order-{order}")).await).await;
    }
    assert_eq!(calls(server, "LeaseGrant") - before, 1);

    tokio::join!(acquire("order-9"), acquire("order-10"));
    let etcd_lease = |name: &str| {
        number(&server.ctl(&["get", &format!("leasehold/orders/lease/{name}/time"), "-w", "json"]), "lease")
    };
    assert_ne!(etcd_lease("order-9"), etcd_lease("order-10"), "each claim expires by itself");
    assert_eq!(calls(server, "LeaseGrant") - before, 2);
}

pub(crate) async fn the_marks_of_a_new_name_and_the_floor_are_read_in_one_request(server: &EtcdServer) {
    let store = open_at(server, "sparse").await;
    // Reads are sent separately until the store has learned the server's version.
    let transactions = calls(server, "Txn");
    let key = Key::new(Collection::FenceMark, "other", "resource");
    let batching = async {
        while calls(server, "Txn") == transactions {
            store.driver().list_and_get(key.collection, Selection::Group("other"), &key).await.0.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, batching).await.unwrap();
    let before = ["Range", "Txn"].map(|method| calls(server, method));
    win(&store, "order").await;
    let after = ["Range", "Txn"].map(|method| calls(server, method));
    assert_eq!(
        [after[0] - before[0], after[1] - before[1]],
        [1, 2],
        "the lease's read, that one, and the write"
    );
}

pub(crate) async fn the_opening_checks_share_a_round_trip(server: &EtcdServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let before = calls(server, "Range");
    sent_together(server, &proxy, &[("Range", 2)], open(&format!("etcd://{}", proxy.addr()))).await;
    assert_eq!(calls(server, "Range") - before, 2);
}
