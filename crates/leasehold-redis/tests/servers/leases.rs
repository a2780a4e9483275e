//! What a lease is on a server: one step, whole claims, names as data.

use crate::common::{eventually, keys, lease, open, refused, release, renew, request, win, won};
use leasehold_core::{
    Acquire, LeaseStore, Predecessor, Release, ReleaseOptions, Renew, Renewal, StoreErrorKind,
};
use leasehold_testkit::redis::{Redis, RedisServer};
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinHandle,
};

/// The usual way, SET and then INCR, with a client that dies in between: an owner without a token.
#[tokio::test]
async fn two_commands_can_die_in_between() {
    let server = Redis::new().start().await.unwrap();
    let mut client = TcpStream::connect(server.addr()).unwrap();
    client.write_all(b"SET lock me NX PX 30000\r\n").unwrap();
    let mut answer = [0; 5];
    client.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"+OK\r\n");
    drop(client);
    assert_eq!(keys(&server), ["lock"], "and nobody ever gets a token for it");
}

/// Our request, cut off after each of its bytes: either nothing happened, or all of it.
#[tokio::test]
async fn a_request_that_is_cut_anywhere_is_done_whole_or_not_at_all() {
    let server = Redis::new().start().await.unwrap();
    let wire = Recorder::to(server.addr()).await;
    let store = open(&format!("redis://{}", wire.addr)).await;
    // The script is known to the server from here on, and goes by its hash.
    win(&store, "another").await;
    let request = wire.during(async || drop(win(&store, "job").await)).await;
    server.cli(&["FLUSHALL"]);
    for cut in 0..=request.len() {
        send(&server, &request[..cut]);
        let there = keys(&server);
        if cut < request.len() {
            assert_eq!(there, [""; 0], "after {cut} bytes");
        } else {
            assert_eq!(there, ["leasehold:{job}:lease"]);
        }
    }
}

/// A connection that hung: the request comes when its term is over, or was taken back, or when another one lives.
#[tokio::test]
async fn a_late_copy_of_a_request_changes_nothing() {
    let server = Redis::new().start().await.unwrap();
    let wire = Recorder::to(server.addr()).await;
    let store = open(&format!("redis://{}", wire.addr)).await;
    release(&store, &win(&store, "job").await.claim).await;
    let mut requests = Vec::new();
    for _ in 0..2 {
        let mut claim = None;
        requests.push(wire.during(async || claim = Some(win(&store, "job").await.claim)).await);
        let claim = claim.unwrap();
        requests.push(wire.during(async || drop(renew(&store, &claim).await)).await);
        requests.push(wire.during(async || release(&store, &claim).await).await);
    }
    let record = || server.cli(&["GET", "leasehold:{job}:lease"]).text();
    for is_held in [false, true] {
        if is_held {
            win(&store, "job").await;
        }
        let before = record();
        for request in &requests {
            assert!(!request.is_empty());
            send(&server, request);
            assert_eq!(record(), before, "{}", String::from_utf8_lossy(request));
        }
    }
}

/// Sends bytes on a connection of their own, and waits until the server has read them all.
fn send(server: &RedisServer, bytes: &[u8]) {
    let mut client = TcpStream::connect(server.addr()).unwrap();
    client.write_all(bytes).unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    client.read_to_end(&mut Vec::new()).unwrap();
}

/// A way to a server that keeps what is sent there.
struct Recorder {
    addr: SocketAddr,
    sent: Arc<Mutex<Vec<u8>>>,
    listening: JoinHandle<()>,
}

