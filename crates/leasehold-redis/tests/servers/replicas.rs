//! `wait=N`: a grant counts when N replicas have it, and else it is as if it had never been.

mod found_again;

use crate::common::{
    acquire_all, clock_passes, connect, connections_made, drive_until, end_wait, ends_in, eventually, keys,
    lease, numbered, open, refused, release, renew, replica, request, waiting_client, win, win_all, within,
    won,
};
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
use std::{pin::pin, time::Duration};

const WINDOW: Duration = Duration::from_secs(600);

/// A server, at first without a replica, and three stores on it.
struct Primary {
    server: RedisServer,
    /// Waits for a replica for a minute, or until [`end_wait`].
    slow: RedisStore,
    /// Waits for a replica only briefly. It is for requests that are to fail.
    careful: RedisStore,
    /// Waits for no replica.
    plain: RedisStore,
}

impl Primary {
    async fn new() -> Self {
        let server = Redis::new().start().await.unwrap();
        let slow = open(&format!("{}?wait=1&wait_timeout=60s", server.url())).await;
        let careful = open(&format!("{}?wait=1&wait_timeout=10ms", server.url())).await;
        let plain = open(&server.url()).await;
        Self { server, slow, careful, plain }
    }

    /// Starts a replica that follows through a proxy.
    async fn add_replica(&self) -> (RedisServer, Proxy) {
        let cable = Proxy::start(self.server.addr()).await.unwrap();
        let to = format!("127.0.0.1 {}", cable.addr().port());
        let replica = Redis::new().config("replicaof", &to).start().await.unwrap();
        self.until_replication_shows("state=online").await;
        (replica, cable)
    }

    async fn cut(&self, cable: &Proxy) {
        cable.refuse();
        cable.reset();
        self.until_replication_shows("connected_slaves:0").await;
    }

    async fn until_replication_shows(&self, text: &str) {
        eventually(text, async || self.server.cli(&["INFO", "replication"]).text().contains(text)).await;
    }

    /// A grant that does not count.
    async fn in_vain(&self, request: &AcquireRequest) {
        assert_unconfirmed(self.careful.acquire(request).await);
    }

    /// A grant of `job` that does not count. `act` runs while the store waits for a replica.
    async fn in_vain_around(&self, act: impl AsyncFnOnce()) {
        let request = request("job", "me");
        // Otherwise its first request would be a conflict, which waits too.
        self.slow.inspect(&request.name).await.unwrap();
        let mut asking = pin!(self.slow.acquire(&request));
        drive_until(asking.as_mut(), || waiting_client(&self.server).is_some()).await;
        assert!(self.plain.inspect(&request.name).await.unwrap().claim().is_some());
        act().await;
        end_wait(&self.server);
        assert_unconfirmed(within(asking).await);
    }
}

#[track_caller]
fn assert_unconfirmed(answer: Acquire) {
    let kind = refused(answer);
    let StoreErrorKind::NotWriting(said) = &kind else { panic!("{kind:?}") };
    assert!(said.contains("0 of 1 replicas"), "{said}");
}

#[tokio::test]
async fn a_grant_that_too_few_replicas_have_is_none() {
    let primary = Primary::new().await;
    let (replica, cable) = primary.add_replica().await;
    let entry = |server: &RedisServer| server.cli(&["GET", "leasehold:{job}:lease"]);
    let granted = win(&primary.slow, "job").await;
    assert_eq!(entry(&replica), entry(&primary.server));
    release(&primary.slow, &granted.claim).await;
    // The cable carries nothing, and then it is cut.
    cable.blackhole(Direction::Up);
    primary.in_vain(&request("job", "me")).await;
    eventually("the confirmation is swallowed", async || cable.swallowed() > 0).await;
    primary.cut(&cable).await;
    primary.in_vain(&request("job", "me")).await;
    assert_eq!(keys(&primary.server), ["leasehold:{job}:lease"]);
    cable.heal();
    win(&primary.slow, "job").await;
    assert_eq!(entry(&replica), entry(&primary.server));
}

