use leasehold::{Lost, Term};
// The example goes here.
fn write_part(_part: u32, _fence: u64) {}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = leasehold::Node::connect("memory:").await?;
    let _ = node.lease("import").hold(import).await?;
    Ok(())
}
