#[tokio::main]
async fn main() -> Result<(), leasehold::BoxError> {
let dir = tempfile::tempdir()?;
std::env::set_current_dir(&dir)?;
// The example goes here.
let lock = node.lease("billing").acquire().await?;
lock.term().open("ledger", db).await?.begin().await?.execute("INSERT INTO invoice VALUES (1)", [])?;
Ok(())
}
