use leasehold::{BoxError, Node};
#[derive(Default)]
struct Db(std::sync::Mutex<Vec<u32>>);
impl Db {
    async fn pending(&self) -> Result<Vec<u32>, BoxError> { Ok((self.0.lock().unwrap().len() as u32..3).collect()) }
    async fn apply(&self, n: u32) -> Result<(), BoxError> { tokio::task::yield_now().await; Ok(self.0.lock().unwrap().push(n)) }
}
// The example goes here.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), BoxError> {
let (node, db) = (Node::connect("memory:").await?, Db::default());
tokio::try_join!(migrate(&node, &db), migrate(&node, &db))?;
assert_eq!(*db.0.lock().unwrap(), [0, 1, 2]);
Ok(())
}
