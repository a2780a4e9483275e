//! Every way to reach a server.

use crate::common::{eventually, lease, open, release, request, round, win};
use leasehold_core::{Acquire, LeaseStore, Renew, Roster, Scope, StoreErrorKind, WatchEvent};
use leasehold_redis::{Config, RedisStore};
use leasehold_testkit::redis::{Cluster, Flavour, Redis, Sentinels};
use tokio::io::AsyncWriteExt;

/// As `docs/semantics/redis.md` gives it.
pub(crate) const ACL: &str = "resetkeys ~leasehold:* resetchannels &leasehold:* -@all +eval +evalsha +get +mget +exists +set +setrange \
                   +del +sadd +srem +sunion +sscan +scan +hget +hset +hdel +hgetall +hrandfield +pttl +pexpire +publish +subscribe +unsubscribe \
                   +psubscribe +punsubscribe +pubsub|numsub +time +ping +wait +select +client|setname";

/// What a Cluster needs besides.
pub(crate) const CLUSTER_ACL: &str = "+cluster|slots +cluster|nodes +asking";

#[tokio::test]
async fn databases_are_apart() {
    let server = Redis::new().start().await.unwrap();
    let (zero, three) = (open(&server.url()).await, open(&format!("{}/3", server.url())).await);
    win(&zero, "job").await;
    win(&three, "job").await;
    assert_eq!((zero.list("").await.unwrap().len(), three.list("").await.unwrap().len()), (1, 1));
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
        server.cli(&["FLUSHALL"]);
    }
}

