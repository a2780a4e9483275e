#[tokio::main]
async fn main() -> Result<(), leasehold::BoxError> {
let node = leasehold::Node::connect("memory:").await?;
let guard = node.lease("compaction").acquire().await?;
let term = guard.term().clone();
let bucket = std::sync::Arc::new(object_store::memory::InMemory::new());
let part = "part-7";
// The example goes here.
assert_eq!(manifest.get().await?.unwrap(), "part-7\n");
Ok(())
}
