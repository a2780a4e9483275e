//! A consumer as an actor. It takes one step for each message, so that a stop comes between two steps.
//!
//! It never stops by itself without an error, because the end of a child would end its parent early.

use super::runner::Steps;
use crate::BoxError;
use leasehold_core::internal::sync::spawn;
use ractor::{Actor, ActorCell, ActorRef, SpawnErr};
use tokio::time::timeout;

struct Child;

pub(super) async fn spawn_linked(steps: Box<dyn Steps>, parent: ActorCell) -> Result<ActorCell, SpawnErr> {
    let (child, _task) = Actor::spawn_linked(None, Child, steps, parent).await?;
    Ok(child.get_cell())
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Child {
    type Msg = ();
    type State = Box<dyn Steps>;
    type Arguments = Box<dyn Steps>;

    async fn pre_start(&self, myself: ActorRef<()>, steps: Self::Arguments) -> Result<Self::State, BoxError> {
        myself.cast(())?;
        Ok(steps)
    }

    async fn handle(&self, myself: ActorRef<()>, (): (), steps: &mut Self::State) -> Result<(), BoxError> {
        let pause = steps.take().await?;
        if pause.is_zero() {
            tokio::task::yield_now().await;
            // An actor that is draining takes no more messages.
            let _ = myself.cast(());
        } else {
            let woken = steps.woken();
            spawn(async move {
                let _ = timeout(pause, woken).await;
                let _ = myself.cast(());
            });
        }
        Ok(())
    }

    /// A batch is finished only once `committed` has run, or its commit is known to have failed.
    async fn post_stop(&self, _: ActorRef<()>, steps: &mut Self::State) -> Result<(), BoxError> {
        if steps.has_doubt() {
            steps.take().await?;
        }
        Ok(())
    }
}
