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
//!
//! A child's failure often makes its parent fail too, with an error that only says that the child is gone. The
//! wrapper then reports the child's failure first. A handler that calls the child fails before the child's
//! event is received, so its failure is deferred until a probe shows that no such event waits.

use super::{
    child_end::{ChildEnd, ParentEnd},
    elected::ElectedWorker,
    forest::Root,
    pacer::Pacer,
    panic::{panic_message, panic_text},
};
use crate::{
    observe::{event::WorkerOutcome, spans::Origin},
    support::{reply::Callback, supervision::error_text},
};
use futures_util::FutureExt;
use leasehold_core::internal::sync::lock;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, ActorStatus, SupervisionEvent};
use std::{
    any::Any,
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
    /// The failure of a handler, while the supervision events that may explain it are received.
    deferred_failure: Mutex<Option<HookFailure>>,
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
            deferred_failure: Mutex::new(None),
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
    /// children end, so an unexplained end replaces only one that counts as normal, and nothing replaces a
    /// failure once the actor `is_draining`.
    fn remember_cause(&self, cause: ChildEnd, is_draining: bool) {
        let mut stored_cause = lock(&self.last_child_end);
        if is_draining && stored_cause.as_ref().and_then(ChildEnd::error).is_some() {
            return;
        }
        if stored_cause.as_ref().is_none_or(ChildEnd::is_orderly) || !cause.is_unexplained() {
            *stored_cause = Some(cause);
        }
    }

    /// Runs a hook in the context of the term, and catches its panic.
    async fn run_hook<F: Future<Output = HookResult>>(
        &self,
        hook: impl FnOnce() -> F,
    ) -> Result<(), HookFailure> {
        // No further code of the user runs after a failure.
        if let Some(failure) = self.take_deferred_failure() {
            return Err(failure);
        }
        let future = pin!(AssertUnwindSafe(async { hook().await }).catch_unwind());
        let hook_guard = self.root.begin_hook();
        let result = ElectedWorker::scope(
            self.elected_worker.clone(),
            self.origin.poll(self.pace_and_track_children(future)),
        )
        .await;
        hook_guard.finish();
        result.map_err(HookFailure::Panic)?.map_err(HookFailure::Error)
    }

    /// Reports the failure of a hook, and returns its error or resumes its panic, which ends the actor.
    fn fail(&self, failure: HookFailure) -> HookResult {
        let outcome = match &failure {
            HookFailure::Error(_) => failure.text(),
            HookFailure::Panic(panic) => panic_message(&**panic).to_owned(),
        };
        self.root.on_end(WorkerOutcome::Failed(outcome.into()));
        if let Some(on_failure) = &self.on_failure {
            on_failure.call(failure.text().into());
        }
        match failure {
            HookFailure::Error(error) => Err(error),
            HookFailure::Panic(panic) => std::panic::resume_unwind(panic),
        }
    }

    /// Like [`Self::fail`], but an actor with children first receives the supervision events that wait for it.
    fn fail_after_events(&self, me: ActorCell, failure: HookFailure) -> HookResult {
        // A draining actor gets no probe. If the drain begins just now, the next hook ends the actor.
        let is_probed =
            self.root.has_tree() && me.get_status() < ActorStatus::Draining && send_probe(me).is_ok();
        if !is_probed {
            return self.fail(failure);
        }
        *lock(&self.deferred_failure) = Some(failure);
        Ok(())
    }

    fn take_deferred_failure(&self) -> Option<HookFailure> {
        lock(&self.deferred_failure).take()
    }
}

/// The error or the panic of a hook.
enum HookFailure {
    Error(ActorProcessingErr),
    Panic(Box<dyn Any + Send>),
}

impl HookFailure {
    /// Describes the failure, in a sentence that has already named the actor.
    fn text(&self) -> String {
        match self {
            Self::Error(error) => error_text(&**error),
            Self::Panic(panic) => panic_text("it", &**panic).to_string(),
        }
    }

    /// Puts the failure that came first in front of this one.
    fn after(self, first: &str) -> Self {
        Self::Error(format!("{first}; then its parent failed too: {}", self.text()).into())
    }

    /// Puts the failure of `child`, if it has failed, in front of this one, unless this one quotes it.
    fn after_child(self, child: Option<&ChildEnd>) -> Self {
        let is_quoted = child.and_then(ChildEnd::error).is_some_and(|error| self.text().contains(error));
        match child.and_then(ChildEnd::failure) {
            Some(first) if !is_quoted => self.after(&first),
            _ => self,
        }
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
        let result =
            self.start_origin.poll(pin!(self.run_hook(move || self.actor.post_start(me, state)))).await;
        result.or_else(|failure| self.fail(failure))
    }

    async fn post_stop(&self, me: ActorRef<A::Msg>, state: &mut A::State) -> HookResult {
        let cause = lock(&self.last_child_end).take();
        let is_asked_to_stop = self.root.is_asked_to_stop();
        self.root.on_post_stop();
        let cell = me.get_cell();
        let result = self.run_hook(move || self.actor.post_stop(me, state)).await;
        match (self.stop_outcome(cause, is_asked_to_stop), result) {
            (ParentEnd::Failed(first), Err(failure)) => return self.fail(failure.after(&first)),
            (ParentEnd::Failed(error), Ok(())) => return self.fail(HookFailure::Error(error.into())),
            (_, Err(failure)) => return self.fail(failure),
            (ParentEnd::Killed, Ok(())) => {
                // Never return, so that the kill takes effect and ractor reports it instead of a normal stop.
                let _hook_guard = self.root.begin_hook();
                cell.kill();
                std::future::pending::<()>().await;
            }
            (ParentEnd::Unknown, Ok(())) => {
                if let Some(work) = &self.work {
                    work.mark_end_unknown();
                }
            }
            (ParentEnd::Finished, Ok(())) => {}
        }
        self.root.on_end(WorkerOutcome::Finished);
        Ok(())
    }

    async fn handle(&self, me: ActorRef<A::Msg>, message: A::Msg, state: &mut A::State) -> HookResult {
        let result = self.run_hook(|| self.actor.handle(me.clone(), message, state)).await;
        result.or_else(|failure| self.fail_after_events(me.get_cell(), failure))
    }

    #[cfg(feature = "cluster")]
    async fn handle_serialized(
        &self,
        me: ActorRef<A::Msg>,
        message: ractor::message::SerializedMessage,
        state: &mut A::State,
    ) -> HookResult {
        let result = self.run_hook(|| self.actor.handle_serialized(me.clone(), message, state)).await;
        result.or_else(|failure| self.fail_after_events(me.get_cell(), failure))
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> HookResult {
        if is_probe(&event) {
            if let Some(failure) = self.take_deferred_failure() {
                return self.fail(failure);
            }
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

        let has_child_failed = cause.as_ref().and_then(ChildEnd::error).is_some();
        if !has_child_failed && lock(&self.deferred_failure).is_some() {
            return Ok(());
        }

        let cell = me.get_cell();
        let was_draining = cell.get_status() == ActorStatus::Draining;
        if let Err(failure) = self.run_hook(move || self.actor.handle_supervisor_evt(me, event, state)).await
        {
            return self.fail(failure.after_child(cause.as_ref()));
        }

        if let Some(cause) = cause {
            self.remember_cause(cause, was_draining);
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