/// How the last term ended, and what the next one is told of it, is what it was, however often a grant was taken back.
#[tokio::test]
async fn whatever_the_term_before_left_waits_on_behind_a_grant_that_was_taken_back() {
    let primary = Primary::new().await;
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
            _ => end_one(&primary, name, fate).await,
        };
        let before = primary.plain.inspect(&lease(name)).await.unwrap();
        assert_eq!(before.predecessor.end_reason(), fate);
        for _ in 0..3 {
            primary.in_vain(&request(name, "successor")).await;
        }
        let after = primary.plain.inspect(&lease(name)).await.unwrap();
        assert_eq!(after.predecessor, before.predecessor, "{name}");
        assert!(after.counter > before.counter, "{name}: no fence twice");
        if fate == EndReason::HandedOff {
            let LeaseState::Reserved { successor, remaining } = &after.state else { panic!("{after:?}") };
            assert_eq!(*successor, replica("successor"));
            assert!(*remaining <= before.remaining(), "no longer than it was: {after:?}");
            assert!(*remaining > WINDOW / 2, "{after:?}");
            let answer = primary.plain.acquire(&request(name, "other")).await;
            assert!(matches!(answer, Acquire::Held(Held { reserved: true, .. })), "{answer:?}");
        } else {
            assert_eq!(after.state, LeaseState::Vacant, "{name}");
        }
        let next = won(primary.plain.acquire(&request(name, "successor")).await);
        assert!(Some(next.claim.fence) > after.counter, "{name}");
        assert_eq!((&next.predecessor, &next.inherited), (&before.predecessor, &note), "{name}");
        let held = primary.plain.inspect(&lease(name)).await.unwrap();
        assert_eq!(held.predecessor, before.predecessor, "{name}");
        release(&primary.plain, &next.claim).await;
    }
}

/// A term that ends in this way, and the note that it leaves.
async fn end_one(primary: &Primary, name: &str, fate: EndReason) -> Option<Note> {
    let mut wanted = request(name, "me");
    wanted.crash_witness = fate == EndReason::Crashed;
    let granted = match fate {
        // Its process ends with it.
        EndReason::Crashed => won(open(&primary.server.url()).await.acquire(&wanted).await),
        _ => won(primary.plain.acquire(&wanted).await),
    };
    let mut options = ReleaseOptions::default();
    match fate {
        EndReason::Released | EndReason::HandedOff => {
            options.note = Some(Note::new(granted.claim.fence, &b"state"[..]).unwrap());
            options.successor = (fate == EndReason::HandedOff).then(|| (replica("successor"), WINDOW));
            assert_eq!(primary.plain.release(&granted.claim, &options).await, Release::Released);
        }
        EndReason::Forced => {
            let forced = primary.plain.force_release(&granted.claim.name, &replica("ops"), "stuck").await;
            assert!(matches!(forced, Force::Forced { .. }), "{forced:?}");
        }
        EndReason::Expired => ends_in(&primary.server, name, -1),
        _ => {}
    }
    eventually("it has ended", async || {
        primary.plain.inspect(&lease(name)).await.unwrap().predecessor.end_reason() == fate
    })
    .await;
    options.note
}

/// Whoever came between holds the lease, and is not ended for the sake of a grant that did not count.
#[tokio::test]
async fn what_came_between_a_grant_and_its_undoing_stands() {
    let primary = Primary::new().await;
    let mut other = None;
    let take_over = async || {
        let forced = primary.plain.force_release(&lease("job"), &replica("ops"), "stuck").await;
        assert!(matches!(forced, Force::Forced { .. }), "{forced:?}");
        other = Some(win(&primary.plain, "job").await.claim);
    };
    primary.in_vain_around(take_over).await;
    assert!(matches!(renew(&primary.plain, &other.unwrap()).await, Renew::Renewed { .. }));
    let record = primary.plain.inspect(&lease("job")).await.unwrap();
    assert_eq!(record.predecessor.end_reason(), EndReason::Forced, "{record:?}");
}

/// A claim whose end came while it was waited for was not one either.
#[tokio::test]
async fn a_grant_that_expired_while_it_was_waited_for_is_undone_all_the_same() {
    let primary = Primary::new().await;
    let granted = win(&primary.plain, "job").await;
    release(&primary.plain, &granted.claim).await;
    primary.in_vain_around(async || ends_in(&primary.server, "job", -1)).await;
    let record = primary.plain.inspect(&lease("job")).await.unwrap();
    assert!(matches!(record.predecessor, Predecessor::Released(_)), "{record:?}");
}

/// The term was lost beside the claim: there is nothing to restore, but the claim ends, and its fence was issued.
#[tokio::test]
async fn a_counter_that_is_lost_meanwhile_gives_no_fence_twice() {
    let primary = Primary::new().await;
    let mut lost = None;
    let lose = async || {
        lost = primary.plain.inspect(&lease("job")).await.unwrap().counter;
        primary.server.cli(&["DEL", "leasehold:{job}:lease"]);
    };
    primary.in_vain_around(lose).await;
    let lost = lost.unwrap();
    clock_passes(&primary.server, lost).await;
    assert!(win(&primary.plain, "job").await.claim.fence > lost);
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
    let primary = Primary::new().await;
    let old = win(&primary.plain, "job").await;
    let options = ReleaseOptions { successor: Some((replica("me"), WINDOW)), ..ReleaseOptions::default() };
    assert_eq!(primary.plain.release(&old.claim, &options).await, Release::Released);
    primary.in_vain_around(async || drop(primary.server.cli(&["CONFIG", "SET", "maxmemory", "1"]))).await;
    let record = primary.plain.inspect(&lease("job")).await.unwrap();
    assert!(matches!(record.state, LeaseState::Reserved { .. }), "{record:?}");
    assert!(matches!(record.predecessor, Predecessor::HandedOff(_)), "{record:?}");
}

