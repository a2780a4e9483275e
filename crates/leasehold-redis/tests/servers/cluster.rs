//! Clusters whose nodes fail, move their slots, or fall silent.

mod healthy;

use crate::{
    common::{
        PAST_LIMIT, calls, drive_until, eventually, keep, keep_all, lease, numbered, open, refused, renew,
        replica, request, round, settle, skip, swallow, win, win_all, within, won,
    },
    deployments::{ACL, CLUSTER_ACL, add_user},
};
use futures_util::FutureExt;
use leasehold_core::{
    Acquire, AcquireRequest, LeaseStore, Messages, Note, Release, ReleaseOptions, Renew, Scope, StoreError,
    StoreErrorKind,
};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    faults::Proxy,
    redis::{Cluster, Redis, RedisServer},
};
use std::{pin::pin, time::Duration};
use tokio::time::timeout;

pub(crate) fn place(cluster: &Cluster, name: &str) -> usize {
    cluster.owner(cluster.slot(&format!("leasehold:{{{name}}}:lease")))
}

/// Three names for each of the three first nodes.
fn names(cluster: &Cluster) -> Vec<String> {
    let mut names = Vec::new();
    for at in 0..3 {
        let of = (0..).map(|n| format!("job {n}")).filter(|name| place(cluster, name) == at);
        names.extend(of.take(3));
    }
    names
}

/// A proxy before each node, by whose port the nodes know it.
async fn behind_proxies(cluster: &Cluster) -> (Vec<Proxy>, String) {
    let mut proxies = Vec::new();
    for node in &cluster.nodes {
        let proxy = Proxy::start(node.addr()).await.unwrap();
        node.cli(&["CONFIG", "SET", "cluster-announce-port", &proxy.addr().port().to_string()]);
        proxies.push(proxy);
    }
    eventually("all nodes name the proxies", async || {
        cluster.nodes.iter().all(|node| {
            let slots = node.cli(&["CLUSTER", "SLOTS"]).text();
            proxies.iter().all(|proxy| slots.contains(&proxy.addr().port().to_string()))
        })
    })
    .await;
    let hosts: Vec<String> = proxies.iter().map(|proxy| proxy.addr().to_string()).collect();
    (proxies, format!("redis+cluster://{}", hosts.join(",")))
}

/// Waits until the node of a lease answers. A request on a silent connection is given up, and made again.
async fn reach(store: &RedisStore, name: &str) {
    eventually("the node answers", async || {
        timeout(Duration::from_secs(1), store.inspect(&lease(name))).await.is_ok_and(|read| read.is_ok())
    })
    .await;
}

/// I7. The repetition waits only briefly for a new connection, so the outcome may stay unknown.
#[tokio::test]
async fn a_reply_that_a_node_loses_is_never_taken_for_a_no() {
    let cluster = Cluster::start().await.unwrap();
    let (proxies, url) = behind_proxies(&cluster).await;
    let store = open(&url).await;
    for (name, proxy) in names(&cluster).iter().step_by(3).zip(&proxies) {
        // The scripts are known from here on: one request, one reply.
        round(&store, name).await;
        let last = store.inspect(&lease(name)).await.unwrap().counter;
        let wanted = request(name, "me");
        proxy.lose_reply_to(1, name);
        let answer = store.acquire(&wanted).await;
        assert!(matches!(answer, Acquire::Granted(_) | Acquire::Unknown(_)), "{answer:?}");
        let granted = settle(&store, &wanted).await;
        assert_eq!(granted.predecessor.fence(), last, "granted once");
        proxy.lose_reply_to(1, name);
        let answer = renew(&store, &granted.claim).await;
        assert!(matches!(answer, Renew::Renewed { .. } | Renew::Unknown(_)), "{answer:?}");
        keep(&store, &granted.claim).await;
        proxy.lose_reply_to(1, name);
        let answer = store.release(&granted.claim, &ReleaseOptions::default()).await;
        assert!(matches!(answer, Release::Released | Release::Unknown(_)), "{answer:?}");
        reach(&store, name).await;
        assert_eq!(store.inspect(&lease(name)).await.unwrap().claim(), None);
        assert_eq!(proxy.broken(), 3);
    }
}

/// The batch has a request for each lease. One time limit ends it, and the leases of the other nodes are renewed.
#[tokio::test]
async fn a_silent_node_is_waited_for_once_and_keeps_no_answers_of_the_others() {
    let cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    let probes = names(&cluster);
    let names = numbered("job", 900);
    let renewals = win_all(&store, &names).await;
    let silent = cluster.nodes[0].cli(&["KEYS", "*:lease"]).text();
    keep_all(&store, &renewals).await;
    let extended = |at: usize| calls(&cluster.nodes[at], "setrange");
    let once = [1, 2].map(extended);
    cluster.nodes[0].pause();
    let mut renewing = pin!(store.renew(&renewals));
    drive_until(renewing.as_mut(), || [1, 2].map(extended) == once.map(|count| count * 2)).await;
    // Answers come in order, so after these the store has those of both nodes.
    for name in &probes[3..] {
        within(store.inspect(&lease(name))).await.unwrap();
    }
    skip(PAST_LIMIT).await;
    for (name, answer) in names.iter().zip(within(renewing).await) {
        match silent.contains(&format!("{{{name}}}")) {
            true => assert!(matches!(answer, Renew::Unknown(_) | Renew::Refused(_)), "{name}: {answer:?}"),
            false => assert!(matches!(answer, Renew::Renewed { .. }), "{name}: {answer:?}"),
        }
    }
    // The other nodes are also served while the store connects again.
    for name in &probes[3..] {
        within(store.inspect(&lease(name))).await.unwrap();
    }
    cluster.nodes[0].resume();
    keep_all(&store, &renewals).await;
}

