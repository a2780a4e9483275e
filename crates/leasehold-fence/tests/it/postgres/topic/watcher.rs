//! The watcher numbers all records, so its node must start it again if it ends.

use super::stage::Stage;
use crate::postgres::support::{Adapter, server};
use leasehold::{
    BoxError, Node,
    ractor::{Actor, ActorCell, ActorRef},
};
use leasehold_testkit::steps::within;

struct Parent;

impl Actor for Parent {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn records_arrive_after_the_watcher_was_killed() {
    let server = server().await;
    let (parent, _) = Actor::spawn(None, Parent, ()).await.unwrap();
    let store = leasehold::connect("memory:").await.unwrap();
    let node = Node::builder(store).supervised_by(parent.get_cell()).start().await.unwrap();
    let stage = Stage { node, ..Stage::new(&server, Adapter::Tokio).await };
    let guardian = parent.get_children().remove(0);
    let root = guardian.get_children().remove(0);
    stage.call("subscribe('orders', 'copy', 1, 0)");

    // The hold's actors start first, so the only later child of the root is the watcher's supervisor.
    let replica = stage.replica();
    let guard = replica.acquire("copy").await;
    let before = root.get_children();
    let _running = replica.start_under(guard, "copy", 0).await;
    stage.produce(8);
    stage.assert_applied("copy").await;
    let added: Vec<ActorCell> = root.get_children().into_iter().filter(|it| !before.contains(it)).collect();
    let [supervisor] = &added[..] else { panic!("the consumer has started {added:?}") };

    for _ in 0..2 {
        within(supervisor.get_children()[0].kill_and_wait(None)).await.unwrap();
        stage.produce(8);
        stage.assert_applied("copy").await;
    }
}