#[tokio::test]
async fn prefixes_are_apart_whatever_they_hold() {
    let server = Redis::new().start().await.unwrap();
    let plain = open(&server.url()).await;
    let odd = open(&format!("{}?prefix=app%5B*%5D%3F:", server.url())).await;
    win(&plain, "job").await;
    assert!(odd.list("").await.unwrap().is_empty());
    win(&odd, "job").await;
    assert_eq!(odd.list("").await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_socket_serves_as_well_as_a_port() {
    let server = Redis::new().socket().start().await.unwrap();
    let store = open(&format!("redis+unix://{}", server.socket().unwrap().display())).await;
    round(&store, "job").await;
}

#[tokio::test]
async fn a_server_with_tls_is_known_by_its_authority_and_knows_us_by_our_certificate() {
    let server = Redis::new().tls().start().await.unwrap();
    let url = server.url();
    round(&open(&url).await, "job").await;
    let (stranger, _) = url.split_once('?').unwrap();
    let error = RedisStore::open(stranger).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
    let nobody = format!("{stranger}?ca={}", server.certificates().ca.display());
    RedisStore::open(&nobody).await.expect_err("a client without a certificate");
}

#[tokio::test]
async fn a_password_is_asked_for_and_never_shown() {
    let server = Redis::new().password("canary").start().await.unwrap();
    round(&open(&server.url()).await, "job").await;
    let file = server.dir().join("password");
    std::fs::write(&file, "canary\n").unwrap();
    round(&open(&format!("redis://{}?password_file={}", server.addr(), file.display())).await, "job").await;
    for address in [format!("redis://{}", server.addr()), format!("redis://:canarx@{}", server.addr())] {
        let error = RedisStore::open(&address).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Denied);
        assert!(!format!("{error} {error:?}").contains("canar"), "{error:?}");
    }
    assert!(!format!("{:?}", Config::parse(&server.url())).contains("canary"));
}

/// A server quotes a command that it does not know, with what stands behind it.
#[tokio::test]
async fn a_password_that_the_server_quotes_is_not_shown() {
    for flavour in Flavour::ALL {
        let server = Redis::new().flavour(flavour).password("canary").config("rename-command", "AUTH away");
        let server = server.start().await.unwrap();
        let error = RedisStore::open(&server.url()).await.unwrap_err();
        assert!(!format!("{error} {error:?}").contains("canary"), "{flavour:?}: {error:?}");
    }
}

#[tokio::test]
async fn a_user_needs_no_more_than_the_documented_rights() {
    let server = Redis::new().start().await.unwrap();
    let mut words = vec!["ACL", "SETUSER", "lh", "on", ">pw"];
    words.extend(ACL.split_whitespace());
    server.cli(&words);
    let store = open(&format!("redis://lh:pw@{}", server.addr())).await;
    round(&store, "job").await;
    let mut wanted = request("seen", "me");
    wanted.crash_witness = true;
    let granted = leasehold_testkit::conformance::won(store.acquire(&wanted).await);
    let (here, there) =
        (store.watch(leasehold_core::Scope::All).await, store.candidates(&granted.claim.name).await);
    assert!(here.is_ok() && there.is_ok(), "{here:?} {there:?}");
    assert_eq!(store.list("").await.unwrap().len(), 2);
    let told = store.diagnose().await.unwrap();
    assert!(told.iter().any(|finding| finding.code == "not-allowed-to-look"), "{told:?}");
    // And what is not theirs is not ours.
    let elsewhere =
        RedisStore::open(&format!("redis://lh:pw@{}?prefix=other:", server.addr())).await.unwrap();
    match elsewhere.acquire(&request("job", "me")).await {
        Acquire::Refused(error) => {
            assert_eq!(*error.kind(), StoreErrorKind::Denied);
            assert!(error.to_string().contains("permission"), "{error}");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_user_of_a_cluster_needs_some_rights_more() {
    let cluster = Cluster::start().await.unwrap();
    for node in &cluster.nodes {
        let mut words = vec!["ACL", "SETUSER", "lh", "on", ">pw"];
        words.extend(ACL.split_whitespace());
        words.extend(CLUSTER_ACL.split_whitespace());
        node.cli(&words);
    }
    let store = open(&cluster.url().replace("://", "://lh:pw@")).await;
    for n in 0..8 {
        round(&store, &format!("job {n}")).await;
    }
    assert_eq!(store.list("job").await.unwrap().len(), 8);
}

#[tokio::test]
async fn the_doctor_names_what_endangers_leases() {
    let server = Redis::new()
        .config("maxmemory-policy", "allkeys-lru")
        .config("maxmemory", "100mb")
        .start()
        .await
        .unwrap();
    let store = open(&server.url()).await;
    let codes = async || {
        let found = store.diagnose().await.unwrap();
        found.into_iter().map(|finding| finding.code).collect::<Vec<_>>()
    };
    assert_eq!(codes().await, ["eviction", "no-persistence"]);
    for (name, value) in
        [("maxmemory-policy", "noeviction"), ("appendonly", "yes"), ("appendfsync", "always")]
    {
        server.cli(&["CONFIG", "SET", name, value]);
    }
    assert_eq!(codes().await, [""; 0]);
}

#[tokio::test]
async fn the_rights_in_the_book_are_the_ones_that_are_tested() {
    let page = include_str!("../../../../docs/semantics/redis.md");
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ");
    assert!(words(page).contains(&words(ACL)));
    assert!(words(page).contains(&format!("`{CLUSTER_ACL}`")));
}

/// B34, B35: the primary changes, and the connection to the old one stays up.
#[tokio::test]
async fn sentinels_lead_to_the_primary_and_to_the_next_one() {
    let sentinels = Sentinels::start().await.unwrap();
    let store = open(&sentinels.url()).await;
    let other = open(&sentinels.url()).await;
    let granted = win(&store, "job").await;
    sentinels.fail_over().await;
    eventually("the claim is renewed by the new primary", async || {
        matches!(crate::common::renew(&store, &granted.claim).await, Renew::Renewed { .. })
    })
    .await;
    eventually("others find the new primary, too", async || {
        matches!(other.acquire(&request("job", "other")).await, Acquire::Held(_))
    })
    .await;
    release(&store, &granted.claim).await;
}

#[tokio::test]
async fn sentinels_lead_away_from_a_primary_that_died() {
    let mut sentinels = Sentinels::start().await.unwrap();
    let store = open(&sentinels.url()).await;
    let first = win(&store, "job").await;
    release(&store, &first.claim).await;
    let before = sentinels.primary();
    sentinels.servers[before.unwrap()].kill().await;
    sentinels.until_another_leads(before).await;
    eventually("a lease from the new primary", async || {
        let mut again = request("job", "me");
        again.floor = Some(first.claim.fence);
        match store.acquire(&again).await {
            // Whatever the replica had not got of the old counter, the floor repairs (I2).
            Acquire::Granted(granted) => granted.claim.fence > first.claim.fence,
            _ => false,
        }
    })
    .await;
}

#[tokio::test]
async fn a_cluster_keeps_leases_on_all_its_nodes_and_follows_a_slot_that_moves() {
    let cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    let names: Vec<String> = (0..30).map(|n| format!("job {{{n}}}")).collect();
    let mut claims = Vec::new();
    for name in &names {
        claims.push(win(&store, name).await.claim);
    }
    for node in &cluster.nodes {
        assert!(node.cli(&["DBSIZE"]).number() > Some(0), "each has some");
    }
    assert_eq!(store.list("").await.unwrap().len(), names.len());
    let slot = cluster.slot("leasehold:{job %7B7%7D}:lease");
    let from = cluster.owner(slot);
    cluster.move_slot(slot, from, (from + 1) % 3);
    // All together: those on all nodes, and the one that moved.
    let renewals: Vec<_> = claims
        .iter()
        .map(|claim| leasehold_core::Renewal { claim: claim.clone(), ttl: crate::common::TTL })
        .collect();
    for answer in store.renew(&renewals).await {
        assert!(matches!(answer, Renew::Renewed { .. }), "{answer:?}");
    }
    for claim in &claims {
        release(&store, claim).await;
    }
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
    let mut watched = request("seen", "me");
    watched.crash_witness = true;
    let _ = leasehold_testkit::conformance::won(store.acquire(&watched).await);
    let (stranger, _) = url.split_once('?').unwrap();
    let error = RedisStore::open(stranger).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
}

#[tokio::test]
async fn sentinels_lead_to_the_primary_by_tls() {
    let sentinels = Sentinels::start_with_tls().await.unwrap();
    let url = sentinels.url();
    let store = open(&url).await;
    let granted = win(&store, "job").await;
    sentinels.fail_over().await;
    eventually("the claim is renewed by the new primary", async || {
        matches!(crate::common::renew(&store, &granted.claim).await, Renew::Renewed { .. })
    })
    .await;
    release(&store, &granted.claim).await;
    let (stranger, _) = url.split_once('?').unwrap();
    let error = RedisStore::open(stranger).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
}

#[tokio::test]
async fn a_node_of_a_cluster_by_itself_says_what_to_write_instead() {
    let cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.nodes[0].url()).await;
    let mut told = Vec::new();
    for n in 0..20 {
        if let Acquire::Refused(error) = store.acquire(&request(&n.to_string(), "me")).await {
            told.push(error.to_string());
        }
    }
    assert!(!told.is_empty() && told.iter().all(|error| error.contains("redis+cluster://")), "{told:?}");
    // A part of the leases is not all of them.
    let error = store.list("").await.unwrap_err();
    assert!(error.to_string().contains("redis+cluster://"), "{error}");
}

/// Whoever reads the error knows what to change in the address.
#[tokio::test]
async fn an_address_of_something_else_says_so_in_words() {
    let server = Redis::new().start().await.unwrap();
    let error = RedisStore::open(&format!("rediss://{}?timeout=200ms", server.addr())).await.unwrap_err();
    assert!(error.to_string().contains("write redis instead of rediss"), "{error}");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.ok();
        }
    });
    for address in
        [format!("redis://{addr}"), format!("redis+cluster://{addr}"), format!("redis+sentinel://{addr}/m")]
    {
        let error = RedisStore::open(&address).await.unwrap_err();
        assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
        let text = error.to_string();
        assert!(text.ends_with("what answers at this address is not a Redis server"), "{text}");
    }
}
