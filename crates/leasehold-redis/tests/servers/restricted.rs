//! Users with the rights that a release has documented, and servers that hide their shards.

use crate::{
    common::{TTL, eventually, lease, open, release, round, win, with_session, won},
    deployments::{ACL, CLUSTER_ACL, add_user},
};
use leasehold_core::{LeaseStore, Renew, Renewal, Scope};
use leasehold_testkit::{
    redis::{Cluster, Flavour, Redis, RedisServer, Sentinels},
    steps::until,
};
use std::time::Duration;

crate::common::on_each_version!(the_rights_of_each_release_are_enough);

const FIRST_ACL: &str = "ACL SETUSER lh on >pw resetkeys ~leasehold:* resetchannels &leasehold:* -@all +eval +evalsha \
    +get +set +pttl +pexpire +hget +hset +hdel +hgetall +zadd +zrangebyscore +zrem +del +rpush \
    +lrange +ltrim +publish +subscribe +unsubscribe +psubscribe +punsubscribe +pubsub|numsub \
    +time +scan +ping +wait +select +hello +client|setname";

/// Acquires, renews, lists and prunes. `other` is another way to the same store.
async fn works(url: &str, other: &str) {
    let store = open(url).await;
    let (a, b) = tokio::join!(win(&store, "a"), win(&store, "b"));
    let renewals = [a, b].map(|granted| Renewal { claim: granted.claim, ttl: TTL * 9 });
    let answers = store.renew(&renewals).await;
    assert!(answers.iter().all(|answer| matches!(answer, Renew::Renewed { .. })), "{answers:?}");
    assert!(store.inspect(&renewals[0].claim.name).await.unwrap().remaining() > TTL);
    round(&open(other).await, "c").await;
    for url in [url, other] {
        assert_eq!(open(url).await.list("").await.unwrap().iter().flatten().count(), 3, "{url}");
    }
    for renewal in &renewals {
        release(&store, &renewal.claim).await;
    }
    let mut pruned = 0;
    eventually("all are pruned", async || {
        pruned += store.prune(Duration::from_millis(1)).await.unwrap().len();
        pruned == 3
    })
    .await;
    assert!(open(other).await.list("").await.unwrap().is_empty());
}

async fn the_rights_of_each_release_are_enough(flavour: Flavour) {
    for line in [FIRST_ACL, &format!("ACL SETUSER lh on >pw {ACL} -srem")] {
        let server = Redis::new().flavour(flavour).start().await.unwrap();
        assert_eq!(server.cli(&line.split(' ').collect::<Vec<_>>()).text(), "OK");
        works(&format!("redis://lh:pw@{}", server.addr()), &server.url()).await;
    }
}

/// Uses the store as the user of the manual's page on Redis, and reads it as the user of the console's page.
async fn the_documented_users_work(url: &str, servers: &[RedisServer], further_rights: &str) {
    let page = include_str!("../../../../docs/guide/console.md");
    let viewer = page.lines().find(|line| line.starts_with("ACL SETUSER")).unwrap();
    for server in servers {
        add_user(server, &[ACL, further_rights]);
        server.cli(&Vec::from_iter(viewer.split(' ')));
    }
    let owner_url = url.replace("://", "://lh:pw@");
    works(&owner_url, url).await;

    let viewer = open(&url.replace("://", "://viewer:PASSWORD@")).await;
    let mut watch = viewer.watch(Scope::All).await.unwrap();
    let owner = open(&owner_url).await;
    let claim = won(owner.acquire(&with_session("seen")).await).claim;
    until(&mut watch, |record| record.claim() == Some(&claim)).await;
    assert_eq!(viewer.inspect(&lease("seen")).await.unwrap().claim(), Some(&claim));
    assert_eq!(viewer.list("").await.unwrap().len(), 1);
    let findings = owner.diagnose().await.unwrap();
    assert!(
        findings.iter().all(|finding| !["no-channels", "no-crash-witness"].contains(&finding.code)),
        "{findings:?}"
    );
}

#[tokio::test]
async fn the_documented_rights_are_enough_in_a_cluster() {
    let cluster = Cluster::start().await.unwrap();
    the_documented_users_work(&cluster.url(), &cluster.nodes, CLUSTER_ACL).await;
}

#[tokio::test]
async fn the_documented_rights_are_enough_with_sentinels() {
    const RIGHTS: &str = "+sentinel|masters +sentinel|get-master-addr-by-name";
    assert!(include_str!("../../../../docs/stores/redis.md").contains(&format!("`{RIGHTS}`")));
    let sentinels = Sentinels::start_pair().await.unwrap();
    for sentinel in &sentinels.sentinels {
        add_user(sentinel, &[RIGHTS]);
    }
    let url = format!("{}?sentinel_user=lh&sentinel_password=pw", sentinels.url());
    the_documented_users_work(&url, &sentinels.servers, "+role").await;
}

#[tokio::test]
async fn shards_behind_one_address_are_used_slot_by_slot() {
    let server =
        Redis::new().cluster_node().config("rename-command", "CLUSTER HIDDEN").start().await.unwrap();
    assert_eq!(server.cli(&["HIDDEN", "ADDSLOTSRANGE", "0", "16383"]).text(), "OK");
    eventually("it serves", async || server.cli(&["HIDDEN", "INFO"]).text().contains("cluster_state:ok"))
        .await;
    works(&server.url(), &server.url()).await;
}
