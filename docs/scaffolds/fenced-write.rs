async fn example(connection: redis::aio::MultiplexedConnection, term: leasehold::Term) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
