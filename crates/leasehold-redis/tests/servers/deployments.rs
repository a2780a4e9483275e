//! Every way to reach a server.

use crate::common::{fresh, lease, open, release, request, round, try_open, win, with_session, won};
use leasehold_core::{Acquire, LeaseStore, Predecessor, Roster, Scope, StoreErrorKind, WatchEvent};
use leasehold_redis::{Config, RedisStore};
use leasehold_testkit::{
    faults::Proxy,
    redis::{Cluster, Flavour, Redis, RedisServer},
};

crate::common::on_each_version!(a_password_that_the_server_quotes_is_not_shown);

/// As `docs/stores/redis.md` gives it.
pub(crate) const ACL: &str = "resetkeys ~leasehold:* resetchannels &leasehold:* -@all +eval +evalsha +get +mget +exists +set +mset \
                   +setrange +del +sadd +srem +sunion +sscan +scan +hget +hset +hdel +hgetall +hrandfield +pttl +pexpire +publish +subscribe +unsubscribe \
                   +psubscribe +punsubscribe +pubsub|numsub +time +ping +wait +select +client|setname +info";

/// What a Cluster needs besides.
pub(crate) const CLUSTER_ACL: &str = "+cluster|slots +cluster|nodes +asking";

/// Creates the user `lh`, with the password `pw` and these rights.
pub(crate) fn add_user(server: &RedisServer, rights: &[&str]) {
    let rights = rights.iter().flat_map(|rights| rights.split_whitespace());
    server.cli(&["ACL", "SETUSER", "lh", "on", ">pw"].into_iter().chain(rights).collect::<Vec<_>>());
}

/// A channel belongs to no database.
#[tokio::test]
async fn nobody_is_told_of_a_lease_in_another_database() {
    let server = Redis::new().start().await.unwrap();
    let (zero, three) = (open(&server.url()).await, open(&format!("{}/3", server.url())).await);
    for (watcher, other) in [(&zero, &three), (&three, &zero)] {
        let names = Scope::Names(vec![lease("job")]);
        let mut watches = [watcher.watch(Scope::All).await.unwrap(), watcher.watch(names).await.unwrap()];
        release(other, &win(other, "job").await.claim).await;
        let own = win(watcher, "job").await;
        for watch in &mut watches {
            let Some(WatchEvent::State(seen)) = watch.next().await else { panic!("no trouble") };
            assert_eq!(seen.claim(), Some(&own.claim), "the first that is told");
        }
        release(watcher, &own.claim).await;
        assert_eq!(own.predecessor, Predecessor::None, "databases are apart");
        server.cli(&["FLUSHALL"]);
    }
}

#[tokio::test]
async fn prefixes_are_apart_whatever_they_hold() {
    let (server, plain) = fresh().await;
    let odd = open(&format!("{}?prefix=app%5B*%5D%3F:", server.url())).await;
    win(&plain, "job").await;
    assert!(odd.list("").await.unwrap().is_empty());
    win(&odd, "job").await;
    assert_eq!(odd.list("").await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_server_with_tls_is_known_by_its_authority_and_knows_us_by_our_certificate() {
    let server = Redis::new().tls().start().await.unwrap();
    let url = server.url();
    round(&open(&url).await, "job").await;
    let (stranger, _) = url.split_once('?').unwrap();
    let error = try_open(stranger).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
    let nobody = format!("{stranger}?ca={}", server.certificates().ca.display());
    try_open(&nobody).await.expect_err("a client without a certificate");
}

#[tokio::test]
async fn a_password_is_asked_for_and_never_shown() {
    let server = Redis::new().password("canary").start().await.unwrap();
    round(&open(&server.url()).await, "job").await;
    let file = server.dir().join("password");
    std::fs::write(&file, "canary\n").unwrap();
    round(&open(&format!("redis://{}?password_file={}", server.addr(), file.display())).await, "job").await;
    for address in [format!("redis://{}", server.addr()), format!("redis://:canarx@{}", server.addr())] {
        let error = try_open(&address).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Denied);
        assert!(!format!("{error} {error:?}").contains("canar"), "{error:?}");
    }
    assert!(!format!("{:?}", Config::parse(&server.url())).contains("canary"));
}

#[tokio::test]
async fn a_full_server_with_a_password_is_an_outage() {
    let server = Redis::new().password("canary").start().await.unwrap();
    let client = redis::Client::open(format!("redis://:canary@{}", server.addr())).unwrap();
    let mut only = client.get_connection().unwrap();
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "1"]).exec(&mut only).unwrap();
    let error = try_open(&server.url()).await.unwrap_err();
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
    assert!(!error.to_string().contains("password"), "{error}");
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "100"]).exec(&mut only).unwrap();
    round(&open(&server.url()).await, "job").await;
}

