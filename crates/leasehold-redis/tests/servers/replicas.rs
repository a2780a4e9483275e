//! `wait=N`: a grant counts when N replicas have it, and else it is as if it had never been.

mod found_again;

use crate::common::{eventually, keys, lease, open, refused, release, renew, replica, request, win, won};
use leasehold_core::{
    Acquire, AcquireRequest, EndReason, Force, Held, LeaseState, LeaseStore, Note, Predecessor, Release,
    ReleaseOptions, Renew, Scope, StoreErrorKind, WatchEvent,
};
use leasehold_fence::{FencedError, Mark, redis::Fenced};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    faults::{Direction, Proxy},
    redis::{Redis, RedisServer},
};
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(600);

/// A primary and its replica, with a cable between them that can be cut.
struct Pair {
    primary: RedisServer,
    replica: RedisServer,
    cable: Proxy,
    /// Waits for the replica, as long as it takes.
    slow: RedisStore,
    /// Waits for the replica, and not for long.
    careful: RedisStore,
    /// Waits for nobody.
    plain: RedisStore,
}

impl Pair {
    async fn new() -> Self {
        let primary = Redis::new().config("repl-diskless-sync-delay", "0").start().await.unwrap();
        let cable = Proxy::start(primary.addr()).await.unwrap();
        let to = format!("127.0.0.1 {}", cable.addr().port());
        let replica = Redis::new().config("replicaof", &to).start().await.unwrap();
        let slow = open(&format!("{}?wait=1&wait_timeout=20s", primary.url())).await;
        let careful = open(&format!("{}?wait=1&wait_timeout=50ms", primary.url())).await;
        let plain = open(&primary.url()).await;
        let pair = Self { primary, replica, cable, slow, careful, plain };
        pair.whole().await;
        pair
    }

    async fn whole(&self) {
        self.cable.heal();
        eventually("the replica follows", async || {
            self.primary.cli(&["INFO", "replication"]).text().contains("state=online")
        })
        .await;
    }

    fn cut(&self) {
        self.cable.refuse();
        self.cable.reset();
    }

    /// A grant that does not count, by `careful`.
    async fn in_vain(&self, request: &AcquireRequest) {
        let kind = refused(self.careful.acquire(request).await);
        let StoreErrorKind::NotWriting(said) = &kind else { panic!("{kind:?}") };
        assert!(said.contains("0 of 1 replicas"), "{said}");
    }
}

#[tokio::test]
async fn a_grant_that_too_few_replicas_have_is_none() {
    let pair = Pair::new().await;
    let granted = won(pair.slow.acquire(&request("job", "me")).await);
    assert_eq!(pair.replica.cli(&["EXISTS", "leasehold:{job}:lease"]).number(), Some(1));
    release(&pair.slow, &granted.claim).await;
    // The cable is cut, or it is there and carries nothing.
    pair.cut();
    pair.in_vain(&request("job", "me")).await;
    assert_eq!(keys(&pair.primary), ["leasehold:{job}:lease"]);
    pair.whole().await;
    pair.cable.blackhole(Direction::Up);
    pair.in_vain(&request("job", "me")).await;
    assert!(pair.cable.swallowed() > 0);
    pair.cable.heal();
    pair.cable.reset();
    let _ = won(pair.slow.acquire(&request("job", "me")).await);
    assert_eq!(pair.replica.cli(&["EXISTS", "leasehold:{job}:lease"]).number(), Some(1));
}

