use leasehold::{BoxError, Node};
use std::time::Duration;
use tokio::{sync::Notify, time::sleep};
const PAUSE: Duration = Duration::from_millis(10);
static HAS_CLEANED: Notify = Notify::const_new();
async fn clean_up() {
    HAS_CLEANED.notify_one();
}
async fn work(node: Node) -> Result<(), BoxError> {
// The example goes here.
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let node = Node::connect("memory:").await?;
    tokio::select! {
        ended = work(node) => ended,
        () = HAS_CLEANED.notified() => Ok(()),
    }
}
