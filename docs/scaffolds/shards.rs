use leasehold::{BoxError, Node, Term};
#[derive(Clone)]
struct Database;
struct Feed;
impl Feed {
    fn partition(_: u32) -> Self { Self }
}
async fn work(term: Term, _: Database, _: Feed) { term.quiescing().await; }
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
let db = Database;
// The example goes here.
let _ = feeds.stop(std::time::Duration::from_secs(5)).await;
Ok(())
}
