//! Served trees, named partitions, and the handles of a replica.

use crate::cluster::{Cluster, MINUTE, SECOND};
use leasehold::{Stopped, ractor::registry::where_is};
use leasehold_service::{Reason, prelude::*};
use leasehold_testkit::steps::{TTL, eventually};
use std::collections::BTreeSet;
use tokio::{sync::watch, time::sleep};

#[derive(serde::Serialize, serde::Deserialize)]
enum Api {
    /// Is answered by the child after so many seconds, with the lease and the sum.
    Add {
        amount: u64,
        seconds: u32,
        reply: Reply<(String, u64)>,
    },
    Sum {
        reply: Reply<u64>,
    },
    Close,
}
protocol!(Api, name = "api");

struct Root(Term);
struct Child(Term);

impl Actor for Root {
    type Msg = Api;
    type State = ActorRef<Api>;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<Api>, (): ()) -> Result<Self::State, BoxError> {
        Ok(Actor::spawn_linked(None, Child(self.0.clone()), (), me.get_cell()).await?.0)
    }

    async fn handle(&self, _: ActorRef<Api>, request: Api, child: &mut Self::State) -> Result<(), BoxError> {
        Ok(child.cast(request)?)
    }
}

impl Actor for Child {
    type Msg = Api;
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Api>, (): ()) -> Result<u64, BoxError> {
        Ok(self.0.inherited_as(1)?.unwrap_or(0))
    }

    async fn handle(&self, me: ActorRef<Api>, request: Api, sum: &mut u64) -> Result<(), BoxError> {
        match request {
            Api::Add { amount, seconds, reply } => {
                sleep(seconds * SECOND).await;
                assert!(!self.0.is_quiescing(), "the tree is asked to stop only after its calls");
                *sum += amount;
                reply.send((self.0.name().to_string(), *sum));
            }
            Api::Sum { reply } => reply.send(*sum),
            // Only this leaves a note, so the sum survives a handoff only through `stop_with`.
            Api::Close => {
                assert!(self.0.is_quiescing());
                self.0.leave_as(1, sum)?;
                me.stop(Some("closed".into()));
            }
        }
        Ok(())
    }
}

fn tree(term: Term) -> Tree<Root> {
    let name = format!("{} on {}", term.name(), term.replica());
    Tree::new(Root(term), ()).named(name).stop_with(|root| drop(root.cast(Api::Close)))
}

async fn replica(cluster: &Cluster, id: &str) -> Replica {
    let (node, network) = cluster.network(id, Transport::in_process()).await;
    Replica::new(node, network)
}

/// Starts two replicas, and stops the first while its tree works on a call.
#[expect(clippy::disallowed_methods, reason = "the name of the root is the subject")]
async fn hand_over(lease: &str, serve: impl AsyncFn(&Replica) -> Proxy<Api>) {
    let cluster = Cluster::new();
    let a = replica(&cluster, "a").await;
    let proxy = serve(&a).await;
    assert_eq!(call!(proxy, Api::Add { amount: 1, seconds: 0 }), Ok((lease.into(), 1)));
    assert!(where_is(format!("{lease} on a")).is_some());

    let b = replica(&cluster, "b").await;
    serve(&b).await;
    let amount = 2;
    let slow_call = async { call!(proxy, Api::Add { amount, seconds: 2 }) };
    let (answer, stopped) = tokio::join!(slow_call, async {
        sleep(SECOND).await;
        a.node.shutdown(MINUTE).await
    });
    assert_eq!((answer, stopped), (Ok((lease.into(), 3)), Stopped::Clean));
    assert_eq!(call!(proxy, Api::Sum {}), Ok(3));
    assert!(where_is(format!("{lease} on a")).is_none());
    assert!(where_is(format!("{lease} on b")).is_some());
}

#[tokio::test(start_paused = true)]
async fn an_elected_tree_has_its_name_and_stops_in_its_own_way_after_its_calls() {
    hand_over("tree", async |replica| {
        let proxy = replica.serve_tree(replica.node.election("tree").ttl(TTL), |term, _| tree(term)).await;
        assert!(replica.election_handle("tree").is_some());
        proxy.unwrap()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_tree_of_a_shard_has_its_name_and_stops_in_its_own_way() {
    hand_over("trees/shard/0", async |replica| {
        let group = replica.node.shards("trees", 1).ttl(TTL);
        replica.serve_tree_shards(group, |_, term, _| tree(term)).await.unwrap().shard(0).unwrap()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_tree_of_a_partition_has_its_name_and_stops_in_its_own_way() {
    hand_over("tenants/partition/acme", async |replica| {
        let group = replica.node.partitions("tenants", watch::channel(["acme".into()].into()).1).ttl(TTL);
        replica
            .serve_tree_partitions(group, |_, term, _| tree(term))
            .await
            .unwrap()
            .partition("acme")
            .unwrap()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_is_called_by_its_index_and_a_replica_is_drained_by_its_handle() {
    let cluster = Cluster::new();
    let serve = async |id| {
        let replica = replica(&cluster, id).await;
        let group = replica.node.shards("sums", 3).ttl(TTL);
        let sums = replica.serve_actor_shards(group, |_, term, _| (Root(term), ())).await.unwrap();
        (replica, sums)
    };
    let (a, sums) = serve("a").await;
    for index in 0..3 {
        let answer = call!(sums.shard(index).unwrap(), Api::Add { amount: 1, seconds: 0 });
        assert_eq!(answer, Ok((format!("sums/shard/{index}"), 1)));
    }
    let error = sums.shard(3).unwrap_err().to_string();
    assert!(error.contains("has 3 shards") && error.contains("no shard 3"), "{error}");

    assert!(a.shards_handle("other").is_none());
    assert!(a.partitions_handle("sums").is_none());
    assert_eq!(a.shards_handle("sums").unwrap().leading(), [0, 1, 2]);
    let (b, _) = serve("b").await;
    a.shards_handle("sums").unwrap().set_weight(0);
    let of_b = b.shards_handle("sums").unwrap();
    eventually("the other replica leads all shards", async || of_b.leading() == [0, 1, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_is_called_by_its_name_once_it_exists() {
    let replica = Replica::in_memory().await.unwrap();
    let (names, receiver) = watch::channel(BTreeSet::new());
    let group = replica.node.partitions("sums", receiver).ttl(TTL);
    let sums = replica.serve_actor_partitions(group, |_, term, _| (Root(term), ())).await.unwrap();
    assert!(sums.partition("x".repeat(1000)).is_err());
    let acme = sums.partition("acme").unwrap();
    assert_eq!(call!(acme, Api::Sum {}), Err(CallError::NotDelivered(Reason::NoLeader)));

    names.send_replace(["acme".into()].into());
    let answer = call!(acme.timeout(10 * MINUTE), Api::Add { amount: 1, seconds: 0 });
    assert_eq!(answer, Ok(("sums/partition/acme".into(), 1)));
    assert_eq!(replica.partitions_handle("sums").unwrap().leading(), ["acme"]);
}
