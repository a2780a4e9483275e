//! What a lease is on a server: one step, and whole claims.

use crate::common::{calls, fresh, keys, lease, numbered, open, release, renew, request, win, win_all};
use leasehold_core::{Acquire, LeaseStore, Renew, StoreErrorKind};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    faults::{Framing, Proxy},
    redis::{Redis, RedisServer},
};
use std::{
    cell::RefCell,
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

/// Our request, cut off after each of its bytes: either nothing happened, or all of it.
#[tokio::test]
async fn a_request_that_is_cut_anywhere_is_done_whole_or_not_at_all() {
    let server = Redis::new().start().await.unwrap();
    let (_proxy, store) = recorded(&server).await;
    // The script is known to the server from here on, and goes by its hash.
    win(&store, "another").await;
    let request = sent_during(async || drop(win(&store, "job").await)).await;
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
    let (_proxy, store) = recorded(&server).await;
    release(&store, &win(&store, "job").await.claim).await;
    assert_eq!(keys(&server), ["leasehold:{job}:lease"], "nothing else is left behind a release");
    assert_eq!(server.cli(&["PTTL", "leasehold:{job}:lease"]).number(), Some(-1));
    let mut requests = Vec::new();
    for _ in 0..2 {
        let mut claim = None;
        requests.push(sent_during(async || claim = Some(win(&store, "job").await.claim)).await);
        let claim = claim.unwrap();
        requests.push(sent_during(async || drop(renew(&store, &claim).await)).await);
        requests.push(sent_during(async || release(&store, &claim).await).await);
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

thread_local! {
    /// What has passed the proxy of [`recorded`], which runs on the thread of its test.
    static SENT: RefCell<Vec<u8>> = RefCell::default();
}

/// A store behind a proxy whose framing keeps a copy of every request.
async fn recorded(server: &RedisServer) -> (Proxy, RedisStore) {
    let copying = Framing::Custom(|bytes| {
        SENT.with_borrow_mut(|sent| sent.extend(bytes));
        Some(bytes.len())
    });
    let proxy = Proxy::framed(server.addr(), copying).await.unwrap();
    let store = open(&format!("redis://{}", proxy.addr())).await;
    (proxy, store)
}

async fn sent_during(act: impl AsyncFnOnce()) -> Vec<u8> {
    SENT.take();
    act().await;
    SENT.take()
}

#[tokio::test]
async fn a_batch_gives_each_claim_its_own_answer_in_few_round_trips() {
    let (server, store) = fresh().await;
    let names = numbered("job", 1_000);
    let mut renewals = win_all(&store, &names).await;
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
    // One for all, and some for each of those that need a closer look.
    let scripts = calls(&server, "evalsha");
    assert!(scripts <= 6, "{scripts}");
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

/// The server's clock goes back while a claim lives: it lives longer, and nobody takes a lease from it.
#[tokio::test]
async fn more_time_left_than_was_asked_for_is_told_as_it_is() {
    let (server, store) = fresh().await;
    let granted = win(&store, "job").await;
    crate::common::ends_in(&server, "job", 3_600_000);
    let answer = store.acquire(&request("job", "other")).await;
    let Acquire::Held(held) = answer else { panic!("{answer:?}") };
    assert!(held.remaining > crate::common::TTL);
    assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
    let left = store.inspect(&lease("job")).await.unwrap().remaining();
    assert!(left <= crate::common::TTL + Duration::from_millis(1), "{left:?}");
}
