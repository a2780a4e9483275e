use leasehold::{BoxError, Node, Term};
use std::time::Duration;
async fn transfer(from: &Term, to: &Term) -> Result<(), BoxError> {
    assert_eq!([from.name().as_str(), to.name().as_str()], ["account/bob", "account/ada"]);
    Ok(())
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
// The example goes here.
Ok(())
}
