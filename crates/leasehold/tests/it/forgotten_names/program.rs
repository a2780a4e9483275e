//! Lets a store forget one name, and leaves it another to forget. It is built only with a release.

use leasehold::Node;
use std::time::Duration;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let node = Node::connect(&std::env::args().nth(1).unwrap()).await.unwrap();
    let use_name = async |name: &str, times: u32| {
        for _ in 0..times {
            let lease = node.lease(name).forget_after(Duration::from_secs(30));
            lease.acquire().await.unwrap().release().await.unwrap();
        }
    };
    use_name("order/forgotten", 9).await;
    while !node.store().list("").await.unwrap().is_empty() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    use_name("order/kept", 5).await;
}
