//! A primary that sentinels name, and replace.

use crate::common::{
    drive_until, drop_held, eventually, exists, keep, open, release, renew, request, round, settle, try_open,
    win, within,
};
use leasehold_core::{Acquire, LeaseStore, Renew, StoreErrorKind};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    faults::{Direction, Proxy},
    redis::{Flavour, Redis, Sentinels},
};
use std::{pin::pin, time::Duration};
use tokio::net::TcpListener;

/// Replication is asynchronous, so a failover could lose the last write.
async fn replicated(sentinels: &Sentinels) {
    let entry = |at: usize| sentinels.servers[at].try_cli(&["GET", "leasehold:{job}:lease"]).ok();
    eventually("the replicas have the lease", async || entry(1) == entry(0) && entry(2) == entry(0)).await;
}

/// B34, B35: the primary changes, and the connections to the old one stay up.
#[tokio::test]
async fn sentinels_lead_to_the_next_primary_by_tls_and_a_silent_one_holds_up_nobody() {
    let sentinels = Sentinels::start_manual(true).await.unwrap();
    let error = try_open(sentinels.url().split_once('?').unwrap().0).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
    // The first sentinel of the address accepts connections, and says nothing.
    let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = sentinels.url().replacen("://", &format!("://{},", first.local_addr().unwrap()), 1);
    let (store, other) = (within(open(&url)).await, within(open(&url)).await);
    let claim = win(&store, "job").await.claim;
    replicated(&sentinels).await;
    sentinels.fail_over().await;
    // The sentinels would demote the old primary only after many seconds, and close its connections. This primary never
    // answers, so the old one learns nothing more.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = silent.local_addr().unwrap().port().to_string();
    sentinels.servers[0].cli(&["REPLICAOF", "127.0.0.1", &port]);
    keep(&store, &claim).await;
    eventually("others find the new primary, too", async || {
        matches!(other.acquire(&request("job", "other")).await, Acquire::Held(_))
    })
    .await;
    release(&store, &claim).await;
}

#[tokio::test]
async fn sentinels_lead_away_from_a_primary_that_died() {
    let mut sentinels = Sentinels::start_manual(false).await.unwrap();
    let store = open(&sentinels.url()).await;
    let first = win(&store, "job").await.claim;
    release(&store, &first).await;
    replicated(&sentinels).await;
    sentinels.servers[0].kill().await;
    sentinels.fail_over().await;
    assert!(settle(&store, &request("job", "me")).await.claim.fence > first.fence);
}

#[tokio::test]
async fn a_sentinel_that_hangs_up_does_not_hide_what_a_live_one_says() {
    // Like a sentinel with a password, it refuses the login.
    let guarded = Redis::new().password("right").start().await.unwrap();
    let late = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "redis+sentinel://{},{}/main?sentinel_password=wrong",
        guarded.addr(),
        late.local_addr().unwrap()
    );
    let hang_up = async {
        let connection = late.accept().await.unwrap();
        eventually("the other has refused", async || {
            guarded.cli(&["INFO", "errorstats"]).text().contains("WRONGPASS")
        })
        .await;
        drop(connection);
    };
    let (opened, ()) = tokio::join!(try_open(&url), hang_up);
    assert_eq!(*opened.unwrap_err().kind(), StoreErrorKind::Denied);
}

#[tokio::test]
async fn a_silent_sentinel_does_not_delay_the_news_that_there_is_no_primary() {
    let sentinels = Sentinels::start_manual(false).await.unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url =
        format!("redis+sentinel://{},{}/other", silent.local_addr().unwrap(), sentinels.sentinels[0].addr());
    let error = within(try_open(&url)).await.unwrap_err();
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable);
    assert!(error.to_string().contains("the name is wrong"), "{error}");
}

#[tokio::test]
async fn sentinels_that_are_down_or_unlisted_cost_no_lease_and_the_doctor_names_them() {
    let mut sentinels = Sentinels::start_manual(false).await.unwrap();
    let store = open(&sentinels.url()).await;
    let partial = open(&format!("redis+sentinel://{}/main", sentinels.sentinels[0].addr())).await;
    let found = async |store: &RedisStore| {
        let codes = store.diagnose().await.unwrap().into_iter().map(|finding| finding.code);
        codes.filter(|code| code.starts_with("sentinel")).collect::<Vec<_>>()
    };
    assert_eq!(found(&store).await, [""; 0]);
    assert_eq!(found(&partial).await, ["sentinels-unlisted"]);
    for down in 1..=3 {
        sentinels.sentinels[down - 1].kill().await;
        round(&store, "job").await;
        assert_eq!(found(&store).await, vec!["sentinel-unusable"; down]);
    }
}

