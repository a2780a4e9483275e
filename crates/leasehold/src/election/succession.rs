//! The successor's side of a handoff: runs the state machine [`Successor`].

use super::{
    ElectionArgs, ElectionMsg, Health, alarm,
    warmer::{StandbyMode, Warmer, WarmerMsg},
};
use crate::{
    client::messenger::MessengerMsg,
    context::Context,
    observe::{event::Happening, failure::Failure, spans::PendingSpan, spans::integer, telemetry},
    support::{alarm::Alarm, reply::Callback},
    term::{ClaimState, Warmth},
};
use leasehold_core::{
    Candidacy, Fence, LeaseName, LeaseRecord, Moment, ReplicaId, TraceContext,
    handoff::{
        HandoffId, HandoffMessage, MessageKind, Step, Successor,
        successor::{Action, Event, Readiness},
        wire,
    },
};
use ractor::ActorRef;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// How often a successor that leaves checks that another candidate could follow it.
const ROSTER_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) enum SuccessionMsg {
    Wake,
    Warmer(WarmerMsg),
    Willing,
    Unwilling(Arc<str>),
}

/// The leader that last asked this replica to take over.
struct Proposer {
    replica: ReplicaId,
    asked_at: Moment,
}

pub(super) struct Succession {
    ctx: Context,
    name: LeaseName,
    machine: Successor,
    /// Set if the election has a warm-up.
    pub(super) warmer: Option<Box<Warmer>>,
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
        let warmer = args.warm_up.clone().map(|warm_up| {
            let me = me.clone();
            let me = Callback::new(move |msg: WarmerMsg| drop(me.cast(msg.into())));
            // A group tells its elections which of them stand by.
            let mode = if args.is_shard() { StandbyMode::Off } else { StandbyMode::Warm };
            Box::new(Warmer::new(ctx.clone(), name.clone(), me, warm_up, args.warm_up_pool.clone(), mode))
        });
        Self {
            machine: Successor::new(ctx.replica.clone(), name.clone()),
            alarm: alarm(&me, || ElectionMsg::Succession(SuccessionMsg::Wake)),
            ctx,
            name,
            warmer,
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
            SuccessionMsg::Warmer(msg) => return self.on_warmer_msg(msg),
            SuccessionMsg::Willing => Event::Willing,
            SuccessionMsg::Unwilling(why) => Event::Unwilling { why },
        };
        self.step(event)
    }

    fn on_warmer_msg(&mut self, msg: WarmerMsg) -> AskAtOnce {
        let Some(warmer) = &mut self.warmer else { return false };
        // A leader may rely on the copy of its successor.
        if matches!(msg, WarmerMsg::Mode(StandbyMode::Cold)) && self.machine.handoff().is_none() {
            warmer.free_copy();
        }
        match warmer.on(msg) {
            Some((handoff, Ok(()))) => self.step(Event::WarmedUp(handoff)),
            Some((handoff, Err(why))) => self.step(Event::Unfit { handoff, why }),
            None => false,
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
    pub(super) fn take_warmed(&mut self) -> Warmth {
        self.warmer.as_deref_mut().map_or(Warmth::Cold, Warmer::on_term_begun)
    }

    /// A term begins. Returns the trace of the takeover, if a handoff has led to it.
    pub(super) fn on_acquired(&mut self, claim: &ClaimState, warmth: &Warmth) -> TraceContext {
        let fence = claim.grant.fence();
        let traces = &self.ctx.traces;
        let assumed_in = self.assuming.as_ref().map(|assuming| traces.of(assuming)).unwrap_or_default();
        let uninvited = || traces.term_start(claim.grant.claim(), &claim.predecessor, &claim.acquired_in);
        let starting = self.assuming.take().unwrap_or_else(uninvited);
        let is_warm =
            matches!(warmth, Warmth::Warm(_)) || (self.warmer.is_none() && self.machine.handoff().is_some());
        starting.record("fence", integer(fence.get())).record("warm", is_warm);
        if matches!(warmth, Warmth::Pending(_)) {
            starting.record("warming", true);
        }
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

    pub(super) fn on_term_ending(&mut self) {
        if let Some(warmer) = &mut self.warmer {
            warmer.on_term_ending();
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
                        if self.warmer.as_mut().is_none_or(|warmer| warmer.on_proposal(handoff, &self.trace))
                        {
                            more.extend(self.machine.step(self.ctx.now(), Event::WarmedUp(handoff)));
                        }
                    }
                    Action::StandDown { handoff } => {
                        if let Some(warmer) = &mut self.warmer {
                            warmer.stand_down();
                        }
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
