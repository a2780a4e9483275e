//! A wrapper around a user's actor that records the actor's tree in the term, and keeps the failure of a
//! linked child from looking like success.
//!
//! By default, ractor stops a parent normally when any child ends, and the parent's supervisor cannot tell
//! that from finished work. So if an actor stops because of a child, the wrapper gives it the outcome that
//! `child_end` decides.
//!
//! To learn whether a child's end has stopped the actor, the wrapper remembers that end and sends the actor a
//! *probe*, an event that arrives only if the actor keeps running. The probe clears the remembered end. If
//! `post_stop` still finds one, it is taken as the cause of the stop.

use super::{
    child_end::{ChildEnd, ParentEnd},
    elected::ElectedWorker,
    forest::Root,
    pacer::Pacer,
    panic::{panic_message, panic_text},
};
use crate::{
    observe::{event::WorkerOutcome, spans::Origin},
    support::reply::Callback,
};
use futures_util::FutureExt;
use leasehold_core::sync::lock;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, ActorStatus, SupervisionEvent};
use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{Arc, Mutex},
};

type HookResult<T = ()> = Result<T, ActorProcessingErr>;

/// Stores how the work of a term has ended.
pub(crate) trait EndRecord: Send + Sync {
    /// Records that the outcome is unknown, unless the work has reported one.
    fn mark_end_unknown(&self);

    /// Returns whether an outcome has been recorded.
    fn has_end(&self) -> bool;
}

/// Wraps a user's actor, and has the same message and state types.
pub(crate) struct Supervised<A> {
    actor: A,
    root: Root,
    pacer: Pacer,
    /// The origin of the spans in `pre_start` and `post_start`.
    start_origin: Origin,
    /// The origin of the spans in all later hooks.
    origin: Origin,
    elected_worker: Option<ElectedWorker>,
    /// The end of a child that the actor has just handled. Cleared once a probe shows that the actor keeps
    /// running.
    last_child_end: Mutex<Option<ChildEnd>>,
    on_failure: Option<Callback<Arc<str>>>,
    /// Set if the actor is the worker.
    work: Option<Arc<dyn EndRecord>>,
}

impl<A> Supervised<A> {
    pub(crate) fn new(actor: A, root: Root, origin: &Origin, elected_worker: Option<ElectedWorker>) -> Self {
        Self {
            actor,
            root,
            pacer: Pacer::default(),
            start_origin: origin.or_here(),
            origin: origin.clone(),
            elected_worker,
            last_child_end: Mutex::new(None),
            on_failure: None,
            work: None,
        }
    }

    /// Sets a callback for a failure after `pre_start`. It is called before the actor's end can be observed.
    pub(crate) fn on_failure(self, report: impl Fn(Arc<str>) + Send + Sync + 'static) -> Self {
        Self { on_failure: Some(Callback::new(report)), ..self }
    }

    /// Marks the actor as the worker, whose outcome is the outcome of `work`.
    pub(crate) fn for_work(self, work: Arc<dyn EndRecord>) -> Self {
        Self { work: Some(work), ..self }
    }

    /// Returns the outcome of the stopped actor. `cause` is the end of the child that made it stop, if any.
    fn stop_outcome(&self, cause: Option<ChildEnd>, is_asked_to_stop: bool) -> ParentEnd {
        let Some(cause) = cause else { return ParentEnd::Finished };
        // An outcome that the work has reported itself takes precedence over a guess from the child's end.
        if cause.is_unexplained() && self.work.as_ref().is_some_and(|work| work.has_end()) {
            return ParentEnd::Finished;
        }
        cause.parent_end(self.root.role(), is_asked_to_stop)
    }

