use leasehold::{BoxError, Node, Term};
struct Subscribers;
async fn load_subscribers(_: u32) -> Result<Subscribers, BoxError> { Ok(Subscribers) }
async fn deliver(_: &Term, _: Subscribers) -> Result<(), BoxError> { Ok(()) }
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
// The example goes here.
let _ = feeds.stop(std::time::Duration::from_secs(5)).await;
Ok(())
}
