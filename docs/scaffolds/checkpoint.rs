use leasehold::Term;
use leasehold_entity::prelude::*;
#[derive(serde::Serialize, serde::Deserialize)]
enum Msg { Add(u64) }
protocol!(Msg, name = "inbox");
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Inbox;
impl Entity for Inbox {
    const KIND: &str = "inbox";
    type Protocol = Msg;
    type Shared = ();
    async fn handle(&mut self, _: Msg, _: &mut Turn<Self>) -> Result<(), BoxError> { Ok(()) }
}
async fn read(offset: u64) -> (String, Msg) { ("ada".into(), Msg::Add(offset)) }
async fn example(replica: Replica) -> Result<(), BoxError> {
// The example goes here.
Ok(()) }
