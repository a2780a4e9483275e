//! What stays of candidates who went without a word.

use crate::common::{eventually, fresh, keys, lease};
use leasehold_core::{AttemptId, Candidacy, Roster};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::RedisServer;
use leasehold_testkit::steps::candidacy;
use std::time::Duration;

const KEY: &str = "leasehold:{job}:candidate";
/// How many die without a word.
const MANY: i64 = 1_000;

fn entries(server: &RedisServer) -> i64 {
    server.cli(&["HLEN", KEY]).number().unwrap()
}

async fn who(store: &RedisStore) -> Vec<Candidacy> {
    store.candidates(&lease("job")).await.unwrap()
}

/// Whoever refreshes removes some of them, as does whoever comes, and each of them a bounded number.
#[tokio::test]
async fn the_dead_go_soon_while_others_stay() {
    let (server, store) = fresh().await;
    let living = candidacy("job", "living");
    store.announce(&living, Duration::from_secs(60)).await.unwrap();
    for n in 0..MANY {
        store.announce(&candidacy("job", &format!("dead {n}")), Duration::from_millis(1)).await.unwrap();
    }
    assert!(entries(&server) < 200, "they were removed while they came");
    // Many that died at the same time, long ago.
    let dead = format!("0123456789abcdef {:013} 0000000000000001 ----------------\n{{}}", 1_000);
    let fields: Vec<_> = (0..MANY).map(|_| AttemptId::random().to_hex()).collect();
    let pairs = fields.iter().flat_map(|field| [field.as_str(), &dead]);
    server.cli(&["HSET", KEY].into_iter().chain(pairs).collect::<Vec<_>>());
    // The last of the short candidacies may have a millisecond left.
    eventually("they count for nobody", async || who(&store).await == [living.clone()]).await;
    let mut calls = 0;
    while entries(&server) != 1 {
        let left = entries(&server);
        store.announce(&living, Duration::from_secs(60)).await.unwrap();
        assert!(left - entries(&server) <= 32, "bounded");
        calls += 1;
        assert!(calls < MANY / 10, "each call removes some");
    }
    assert_eq!(who(&store).await, std::slice::from_ref(&living));
    store.withdraw(&living).await.unwrap();
    assert_eq!(keys(&server), [""; 0]);
}

#[tokio::test]
async fn a_list_of_candidates_that_is_something_else_is_named() {
    let (server, store) = fresh().await;
    server.cli(&["SET", "leasehold:{job}:candidate", "mine"]);
    let error = store.announce(&candidacy("job", "a"), Duration::from_secs(60)).await.unwrap_err();
    assert!(error.to_string().contains("leasehold:{job}:candidate"), "{error}");
    assert_eq!(server.cli(&["GET", "leasehold:{job}:candidate"]).text(), "mine");
}

/// The scripts of every later release find the label by its position, and earlier releases read the other fields.
#[tokio::test]
async fn the_entry_of_a_waiter_that_can_be_woken_keeps_its_format() {
    let (server, store) = fresh().await;
    let id = AttemptId::from_bytes(*b"\x01\x02\x03\xff456789abcdef").into_wakeable();
    let waiter = Candidacy { id, priority: -2, ..candidacy("job", "web-1") };
    store.announce(&waiter, Duration::from_secs(60)).await.unwrap();
    let field = "010203ff3435363738396162637a7a7a";
    let entry = server.cli(&["HGET", KEY, field]).text();
    let (header, value) = entry.split_once('\n').unwrap();
    let address = &value[17..25];
    assert!(address.bytes().all(|byte| byte.is_ascii_digit()), "{value}");
    assert_eq!(header.len(), 64);
    assert_eq!(value, format!(r#"{{"wake":"80000001{address}010203ff","replica":"web-1","priority":-2}}"#));
    assert_eq!(who(&store).await, [waiter]);
}
