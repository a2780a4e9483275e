//! A former leader may revoke each etcd lease that it knew, although its successor keeps that lease alive.

use crate::{
    common::{eventually, number, open, retry},
    requests::calls,
};
use leasehold_core::driver::{Collection, Condition, Driver, Key, Swap, Swapped, Version};
use leasehold_etcd::EtcdStore;
use leasehold_testkit::{
    Proxy,
    etcd::{Etcd, EtcdCluster, EtcdServer},
    faults::Direction,
    holders::frozen_leader,
    steps::{TTL, poll},
};
use std::time::Duration;

/// The longest ttl whose etcd lease is kept for the next entry.
const REUSED: Duration = Duration::from_secs(60);

fn status(member: &EtcdServer, field: &str) -> u64 {
    number(&member.ctl(&["endpoint", "status", "-w", "json"]), field)
}

async fn leader(cluster: &EtcdCluster) -> usize {
    let leads = |member| status(member, "member_id") == status(member, "leader");
    poll("there is a leader", async || cluster.members.iter().position(leads)).await
}

fn lease_ids(server: &EtcdServer) -> Vec<String> {
    server.ctl(&["lease", "list"]).lines().skip(1).map(str::to_owned).collect()
}

fn revoke(server: &EtcdServer, ids: &[String]) {
    for id in ids {
        server.ctl(&["lease", "revoke", id]);
    }
}

async fn apply(store: &EtcdStore, swap: Swap) -> Version {
    match store.driver().compare_and_swap(&[swap]).await.remove(0) {
        Ok(Swapped::Done(version)) => version,
        other => panic!("{other:?}"),
    }
}

async fn is_live(store: &EtcdStore, key: &Key) -> bool {
    let found = store.driver().get(std::slice::from_ref(key)).await.remove(0).unwrap();
    found.is_some_and(|entry| entry.liveness.is_live())
}

/// The ways in which a process uses an etcd lease again.
#[derive(Debug, Clone, Copy)]
enum Reuse {
    Renewal,
    SharedRenewal,
    NextTerm,
    Gate,
    Candidacy,
    NextCandidacy,
}

impl Reuse {
    const ALL: [Self; 6] = [
        Self::Renewal,
        Self::SharedRenewal,
        Self::NextTerm,
        Self::Gate,
        Self::Candidacy,
        Self::NextCandidacy,
    ];

    /// Gives the store an etcd lease, and returns the swap that would use it again.
    async fn prepare(self, store: &EtcdStore) -> Swap {
        let name = format!("{self:?}");
        let key = match self {
            Self::Gate => Key::new(Collection::Gate, &name, "resource"),
            Self::Candidacy | Self::NextCandidacy => Key::new(Collection::Candidate, &name, "id"),
            _ => Key::new(Collection::Lease, &name, ""),
        };
        let put = |condition, ttl| Swap::put(key.clone(), condition, "{}", ttl);
        let version = apply(store, put(Condition::Absent, Some(REUSED))).await;
        match self {
            Self::Renewal | Self::Gate => Swap::extend(key, version, REUSED),
            Self::SharedRenewal => put(Condition::Unchanged { version, live: true }, Some(REUSED)),
            Self::NextTerm => {
                let version = apply(store, put(Condition::Unchanged { version, live: true }, None)).await;
                put(Condition::Unchanged { version, live: false }, Some(REUSED))
            }
            Self::Candidacy => put(Condition::Always, Some(REUSED)),
            Self::NextCandidacy => {
                apply(store, Swap::delete(key.clone(), Condition::Always)).await;
                put(Condition::Always, Some(REUSED))
            }
        }
    }
}

/// Each reuse has a store of its own, so that none learns of the election from another.
async fn prepare_all(address: &str) -> Vec<(EtcdStore, Swap)> {
    let mut reuses = Vec::new();
    for reuse in Reuse::ALL {
        let store = open(address).await;
        let swap = reuse.prepare(&store).await;
        reuses.push((store, swap));
    }
    reuses
}

async fn apply_all(reuses: &[(EtcdStore, Swap)]) {
    futures_util::future::join_all(reuses.iter().map(|(store, swap)| apply(store, swap.clone()))).await;
}

async fn assert_all_live(reuses: &[(EtcdStore, Swap)]) {
    let mut ended = Vec::new();
    for (store, swap) in reuses {
        if !is_live(store, &swap.key).await {
            ended.push(&swap.key.group);
        }
    }
    assert!(ended.is_empty(), "I3: {ended:?}");
}