/// How the last term ended, and what the next one is told of it, is what it was, however often a grant was taken back.
#[tokio::test]
async fn whatever_the_term_before_left_waits_on_behind_a_grant_that_was_taken_back() {
    let pair = Pair::new().await;
    for fate in [
        EndReason::None,
        EndReason::Released,
        EndReason::HandedOff,
        EndReason::Expired,
        EndReason::Forced,
        EndReason::Crashed,
    ] {
        let name = fate.as_str();
        let note = match fate {
            EndReason::None => None,
            _ => end_one(&pair, name, fate).await,
        };
        let before = pair.plain.inspect(&lease(name)).await.unwrap();
        assert_eq!(before.predecessor.end_reason(), fate);
        pair.cut();
        for _ in 0..3 {
            pair.in_vain(&request(name, "successor")).await;
        }
        let after = pair.plain.inspect(&lease(name)).await.unwrap();
        assert_eq!(after.predecessor, before.predecessor, "{name}");
        assert!(after.counter > before.counter, "{name}: no fence twice");
        if fate == EndReason::HandedOff {
            let LeaseState::Reserved { successor, remaining } = &after.state else { panic!("{after:?}") };
            assert_eq!(*successor, replica("successor"));
            assert!(*remaining <= before.remaining(), "no longer than it was: {after:?}");
            assert!(*remaining > WINDOW / 2, "{after:?}");
            let answer = pair.plain.acquire(&request(name, "other")).await;
            assert!(matches!(answer, Acquire::Held(Held { reserved: true, .. })), "{answer:?}");
        } else {
            assert_eq!(after.state, LeaseState::Vacant, "{name}");
        }
        pair.whole().await;
        let next = won(pair.plain.acquire(&request(name, "successor")).await);
        assert!(Some(next.claim.fence) > after.counter, "{name}");
        assert_eq!((&next.predecessor, &next.inherited), (&before.predecessor, &note), "{name}");
        let held = pair.plain.inspect(&lease(name)).await.unwrap();
        assert_eq!(held.predecessor, before.predecessor, "{name}");
        release(&pair.plain, &next.claim).await;
    }
}

/// A term that ends in this way, and the note that it leaves.
async fn end_one(pair: &Pair, name: &str, fate: EndReason) -> Option<Note> {
    let mut wanted = request(name, "me");
    wanted.crash_witness = fate == EndReason::Crashed;
    let granted = match fate {
        // Its process ends with it.
        EndReason::Crashed => won(open(&pair.primary.url()).await.acquire(&wanted).await),
        _ => won(pair.plain.acquire(&wanted).await),
    };
    let mut options = ReleaseOptions::default();
    match fate {
        EndReason::Released | EndReason::HandedOff => {
            options.note = Some(Note::new(granted.claim.fence, &b"state"[..]).unwrap());
            options.successor = (fate == EndReason::HandedOff).then(|| (replica("successor"), WINDOW));
            assert_eq!(pair.plain.release(&granted.claim, &options).await, Release::Released);
        }
        EndReason::Forced => {
            let forced = pair.plain.force_release(&granted.claim.name, &replica("ops"), "stuck").await;
            assert!(matches!(forced, Force::Forced { .. }), "{forced:?}");
        }
        EndReason::Expired => crate::common::ends_in(&pair.primary, name, -1),
        _ => {}
    }
    eventually("it has ended", async || {
        pair.plain.inspect(&lease(name)).await.unwrap().predecessor.end_reason() == fate
    })
    .await;
    options.note
}

/// Whoever came between holds the lease, and is not ended for the sake of a grant that did not count.
#[tokio::test]
async fn what_came_between_a_grant_and_its_undoing_stands() {
    let pair = Pair::new().await;
    pair.cut();
    let careful = open(&format!("{}?wait=1&wait_timeout=2s", pair.primary.url())).await;
    let asked = tokio::spawn(async move { careful.acquire(&request("job", "me")).await });
    eventually("it is granted", async || pair.plain.inspect(&lease("job")).await.unwrap().claim().is_some())
        .await;
    let forced = pair.plain.force_release(&lease("job"), &replica("ops"), "stuck").await;
    assert!(matches!(forced, Force::Forced { .. }), "{forced:?}");
    let other = win(&pair.plain, "job").await;
    refused(asked.await.unwrap());
    assert!(matches!(renew(&pair.plain, &other.claim).await, Renew::Renewed { .. }));
    let record = pair.plain.inspect(&lease("job")).await.unwrap();
    assert_eq!(record.predecessor.end_reason(), EndReason::Forced, "{record:?}");
}

/// A claim whose end came while it was waited for was not one either.
#[tokio::test]
async fn a_grant_that_expired_while_it_was_waited_for_is_undone_all_the_same() {
    let pair = Pair::new().await;
    let granted = win(&pair.plain, "job").await;
    release(&pair.plain, &granted.claim).await;
    pair.cut();
    let careful = open(&format!("{}?wait=1&wait_timeout=300ms", pair.primary.url())).await;
    let mut short = request("job", "me");
    short.ttl = Duration::from_millis(50);
    refused(careful.acquire(&short).await);
    let record = pair.plain.inspect(&lease("job")).await.unwrap();
    assert!(matches!(record.predecessor, Predecessor::Released(_)), "{record:?}");
}

