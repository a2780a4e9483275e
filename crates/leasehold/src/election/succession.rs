//! The successor's side of a handoff: runs the state machine [`Successor`].

use super::{
    ElectionArgs, ElectionMsg, Health, alarm,
    warm_up::{Observation, WarmUp, WarmUpProgress},
};
use crate::{
    client::messenger::MessengerMsg,
    context::Context,
    observe::{event::Happening, failure::Failure, spans::PendingSpan, spans::integer, telemetry},
    support::alarm::Alarm,
    term::{ClaimState, WarmUpOutput},
};
use leasehold_core::{
    Candidacy, Fence, LeaseName, LeaseRecord, Moment, ReplicaId, TraceContext,
    handoff::{
        HandoffId, HandoffMessage, MessageKind, Step, Successor,
        successor::{Action, Event, Readiness},
        wire,
    },
    sync::{AbortOnDrop, spawn_on},
};
use ractor::ActorRef;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use tracing::Instrument;

/// How often a successor that leaves checks that another candidate could follow it.
const ROSTER_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) enum SuccessionMsg {
    Wake,
    WarmUpEnded { handoff: HandoffId, warm: Result<WarmUpOutput, Arc<str>> },
    Willing,
    Unwilling(Arc<str>),
}

/// A warm-up that runs.
struct Warming {
    _task: AbortOnDrop,
    span: PendingSpan,
    observation: Option<Observation>,
}

/// The leader that last asked this replica to take over.
struct Proposer {
    replica: ReplicaId,
    asked_at: Moment,
}

pub(super) struct Succession {
    ctx: Context,
    me: ActorRef<ElectionMsg>,
    name: LeaseName,
    machine: Successor,
    warm_up: Option<WarmUp>,
    warming: Option<Warming>,
    warmed: Option<WarmUpOutput>,
    health: Health,
    /// Whether the worker has a start that can take time, or fail.
    has_start: bool,
    alarm: Alarm,
    proposer: Option<Proposer>,
    stay: Duration,
    /// Set while this replica holds the lease, and its worker has not started yet.
    starting: Option<PendingSpan>,
    /// The trace of the handoff in progress.
    trace: TraceContext,
    /// The span from the first hint that this replica may lead. With the grant, it becomes `starting`.
    assuming: Option<PendingSpan>,
    /// Whether the campaign still has the trace of a takeover that was given up.
    pub(super) is_trace_outdated: bool,
    /// Whether the campaign was told to ask for the lease since the last proposal.
    pub(super) is_acquiring: bool,
}

/// Whether the campaign should ask for the lease at once.
pub(super) type AskAtOnce = bool;

impl Succession {
    pub(super) fn new(args: &ElectionArgs, me: ActorRef<ElectionMsg>) -> Self {
        let ctx = args.ctx.clone();
        let name = args.options.name.clone();
        Self {
            machine: Successor::new(ctx.replica.clone(), name.clone()),
            alarm: alarm(&me, || ElectionMsg::Succession(SuccessionMsg::Wake)),
            ctx,
            me,
            name,
            warm_up: args.warm_up.clone(),
            warming: None,
            warmed: None,
            health: args.health.clone(),
            has_start: args.factory.has_start(),
            proposer: None,
            stay: Duration::ZERO,
            starting: None,
            trace: TraceContext::NONE,
            assuming: None,
            is_trace_outdated: false,
            is_acquiring: false,
        }
    }

    pub(super) fn on(&mut self, msg: SuccessionMsg) -> AskAtOnce {
        let event = match msg {
            SuccessionMsg::Wake => Event::Wake,
            SuccessionMsg::WarmUpEnded { handoff, warm } => return self.on_warm_up_ended(handoff, warm),
            SuccessionMsg::Willing => Event::Willing,
            SuccessionMsg::Unwilling(why) => Event::Unwilling { why },
        };
        self.step(event)
    }

