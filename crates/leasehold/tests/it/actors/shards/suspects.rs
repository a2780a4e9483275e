//! A worker may kill its process with its first instruction.

use futures_util::FutureExt;
use leasehold::{BoxError, LeaseName, Node, Stopped, Term, Tree, Worker};
use leasehold_core::{AttemptId, Candidacy, ReplicaId};
use leasehold_testkit::{
    conformance::won,
    steps::{TTL, request, within},
};
use ractor::{Actor, ActorRef};
use std::future::pending;
use tokio::{sync::mpsc, time::sleep};

/// The suspects of the group `g`.
const ROSTER: &str = "suspects~cd0aa9856147b6c5";

struct Idle;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Idle {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}

impl Worker for Idle {
    fn notice(_: leasehold::Notice) {}
}

#[tokio::test(start_paused = true)]
async fn a_strike_is_stored_before_any_form_of_worker_is_made() {
    for form in ["future", "actor", "tree"] {
        let node = Node::connect("memory:").await.unwrap();
        let store = node.store().clone();
        won(store.acquire(&request("g/shard/0", "dead")).await);
        sleep(TTL * 2).await;
        let (sender, mut strikes) = mpsc::unbounded_channel();
        let roster = LeaseName::new(ROSTER).unwrap();
        let count = move || {
            sender.send(store.candidates(&roster).now_or_never().map(|read| read.unwrap().len())).unwrap();
        };
        let group = node.shards("g", 1).pause_after_crashes(true);
        let _group = match form {
            "future" => {
                group
                    .lead(move |_, _| {
                        count();
                        pending::<()>()
                    })
                    .await
            }
            "actor" => {
                group
                    .lead_actor(move |_, _| {
                        count();
                        (Idle, ())
                    })
                    .await
            }
            _ => {
                group
                    .lead_tree(move |_, _| {
                        count();
                        Tree::new(Idle, ())
                    })
                    .await
            }
        }
        .unwrap();
        assert_eq!(within(strikes.recv()).await.unwrap(), Some(1), "{form}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_leaves_withdraws_only_its_own_strikes() {
    let node = Node::connect("memory:").await.unwrap();
    let store = node.store().clone();
    won(store.acquire(&request("g/shard/0", "dead")).await);
    sleep(TTL * 2).await;
    let (sender, mut started) = mpsc::unbounded_channel();
    let work = move |_, term: Term| {
        sender.send(()).unwrap();
        async move { _ = term.quiescing().await }
    };
    let _group = node.shards("g", 1).pause_after_crashes(true).lead(work).await.unwrap();
    within(started.recv()).await;
    let roster = LeaseName::new(ROSTER).unwrap();
    let id = AttemptId::random();
    let replica = ReplicaId::new(format!("1.0000000000000001.1.{}", String::from(id))).unwrap();
    let strike_of_another = Candidacy { name: roster.clone(), replica, id, priority: 1 };
    store.announce(&strike_of_another, TTL * 10).await.unwrap();
    assert_eq!(store.candidates(&roster).await.unwrap().len(), 2);

    assert_eq!(node.shutdown(TTL).await, Stopped::Clean);
    assert_eq!(store.candidates(&roster).await.unwrap(), [strike_of_another]);
}
