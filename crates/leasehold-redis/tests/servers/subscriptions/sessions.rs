//! The crash witness: who is taken for dead, and who is not.

use super::{calls, crashed, listeners, until, watch_held};
use crate::{
    cluster::place,
    common::{
        PATIENCE, eventually, fresh, keep, lease, numbered, open, refused, renew, request, settle,
        two_stores, with_session, won,
    },
};
use futures_util::future::join_all;
use leasehold_core::{Acquire, Claim, LeaseState, LeaseStore, Predecessor, Renew, Scope, StoreErrorKind};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    process::{Process, is_role},
    redis::{Cluster, Redis, RedisServer},
};
use std::io::Write;

async fn hold(store: &RedisStore, names: &[String]) -> Vec<Claim> {
    let mut claims = Vec::new();
    for name in names {
        claims.push(won(store.acquire(&with_session(name)).await).claim);
    }
    claims
}

/// How many sessions a server sees.
fn seen_by(server: &RedisServer) -> usize {
    server.cli(&["PUBSUB", "CHANNELS", "leasehold:session:*"]).text().lines().count()
}

/// Holds `job` until it is killed.
#[tokio::test]
#[ignore = "a role that other tests run as a process"]
async fn role_of_a_holder() {
    if !is_role("subscriptions::sessions::role_of_a_holder") {
        return;
    }
    let store = open(&std::env::var("STORE").unwrap()).await;
    let claims = hold(&store, &["job".to_owned()]).await;
    println!("holds under {}", claims[0].fence);
    std::io::stdout().flush().unwrap();
    std::future::pending::<()>().await;
}

async fn holder(server: &RedisServer) -> Process {
    let mut role = Process::role("subscriptions::sessions::role_of_a_holder");
    let mut holder = Process::spawn(role.env("STORE", server.url())).unwrap();
    holder.line("holds under 1", PATIENCE).await;
    holder
}

/// The claim has an hour to go: nothing but its session can end it.
#[tokio::test]
async fn a_paused_process_keeps_its_lease_and_whoever_watches_is_told_when_it_is_killed() {
    let server = Redis::new().start().await.unwrap();
    let holder = holder(&server).await;
    let waiter = open(&server.url()).await;
    let mut watch = watch_held(&waiter, Scope::Names(vec![lease("job")]), 1).await;
    holder.pause();
    for _ in 0..20 {
        assert!(matches!(waiter.acquire(&request("job", "waiter")).await, Acquire::Held(_)));
    }
    holder.kill();
    let told = crashed(&mut watch).await;
    let next = won(waiter.acquire(&request("job", "waiter")).await);
    assert!(Some(next.claim.fence) > told.counter);
    assert!(matches!(next.predecessor, Predecessor::Crashed(_)));
    until(&mut watch, |record| record.claim() == Some(&next.claim)).await;
}

/// One request for all leases, however many, and none of the process that is asked for.
#[tokio::test]
async fn a_poll_is_one_request_and_nobody_asks_for_himself() {
    let (server, holder, waiter) = two_stores().await;
    let names = numbered("job", 50);
    let claims = hold(&holder, &names).await;
    let _own = watch_held(&holder, Scope::All, names.len()).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    eventually("the connection is looked after", async || calls(&server, "publish") > 0).await;
    assert_eq!(calls(&server, "pubsub|numsub"), 0);

    let mut watch = watch_held(&waiter, Scope::All, names.len()).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    eventually("polls", async || calls(&server, "pubsub|numsub") >= 10).await;
    assert_eq!(calls(&server, "evalsha"), 0, "no lease is looked at");
    drop(holder);
    for _ in &claims {
        crashed(&mut watch).await;
    }
    // A process that stops polling for a session also stops listening for its end.
    let is_listening = || !server.cli(&["PUBSUB", "CHANNELS", "*:ended"]).text().is_empty();
    eventually("nobody is left to ask for", async || !is_listening()).await;
}

/// No renewal is needed for it: in the time until the next one anybody could take the lease.
#[tokio::test]
async fn a_session_that_is_cut_off_comes_back_by_itself() {
    let (server, store) = fresh().await;
    let claim = hold(&store, &numbered("job", 1)).await.remove(0);
    for _ in 0..3 {
        let before = listeners(&server);
        server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        eventually("it is seen again", async || seen_by(&server) == 1 && listeners(&server) != before).await;
        assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
    }
}

/// Each of many renewals that were refused reports it; those that come late must not cut off what came back.
#[tokio::test]
async fn late_complaints_leave_a_session_that_is_seen_alone() {
    let (server, store) = fresh().await;
    let claims = hold(&store, &numbered("job", 50)).await;
    // Nobody may subscribe, so that all of them are refused.
    server.cli(&["ACL", "SETUSER", "default", "resetchannels", "&leasehold:{*"]);
    eventually("cut off", async || seen_by(&server) == 0).await;
    let answers = join_all(claims.iter().map(|claim| renew(&store, claim))).await;
    assert!(answers.iter().all(|answer| matches!(answer, Renew::Refused(_))), "{answers:?}");
    let complaints = join_all(claims.iter().map(|claim| renew(&store, claim)));
    server.cli(&["ACL", "SETUSER", "default", "&*"]);
    complaints.await;
    eventually("it is seen again", async || seen_by(&server) == 1).await;
    let before = listeners(&server);
    for claim in &claims {
        assert!(matches!(renew(&store, claim).await, Renew::Renewed { .. }));
    }
    assert_eq!(listeners(&server), before, "still the same connection");
}

