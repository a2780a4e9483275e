struct Provider;
impl Provider {
    async fn pay(&self, _key: &str, _cents: i64) -> std::io::Result<()> { Ok(()) }
}
async fn example(pool: sqlx::PgPool, provider: Provider) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
