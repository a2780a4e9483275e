async fn example(mut client: tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
// The example goes here.
Ok(())
}