/// Nobody is told that somebody holds what he may not have a moment later.
#[tokio::test]
async fn a_grant_is_told_to_others_when_it_counts() {
    let primary = Primary::new().await;
    let (_replica, cable) = primary.add_replica().await;
    let mut watch = primary.plain.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let claim = won(primary.slow.acquire(&request("job", "me")).await).claim;
    let Some(WatchEvent::State(told)) = watch.next().await else { panic!("nothing was told") };
    assert_eq!(told.claim(), Some(&claim));
    release(&primary.slow, &claim).await;
    let Some(WatchEvent::State(told)) = watch.next().await else { panic!("nothing was told") };
    assert_eq!(told.state, LeaseState::Vacant);
    primary.cut(&cable).await;
    primary.in_vain(&request("job", "me")).await;
    // What it used up is all that is seen of it.
    let Some(WatchEvent::State(told)) = watch.next().await else { panic!("nothing was told") };
    assert!(told.state == LeaseState::Vacant && told.counter > Some(claim.fence), "{told:?}");
}

/// As of a program that runs something on a new one for each request.
#[tokio::test]
async fn runtimes_that_have_ended_take_no_room_from_those_that_live() {
    let server = Redis::new().start().await.unwrap();
    let store = std::sync::Arc::new(open(&format!("{}?wait=1&wait_timeout=1ms", server.url())).await);
    for n in 0..8 {
        let store = store.clone();
        let elsewhere = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async { refused(store.acquire(&request(&n.to_string(), "me")).await) })
        };
        tokio::task::spawn_blocking(elsewhere).await.unwrap();
    }
    let made = || connections_made(&server);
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
    let store = open(&format!("redis://{}?wait=1&wait_timeout=1ms", proxy.addr())).await;
    proxy.refuse();
    proxy.reset();
    for _ in 0..10 {
        let answers = acquire_all(&store, &numbered("job", 100)).await;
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

/// Several hosted services lack the command.
#[tokio::test]
async fn a_server_without_wait_is_quoted() {
    let server = Redis::new().config("rename-command", "WAIT ''").start().await.unwrap();
    let store = open(&format!("{}?wait=1", server.url())).await;
    let said = refused(store.acquire(&request("job", "me")).await).to_string();
    assert!(said.contains("wait=") && said.contains("unknown command"), "{said}");
}

/// A server has only so many connections.
#[tokio::test]
async fn many_who_wait_for_replicas_at_once_share_a_few_connections() {
    let primary = Primary::new().await;
    let _replica = primary.add_replica().await;
    let clients = || connections_made(&primary.server);
    let before = clients();
    win_all(&primary.slow, &numbered("job", 300)).await;
    let made = clients() - before;
    assert!(made < 100, "{made} connections for 300 requests");
    // A server that restarts, or closes what is idle, ends them all at once. That costs no acquire.
    primary.server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    win(&primary.slow, "another").await;
}

/// Replication is asynchronous, so the promoted replica has neither the last claim nor its fence. Decision 0023: the next fence is
/// higher even for a process that remembers nothing.
#[tokio::test]
async fn a_replica_that_lagged_issues_no_fence_again() {
    let primary = Primary::new().await;
    let (replica, cable) = primary.add_replica().await;
    let seen = win(&primary.slow, "job").await.claim;
    primary.cut(&cable).await;
    release(&primary.plain, &seen).await;
    let last = win(&primary.plain, "job").await.claim;
    // The data stays on the old primary, so its mark is not lost.
    let data = Fenced::new(connect(&primary.server).await, Mark::new("data", "job").unwrap());
    data.set(last.fence, "data", "last").await.unwrap();

    replica.cli(&["REPLICAOF", "NO", "ONE"]);
    clock_passes(&replica, last.fence).await;
    let promoted = open(&replica.url()).await;
    assert_eq!(promoted.inspect(&seen.name).await.unwrap().claim(), Some(&seen), "it missed the last term");
    release(&promoted, &seen).await;
    let next = win(&promoted, "job").await.claim;
    assert!(next.fence > last.fence, "I2: {} after {}", next.fence, last.fence);
    data.set(next.fence, "data", "next").await.unwrap();
    let late = data.set(last.fence, "data", "late").await;
    assert!(matches!(late, Err(FencedError::Stale(_))), "I1: {late:?}");
    assert_eq!(primary.server.cli(&["GET", "data"]).text(), "next");
}