impl Recorder {
    async fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, sent) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<u8>>>::default());
        let record = sent.clone();
        let listening = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = tokio::net::TcpStream::connect(server).await.unwrap();
                let ((mut from, mut to), (mut back, mut forth)) = (client.into_split(), server.into_split());
                tokio::spawn(async move { tokio::io::copy(&mut back, &mut to).await.ok() });
                let record = record.clone();
                tokio::spawn(async move {
                    let mut some = [0; 4096];
                    while let Ok(n @ 1..) = from.read(&mut some).await {
                        record.lock().unwrap().extend(&some[..n]);
                        forth.write_all(&some[..n]).await.ok();
                    }
                });
            }
        });
        Self { addr, sent, listening }
    }

    async fn during(&self, act: impl AsyncFnOnce()) -> Vec<u8> {
        self.sent.lock().unwrap().clear();
        act().await;
        self.sent.lock().unwrap().clone()
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

#[tokio::test]
async fn nothing_is_left_behind_a_release_but_the_lease() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let granted = win(&store, "job").await;
    release(&store, &granted.claim).await;
    assert_eq!(keys(&server), ["leasehold:{job}:lease"]);
    assert_eq!(server.cli(&["PTTL", "leasehold:{job}:lease"]).number(), Some(-1));
}

/// A late copy of a request whose term is over, from a connection that hung.
#[tokio::test]
async fn a_late_copy_of_an_old_request_is_granted_to_nobody() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let old = request("job", "me");
    let granted = won(store.acquire(&old).await);
    release(&store, &granted.claim).await;
    assert_eq!(refused(store.acquire(&old).await), StoreErrorKind::SpentAttempt);
    let next = win(&store, "job").await;
    assert!(next.claim.fence > granted.claim.fence);
    release(&store, &next.claim).await;
    assert_eq!(refused(store.acquire(&old).await), StoreErrorKind::SpentAttempt, "one term later, too");
}

#[tokio::test]
async fn hostile_names_are_data() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let names = [
        "{",
        "}",
        "{}",
        "a}b{c",
        "%7B",
        "a:lease",
        "job:fence",
        "job}:lease",
        "*",
        "job?",
        "[a-z]",
        "\\",
        "\"; return 1",
        "KEYS[1]",
        "' .. redis.call('FLUSHALL') .. '",
        "ARGV",
        "naïve",
        "日本",
        "a b",
        "replica=x fence=9",
    ];
    let mut claims = Vec::new();
    for name in names {
        claims.push(won(store.acquire(&request(name, name)).await).claim);
    }
    let listed: Vec<String> =
        store.list("").await.unwrap().into_iter().map(|record| record.unwrap().name.to_string()).collect();
    let mut expected = names.map(str::to_owned).to_vec();
    expected.sort();
    assert_eq!(listed, expected);
    for claim in &claims {
        assert!(matches!(renew(&store, claim).await, Renew::Renewed { .. }));
        let record = store.inspect(&claim.name).await.unwrap();
        assert_eq!(record.claim(), Some(claim));
        release(&store, claim).await;
    }
}

#[tokio::test]
async fn foreign_and_damaged_values_are_named_and_left_alone() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let key = "leasehold:{job}:lease";
    let line = "0123456789abcdef 0000000000000 ---------------- ----------------\n";
    for damage in [
        &["SET", key, ""][..],
        &["SET", key, "me"],
        &["SET", key, "me", "PX", "30000"],
        &["LPUSH", key, "x"],
        &["HSET", key, "counter", "12"],
        &["SET", key, "{\"v\":1,\"fence\":1}"],
        &["SET", key, line],
        &["SET", key, &format!("{line}{{\"v\":1}}")],
        &["SET", key, &format!("{line}{{\"v\":0,\"fence\":1}}")],
        &["SET", key, &format!("{line}{{\"v\":1,\"fence\":0}}")],
        &["SET", key, &format!("{line}{{\"v\":1,\"fence\":-1}}")],
        &["SET", key, &format!("{line}{{\"v\":1,\"fence\":9007199254740992}}")],
        &["SET", key, &format!("{line} nonsense")],
    ] {
        server.cli(&["FLUSHALL"]);
        server.cli(damage);
        let before = server.cli(&["DUMP", key]);
        let kind = refused(store.acquire(&request("job", "me")).await);
        assert!(
            matches!(&kind, StoreErrorKind::Corrupt { key: named, .. } if **named == *key),
            "{damage:?}: {kind:?}"
        );
        assert_eq!(server.cli(&["DUMP", key]), before, "{damage:?}");
        assert_eq!(keys(&server), [key]);
    }
}

