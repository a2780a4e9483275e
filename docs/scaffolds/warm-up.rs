use leasehold::{BoxError, Term};
struct Prices;
impl Prices {
    async fn load() -> Result<Self, BoxError> { Ok(Self) }
    async fn catch_up(&mut self) -> Result<(), BoxError> { Ok(()) }
    async fn serve(self, term: Term) -> Result<(), BoxError> { term.quiescing().await; Ok(()) }
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = leasehold::Node::connect("memory:").await?;
// The example goes here.
let _ = election.stop(std::time::Duration::from_secs(5)).await;
Ok(())
}
