use leasehold::ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
struct Dispatcher;
impl Actor for Dispatcher {
    type Msg = ();
    type State = ();
    type Arguments = ();
    async fn pre_start(&self, _: ActorRef<()>, _: ()) -> Result<(), ActorProcessingErr> { Ok(()) }
// The example goes here.
}