/// After a redirection, the client sends nothing until it has updated its map of the slots, and that waits for every node.
#[tokio::test]
async fn a_request_that_waits_to_be_sent_ends_at_its_limit() {
    let cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    let names = names(&cluster);
    let (moved, other) = (lease(&names[3]), lease(&names[6]));
    cluster.move_slot(cluster.slot(&format!("leasehold:{{{}}}:lease", names[3])), 1, 2);
    cluster.nodes[0].pause();
    let mut redirected = pin!(store.inspect(&moved));
    drive_until(redirected.as_mut(), || {
        cluster.nodes[1].cli(&["INFO", "errorstats"]).text().contains("MOVED")
    })
    .await;
    let mut waiting = pin!(store.inspect(&other));
    assert!(waiting.as_mut().now_or_never().is_none());
    skip(PAST_LIMIT).await;
    // It is answered only if it has overtaken the redirection.
    if let Err(error) = within(waiting).await {
        assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
    }
}

/// What the old node has not any more is asked for at the new one, and what is nowhere yet waits.
#[tokio::test]
async fn a_slot_on_its_way_is_asked_for_at_both_ends() {
    let cluster = Cluster::start().await.unwrap();
    for node in &cluster.nodes {
        add_user(node, &[ACL, CLUSTER_ACL]);
    }
    let store = open(&cluster.url().replace("://", "://lh:pw@")).await;
    let slot = cluster.slot("leasehold:{job}:lease");
    let (from, to) = (cluster.owner(slot), (cluster.owner(slot) + 1) % 3);
    let id = |at: usize| cluster.nodes[at].cli(&["CLUSTER", "MYID"]).text();
    let text = slot.to_string();
    let granted = win(&store, "job").await;
    cluster.nodes[to].cli(&["CLUSTER", "SETSLOT", &text, "IMPORTING", &id(from)]);
    cluster.nodes[from].cli(&["CLUSTER", "SETSLOT", &text, "MIGRATING", &id(to)]);
    let (host, port) =
        (cluster.nodes[to].addr().ip().to_string(), cluster.nodes[to].addr().port().to_string());
    cluster.nodes[from].cli(&["MIGRATE", &host, &port, "leasehold:{job}:lease", "0", "30000"]);
    assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
    // There is no note at either end, and the new one is not sure yet that it is not on its way.
    let note = Note::new(granted.claim.fence, &b"state"[..]).unwrap();
    let options = ReleaseOptions { note: Some(note.clone()), ..ReleaseOptions::default() };
    let Release::Refused(error) = store.release(&granted.claim, &options).await else {
        panic!("one key is missing")
    };
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable);
    let careful = open(&format!("{}?wait=1", cluster.url())).await;
    let again = AcquireRequest { attempt: granted.claim.attempt, ..request("job", "me") };
    assert_eq!(refused(careful.acquire(&again).await), StoreErrorKind::Unreachable, "to be tried again");
    for at in [to, from, 3 - to - from] {
        cluster.nodes[at].cli(&["CLUSTER", "SETSLOT", &text, "NODE", &id(to)]);
    }
    reach(&store, "job").await;
    assert_eq!(store.release(&granted.claim, &options).await, Release::Released);
    let next = won(store.acquire(&request("job", "me")).await);
    assert!(next.claim.fence > granted.claim.fence && next.inherited == Some(note));
    assert_eq!(store.list("job").await.unwrap().len(), 1, "the documented rights are enough on all nodes");
}

/// One primary is gone, and nobody has taken its place.
#[tokio::test]
async fn a_primary_that_is_gone_takes_no_others_with_it() {
    let mut cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    let names = names(&cluster);
    let lost: Vec<bool> = names.iter().map(|name| place(&cluster, name) == 0).collect();
    cluster.nodes[0].kill().await;
    for (name, lost) in names.iter().zip(lost) {
        let answer = within(store.acquire(&request(name, "me"))).await;
        assert_eq!(matches!(answer, Acquire::Granted(_)), !lost, "{name}: {answer:?}");
    }
    // Whoever hears begins at another one each time, and goes on to the next if it is the one that is gone.
    for _ in 0..3 {
        let store = open(&cluster.url()).await;
        within(store.watch(Scope::Names(vec![lease(names.last().unwrap())]))).await.unwrap();
    }
    cluster.nodes[0].restart().await.unwrap();
    // The restarted server grants nothing for a ttl.
    settle(&store, &AcquireRequest { ttl: Duration::from_secs(1), ..request(&names[0], "me") }).await;
}

