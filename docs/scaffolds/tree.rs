use leasehold::{BoxError, Node, Tree, ractor::{Actor, ActorRef}};
use std::time::Duration;
struct Importer;
enum Msg { Shutdown }
impl Actor for Importer {
    type Msg = Msg;
    type State = ();
    type Arguments = String;
    async fn pre_start(&self, _: ActorRef<Msg>, _: String) -> Result<(), BoxError> { Ok(()) }
    async fn handle(&self, me: ActorRef<Msg>, _: Msg, _: &mut ()) -> Result<(), BoxError> { Ok(me.stop(None)) }
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
let config = String::new();
// The example goes here.
leasehold_testkit::steps::eventually("the root runs", async || !leasehold::ractor::registry::registered().is_empty()).await;
assert_eq!(node.shutdown(Duration::from_secs(60)).await, leasehold::Stopped::Clean);
assert!(leasehold::ractor::registry::registered().is_empty());
Ok(())
}
