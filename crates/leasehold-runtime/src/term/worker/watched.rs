//! A wrapper around the user's worker actor that reports its start and its progress to the term. Each
//! finished message counts as progress.

use super::{
    BeforeWork,
    started::{OnNotice, Startup},
};
use crate::{
    observe::telemetry,
    term::{Role, Root, Supervised, Term, panic_text},
};
use futures_util::FutureExt;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{
    convert::Infallible,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// A startup step that is still running is logged after 10 s, 20 s, 40 s, and so on.
const SLOW_START_THRESHOLD: Duration = Duration::from_secs(10);

/// Wraps the user's worker actor, and has the same message and state types.
pub(super) struct WatchedWorker<W> {
    /// The user's actor, which is created in `pre_start`.
    worker: OnceLock<W>,
    term: Term,
    startup: Arc<Startup>,
    role: Role,
}

/// The arguments of a [`WatchedWorker`].
pub(super) struct WorkerArgs<W: Actor> {
    pub(super) before_work: BeforeWork,
    /// Called in `pre_start`, so that it runs on the worker's runtime, and cannot block renewals.
    pub(super) make: Box<dyn FnOnce() -> (W, W::Arguments) + Send>,
    pub(super) on_notice: OnNotice,
}

/// Creates the wrappers in which the user's worker actor runs.
pub(super) fn supervised_worker<W>(
    term: &Term,
    startup: Arc<Startup>,
    root: Root,
) -> Supervised<WatchedWorker<W>> {
    let worker = WatchedWorker { worker: OnceLock::new(), term: term.clone(), startup, role: root.role() };
    let children = &term.work.children;
    Supervised::new(worker, root, children.origin(), children.elected_worker()).for_work(term.work.clone())
}

impl<W> WatchedWorker<W> {
    fn worker(&self) -> &W {
        self.worker.get().expect("the worker is created in `pre_start`")
    }

    /// Runs a startup step in the trace of the term's start, and warns while it is slow. A panic is caught
    /// and labelled here, because ractor does not distinguish panics from errors.
    async fn run_start_step<T>(
        &self,
        step_name: &str,
        step: impl Future<Output = Result<T, ActorProcessingErr>>,
    ) -> Result<T, ActorProcessingErr> {
        let step = AssertUnwindSafe(Box::pin(step)).catch_unwind();
        let origin = self.term.work.children.origin().or_parent(self.term.start_trace().clone());
        let traced_step = origin.poll(step);
        let result = tokio::select! {
            biased;
            result = self.term.work.liveness.watch(traced_step) => result,
            never = self.warn_while_slow(step_name) => match never {},
        };
        result.unwrap_or_else(|panic| Err((*panic_text(step_name, &*panic)).into()))
    }

    /// Logs at growing intervals that `step` is still running. Never returns, and is dropped when the step
    /// ends.
    async fn warn_while_slow(&self, step: &str) -> Infallible {
        let mut elapsed = Duration::ZERO;
        loop {
            let pause = elapsed.max(SLOW_START_THRESHOLD);
            tokio::time::sleep(pause).await;
            elapsed += pause;
            telemetry::start_is_slow(self.term.claim.grant.claim(), step, elapsed);
        }
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<W: Actor> Actor for WatchedWorker<W> {
    type Msg = W::Msg;
    type State = W::State;
    type Arguments = WorkerArgs<W>;

    async fn pre_start(
        &self,
        me: ActorRef<W::Msg>,
        WorkerArgs { before_work, make, on_notice }: WorkerArgs<W>,
    ) -> Result<W::State, ActorProcessingErr> {
        before_work.run(&self.term).await.check()?;
        let make_worker = async {
            self.term.begin_work()?;
            Ok(make())
        };
        let (worker, args) = self.run_start_step("the closure that makes the worker", make_worker).await?;
        let worker = self.worker.get_or_init(|| worker);
        self.startup.on_created(&self.term, me.get_cell(), on_notice);
        self.run_start_step("`pre_start`", worker.pre_start(me, args)).await
    }

    async fn post_start(&self, me: ActorRef<W::Msg>, state: &mut W::State) -> Result<(), ActorProcessingErr> {
        self.run_start_step("`post_start`", self.worker().post_start(me.clone(), state)).await?;
        if let Some(leadership) = self.term.work.leadership() {
            leadership.set_actor_starting(false);
        }
        self.startup.complete_step(&self.term, me.get_cell());
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<W::Msg>, state: &mut W::State) -> Result<(), ActorProcessingErr> {
        // After a pause, a child can notice the loss and stop its parent before the renewer kills them.
        self.term.check()?;
        // Report that the root is stopping, so that its `post_stop` gets a deadline even if nobody asked it
        // to stop.
        if self.role == Role::Tree
            && let Some(leadership) = self.term.work.leadership()
            && let Some(report) = leadership.on_root_stopping.get()
        {
            report.call(());
        }
        let origin = self.startup.stop_origin(&self.term);
        self.term.work.liveness.watch(origin.poll(Box::pin(self.worker().post_stop(me, state)))).await
    }

    async fn handle(
        &self,
        me: ActorRef<W::Msg>,
        message: W::Msg,
        state: &mut W::State,
    ) -> Result<(), ActorProcessingErr> {
        // A service in front of the actor sees each message first, and may skip it.
        let gate = self.term.interceptor().map(|interceptor| &interceptor.gate);
        let should_handle = gate.is_none_or(|gate| gate.enter(&message));
        if should_handle {
            self.term.work.liveness.watch(self.worker().handle(me, message, state)).await?;
        }
        if let Some(gate) = gate {
            gate.leave();
        }
        Ok(())
    }

    #[cfg(feature = "cluster")]
    async fn handle_serialized(
        &self,
        me: ActorRef<W::Msg>,
        message: ractor::message::SerializedMessage,
        state: &mut W::State,
    ) -> Result<(), ActorProcessingErr> {
        self.term.work.liveness.watch(self.worker().handle_serialized(me, message, state)).await
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<W::Msg>,
        event: SupervisionEvent,
        state: &mut W::State,
    ) -> Result<(), ActorProcessingErr> {
        self.term.work.liveness.watch(self.worker().handle_supervisor_evt(me, event, state)).await
    }
}