/// To the client, this looks like a zone that is cut off with one of two replicas. The other could have been promoted.
#[tokio::test]
async fn without_most_sentinels_a_renewal_counts_only_if_all_replicas_confirm_it() {
    let mut sentinels = Sentinels::start_manual(false).await.unwrap();
    let store = open(&sentinels.url()).await;
    let claim = win(&store, "job").await.claim;
    for sentinel in &mut sentinels.sentinels[1..] {
        sentinel.kill().await;
    }
    keep(&store, &claim).await;

    sentinels.servers[2].pause();
    let answer = renew(&store, &claim).await;
    assert!(matches!(&answer, Renew::Unknown(error) if error.to_string().contains("cut off")), "{answer:?}");
    // The primary forgets the replica, as it does after a minute of silence.
    sentinels.servers[2].kill().await;
    eventually("one replica is left", async || {
        sentinels.servers[0].cli(&["INFO", "replication"]).text().contains("connected_slaves:1")
    })
    .await;
    assert!(matches!(renew(&store, &claim).await, Renew::Unknown(_)));
    assert_eq!(store.inspect(&claim.name).await.unwrap().claim(), Some(&claim), "a read needs no evidence");

    sentinels.sentinels[1].restart().await.unwrap();
    keep(&store, &claim).await;
}

/// A failover needs the votes of both sentinels, so the word of one is enough.
#[tokio::test]
async fn leases_go_on_when_the_replicas_host_of_two_is_shut_down() {
    let mut sentinels = Sentinels::start_pair().await.unwrap();
    let store = open(&sentinels.url()).await;
    let claim = win(&store, "job").await.claim;
    sentinels.servers[1].kill().await;
    sentinels.sentinels[1].kill().await;

    let answer = renew(&store, &claim).await;
    assert!(matches!(answer, Renew::Renewed { .. }), "{answer:?}");
    round(&store, "new").await;
    round(&open(&sentinels.url()).await, "newcomer").await;
}

/// The sentinel that the address lacks could elect the lost one, or be elected by it.
#[tokio::test]
async fn half_of_the_address_is_too_few_if_there_are_further_sentinels() {
    let mut sentinels = Sentinels::start_manual(false).await.unwrap();
    let (first, second) = (sentinels.sentinels[0].addr(), sentinels.sentinels[1].addr());
    let store = open(&format!("redis+sentinel://{first},{second}/main")).await;
    let claim = win(&store, "job").await.claim;
    eventually("both sentinels have answered", async || {
        store.diagnose().await.unwrap().iter().all(|finding| finding.code != "sentinel-unusable")
    })
    .await;
    for lost in 1..3 {
        sentinels.servers[lost].pause();
        sentinels.sentinels[lost].kill().await;
    }
    let answer = renew(&store, &claim).await;
    assert!(matches!(answer, Renew::Unknown(_)), "I3: {answer:?}");

    // The sentinel forgets its peers, as one does that restarts without its file.
    sentinels.sentinels[0].cli(&["SENTINEL", "RESET", Sentinels::MASTER]);
    let answer = renew(&store, &claim).await;
    assert!(matches!(answer, Renew::Unknown(_)), "I3: {answer:?}");
}

/// Since Redis 7.2, `WAIT` counts even silent replicas at once if its connection has written nothing.
#[tokio::test]
async fn replicas_do_not_confirm_a_repeat_that_only_finds_its_first_try() {
    let primary = Redis::new().flavour(Flavour::Redis82).config("repl-diskless-sync-delay", "0");
    let primary = primary.start().await.unwrap();
    let replica = Redis::new().flavour(Flavour::Redis82).replica_of(&primary).start().await.unwrap();
    eventually("the replica follows", async || primary.cli(&["WAIT", "1", "1"]).number() == Some(1)).await;
    let proxy = Proxy::start(primary.addr()).await.unwrap();

    // Only one sentinel of the address knows this primary, so there is no majority.
    let sentinels = Sentinels::start_manual(false).await.unwrap();
    let port = proxy.addr().port().to_string();
    sentinels.sentinels[0].cli(&["SENTINEL", "MONITOR", "proxied", "127.0.0.1", &port, "2"]);
    let store = open(&sentinels.url().replace("/main", "/proxied")).await;
    round(&store, "warm").await;

    replica.pause();
    proxy.hold(Direction::Down);
    let wanted = request("job", "me");
    let mut asking = pin!(store.acquire(&wanted));
    drive_until(asking.as_mut(), || exists(&primary, "leasehold:{job}:lease")).await;
    drop_held(&proxy).await;
    let answer = within(asking).await;
    assert!(matches!(answer, Acquire::Unknown(_)), "{answer:?}");
    let answer = within(store.acquire(&wanted)).await;
    assert!(matches!(answer, Acquire::Unknown(_)), "the next attempt: {answer:?}");

    replica.resume();
    settle(&store, &wanted).await;
}

#[tokio::test]
async fn a_sentinel_that_is_known_to_be_slow_gets_no_further_connections() {
    let sentinels = Sentinels::start_manual(false).await.unwrap();
    let proxy = Proxy::start(sentinels.sentinels[0].addr()).await.unwrap();
    // The default limits make a sentinel late after one second.
    let store = RedisStore::open(&format!("redis+sentinel://{}/main", proxy.addr())).await.unwrap();
    let claim = win(&store, "job").await.claim;
    proxy.latency(Direction::Down, Duration::from_millis(1500));
    keep(&store, &claim).await;

    let connection_count = proxy.connections();
    keep(&store, &claim).await;
    assert_eq!(proxy.connections(), connection_count);
}
