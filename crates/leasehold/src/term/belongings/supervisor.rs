//! The parent of the actors of scoped work, which has no renewer actor. It is started with the first of them.

use crate::support::reply::Callback;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::sync::{Arc, OnceLock};

/// Reports the failure of a child.
pub(super) struct Supervisor(pub(super) Arc<OnceLock<Callback<Arc<str>>>>);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Supervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let (SupervisionEvent::ActorFailed(_, error), Some(failed)) = (event, self.0.get()) {
            failed.call(format!("an actor of the term failed: {error}").into());
        }
        Ok(())
    }
}