    fn on_warm_up_ended(&mut self, handoff: HandoffId, warm: Result<WarmUpOutput, Arc<str>>) -> AskAtOnce {
        if self.machine.handoff() != Some(handoff) {
            return false;
        }
        // The term may have begun without it.
        let Some(warming) = self.warming.take() else { return false };
        if let Some(observation) = warming.observation {
            observation.end(
                warm.as_ref().map_or_else(|why| WarmUpProgress::failed(why), |_| WarmUpProgress::Succeeded),
            );
        }
        match warm {
            Ok(warmed) => {
                warming.span.end("warm", None);
                self.warmed = Some(warmed);
                self.step(Event::WarmedUp(handoff))
            }
            Err(why) => {
                warming.span.end("unfit", Some(&Failure::new("unfit", &why)));
                self.step(Event::Unfit { handoff, why })
            }
        }
    }

    pub(super) fn on_message(&mut self, from: ReplicaId, message: HandoffMessage) -> AskAtOnce {
        if matches!(message.kind, MessageKind::Propose { .. })
            && self.machine.handoff() != Some(message.handoff)
        {
            self.proposer = Some(Proposer { replica: from.clone(), asked_at: self.ctx.now() });
        }
        self.step(Event::Message { from, message })
    }

    pub(super) fn on_record(&mut self, record: LeaseRecord) -> AskAtOnce {
        self.step(Event::Observed(record))
    }

    /// `None` unless this replica takes part in a handoff.
    pub(super) fn readiness(&self) -> Option<Readiness> {
        self.machine.readiness()
    }

    /// Whether an operator has asked for the handoff, so that its leader could take the lease back.
    pub(super) fn is_requested(&self) -> bool {
        self.machine.is_requested()
    }

    /// Resolves when the roster shows no other candidate.
    pub(super) fn until_last_candidate(&self) -> impl Future<Output = ()> + Send + use<> {
        let ctx = self.ctx.clone();
        let name = self.name.clone();
        async move {
            let is_other = |entry: &Candidacy| !entry.is_hint() && entry.replica != ctx.replica;
            while !ctx.store.candidates(&name).await.is_ok_and(|roster| !roster.iter().any(is_other)) {
                sleep(ROSTER_POLL_INTERVAL.max(ctx.stride())).await;
            }
        }
    }

    /// Another election has won the term under this fence.
    pub(super) fn on_superseded(&mut self, fence: Fence) {
        let todo = self.machine.superseded(fence);
        self.perform(todo);
    }

    /// Takes the result of the warm-up, for a term that begins now.
    pub(super) fn take_warmed(&mut self) -> Option<WarmUpOutput> {
        self.warmed.take()
    }

    /// A term begins. Returns the trace of the takeover, if a handoff has led to it.
    pub(super) fn on_acquired(&mut self, claim: &ClaimState, has_warmed_up: bool) -> TraceContext {
        self.cancel_warm_up();
        let fence = claim.grant.fence();
        let traces = &self.ctx.traces;
        let assumed_in = self.assuming.as_ref().map(|assuming| traces.of(assuming)).unwrap_or_default();
        let uninvited = || traces.term_start(claim.grant.claim(), &claim.predecessor, &claim.acquired_in);
        let starting = self.assuming.take().unwrap_or_else(uninvited);
        let is_warm = has_warmed_up || (self.warm_up.is_none() && self.machine.handoff().is_some());
        starting.record("fence", integer(fence.get())).record("warm", is_warm);
        self.starting = Some(starting);
        self.trace = TraceContext::NONE;
        if self.has_start {
            let todo = self.machine.acquired(self.ctx.now(), fence);
            self.perform(todo);
        }
        assumed_in
    }

    /// How long leadership should stay here, if an operator has just moved it.
    pub(super) fn take_stay(&mut self) -> Duration {
        std::mem::take(&mut self.stay)
    }

    /// This replica's worker has started under this fence.
    pub(super) fn on_started(&mut self, fence: Fence) {
        self.step(Event::Granted(fence));
        if let Some(starting) = self.starting.take() {
            starting.end("started", None);
        }
    }

    /// The term is over. If its worker had not started, the old leader is told why.
    pub(super) fn on_not_started(&mut self, why: Arc<str>) {
        let Some(starting) = self.starting.take() else { return };
        starting.end("not-started", Some(&Failure::new("not-started", &why)));
        let todo =
            self.machine.not_started(self.ctx.now(), format!("its worker did not start: {why}").into());
        self.perform(todo);
    }

