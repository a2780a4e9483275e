async fn example(mut client: tokio_postgres::Client, term: leasehold::Term) -> Result<(), Box<dyn std::error::Error>> {
// The example goes here.
Ok(())
}
