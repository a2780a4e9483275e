#[tokio::main]
async fn main() -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(())
}
