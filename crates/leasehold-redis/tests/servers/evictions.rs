//! Servers that may evict keys without an expiry grant nothing.

use crate::common::{
    eventually, fresh, keep, lease, numbered, open, refused, release, request, round, win, won,
};
use leasehold_core::{Acquire, Admit, FenceChecks, LeaseStore, ResourceName, Retry, StoreError};
use leasehold_redis::RedisStore;
use leasehold_testkit::redis::{Cluster, Flavour, Redis, RedisServer, Sentinels};

crate::common::on_each_version!(a_server_that_begins_to_evict_grants_nothing_until_it_is_mended);

const REMEDY: &str = "CONFIG SET maxmemory-policy noeviction";

fn evict(server: &RedisServer, policy: &str) {
    server.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
    server.cli(&["CONFIG", "SET", "maxmemory-policy", policy]);
}

async fn refusal(store: &RedisStore, name: &str) -> StoreError {
    match store.acquire(&request(name, "me")).await {
        Acquire::Refused(error) if error.to_string().contains(REMEDY) => error,
        answer => panic!("I1: {answer:?}"),
    }
}

#[tokio::test]
async fn an_evicting_server_is_refused_and_can_still_be_read() {
    let server = Redis::new().start().await.unwrap();
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random"] {
        evict(&server, policy);
        let store = open(&server.url()).await;
        let error = refusal(&store, "job").await;
        assert!(error.to_string().contains(policy) && error.retry() == Retry::Never, "{error}");
        assert!(store.list("").await.unwrap().is_empty());
    }
    // Either command shows the policy.
    for rights in [["-info", "+config"], ["+info", "-config"]] {
        server.cli(&["ACL", "SETUSER", "default", rights[0], rights[1]]);
        refusal(&open(&server.url()).await, "job").await;
    }
}

/// Upstash calls its policy `optimistic-volatile`.
#[tokio::test]
async fn a_policy_with_a_foreign_name_is_refused() {
    let server = Redis::new().renaming("allkeys-random", "other-volatile").start().await.unwrap();
    let running = open(&server.url()).await;
    evict(&server, "other-volatile");
    assert!(refusal(&running, "job").await.to_string().contains("other-volatile"));
    refusal(&open(&server.url()).await, "job").await;
    server.cli(&["ACL", "SETUSER", "default", "-info"]);
    refusal(&open(&server.url()).await, "job").await;
}

#[tokio::test]
async fn a_policy_that_only_the_settings_show_is_refused() {
    let server = Redis::new().renaming("maxmemory_policy:", "maxmemory_hidden:").start().await.unwrap();
    round(&open(&server.url()).await, "job").await;
    evict(&server, "allkeys-lru");
    refusal(&open(&server.url()).await, "job").await;
}

#[tokio::test]
async fn a_server_that_evicts_no_lease_or_hides_its_settings_works() {
    let server = Redis::new().config("maxmemory-policy", "allkeys-lru").start().await.unwrap();
    round(&open(&server.url()).await, "without a limit").await;
    for policy in ["volatile-lru", "volatile-ttl", "noeviction"] {
        evict(&server, policy);
        round(&open(&server.url()).await, policy).await;
    }
    for key in server.cli(&["KEYS", "*"]).text().lines() {
        assert_eq!(server.cli(&["PTTL", key]).number(), Some(-1), "{key}");
    }

    evict(&server, "allkeys-lru");
    server.cli(&["ACL", "SETUSER", "default", "-info", "-config"]);
    round(&open(&server.url()).await, "denied").await;
    let hidden = Redis::new().config("rename-command", "INFO ''").config("rename-command", "CONFIG ''");
    let hidden = hidden.start().await.unwrap();
    round(&open(&hidden.url()).await, "removed").await;
}

async fn a_server_that_begins_to_evict_grants_nothing_until_it_is_mended(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let store = open(&server.url()).await;
    let held = win(&store, "held").await.claim;
    evict(&server, "allkeys-lru");
    // The result of a check lasts for some milliseconds.
    let checked_at = crate::common::time(&server);
    eventually("the check is old", async || crate::common::time(&server) > checked_at + 10).await;
    assert_eq!(refusal(&store, "job").await.retry(), Retry::AfterRepair);
    for answer in crate::common::acquire_all(&store, &numbered("batched", 20)).await {
        assert!(refused(answer).to_string().contains(REMEDY));
    }
    let admitted = store.admit(&ResourceName::new("disk").unwrap(), &lease("held"), held.fence).await;
    assert!(matches!(admitted, Admit::Refused(_)), "{admitted:?}");
    keep(&store, &held).await;
    release(&store, &held).await;

    server.cli(&REMEDY.split(' ').collect::<Vec<_>>());
    won(store.acquire(&request("job", "me")).await);
}

#[tokio::test]
async fn a_user_who_loses_the_right_to_look_goes_on() {
    let (server, store) = fresh().await;
    server.cli(&["ACL", "SETUSER", "default", "-info"]);
    round(&store, "job").await;
}

/// A hosted server or a proxy may answer `INFO`, but not to a script.
#[tokio::test]
async fn a_policy_that_only_scripts_cannot_read_is_refused() {
    let server = Redis::new().config("rename-command", "CONFIG SETTINGS").start().await.unwrap();
    server.cli(&["SETTINGS", "SET", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru"]);
    let (store, mended) = (open(&server.url()).await, open(&server.url()).await);
    server.cli(&["ACL", "SETUSER", "default", "-info"]);
    refusal(&store, "job").await;

    server.cli(&["SETTINGS", "SET", "maxmemory-policy", "noeviction"]);
    server.cli(&["ACL", "SETUSER", "default", "+info"]);
    round(&mended, "job").await;
    server.cli(&["ACL", "SETUSER", "default", "-info"]);
    for name in numbered("job", 2) {
        let checked_at = crate::common::time(&server);
        eventually("the check is old", async || crate::common::time(&server) > checked_at + 10).await;
        round(&mended, &name).await;
    }
}

#[tokio::test]
async fn an_evicting_primary_behind_sentinels_is_refused() {
    let sentinels = Sentinels::start().await.unwrap();
    let stores = [open(&sentinels.url()).await, open(&format!("{}?wait=1", sentinels.url())).await];
    evict(&sentinels.servers[0], "allkeys-lru");
    for store in &stores {
        refusal(store, "job").await;
    }
}

#[tokio::test]
async fn a_cluster_refuses_the_leases_of_its_evicting_server() {
    let cluster = Cluster::start().await.unwrap();
    let store = open(&cluster.url()).await;
    evict(&cluster.nodes[1], "allkeys-lru");
    for name in numbered("job", 12) {
        if cluster.owner(cluster.slot(&name)) == 1 {
            refusal(&store, &name).await;
        } else {
            win(&store, &name).await;
        }
    }
}
