async fn example(pool: deadpool_postgres::Pool, term: leasehold::Term) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
