use leasehold::{BoxError, Node, Term};
async fn back_up(term: Term) { assert!(term.is_shared()) }
async fn prune(term: Term) { assert!(!term.is_shared()) }
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
// The example goes here.
assert!(backup.fence < pruned.fence);
Ok(())
}