/// A server quotes a command that it does not know, with what stands behind it.
async fn a_password_that_the_server_quotes_is_not_shown(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).password("canary").config("rename-command", "AUTH away");
    let server = server.start().await.unwrap();
    let error = try_open(&server.url()).await.unwrap_err();
    assert!(!format!("{error} {error:?}").contains("canary"), "{error:?}");
}

#[tokio::test]
async fn a_user_needs_no_more_than_the_documented_rights() {
    let server = Redis::new().start().await.unwrap();
    add_user(&server, &[ACL]);
    let store = open(&format!("redis://lh:pw@{}", server.addr())).await;
    round(&store, "job").await;
    let granted = won(store.acquire(&with_session("seen")).await);
    let (here, there) = (store.watch(Scope::All).await, store.candidates(&granted.claim.name).await);
    assert!(here.is_ok() && there.is_ok(), "{here:?} {there:?}");
    assert_eq!(store.list("").await.unwrap().len(), 2);
    let told = store.diagnose().await.unwrap();
    assert!(told.iter().any(|finding| finding.code == "not-allowed-to-look"), "{told:?}");
    // And what is not theirs is not ours.
    let elsewhere = try_open(&format!("redis://lh:pw@{}?prefix=other:", server.addr())).await.unwrap();
    match elsewhere.acquire(&request("job", "me")).await {
        Acquire::Refused(error) => {
            assert_eq!(*error.kind(), StoreErrorKind::Denied);
            assert!(error.to_string().contains("permission"), "{error}");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn the_rights_in_the_book_are_the_ones_that_are_tested() {
    let page = include_str!("../../../../docs/stores/redis.md");
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ");
    assert!(words(page).contains(&words(ACL)));
    assert!(words(page).contains(&format!("`{CLUSTER_ACL}`")));
}

#[tokio::test]
async fn a_cluster_is_reached_by_tls() {
    let cluster = Cluster::start_with_tls().await.unwrap();
    let url = cluster.url();
    let store = open(&url).await;
    for n in 0..12 {
        round(&store, &format!("job {n}")).await;
    }
    for node in &cluster.nodes {
        assert!(node.cli(&["DBSIZE"]).number() > Some(0), "each has some");
    }
    won(store.acquire(&with_session("seen")).await);
    let (stranger, _) = url.split_once('?').unwrap();
    let error = try_open(stranger).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
}

/// Whoever reads the error knows what to change in the address.
#[tokio::test]
async fn an_address_of_something_else_says_so_in_words() {
    let server = Redis::new().start().await.unwrap();
    let error = RedisStore::open(&format!("rediss://{}?timeout=200ms", server.addr())).await.unwrap_err();
    assert!(error.to_string().contains("write redis instead of rediss"), "{error}");
    let web_server = Proxy::start(server.addr()).await.unwrap();
    web_server.turn_away(usize::MAX, b"HTTP/1.1 400 Bad Request\r\n\r\n");
    let addr = web_server.addr();
    for address in
        [format!("redis://{addr}"), format!("redis+cluster://{addr}"), format!("redis+sentinel://{addr}/m")]
    {
        let error = try_open(&address).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
        let text = error.to_string();
        assert!(text.ends_with("what answers at this address is not a Redis server"), "{text}");
    }
}