/// The term was lost beside the claim: there is nothing to restore, but the claim ends, and its fence was issued.
#[tokio::test]
async fn a_counter_that_is_lost_meanwhile_gives_no_fence_twice() {
    let pair = Pair::new().await;
    pair.cut();
    let careful = open(&format!("{}?wait=1&wait_timeout=2s", pair.primary.url())).await;
    let asked = tokio::spawn(async move { careful.acquire(&request("job", "me")).await });
    let mut counter = None;
    eventually("it is granted and its counter lost", async || {
        counter = pair.plain.inspect(&lease("job")).await.unwrap().counter;
        counter.is_some()
    })
    .await;
    pair.primary.cli(&["DEL", "leasehold:{job}:lease"]);
    refused(asked.await.unwrap());
    assert!(Some(win(&pair.plain, "job").await.claim.fence) > counter);
}

/// The undoing is carried out and its answer lost: its repetition knows it.
#[tokio::test]
async fn an_undoing_whose_answer_is_lost_is_known_by_its_repetition() {
    let server = Redis::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&format!("redis://{}?wait=1&wait_timeout=10ms", proxy.addr())).await;
    for round in 0..2 {
        if round == 1 {
            // The first finds a lease that it did not know, the second is granted it, the third takes that back.
            proxy.lose_reply_to(3, "{job}:lease");
        }
        let kind = refused(store.acquire(&request("job", "me")).await);
        assert!(matches!(kind, StoreErrorKind::NotWriting(_)), "{kind:?}");
        assert_eq!(keys(&server), ["leasehold:{job}:lease"]);
    }
    assert_eq!(proxy.broken(), 1);
}

/// Memory that is full when the grant is taken back keeps nobody out.
#[tokio::test]
async fn a_full_server_takes_a_grant_back_as_well() {
    let pair = Pair::new().await;
    pair.cut();
    let old = win(&pair.plain, "job").await;
    let options = ReleaseOptions { successor: Some((replica("me"), WINDOW)), ..ReleaseOptions::default() };
    assert_eq!(pair.plain.release(&old.claim, &options).await, Release::Released);
    let careful = open(&format!("{}?wait=1&wait_timeout=1s", pair.primary.url())).await;
    let asked = tokio::spawn(async move { careful.acquire(&request("job", "me")).await });
    eventually("it is granted", async || pair.plain.inspect(&lease("job")).await.unwrap().claim().is_some())
        .await;
    pair.primary.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let kind = refused(asked.await.unwrap());
    assert!(matches!(kind, StoreErrorKind::NotWriting(_)), "{kind:?}");
    let record = pair.plain.inspect(&lease("job")).await.unwrap();
    assert!(matches!(record.state, LeaseState::Reserved { .. }), "{record:?}");
    assert!(matches!(record.predecessor, Predecessor::HandedOff(_)), "{record:?}");
}

/// Nobody is told that somebody holds what he may not have a moment later.
#[tokio::test]
async fn a_grant_is_told_to_others_when_it_counts() {
    let pair = Pair::new().await;
    let mut watch = pair.plain.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let claim = won(pair.slow.acquire(&request("job", "me")).await).claim;
    let Some(WatchEvent::State(told)) = watch.next().await else { panic!("nothing was told") };
    assert_eq!(told.claim(), Some(&claim));
    release(&pair.slow, &claim).await;
    let Some(WatchEvent::State(told)) = watch.next().await else { panic!("nothing was told") };
    assert_eq!(told.state, LeaseState::Vacant);
    pair.cut();
    pair.in_vain(&request("job", "me")).await;
    // What it used up is all that is seen of it.
    let Some(WatchEvent::State(told)) = watch.next().await else { panic!("nothing was told") };
    assert!(told.state == LeaseState::Vacant && told.counter > Some(claim.fence), "{told:?}");
}

/// A server that restarts, or closes what is idle, ends them all at once.
#[tokio::test]
async fn connections_that_waited_and_were_closed_meanwhile_cost_no_acquire() {
    let pair = Pair::new().await;
    let names: Vec<String> = (0..4).map(|n| format!("job {n}")).collect();
    let requests: Vec<_> = names.iter().map(|name| request(name, "me")).collect();
    for answer in
        futures_util::future::join_all(requests.iter().map(|request| pair.slow.acquire(request))).await
    {
        let _ = won(answer);
    }
    pair.primary.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    let _ = won(pair.slow.acquire(&request("another", "me")).await);
}

