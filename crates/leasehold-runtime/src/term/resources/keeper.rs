//! The actor of one opened resource. It settles writes in doubt in their order, or supervises the user's
//! actor. Its failure ends the term.

use crate::{observe::resources::cause_of, term::Term};
use leasehold_core::{
    BoxFuture, FencedError, Mark, Stale,
    internal::{error::chain, sync::lock},
    resource::{Access, Keeping},
};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

/// An actor that has run for this long is restarted after the shortest pause.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// What happens when the actor of [`Term::open_actor`] fails, panics or stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnFailure {
    /// The term ends as failed. This is always safe, because the next token shuts out the actor's writes.
    EndTerm,
    /// A new actor starts, after a pause of up to 2 s, and calls wait for it. The term still ends after a
    /// refusal, or if that start fails with another error than [`FencedError::Unknown`].
    ///
    /// Choose this only if `pre_start` also shuts out the pending writes of the failed actor, which has had
    /// **the same token**. A server that allows one session at a time does that.
    Restart,
}

pub(super) struct Keeper {
    pub(super) term: Term,
    pub(super) mark: Mark,
    pub(super) status: watch::Sender<Status>,
    pub(super) last_write: Arc<Mutex<Option<LastWrite>>>,
}

/// What a keeper publishes to the handles.
#[derive(Default)]
pub(super) struct Status {
    /// How many doubts are settled.
    pub(super) settled: u64,
    /// The user's actor that was started last.
    pub(super) actor: Option<ActorCell>,
}

pub(super) struct LastWrite {
    pub(super) sent_at: Instant,
    pub(super) ended_at: Instant,
    pub(super) outcome: &'static str,
}

pub(super) enum KeeperMsg {
    /// The future settles the next doubt.
    Settle(BoxFuture<'static, Result<(), FencedError>>),
    /// Starts the user's actor, unless it runs.
    Start { spec: ChildSpec, done: oneshot::Sender<Result<(), FencedError>> },
}

#[cfg(feature = "cluster")]
impl ractor::Message for KeeperMsg {}

/// Spawns the user's actor below a supervisor.
type Spawn = dyn Fn(Access, ActorCell) -> BoxFuture<'static, Result<ActorCell, SpawnErr>> + Send + Sync;

/// How the user's actor is started and restarted.
pub(super) struct ChildSpec {
    link: Arc<dyn Keeping>,
    on_failure: OnFailure,
    spawn: Box<Spawn>,
}

impl ChildSpec {
    pub(super) fn new<A: Actor>(
        link: Arc<dyn Keeping>,
        on_failure: OnFailure,
        make: impl Fn(Access) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        let spawn: Box<Spawn> = Box::new(move |access, supervisor| {
            let (actor, args) = make(access);
            Box::pin(
                async move { Ok(Actor::spawn_linked(None, actor, args, supervisor).await?.0.get_cell()) },
            )
        });
        Self { link, on_failure, spawn }
    }
}

/// The user's running actor.
pub(super) struct Child {
    spec: ChildSpec,
    started_at: Instant,
    recent_failures: u32,
}

impl Keeper {
    async fn start_child(&self, me: &ActorCell, spec: &ChildSpec) -> Result<(), FencedError> {
        let access = Access::new(spec.link.clone());
        let attempt = || async {
            (spec.spawn)(access.clone(), me.clone()).await.map_err(|error| match error {
                SpawnErr::StartupFailed(error) => fenced_error(error),
                error => FencedError::failed(error),
            })
        };
        let actor = access.retry_without_limit(attempt).await?;
        self.status.send_modify(|status| status.actor = Some(actor));
        Ok(())
    }

    /// Ends the term as failed. If the term is lost, this only stops, so that the loss stays the cause.
    fn fail(&self, me: &ActorCell, message: String) -> Result<(), ActorProcessingErr> {
        if self.term.grant().cause().is_some() {
            me.kill();
            return Ok(());
        }
        Err(format!("{}: {message}", self.mark).into())
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Keeper {
    type Msg = KeeperMsg;
    type State = Option<Child>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<KeeperMsg>, (): ()) -> Result<Option<Child>, ActorProcessingErr> {
        Ok(None)
    }

    async fn handle(
        &self,
        me: ActorRef<KeeperMsg>,
        msg: KeeperMsg,
        child: &mut Option<Child>,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            KeeperMsg::Settle(settle) => match settle.await {
                Ok(()) => self.status.send_modify(|status| status.settled += 1),
                Err(error) => {
                    return self
                        .fail(&me, format!("a write in doubt cannot be settled: {}", cause_of(&error)));
                }
            },
            KeeperMsg::Start { done, .. } if child.is_some() => drop(done.send(Ok(()))),
            KeeperMsg::Start { spec, done } => {
                let result = self.start_child(&me, &spec).await;
                if result.is_ok() {
                    *child = Some(Child { spec, started_at: Instant::now(), recent_failures: 0 });
                }
                let _ = done.send(result);
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<KeeperMsg>,
        event: SupervisionEvent,
        child: &mut Option<Child>,
    ) -> Result<(), ActorProcessingErr> {
        let Some(child) = child else { return Ok(()) };
        let Some(error) = end_of(event) else { return Ok(()) };
        let link = &child.spec.link;
        link.on_result(Err(&error));
        let cause = cause_of(&error);
        if child.spec.on_failure == OnFailure::EndTerm || link.check().is_err() {
            return self.fail(&me, cause);
        }

        self.term.claim.resource_telemetry.warn(&self.mark, "the actor of a resource is restarted", &cause);
        if child.started_at.elapsed() >= STABLE_AFTER {
            child.recent_failures = 0;
        }
        child.recent_failures = child.recent_failures.saturating_add(1);
        link.back_off(child.recent_failures).await;
        if let Err(error) = self.start_child(&me, &child.spec).await {
            return self.fail(&me, format!("its actor cannot be restarted: {}", cause_of(&error)));
        }
        child.started_at = Instant::now();
        Ok(())
    }
}

/// A keeper is always killed, so it has no `post_stop`.
impl Drop for Keeper {
    fn drop(&mut self) {
        let Some(LastWrite { sent_at, ended_at, outcome }) = lock(&self.last_write).take() else { return };
        let parent = self.term.work.resources.stop_trace();
        if !parent.is_none() {
            let traces = &self.term.claim.resource_telemetry.traces;
            traces.record_last_write(&self.mark, outcome, ended_at - sent_at, ended_at.elapsed(), &parent);
        }
    }
}

/// Returns why a child has ended, if the event says so. This drops the child's state, and with it its
/// connections, before a new actor starts.
fn end_of(event: SupervisionEvent) -> Option<FencedError> {
    match event {
        SupervisionEvent::ActorFailed(_, error) => Some(fenced_error(error)),
        SupervisionEvent::ActorTerminated(..) => Some(FencedError::failed("its actor has stopped")),
        _ => None,
    }
}

/// Finds a refusal or another [`FencedError`] among the causes of a user's error.
fn fenced_error(error: ActorProcessingErr) -> FencedError {
    for cause in chain(&*error) {
        if let Some(fenced) = cause.downcast_ref::<FencedError>() {
            return fenced.clone();
        }
        if let Some(stale) = cause.downcast_ref::<Stale>() {
            return (*stale).into();
        }
    }
    FencedError::failed(error)
}
