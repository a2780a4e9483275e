use leasehold::{BoxError, Node, Term, ractor::{Actor, ActorRef}};
static TASK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
struct Importer;
impl Actor for Importer {
    type Msg = ();
    type State = ();
    type Arguments = ();
    async fn pre_start(&self, _: ActorRef<()>, _: ()) -> Result<(), BoxError> {
        tokio::spawn(async { let _running = TASK.lock().await; std::future::pending::<()>().await });
        Ok(())
    }
}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
// The example goes here.
leasehold_testkit::steps::eventually("the task runs", async || TASK.try_lock().is_err()).await;
assert_eq!(election.stop(std::time::Duration::from_secs(60)).await, leasehold::Stopped::Clean);
assert!(TASK.try_lock().is_ok(), "the task has ended before the release");
Ok(())
}
