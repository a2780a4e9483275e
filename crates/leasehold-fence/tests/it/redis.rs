//! Data in Redis behind a fence.

mod contract;
mod evictions;
mod opened;
mod stream;

use crate::fence;
use leasehold_core::{FencedError, Mark, Stale};
use leasehold_fence::redis::{Fenced, FencedScript};
use leasehold_testkit::{
    faults::Proxy,
    fenced::term,
    redis::{Flavour, Redis, RedisServer},
    steps::within,
};
use redis::{AsyncConnectionConfig, Value, aio::MultiplexedConnection};
use std::time::Duration;

/// Every key on a server.
fn keys(server: &RedisServer) -> Vec<String> {
    let mut keys: Vec<String> = server.cli(&["KEYS", "*"]).text().lines().map(str::to_owned).collect();
    keys.sort();
    keys
}

/// The mark is at `{d}:fence:l`.
fn mark() -> Mark {
    Mark::new("d", "l").unwrap()
}

/// A connection without the client's default timeouts, which are a second or less.
pub(crate) async fn connect(url: &str) -> MultiplexedConnection {
    let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let client = redis::Client::open(url).unwrap();
    within(client.get_multiplexed_async_connection_with_config(&config)).await.unwrap()
}

async fn fenced(server: &RedisServer) -> Fenced<MultiplexedConnection> {
    Fenced::new(connect(&server.url()).await, mark())
}

