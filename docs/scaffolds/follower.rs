use leasehold::BoxError;
use std::time::Duration;
use tokio::{sync::oneshot, task::JoinHandle, time::sleep};
const INTERVAL: Duration = Duration::from_millis(500);
struct Subscribers { shard: u32 }
impl Subscribers {
    async fn load(shard: u32) -> std::io::Result<Self> { Ok(Self { shard }) }
    async fn catch_up(&mut self) -> std::io::Result<()> { Ok(()) }
}
// The example goes here.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
assert_eq!(Follower::start(3).await?.stop().await?.shard, 3);
Ok(())
}
