async fn example(pool: sqlx::PgPool, term: leasehold::Term) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
