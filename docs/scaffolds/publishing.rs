use {leasehold_service::{PublishError, prelude::*}, std::time::Duration};
async fn example(node: Node, network: Network) -> Result<(), BoxError> {
// The example goes here.
Ok(())
}