    /// The trace for the request that takes over the lease.
    pub(super) fn takeover_trace(&mut self) -> TraceContext {
        if self.trace == TraceContext::NONE {
            return TraceContext::NONE;
        }
        let traces = &self.ctx.traces;
        let trace = &self.trace;
        let name = &self.name;
        traces.of(self.assuming.get_or_insert_with(|| traces.assume(name, &self.ctx.replica, trace)))
    }

    fn step(&mut self, event: Event) -> AskAtOnce {
        let todo = self.machine.step(self.ctx.now(), event);
        self.perform(todo)
    }

    fn perform(&mut self, mut todo: Vec<Action>) -> AskAtOnce {
        let mut request = false;
        while !todo.is_empty() {
            let mut more = Vec::new();
            for action in todo {
                match action {
                    Action::WarmUp { handoff, trace, .. } => {
                        // Only of a proposal that counts, because only that has an end, which closes its spans.
                        self.trace = trace;
                        self.is_acquiring = false;
                        if let Some(why) = self.health.refusal() {
                            more.extend(self.machine.step(self.ctx.now(), Event::Unfit { handoff, why }));
                            continue;
                        }
                        self.emit(handoff, Step::WarmingUp);
                        if !self.start_warm_up(handoff) {
                            more.extend(self.machine.step(self.ctx.now(), Event::WarmedUp(handoff)));
                        }
                    }
                    Action::StandDown { handoff } => {
                        self.cancel_warm_up();
                        self.trace = TraceContext::NONE;
                        self.is_trace_outdated |= self.assuming.take().is_some();
                        self.emit(handoff, Step::StoodDown);
                    }
                    Action::Acquire => {
                        self.is_acquiring = true;
                        request = true;
                    }
                    Action::Stay { at_least } => self.stay = at_least,
                    Action::Send { to, message } => self.send(to, message),
                    Action::WakeAt(at) => self.ctx.set_alarm(&mut self.alarm, at),
                }
            }
            todo = more;
        }
        request
    }

    /// Starts the warm-up, which may run until the machine stands down. Returns false if there is none.
    fn start_warm_up(&mut self, handoff: HandoffId) -> bool {
        self.cancel_warm_up();
        let Some(warm_up) = self.warm_up.clone() else { return false };
        let me = self.me.clone();
        let span = self.ctx.traces.warm_up(&self.name, &self.ctx.replica, handoff, &self.trace);
        let observation = warm_up.observer.as_ref().map(super::WarmUpObserver::begin);
        let work = async move {
            let warm = warm_up.run().await;
            let _ = me.cast(ElectionMsg::Succession(SuccessionMsg::WarmUpEnded { handoff, warm }));
        };
        let task = spawn_on(&self.ctx.app, work.instrument(span.clone()));
        self.warming = Some(Warming { _task: task.into(), span, observation });
        true
    }

    fn cancel_warm_up(&mut self) {
        self.warmed = None;
        // Another candidate may only have been quicker. The leader's span says whether this one was late.
        if let Some(warming) = self.warming.take() {
            warming.span.end("stood-down", None);
        }
    }

    fn send(&mut self, to: ReplicaId, mut message: HandoffMessage) {
        match &message.kind {
            MessageKind::Ready => self.emit(message.handoff, Step::WarmedUp),
            MessageKind::Decline { why } | MessageKind::NotStarted { why, .. } => {
                let why = why.clone();
                self.emit(message.handoff, |from| Step::Declining(from, why));
            }
            MessageKind::Assumed { .. } => self.emit(message.handoff, Step::Assumed),
            _ => {}
        }
        if self.has_start && message.kind == MessageKind::Ready {
            message.kind = MessageKind::ReadyToStart;
        }
        let message = wire::encode(&message, &self.ctx.replica);
        if self.ctx.messenger.cast(MessengerMsg::Send { to, message }).is_err() {
            telemetry::message_unsent(&self.name);
        }
    }

    fn emit(&self, id: HandoffId, step: impl FnOnce(ReplicaId) -> Step) {
        let Some(proposer) = &self.proposer else { return };
        let elapsed = self.ctx.now().since(proposer.asked_at);
        let what = Happening::Handoff { id, step: step(proposer.replica.clone()), elapsed, gap: None };
        self.ctx.events.emit(&self.name, None, what);
    }
}
