async fn export(node: leasehold::Node) -> Result<(), leasehold::HoldError> {
// The example goes here.
Ok(())
}