pub(crate) async fn a_session_is_seen_by_every_node_and_missed_at_each(cluster: &Cluster) {
    let (holder, waiter) = (open(&cluster.url()).await, open(&cluster.url()).await);
    let names = numbered("job", 12);
    hold(&holder, &names).await;
    for name in &names {
        assert!(matches!(waiter.acquire(&request(name, "waiter")).await, Acquire::Held(_)), "{name}");
    }
    let mut watch = watch_held(&waiter, Scope::All, names.len()).await;
    drop(holder);
    for _ in &names {
        crashed(&mut watch).await;
    }
    for name in &names {
        let next = won(waiter.acquire(&request(name, "waiter")).await);
        assert!(matches!(next.predecessor, Predecessor::Crashed(_)), "{next:?}");
    }
}

pub(crate) async fn a_session_that_one_node_cut_off_comes_back_there_by_itself(cluster: &Cluster) {
    let store = open(&cluster.url()).await;
    let claims = hold(&store, &numbered("job", 12)).await;
    for at in 0..3 {
        let all = || cluster.nodes.iter().map(listeners).collect::<Vec<_>>();
        let before = all();
        cluster.nodes[at].cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        eventually("it is seen again", async || {
            all()[at] != before[at] && cluster.nodes.iter().all(|node| seen_by(node) == 1)
        })
        .await;
        let after = all();
        assert!((0..3).all(|other| other == at || after[other] == before[other]), "each for itself");
    }
    for claim in &claims {
        assert!(matches!(renew(&store, claim).await, Renew::Renewed { .. }));
    }
}

/// A claim's session is looked at by the primary that has the claim's slot, and by no other.
#[tokio::test]
async fn a_primary_that_is_down_costs_no_other_lease_its_session() {
    let mut cluster = Cluster::start().await.unwrap();
    cluster.nodes[2].kill().await;
    let alive = cluster.nodes.iter().take(2).map(|node| node.addr().to_string()).collect::<Vec<_>>();
    let address = format!("redis+cluster://{}", alive.join(","));
    let (holder, waiter) = (open(&address).await, open(&address).await);
    let (down, up): (Vec<_>, Vec<_>) =
        numbered("job", 12).into_iter().partition(|name| place(&cluster, name) == 2);
    assert!(!down.is_empty() && up.len() > 4);
    let mut claims = Vec::new();
    for name in &up {
        // The first session of the process, made while a primary is away.
        claims.push(settle(&holder, &with_session(name)).await.claim);
        assert!(matches!(waiter.acquire(&request(name, "waiter")).await, Acquire::Held(_)), "{name}");
    }
    for claim in &claims {
        assert!(matches!(renew(&holder, claim).await, Renew::Renewed { .. }), "{claim:?}");
    }
    let refused = holder.acquire(&with_session(&down[0])).await;
    assert!(
        matches!(refused, Acquire::Refused(_)),
        "where nobody would see it, no claim is made: {refused:?}"
    );
    // Back again, and seen there by itself.
    cluster.nodes[2].restart().await.unwrap();
    eventually("it is seen there, too", async || seen_by(&cluster.nodes[2]) == 1).await;
    settle(&holder, &with_session(&down[0])).await;
    eventually("the other process finds the node, too", async || {
        let answer = waiter.acquire(&request(&down[0], "waiter")).await;
        assert!(!matches!(answer, Acquire::Granted(_)), "{answer:?}");
        matches!(answer, Acquire::Held(_))
    })
    .await;
}

/// A primary that was not there when the session was connected, and that a lease moves to.
#[tokio::test]
async fn a_primary_that_joins_a_cluster_sees_the_session_soon() {
    let mut cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    let claim = hold(&store, &numbered("job", 1)).await.remove(0);
    cluster.add_node().await.unwrap();
    let slot = cluster.slot("leasehold:{job 0}:lease");
    cluster.move_slot(slot, cluster.owner(slot), 3);
    eventually("it is seen there", async || seen_by(&cluster.nodes[3]) == 1).await;
    eventually("it is renewed", async || matches!(renew(&store, &claim).await, Renew::Renewed { .. })).await;
}

/// Its connection was cut, and nobody took the lease meanwhile: whoever watches learns that it is held, and of its real end.
#[tokio::test]
async fn a_holder_whose_session_is_not_seen_is_renewed_and_granted_nothing_until_it_is_seen_again() {
    let (server, holder, waiter) = two_stores().await;
    let claim = hold(&holder, &numbered("job", 1)).await.remove(0);
    let mut watch = watch_held(&waiter, Scope::Names(vec![claim.name.clone()]), 1).await;
    server.cli(&["ACL", "SETUSER", "default", "resetchannels", "&leasehold:{*"]);
    until(&mut watch, |record| record.state == LeaseState::Vacant).await;
    let answer = renew(&holder, &claim).await;
    assert!(
        matches!(&answer, Renew::Refused(e) if *e.kind() == StoreErrorKind::SessionMissing),
        "{answer:?}"
    );
    // A claim that ends with a session which nobody sees would be taken at once by the next who asks, from a holder that lives.
    let another = with_session("another");
    let kind = refused(holder.acquire(&another).await);
    assert!(matches!(kind, StoreErrorKind::SessionMissing | StoreErrorKind::Denied), "{kind:?}");
    assert_eq!(holder.inspect(&another.name).await.unwrap().counter, None, "nothing was written");

    server.cli(&["ACL", "SETUSER", "default", "&*"]);
    keep(&holder, &claim).await;
    settle(&holder, &another).await;
    until(&mut watch, |record| record.claim() == Some(&claim)).await;
    drop(holder);
    until(&mut watch, |record| record.state == LeaseState::Vacant).await;
}
