//! A supervisor for actors that a worker starts in its term.
//!
//! Such actors are normally linked to the actor that renews the lease. This supervisor takes the others:
//! those of `Term::spawn_child`, whose end is reported to a callback, and those of work that runs in its
//! caller's task, where there is no renewing actor. It is started on first use.

use super::Registry;
use crate::support::supervision::outcome_of;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::sync::Weak;

/// Reports the end of a child to the worker.
pub(super) struct Supervisor {
    pub(super) registry: Weak<Registry>,
}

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
        if let Some((actor, outcome)) = outcome_of(event)
            && let Some(registry) = self.registry.upgrade()
        {
            registry.report_end(actor.get_id(), outcome);
        }
        Ok(())
    }
}