#[tokio::test]
async fn no_entry_relies_on_an_etcd_lease_of_a_former_leader() {
    let mut server = Etcd::new().start().await.unwrap();
    let reuses = prepare_all(&server.url()).await;
    let former = lease_ids(&server);
    // A single member elects itself at each start.
    server.kill().await;
    server.restart().await.unwrap();
    apply_all(&reuses).await;
    assert_eq!(calls(&server, "Txn"), reuses.len() as u64, "no write has used a former etcd lease");
    revoke(&server, &former);
    assert_all_live(&reuses).await;

    let before = calls(&server, "LeaseGrant");
    apply_all(&reuses[..1]).await;
    assert_eq!(calls(&server, "LeaseGrant"), before, "a claim moves only once");
}

/// A member puts its raft term into the answer before it passes a keep-alive on to the leader.
#[tokio::test]
async fn an_election_is_noticed_although_the_keep_alive_shows_the_former_term() {
    let cluster = EtcdCluster::start().await.unwrap();
    let member = &cluster.members[0];
    let proxy = Proxy::start(member.addr()).await.unwrap();
    let reuses = prepare_all(&format!("etcd://{}", proxy.addr())).await;
    let former = lease_ids(member);
    let term = status(member, "raft_term");
    proxy.hold(Direction::Down);
    let before = proxy.commands();
    tokio::join!(apply_all(&reuses), async {
        eventually("the keep-alives are sent", async || proxy.commands() >= before + reuses.len() as u64)
            .await;
        let at = leader(&cluster).await;
        let successor = status(&cluster.members[(at + 1) % 3], "member_id");
        cluster.members[at].ctl(&["move-leader", &format!("{successor:x}")]);
        eventually("the term rises", async || status(member, "raft_term") > term).await;
        proxy.heal();
    });
    revoke(member, &former);
    assert_all_live(&reuses).await;
}

/// The etcd lease of the late write is the older one, and would end before the later renewal's trust.
#[tokio::test]
async fn a_move_that_arrives_late_does_not_undo_a_later_one() {
    let server = Etcd::new().start().await.unwrap();
    let mover = open(&server.url()).await;
    overtake_a_move(&server, &open(&server.url()).await, &mover, TTL).await;
}

#[tokio::test]
async fn no_renewal_relies_on_an_etcd_lease_that_a_late_move_will_leave() {
    let server = Etcd::new().start().await.unwrap();
    let store = open(&server.url()).await;
    overtake_a_move(&server, &store, &store, REUSED).await;
}

/// The holder renews for `ttl` between the grant of a move and its transaction.
async fn overtake_a_move(server: &EtcdServer, holder: &EtcdStore, mover: &EtcdStore, ttl: Duration) {
    let renewal = Swap { ttl: Some(TTL), ..Reuse::Renewal.prepare(holder).await };
    let before = calls(server, "LeaseGrant");
    let mut late = Box::pin(apply(mover, renewal.clone()));
    // It is polled only between two looks, so it stops before it has read the answer to its grant.
    eventually("its etcd lease is requested", async || {
        calls(server, "LeaseGrant") > before || futures_util::FutureExt::now_or_never(&mut late).is_some()
    })
    .await;
    eventually("its etcd lease exists", async || lease_ids(server).len() == 2).await;
    let older = lease_ids(server);
    apply(holder, Swap { ttl: Some(ttl), ..renewal }).await;
    late.await;
    let attached = number(&server.ctl(&["get", "leasehold/lease/Renewal/time", "-w", "json"]), "lease");
    assert!(!older.contains(&format!("{attached:016x}")), "I3");
}

/// The race within etcd is lost only in some freezes.
#[tokio::test]
async fn extended_a_frozen_leader_ends_no_trusted_term() {
    let cluster = EtcdCluster::start().await.unwrap();
    let open = async || retry(async || EtcdStore::open(&cluster.url()).await).await;
    let store = open().await;
    let rival = open().await;
    let mut lasted = Vec::new();
    for freeze in 0..10 {
        let leader = &cluster.members[leader(&cluster).await];
        let prefix = format!("freeze-{freeze}");
        lasted.push(frozen_leader(&store, &rival, &prefix, || leader.pause(), || leader.resume()).await);
    }
    println!("terms that lasted: {lasted:?}");
    assert!(lasted.iter().any(|terms| *terms > 0), "no term was left to be revoked");
}
