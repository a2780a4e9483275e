//! A node in the supervision tree of a service.

use crate::library::PATIENCE;
use leasehold::{MemoryStore, Node, Stopped};
use leasehold_testkit::steps::{TTL, within};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{future::pending, sync::Arc};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// The service's own supervisor. It reports which child has ended, and keeps running.
struct Service;

impl Actor for Service {
    type Msg = ();
    type State = UnboundedSender<ractor::ActorId>;
    type Arguments = Self::State;

    async fn pre_start(
        &self,
        _: ActorRef<()>,
        tell: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(tell)
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        tell: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorTerminated(child, ..) | SupervisionEvent::ActorFailed(child, _) = event
        {
            let _ = tell.send(child.get_id());
        }
        Ok(())
    }
}

async fn service() -> (ActorRef<()>, tokio::sync::mpsc::UnboundedReceiver<ractor::ActorId>) {
    let (tell, told) = unbounded_channel();
    (Actor::spawn(None, Service, tell).await.unwrap().0, told)
}

async fn node(of: &ActorRef<()>) -> Node {
    let store = Arc::new(MemoryStore::default());
    Node::builder(store).supervised_by(of.get_cell()).start().await.unwrap()
}

#[tokio::test]
async fn the_end_of_a_node_is_told_to_its_supervisor() {
    let (service, mut told) = service().await;
    let node = node(&service).await;
    assert_eq!(node.shutdown(PATIENCE).await, Stopped::Clean);
    assert!(within(told.recv()).await.is_some());
    service.stop(None);
}

#[tokio::test]
async fn the_end_of_its_supervisor_ends_a_node_and_its_work() {
    let (service, _told) = service().await;
    let node = node(&service).await;
    let (alive, dropped) = tokio::sync::oneshot::channel::<()>();
    let (begin, begun) = tokio::sync::oneshot::channel();
    let work = tokio::spawn(node.lease("job").ttl(TTL).hold(move |_| async move {
        let _alive = alive;
        begin.send(()).unwrap();
        pending::<()>().await;
    }));
    within(begun).await.unwrap();
    service.kill();
    within(node.stopped()).await;
    assert!(within(dropped).await.is_err(), "the work was dropped");
    assert!(within(work).await.unwrap().is_err());
}
