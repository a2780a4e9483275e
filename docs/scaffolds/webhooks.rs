use leasehold_entity::{TestEntity, prelude::*};
use serde::{Deserialize, Serialize};
use std::time::Duration;
// The example goes here.

// A test: a repetition starts no second delivery.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let mut webhook = TestEntity::<Webhook>::new("order-17-paid", reqwest::Client::new());
    let post = Post { url: "https://example.com/hook".into(), body: "{}".into() };
    webhook.tell(Msg::Deliver(post.clone())).await?;
    webhook.finish_task("post", Msg::Ended(Status::Delivered)).await?;
    webhook.tell(Msg::Deliver(post)).await?;
    assert!(webhook.task::<Post>("post").is_none() && webhook.timer("forget").is_some());
    Ok(())
}
