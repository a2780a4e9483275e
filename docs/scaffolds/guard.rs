#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), leasehold::BoxError> {
let node = leasehold::Node::connect("memory:").await?;
// The example goes here.
Ok(())
}