#[tokio::test]
async fn a_batch_gives_each_claim_its_own_answer_in_few_round_trips() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let mut renewals = Vec::new();
    for n in 0..1_000 {
        let claim = win(&store, &format!("job {n}")).await.claim;
        renewals.push(Renewal { claim, ttl: Duration::from_secs(60) });
    }
    release(&store, &renewals[7].claim).await;
    server.cli(&["HSET", "leasehold:{job 8}:lease2", "x", "y"]);
    server.cli(&["DEL", "leasehold:{job 8}:lease"]);
    server.cli(&["LPUSH", "leasehold:{job 8}:lease", "x"]);
    renewals[9].ttl = Duration::ZERO;
    renewals.push(renewals[0].clone());
    // A server that has never seen a script is sent its text first.
    assert!(matches!(renew(&store, &renewals[0].claim).await, Renew::Renewed { .. }));
    server.cli(&["CONFIG", "RESETSTAT"]);
    let answers = store.renew(&renewals).await;
    let scripts = server.cli(&["INFO", "commandstats"]).text();
    let scripts = scripts.lines().find_map(|line| line.strip_prefix("cmdstat_evalsha:calls=")).unwrap();
    // One for all, and some for each of those that need a closer look.
    assert!(scripts.split(',').next().unwrap().parse::<u32>().unwrap() <= 6, "{scripts}");
    assert_eq!(answers.len(), renewals.len());
    for (at, answer) in answers.iter().enumerate() {
        match at {
            7 => assert!(matches!(answer, Renew::NotHolder(_)), "{answer:?}"),
            8 => assert!(
                matches!(answer, Renew::Refused(e) if matches!(e.kind(), StoreErrorKind::Corrupt { .. }))
            ),
            9 => {
                assert!(matches!(answer, Renew::Refused(e) if matches!(e.kind(), StoreErrorKind::Config(_))));
            }
            _ => assert!(matches!(answer, Renew::Renewed { .. }), "{at}: {answer:?}"),
        }
    }
}

/// B36: a key of ours is gone, and whoever held it must not make it anew.
#[tokio::test]
async fn a_claim_that_was_evicted_is_lost_and_not_made_again() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let granted = win(&store, "job").await;
    server.cli(&["DEL", "leasehold:{job}:lease"]);
    assert!(matches!(renew(&store, &granted.claim).await, Renew::NotHolder(_)));
    assert!(matches!(store.release(&granted.claim, &ReleaseOptions::default()).await, Release::NotHolder(_)));
    assert_eq!(keys(&server), [""; 0]);
    crate::common::clock_passes(&server, granted.claim.fence).await;
    assert!(win(&store, "job").await.claim.fence > granted.claim.fence);
}

/// The server's clock goes back while a claim lives: it lives longer, and nobody takes a lease from it.
#[tokio::test]
async fn more_time_left_than_was_asked_for_is_told_as_it_is() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let granted = win(&store, "job").await;
    crate::common::ends_in(&server, "job", 3_600_000);
    let answer = store.acquire(&request("job", "other")).await;
    let Acquire::Held(held) = answer else { panic!("{answer:?}") };
    assert!(held.remaining > crate::common::TTL);
    assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
    let left = store.inspect(&lease("job")).await.unwrap().remaining();
    assert!(left <= crate::common::TTL + Duration::from_millis(1), "{left:?}");
}

/// Claims end by the server's own clock.
#[tokio::test]
async fn a_claim_that_nobody_renews_ends() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let mut short = request("job", "me");
    short.ttl = Duration::from_millis(60);
    let _ = won(store.acquire(&short).await);
    eventually("it is over", async || store.inspect(&lease("job")).await.unwrap().claim().is_none()).await;
    assert!(matches!(win(&store, "job").await.predecessor, Predecessor::Expired(_)));
}