/// As of a program that runs something on a new one for each request.
#[tokio::test]
async fn runtimes_that_have_ended_take_no_room_from_those_that_live() {
    let server = Redis::new().start().await.unwrap();
    let store = std::sync::Arc::new(open(&format!("{}?wait=1&wait_timeout=1ms", server.url())).await);
    for n in 0..8 {
        let store = store.clone();
        let elsewhere = move || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            runtime.block_on(async { refused(store.acquire(&request(&n.to_string(), "me")).await) })
        };
        tokio::task::spawn_blocking(elsewhere).await.unwrap();
    }
    let made = || {
        let stats = server.cli(&["INFO", "stats"]).text();
        let line = stats.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
        line.unwrap().trim().parse::<u64>().unwrap()
    };
    refused(store.acquire(&request("job", "me")).await);
    let before = made();
    for _ in 0..5 {
        refused(store.acquire(&request("job", "me")).await);
    }
    // Each look at the statistics is a connection of its own.
    assert!(made() - before < 3, "one serves them all");
}

/// Each of them needs a connection of its own, and none of them tries to make one while there is no server.
#[tokio::test]
async fn callers_who_wait_for_replicas_do_not_storm_a_server_that_is_gone() {
    let server = Redis::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&format!("redis://{}?wait=1&wait_timeout=1ms&timeout=200ms", proxy.addr())).await;
    proxy.refuse();
    proxy.reset();
    for _ in 0..10 {
        let requests: Vec<_> = (0..100).map(|n| request(&n.to_string(), "me")).collect();
        let answers =
            futures_util::future::join_all(requests.iter().map(|request| store.acquire(request))).await;
        assert!(answers.iter().all(|answer| !matches!(answer, Acquire::Granted(_))));
    }
    let made = proxy.connections();
    assert!(made < 300, "{made} connections for a thousand requests");
    proxy.heal();
    eventually("it is found again", async || {
        matches!(store.acquire(&request("job", "me")).await, Acquire::Refused(error)
            if matches!(error.kind(), StoreErrorKind::NotWriting(_)))
    })
    .await;
}

/// A server has only so many connections.
#[tokio::test]
async fn many_who_wait_for_replicas_at_once_share_a_few_connections() {
    let pair = Pair::new().await;
    let names: Vec<String> = (0..300).map(|n| format!("job {n}")).collect();
    let requests: Vec<_> = names.iter().map(|name| request(name, "me")).collect();
    let clients = || {
        let stats = pair.primary.cli(&["INFO", "stats"]).text();
        let line = stats.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
        line.unwrap().trim().parse::<u64>().unwrap()
    };
    let before = clients();
    for answer in
        futures_util::future::join_all(requests.iter().map(|request| pair.slow.acquire(request))).await
    {
        let _ = won(answer);
    }
    let made = clients() - before;
    assert!(made < 100, "{made} connections for 300 requests");
}

/// Replication is asynchronous: the replica that takes over has neither the last claim nor its fence. Decision 0023: nobody who
/// remembers is needed for the next one to be higher.
#[tokio::test]
async fn a_replica_that_lagged_issues_no_fence_again() {
    let pair = Pair::new().await;
    let seen = won(pair.slow.acquire(&request("job", "me")).await).claim;
    pair.cut();
    release(&pair.plain, &seen).await;
    let last = win(&pair.plain, "job").await.claim;
    let client = redis::Client::open(pair.primary.url()).unwrap();
    let data = Fenced::new(
        client.get_multiplexed_async_connection().await.unwrap(),
        Mark::new("data", "job").unwrap(),
    );
    data.set(last.fence, "data", "last").await.unwrap();
    pair.replica.cli(&["REPLICAOF", "NO", "ONE"]);
    let promoted = open(&pair.replica.url()).await;
    // The claim that it knows has ended elsewhere.
    release(&promoted, &seen).await;
    let next = win(&promoted, "job").await.claim;
    assert!(next.fence > last.fence, "{} after {}", next.fence, last.fence);
    data.set(next.fence, "data", "next").await.unwrap();
    assert!(matches!(data.set(last.fence, "data", "late").await, Err(FencedError::Stale(_))));
}
