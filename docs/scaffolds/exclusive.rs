async fn example(mut client: tokio_postgres::Client) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
