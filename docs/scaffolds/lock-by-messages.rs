use leasehold::{BoxError, HoldError, Node, Term, ractor::{Actor, ActorRef}, store::LeaseStore};
use tokio::sync::{mpsc, oneshot};
// The example goes here.
struct Forwarder(mpsc::UnboundedSender<Msg>);
impl Actor for Forwarder {
    type Msg = Msg;
    type State = ();
    type Arguments = ();
    async fn pre_start(&self, _: ActorRef<Msg>, _: ()) -> Result<(), BoxError> { Ok(()) }
    async fn handle(&self, _: ActorRef<Msg>, msg: Msg, _: &mut ()) -> Result<(), BoxError> { Ok(drop(self.0.send(msg))) }
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
let (sender, mut messages) = mpsc::unbounded_channel();
let (actor, _) = Actor::spawn(None, Forwarder(sender), ()).await?;
request_lock(&node, actor.clone());
let Some(Msg::Locked(_, guard)) = messages.recv().await else { panic!("not locked") };
drop(guard);
assert!(matches!(messages.recv().await, Some(Msg::Unlocked)));
request_lock(&node, actor.clone());
let Some(Msg::Locked(term, _guard)) = messages.recv().await else { panic!("not released") };
let _ = node.store().force_release(term.name(), term.replica(), "a test").await;
assert!(matches!(messages.recv().await, Some(Msg::Unlocked)));
assert!(term.check().is_err());
request_lock(&node, actor);
let Some(Msg::Locked(_, guard)) = messages.recv().await else { panic!("not free") };
let obey = async {
    assert!(matches!(messages.recv().await, Some(Msg::PleaseUnlock)));
    drop(guard);
};
assert_eq!(tokio::join!(node.shutdown(std::time::Duration::from_secs(60)), obey).0, leasehold::Stopped::Clean);
Ok(())
}
