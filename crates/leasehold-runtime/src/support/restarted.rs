//! A background job that a supervisor starts again whenever it ends.
//!
//! ```text
//! parent
//! └── Supervisor     lives as long as the `RestartedTask`
//!     └── Runner     runs the job's future
//! ```

use super::supervision::ended_child;
use crate::BoxError;
use leasehold_core::BoxFuture;
use ractor::{Actor, ActorCell, ActorRef, ActorRuntime, SupervisionEvent};
use std::time::Duration;
use tokio::{runtime::Handle, time::sleep};

/// Keeps a job that fails at once from using up a thread.
const RESTART_DELAY: Duration = Duration::from_millis(250);

/// Makes the future of a job, which should never complete.
pub(crate) type Job = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// A running job. Dropping this ends it, and so does the end of its parent.
pub(crate) struct RestartedTask(Option<ActorCell>);

impl RestartedTask {
    /// Starts `job` on `runtime`. `name` stands for it in the log. Nothing runs if `parent` has ended.
    pub(crate) fn spawn(name: &'static str, parent: Option<ActorCell>, runtime: &Handle, job: Job) -> Self {
        let _runtime = runtime.enter();
        let supervisor = Supervisor { name, job };
        let started = match parent {
            Some(parent) => ActorRuntime::spawn_linked_instant(None, supervisor, (), parent),
            None => ActorRuntime::spawn_instant(None, supervisor, ()),
        };
        Self(started.ok().map(|(actor, _)| actor.get_cell()))
    }
}

impl Drop for RestartedTask {
    fn drop(&mut self) {
        if let Some(supervisor) = &self.0 {
            supervisor.kill();
        }
    }
}

struct Supervisor {
    name: &'static str,
    job: Job,
}

impl Supervisor {
    async fn start_runner(&self, me: &ActorRef<()>) -> Result<(), BoxError> {
        Actor::spawn_linked(None, Runner, (self.job)(), me.get_cell()).await?;
        Ok(())
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Supervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn post_start(&self, me: ActorRef<()>, (): &mut ()) -> Result<(), BoxError> {
        self.start_runner(&me).await
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), BoxError> {
        if ended_child(event).is_none() {
            return Ok(());
        }
        sleep(RESTART_DELAY).await;
        tracing::warn!(target: "leasehold::node", "{} has ended, and is started again", self.name);
        self.start_runner(&me).await
    }
}

struct Runner;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Runner {
    type Msg = ();
    type State = Option<BoxFuture<'static, ()>>;
    type Arguments = BoxFuture<'static, ()>;

    async fn pre_start(&self, _: ActorRef<()>, job: Self::Arguments) -> Result<Self::State, BoxError> {
        Ok(Some(job))
    }

    /// A kill interrupts this.
    async fn post_start(&self, me: ActorRef<()>, job: &mut Self::State) -> Result<(), BoxError> {
        if let Some(job) = job.take() {
            job.await;
        }
        me.stop(None);
        Ok(())
    }
}