    /// Polls `hook` through the pacer, and looks for newly linked children after each poll.
    fn pace_and_track_children<F: Future>(
        &self,
        mut hook: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> + Unpin {
        poll_fn(move |context| {
            // The pacer gives an actor priority only for short polls, and not for stopping.
            let is_stopping = || false;
            let poll_result = self.pacer.poll(context, &is_stopping, |context| hook.as_mut().poll(context));
            self.root.on_polled();
            poll_result
        })
    }

    /// Remembers the end of a child as the possible cause of a stop. A draining actor may see several
    /// children end, so an unexplained end replaces only one that counts as normal.
    fn remember_cause(&self, cause: ChildEnd) {
        let mut stored_cause = lock(&self.last_child_end);
        if stored_cause.as_ref().is_none_or(ChildEnd::is_orderly) || !cause.is_unexplained() {
            *stored_cause = Some(cause);
        }
    }

    /// Records the failure of a hook. `outcome` is the text for the actor's outcome, and `report` the text
    /// for the `on_failure` callback.
    fn record_failure(&self, outcome: Arc<str>, report: Arc<str>) {
        self.root.on_end(WorkerOutcome::Failed(outcome));
        if let Some(on_failure) = &self.on_failure {
            on_failure.call(report);
        }
    }

    /// Runs a hook in the context of the term, and reports its error or panic.
    async fn run_hook<F: Future<Output = HookResult>>(&self, hook: impl FnOnce() -> F) -> HookResult {
        let future = pin!(AssertUnwindSafe(async { hook().await }).catch_unwind());
        let hook_guard = self.root.begin_hook();
        let result = ElectedWorker::scope(
            self.elected_worker.clone(),
            self.origin.poll(self.pace_and_track_children(future)),
        )
        .await;
        hook_guard.finish();

        match &result {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.record_failure(error.to_string().into(), error.to_string().into()),
            // The callback prefixes the report with "an actor of the term failed", to which "it" refers.
            Err(panic) => self.record_failure(panic_message(&**panic).into(), panic_text("it", &**panic)),
        }
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<A: Actor> Actor for Supervised<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(&self, me: ActorRef<A::Msg>, args: A::Arguments) -> HookResult<A::State> {
        let is_term_running = self.root.on_pre_start(me.get_cell());
        if !is_term_running {
            return Err("its term ended first".into());
        }
        let start = pin!(self.actor.pre_start(me, args));
        let hook_guard = self.root.begin_hook();
        let state = ElectedWorker::scope(
            self.elected_worker.clone(),
            self.start_origin.poll(self.pace_and_track_children(start)),
        )
        .await?;
        // After an error above, the guard is dropped unfinished, which kills the running descendants.
        hook_guard.finish();
        self.root.record();
        Ok(state)
    }

    async fn post_start(&self, me: ActorRef<A::Msg>, state: &mut A::State) -> HookResult {
        // ractor links the actor to its supervisor only after `pre_start`. Record it again, so that an actor
        // with children is unlinked from the lease's renewer, as `Root::record` explains.
        self.root.record();
        self.start_origin.poll(pin!(self.run_hook(move || self.actor.post_start(me, state)))).await
    }

    async fn post_stop(&self, me: ActorRef<A::Msg>, state: &mut A::State) -> HookResult {
        let cause = lock(&self.last_child_end).take();
        let is_asked_to_stop = self.root.is_asked_to_stop();
        self.root.on_post_stop();
        self.run_hook(move || async move {
            self.actor.post_stop(me.clone(), state).await?;
            match self.stop_outcome(cause, is_asked_to_stop) {
                ParentEnd::Failed(error) => return Err(error.into()),
                ParentEnd::Killed => {
                    // Never return, so that the kill takes effect and ractor reports it instead of a normal
                    // stop.
                    me.kill();
                    std::future::pending::<()>().await;
                }
                ParentEnd::Unknown => {
                    if let Some(work) = &self.work {
                        work.mark_end_unknown();
                    }
                }
                ParentEnd::Finished => {}
            }
            Ok(())
        })
        .await?;
        self.root.on_end(WorkerOutcome::Finished);
        Ok(())
    }

    async fn handle(&self, me: ActorRef<A::Msg>, message: A::Msg, state: &mut A::State) -> HookResult {
        self.run_hook(move || self.actor.handle(me, message, state)).await
    }

    #[cfg(feature = "cluster")]
    async fn handle_serialized(
        &self,
        me: ActorRef<A::Msg>,
        message: ractor::message::SerializedMessage,
        state: &mut A::State,
    ) -> HookResult {
        self.run_hook(move || self.actor.handle_serialized(me, message, state)).await
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> HookResult {
        if is_probe(&event) {
            // A stop would have overtaken the probe, so none is pending. A draining actor keeps its cause,
            // because the probe may have been sent for an earlier child than the one that made it drain.
            if me.get_status() != ActorStatus::Draining {
                *lock(&self.last_child_end) = None;
            }
            return Ok(());
        }

        if let SupervisionEvent::ActorStarted(child) = &event {
            self.root.on_child_started(child);
        }
        let had_children = match &event {
            SupervisionEvent::ActorFailed(child, _) | SupervisionEvent::ActorTerminated(child, ..) => {
                self.root.on_child_ended(child)
            }
            _ => false,
        };
        let cause = ChildEnd::of(&event, had_children, self.root.is_asked_to_stop());

        let cell = me.get_cell();
        self.run_hook(move || self.actor.handle_supervisor_evt(me, event, state)).await?;

        if let Some(cause) = cause {
            self.remember_cause(cause);
            send_probe(cell)?;
        }
        Ok(())
    }
}

/// Sends the actor a *probe*: a supervision event that it receives only if it keeps running.
///
/// ractor has no way to ask whether an actor is about to stop. The probe shows it indirectly:
///
/// - A pending stop is handled before any supervision event, so the actor never sees the probe.
/// - A draining actor refuses new children, so the probe cannot be linked to it.
fn send_probe(to: ActorCell) -> HookResult {
    let (probe, _) = ActorRuntime::spawn_instant(None, StopProbe, ())?;
    probe.link(to.clone());
    probe.notify_supervisor(SupervisionEvent::ActorStarted(probe.get_cell()));
    probe.unlink(to);
    probe.kill();
    Ok(())
}

fn is_probe(event: &SupervisionEvent) -> bool {
    event.actor_cell().is_some_and(|sender| sender.is_message_type_of::<ProbeMsg>() == Some(true))
}

/// The short-lived actor from which a probe is sent.
struct StopProbe;

/// The message type of [`StopProbe`], which distinguishes it from the user's actors.
enum ProbeMsg {}

#[cfg(feature = "cluster")]
impl ractor::Message for ProbeMsg {}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for StopProbe {
    type Msg = ProbeMsg;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<ProbeMsg>, (): ()) -> HookResult {
        Ok(())
    }
}
