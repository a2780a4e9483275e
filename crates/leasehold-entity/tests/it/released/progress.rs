//! The mark among the events of a key, which says that a task has started.
//!
//! `tests/stored/write.sh` builds this file with the libraries of a release, and runs [`main`].

use super::{
    conversation::{self, Conversation},
    wire::Seen,
};
use leasehold::{BoxError, Node, shards::Shards};
use leasehold_entity::{Entities, Entity, Progress, Run, Storage, Task, Turn};
use leasehold_service::{Network, Reply, call, protocol};
use leasehold_testkit::steps::{TTL, within};
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::Notify;

#[derive(Serialize, Deserialize)]
enum Msg {
    Read(Reply<u8>),
    Start,
    /// Waits until a task has published its event.
    Wait,
    Done,
}

protocol!(Msg, name = "job", event = String);

#[derive(Default, Serialize, Deserialize)]
struct Job;

impl Entity for Job {
    const KIND: &str = "job";
    type Protocol = Msg;
    type Shared = Arc<Notify>;

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match msg {
            Msg::Read(reply) => reply.send(7),
            Msg::Start => turn.start("\"löad\"", Load),
            Msg::Wait => turn.shared().notified().await,
            Msg::Done => {}
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Load;

impl Task for Load {
    const KIND: &str = "load";
    type Entity = Job;

    async fn run(self, run: &Run<Job>) -> Result<Msg, BoxError> {
        run.publish(&"half".to_owned());
        run.shared().notify_one();
        Ok(Msg::Done)
    }
}

struct Jobs {
    _shards: Shards,
}

impl Conversation for Jobs {
    const GROUP: &str = "jobs";

    async fn serve(node: &Node, network: &Network) -> Self {
        let host = Storage::connect("memory:").await.unwrap().host::<Job>(Arc::default()).task::<Load>();
        let group = node.shards(Self::GROUP, 1).ttl(TTL).settle(Duration::ZERO);
        let shards = host.serve(network, group).await.unwrap();
        let jobs = Entities::<Msg>::new(network, Self::GROUP, 1).unwrap();
        call!(jobs.key("ada"), Msg::Read).unwrap();
        Self { _shards: shards }
    }

    async fn converse(network: &Network, _: &Seen) {
        let jobs = Entities::<Msg>::new(network, Self::GROUP, 1).unwrap();
        let mut watch = jobs.key("ada").watch(Msg::Read).await.unwrap();
        assert_eq!(watch.recv_progress().await, Ok(Progress::Reply(7)));
        jobs.key("ada").tell(Msg::Start).await.unwrap();
        // A player knows only the calls, so one of them must hold up the shutdown until the task has run.
        jobs.key("eve").tell(Msg::Wait).await.unwrap();
        assert_eq!(within(watch.recv_progress()).await, Ok(Progress::TaskStarted("\"löad\"".into())));
        assert_eq!(within(watch.recv_progress()).await, Ok(Progress::Event("half".into())));
    }
}

/// Writes the recordings into the folder that is its argument.
#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "only the program of `write.sh` calls it")]
pub(super) async fn main() {
    conversation::record::<Jobs>(&PathBuf::from(std::env::args().nth(1).unwrap())).await;
}

fn folder() -> &'static Path {
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/762faac").as_ref()
}

#[tokio::test]
async fn a_watch_of_the_release_gets_the_mark_that_it_knows() {
    conversation::play_caller::<Jobs>(folder()).await;
}

#[tokio::test]
async fn the_mark_of_an_owner_of_the_release_is_understood() {
    conversation::play_leader::<Jobs>(folder()).await;
}
