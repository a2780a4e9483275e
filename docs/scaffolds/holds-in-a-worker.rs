// The example goes here.
static HAS_READ: tokio::sync::Notify = tokio::sync::Notify::const_new();
async fn read_batch(shard: &Term, repo: Term, offset: u64) -> Result<u64, BoxError> {
    shard.check()?;
    repo.check()?;
    HAS_READ.notify_one();
    tokio::time::sleep(Duration::from_millis(10)).await;
    Ok(offset + 1)
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let node = Node::connect("memory:").await?;
    let for_workers = node.clone();
    let _feeds = node.shards("feeds", 2).lead(move |_, shard| read_feed(for_workers.clone(), shard)).await?;
    HAS_READ.notified().await;
    assert_eq!(node.shutdown(Duration::from_secs(30)).await, leasehold::Stopped::Clean);
    Ok(())
}
