// The example goes here.
async fn run_in_transaction(_table: &str, _fence: u64) {}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = leasehold::Node::connect("memory:").await?;
    node.lease("rebuild").hold(|term| async move { rebuild(&term, "t").await }).await.map(drop)?;
    // A lease with a ttl of one second permits no operation of two seconds.
    let short = node.lease("rebuild").ttl(Duration::from_secs(1));
    assert!(short.hold(|term| async move { rebuild(&term, "t").await }).await.is_err());
    Ok(())
}