/// A replica takes the place of a primary that died: renewals find it, which go to all nodes together.
#[tokio::test]
async fn renewals_find_the_replica_that_took_over() {
    let mut cluster = Cluster::start().await.unwrap();
    cluster.add_node().await.unwrap();
    let id = cluster.nodes[0].cli(&["CLUSTER", "MYID"]).text();
    cluster.nodes[3].cli(&["CLUSTER", "REPLICATE", &id]);
    let store = open(&cluster.url()).await;
    let renewals = win_all(&store, &names(&cluster)).await;
    let size = |at: usize| cluster.nodes[at].try_cli(&["DBSIZE"]).unwrap();
    eventually("the replica has them all", async || size(3) == size(0)).await;
    cluster.nodes[0].kill().await;
    cluster.nodes[3].cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    keep_all(&store, &renewals).await;
}

/// Each caller gives up before the time limit. The last request is dropped on another runtime, which then ends.
#[tokio::test]
async fn a_node_that_is_cut_off_is_found_again_by_callers_in_a_hurry() {
    let cluster = Cluster::start().await.unwrap();
    let (proxies, url) = behind_proxies(&cluster).await;
    let (proxy, names) = (&proxies[0], names(&cluster));
    let renewals = win_all(&open(&url).await, &names[..3]).await;
    let wanted = request(&names[0], "me");
    for (is_batch, is_dropped_elsewhere) in [(false, false), (true, false), (false, true)] {
        let store = open(&url).await;
        keep_all(&store, &renewals).await;
        let made = proxy.connections();
        proxy.forget();
        let mut asking = match is_batch {
            true => store.renew(&renewals).map(drop).boxed(),
            false => store.acquire(&wanted).map(drop).boxed(),
        };
        swallow(proxy, pin!(&mut asking)).await;
        if is_dropped_elsewhere {
            let other = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let entered = other.enter();
            drop(asking);
            drop(entered);
            other.shutdown_background();
        } else {
            drop(asking);
        }
        skip(PAST_LIMIT).await;
        eventually("another connection is made", async || proxy.connections() > made).await;
        reach(&store, &names[0]).await;
    }
}

/// A lease that cannot be read, for its node is down, is no reason to refuse the watch of another.
#[tokio::test]
async fn a_node_that_is_down_costs_no_watch_of_the_others_leases() {
    opens_beside_a_dead_node(async |store, name| store.watch(Scope::Names(vec![lease(name)])).await).await;
}

/// Nor is an inbox that cannot be read one to refuse another.
#[tokio::test]
async fn a_node_that_is_down_costs_no_inbox_of_the_others() {
    opens_beside_a_dead_node(async |store, name| store.inbox(&replica(name)).await).await;
}

async fn opens_beside_a_dead_node<T>(listen: impl AsyncFn(&RedisStore, &str) -> Result<T, StoreError>) {
    let mut cluster = Cluster::start().await.unwrap();
    let (store, names) = (open(&cluster.url()).await, names(&cluster));
    let mut listening = Vec::new();
    for name in names.iter().step_by(3) {
        listening.push(listen(&store, name).await.unwrap());
    }
    // The one on which is heard: all is read again.
    let hears = |node: &RedisServer| !node.cli(&["PUBSUB", "CHANNELS", "leasehold:{job*"]).text().is_empty();
    let at = cluster.nodes.iter().position(hears).unwrap();
    let other = names.iter().rfind(|name| place(&cluster, name) != at).unwrap();
    cluster.nodes[at].kill().await;
    eventually("it is opened", async || listen(&store, other).await.is_ok()).await;
}

/// A node that nobody has met yet, or that is known by whatever address one has reached it at, names no host.
#[tokio::test]
async fn a_node_that_does_not_know_its_own_host_is_reached_by_the_one_in_the_address() {
    let node = Redis::new().cluster_node().start().await.unwrap();
    node.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    eventually("it serves", async || node.cli(&["CLUSTER", "INFO"]).text().contains("cluster_state:ok"))
        .await;
    for endpoint in ["ip", "unknown-endpoint"] {
        node.cli(&["CONFIG", "SET", "cluster-preferred-endpoint-type", endpoint]);
        node.cli(&["FLUSHALL"]);
        let store = open(&format!("redis+cluster://{}", node.addr())).await;
        let held = won(store.acquire(&AcquireRequest { crash_witness: true, ..request("job", "me") }).await);
        assert!(matches!(renew(&store, &held.claim).await, Renew::Renewed { .. }));
        store.watch(Scope::All).await.unwrap();
        assert_eq!(store.list("").await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn a_wrong_or_missing_password_is_a_denial() {
    let node = leasehold_testkit::redis::Redis::new().cluster_node().start().await.unwrap();
    node.cli(&["CONFIG", "SET", "requirepass", "canary"]);
    for login in [":wrong@", "nobody:wrong@", ""] {
        let error = RedisStore::open(&format!("redis+cluster://{login}{}", node.addr())).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Denied, "{login}: {error:?}");
    }
}
