async fn example(node: leasehold::Node) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
