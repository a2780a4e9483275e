//! What the end of an election or a node tells its owner.

use super::stage::{SECOND, Stage, TTL, leader_on, leads, obeys, rests};
use leasehold::{BoxError, Node, Position, Stopped};
use ractor::{Actor, ActorRef, SupervisionEvent};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

#[tokio::test(start_paused = true)]
async fn the_stop_of_a_standby_is_clean_however_its_last_term_has_ended() {
    let stage = Stage::new();
    let first = leader_on(&stage.node("a").await).await;
    first.step_down(SECOND, "testing");
    rests(&first).await;
    let _second = leader_on(&stage.node("b").await).await;
    sleep(TTL + SECOND).await;
    assert_eq!(*first.position().borrow(), Position::Campaigning);
    assert_eq!(first.stop(SECOND).await, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_report_an_interruption_before_it() {
    let node = Stage::new().node("a").await;
    assert_eq!(leader_on(&node).await.stop(SECOND).await, Stopped::Interrupted);
    assert_eq!(node.shutdown(SECOND).await, Stopped::Clean);
}

/// Reports the reasons for which its children end.
struct Supervisor(mpsc::UnboundedSender<Option<String>>);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Supervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), BoxError> {
        if let SupervisionEvent::ActorTerminated(_, _, reason) = event {
            self.0.send(reason)?;
        }
        Ok(())
    }
}

async fn supervised() -> (Node, ActorRef<()>, mpsc::UnboundedReceiver<Option<String>>) {
    let stage = Stage::new();
    let (report, reasons) = mpsc::unbounded_channel();
    let (supervisor, _) = Actor::spawn(None, Supervisor(report), ()).await.unwrap();
    let node = Node::builder(stage.store).clock(stage.clock).supervised_by(supervisor.get_cell());
    (node.start().await.unwrap(), supervisor, reasons)
}

#[tokio::test(start_paused = true)]
async fn a_supervisor_is_told_why_its_node_has_ended() {
    // The root is two levels below the supervisor.
    for (depth, reason) in [(2, "killed"), (3, "one of its actors ended")] {
        let (_node, supervisor, mut reasons) = supervised().await;
        (0..depth).fold(supervisor.get_cell(), |actor, _| actor.get_children().remove(0)).kill();
        assert_eq!(timeout(SECOND, reasons.recv()).await, Ok(Some(Some(reason.to_owned()))));
    }
    let (node, _supervisor, mut reasons) = supervised().await;
    assert_eq!(node.shutdown(SECOND).await, Stopped::Clean);
    assert_eq!(timeout(SECOND, reasons.recv()).await, Ok(Some(None)));
}

#[tokio::test(start_paused = true)]
async fn no_stop_is_clean_after_the_node_was_killed() {
    let (node, supervisor, _reasons) = supervised().await;
    let election = node.election("l").lead(obeys).await.unwrap();
    let group = node.shards("g", 1).lead(|_, term| obeys(term)).await.unwrap();
    leads(&election).await;
    sleep(2 * SECOND).await;
    supervisor.kill();
    sleep(SECOND).await;
    assert_eq!(election.stop(SECOND).await, Stopped::Unconfirmed);
    assert_eq!(group.stop(SECOND).await, Stopped::Killed);
}
