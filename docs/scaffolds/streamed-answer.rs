use leasehold_entity::{Progress, prelude::*};
use serde::{Deserialize, Serialize};
use std::time::Duration;
struct Pieces(std::array::IntoIter<&'static str, 2>);
impl Pieces {
    async fn next(&mut self) -> Result<Option<String>, BoxError> {
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok(self.0.next().map(String::from))
    }
}
async fn ask_model(_question: &str) -> Result<Pieces, BoxError> { Ok(Pieces(["Good ", "day"].into_iter())) }
// The example goes here.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), BoxError> {
    let replica = Replica::in_memory().await?;
    let host = replica.storage.host::<Chat>(()).task::<Generate>();
    let chat = replica.serve_entities(replica.node.shards("chats", 1), host).await?.key("ada");
    let first = call!(chat, Msg::Ask, "Hello".into())?;
    let cancel = async |number| {
        tokio::time::sleep(Duration::from_secs(8)).await;
        chat.tell(Msg::Cancel(number)).await
    };
    let mut shown = String::new();
    let (answer, ()) = tokio::try_join!(follow(&chat, |draft| shown = draft.into()), cancel(first))?;
    assert_eq!((answer, &*shown), (Answer::Cancelled, "Good "));
    call!(chat, Msg::Ask, "Hello again".into())?;
    let (answer, ()) = tokio::try_join!(follow(&chat, |draft| shown = draft.into()), cancel(first))?;
    assert_eq!((answer, &*shown), (Answer::Done("Good day".into()), "Good day"));
    Ok(())
}