fn stale(error: &FencedError) -> Stale {
    match error {
        FencedError::Stale(stale) => *stale,
        other => panic!("{other}"),
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn every_case_holds() {
    let server = Redis::new().start().await.unwrap();
    let emptied = || {
        server.cli(&["FLUSHALL"]);
        &server
    };
    leasehold_testkit::run_cases!(
        every_kind_of_write_is_refused_under_a_lower_fence_and_leaves_nothing(emptied()),
        a_script_of_ones_own_sees_its_own_keys_and_arguments(emptied()),
        what_is_no_fence_accepts_nothing_and_is_left_alone(emptied()),
        a_mark_may_have_a_key_of_its_own(emptied()),
        a_write_whose_answer_was_lost_is_unknown_and_may_be_made_again(emptied()),
        a_script_takes_as_many_arguments_as_the_server_does(emptied()),
        an_error_of_a_proxy_is_no_refusal(emptied()),
        // Last, because its write arrives after its end.
        the_answer_is_waited_for_as_long_as_the_lease_is_surely_held(emptied()),
    );
}

async fn every_kind_of_write_is_refused_under_a_lower_fence_and_leaves_nothing(server: &RedisServer) {
    let data = fenced(server).await;
    let (old, new) = (fence(9), fence(10));
    data.set(new, "{d}:s", "new").await.unwrap();
    data.set_for(new, "{d}:e", "new", Duration::from_secs(60)).await.unwrap();
    data.hash_set(new, "{d}:h", "field", "new").await.unwrap();
    data.list_push(new, "{d}:l", "new").await.unwrap();
    let id = data.stream_add(new, "{d}:x", &[("field", "new")]).await.unwrap();
    assert!(id.contains('-'));
    let dump = || {
        let each = keys(server).into_iter().map(|key| (server.cli(&["DUMP", &key]), key));
        each.collect::<Vec<_>>()
    };
    let before = dump();
    assert_eq!(before.len(), 6);
    let refused = [
        data.set(old, "{d}:s", "old").await.unwrap_err(),
        data.set_for(old, "{d}:e", "old", Duration::from_secs(1)).await.unwrap_err(),
        data.hash_set(old, "{d}:h", "field", "old").await.unwrap_err(),
        data.hash_delete(old, "{d}:h", "field").await.unwrap_err(),
        data.list_push(old, "{d}:l", "old").await.unwrap_err(),
        data.stream_add(old, "{d}:x", &[("field", "old")]).await.unwrap_err(),
        data.delete(old, "{d}:s").await.unwrap_err(),
    ];
    for error in &refused {
        assert_eq!(stale(error), Stale { presented: old, highest: new });
    }
    // A list in place of one key would shift the arguments, so that the script takes another for the token.
    for list in [vec!["{d}:s", "11"], vec![]] {
        let error = data.delete(old, list).await.unwrap_err();
        assert!(!error.is_unknown() && error.to_string().contains("a key must be one value"), "{error}");
    }
    assert_eq!(dump(), before);
    assert!(server.cli(&["PTTL", "{d}:e"]).number() > Some(1_000));
    // The same token again is its holder at work.
    assert!(data.hash_delete(new, "{d}:h", "field").await.unwrap());
    assert!(data.delete(new, "{d}:s").await.unwrap() && !data.delete(new, "{d}:s").await.unwrap());
}

async fn a_script_of_ones_own_sees_its_own_keys_and_arguments(server: &RedisServer) {
    let data = fenced(server).await;
    let add =
        FencedScript::new("return redis.call('INCRBY', KEYS[1], ARGV[1]) -- the last line may be a comment");
    let none: [&str; 0] = [];
    assert_eq!(data.run(fence(2), &add, &["{d}:n"], &[5]).await.unwrap(), Value::Int(5));
    server.cli(&["SCRIPT", "FLUSH"]);
    assert_eq!(data.run(fence(2), &add, &["{d}:n"], &[5]).await.unwrap(), Value::Int(10));
    let error = data.run(fence(1), &add, &["{d}:n"], &[5]).await.unwrap_err();
    assert_eq!(stale(&error).highest, fence(2));
    assert_eq!(server.cli(&["GET", "{d}:n"]).text(), "10");
    let nothing = FencedScript::new("");
    assert_eq!(data.run(fence(3), &nothing, &none, &none).await.unwrap(), Value::Nil);
    // One that fails has raised the mark: no older write may follow what it may have written.
    let fails =
        FencedScript::new("redis.call('SET', KEYS[1], 'half'); return redis.call('LPUSH', KEYS[1], 'x')");
    let half = data.run(fence(4), &fails, &["{d}:t"], &none).await.unwrap_err();
    assert!(matches!(half, FencedError::Unknown(_)) && half.to_string().contains("WRONGTYPE"), "{half}");
    assert_eq!(server.cli(&["GET", "{d}:fence:l"]).text(), "4");
}

async fn what_is_no_fence_accepts_nothing_and_is_left_alone(server: &RedisServer) {
    let data = fenced(server).await;
    let refused = async || match data.set(fence(5), "{d}:s", "x").await {
        Err(FencedError::Unreadable { mark: of, problem }) => {
            assert!(of == mark() && problem.contains("{d}:fence:l"), "{of}: {problem}");
        }
        other => panic!("{other:?}"),
    };
    for value in ["0", "-1", "12x", "9007199254740992", "1e3", ""] {
        server.cli(&["SET", "{d}:fence:l", value]);
        refused().await;
        assert_eq!(server.cli(&["GET", "{d}:fence:l"]).text(), value);
    }
    server.cli(&["DEL", "{d}:fence:l"]);
    server.cli(&["LPUSH", "{d}:fence:l", "x"]);
    refused().await;
    assert_eq!(server.cli(&["EXISTS", "{d}:s"]).number(), Some(0));
}

async fn a_mark_may_have_a_key_of_its_own(server: &RedisServer) {
    fenced(server).await.with_key("mine").set(fence(5), "data", "x").await.unwrap();
    assert_eq!(keys(server), ["data", "mine"]);
}

/// The server has the write, and does not answer while the lease is surely held.
async fn the_answer_is_waited_for_as_long_as_the_lease_is_surely_held(server: &RedisServer) {
    let data = fenced(server).await;
    data.set(fence(7), "{d}:s", "early").await.unwrap();
    let term = term(&mark(), fence(7), Duration::from_millis(50));
    server.pause();
    let late = within(data.set(term.grant(), "{d}:s", "late")).await.unwrap_err();
    assert!(matches!(late, FencedError::Unknown(_)) && late.to_string().contains("50ms"), "{late}");
    server.resume();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn each_refusal_is_named_and_the_documented_rights_suffice() {
    check_refusals(Flavour::System).await;
    check_rights(Flavour::System).await;
}

/// Each version has its own words for what a script may not do.
#[tokio::test]
#[ignore = "needs other versions of Redis, and Valkey"]
async fn extended_refusals_and_rights_are_the_same_on_other_versions() {
    for flavour in Flavour::ALL.into_iter().filter(|flavour| *flavour != Flavour::System) {
        check_refusals(flavour).await;
        check_rights(flavour).await;
    }
}

async fn check_refusals(flavour: Flavour) {
    let none: [&str; 0] = [];
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let data = fenced(&server).await;
    data.set(fence(1), "{d}:s", "x").await.unwrap();
    let named = |error: FencedError| {
        let advice = [
            ("inspect it, or use another key", "wrong type"),
            ("grant the user +eval", "denied"),
            ("raise maxmemory", "full"),
            ("find its primary", "not writing"),
            ("Error compiling script", "script"),
        ];
        let text = error.to_string();
        match error {
            FencedError::Unreadable { .. } => "unreadable",
            FencedError::Unknown(_) => "script",
            FencedError::Failed(_) => {
                let known = advice.into_iter().find(|(words, _)| text.contains(words));
                known.map_or_else(|| panic!("{flavour:?}: {text}"), |(_, name)| name)
            }
            other => panic!("{flavour:?}: {other}"),
        }
    };
    // The user's key, and ours.
    assert_eq!(named(data.list_push(fence(1), "{d}:s", "x").await.unwrap_err()), "wrong type");
    server.cli(&["LPUSH", "{e}:fence:l", "x"]);
    let other = Fenced::new(connect(&server.url()).await, Mark::new("e", "l").unwrap());
    assert_eq!(named(other.set(fence(1), "{e}:s", "x").await.unwrap_err()), "unreadable");
    // Rights to commands and to keys, of the mark and of the data. A new fence is one that must be kept.
    for (at, missing) in ["-get", "-set", "-evalsha", "-hset"].into_iter().enumerate() {
        server.cli(&["ACL", "SETUSER", "default", missing]);
        let denied = data.hash_set(fence(2 + at as u64), "{d}:h", "field", "x").await.unwrap_err();
        assert_eq!(named(denied), "denied", "{flavour:?} {missing}");
        server.cli(&["ACL", "SETUSER", "default", "+@all"]);
        assert_eq!(server.cli(&["EXISTS", "{d}:h"]).number(), Some(0), "{flavour:?} {missing}");
    }
    for keys in ["~{d}:fence:l", "~{d}:s"] {
        server.cli(&["ACL", "SETUSER", "default", "resetkeys", keys]);
        assert_eq!(named(data.set(fence(9), "{d}:s", "x").await.unwrap_err()), "denied", "{keys}");
        server.cli(&["ACL", "SETUSER", "default", "~*"]);
    }
    // What the user's own script does wrong.
    for body in [
        "error('mine')",
        "return redis.error_reply('MINE mine')",
        "return nil + 1",
        "return redis.call('NOSUCH')",
        "no lua",
    ] {
        let error = data.run(fence(9), &FencedScript::new(body), &none, &none).await.unwrap_err();
        assert!(body != "error('mine')" || error.to_string().contains("mine"), "{error}");
        assert_eq!(named(error), "script", "{flavour:?} {body}");
    }
    // Redis 6.2.6 does not apply this setting to scripts.
    if flavour != Flavour::Redis62 {
        server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        assert_eq!(named(data.set(fence(10), "{d}:s", "y").await.unwrap_err()), "not writing");
        server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    }
    // With a new fence the mark is refused, with the one of before the write.
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    for number in [10, 9] {
        assert_eq!(named(data.set(fence(number), "{d}:s", "y").await.unwrap_err()), "full");
    }
    assert_eq!(server.cli(&["GET", "{d}:fence:l"]).text(), "9", "{flavour:?}: the mark was not raised");
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.cli(&["REPLICAOF", "127.0.0.1", &silent.local_addr().unwrap().port().to_string()]);
    assert_eq!(named(data.set(fence(10), "{d}:s", "y").await.unwrap_err()), "not writing");
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    assert_eq!(server.cli(&["GET", "{d}:s"]).text(), "x", "{flavour:?}: nothing was written");
}

/// As the API documentation of `leasehold_fence::redis` gives them.
async fn check_rights(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let rights = "on >pw resetkeys ~{d}:* -@all +eval +evalsha +get +set +hset";
    let set: Vec<&str> = ["ACL", "SETUSER", "writer"].into_iter().chain(rights.split(' ')).collect();
    server.cli(&set);
    let url = format!("redis://writer:pw@{}", server.addr());
    let data = Fenced::new(connect(&url).await, mark());
    data.hash_set(fence(2), "{d}:h", "field", "x").await.unwrap();
    assert_eq!(stale(&data.set(fence(1), "{d}:s", "x").await.unwrap_err()).highest, fence(2), "{flavour:?}");
}

/// I7: whatever the answer would have been, nobody knows it.
async fn a_write_whose_answer_was_lost_is_unknown_and_may_be_made_again(server: &RedisServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let url = format!("redis://{}", proxy.addr());
    let data = Fenced::new(connect(&url).await, mark());
    data.list_push(fence(1), "{d}:l", "one").await.unwrap();
    proxy.lose_reply(1);
    let error = data.list_push(fence(1), "{d}:l", "two").await.unwrap_err();
    assert!(matches!(error, FencedError::Unknown(_)), "{error}");
    assert_eq!(server.cli(&["LRANGE", "{d}:l", "0", "-1"]).text(), "one\ntwo", "it was made, here");
    let again = Fenced::new(connect(&url).await, mark());
    again.list_push(fence(1), "{d}:l", "three").await.unwrap();
}

/// Whoever refreshes a cache writes much of it at once.
async fn a_script_takes_as_many_arguments_as_the_server_does(server: &RedisServer) {
    let fenced = fenced(server).await;
    let script = FencedScript::new("return {#KEYS, #ARGV, ARGV[#ARGV]}");
    let args: Vec<u32> = (1..=20_000).collect();
    let keys: Vec<String> = args.iter().map(|n| format!("key {n}")).collect();
    let answer = fenced.run(fence(1), &script, &keys, &args).await.unwrap();
    let answer: (usize, usize, u32) = redis::from_redis_value(answer).unwrap();
    assert_eq!(answer, (20_000, 20_000, 20_000));
}

/// A proxy sends its own trouble as an error reply, whether or not the server has run the script.
async fn an_error_of_a_proxy_is_no_refusal(server: &RedisServer) {
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let mut settings =
        redis::IntoConnectionInfo::into_connection_info(format!("redis://{}", proxy.addr())).unwrap();
    // So that the write is the first command.
    settings = settings.clone().set_redis_settings(settings.redis_settings().clone().set_skip_set_lib_name());
    let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    for (reply, is_unknown) in [
        ("upstream failure", true),
        ("ERR Connection timed out", true),
        ("no upstream host", false),
        ("LOADING wait", false),
    ] {
        proxy.turn_away(1, format!("-{reply}\r\n").as_bytes());
        let client = redis::Client::open(settings.clone()).unwrap();
        let connection = client.get_multiplexed_async_connection_with_config(&config).await.unwrap();
        let error = within(Fenced::new(connection, mark()).set(fence(7), "{d}:s", "new")).await.unwrap_err();
        assert!(error.is_unknown() == is_unknown && error.to_string().contains(reply), "{reply}: {error}");
    }
}
