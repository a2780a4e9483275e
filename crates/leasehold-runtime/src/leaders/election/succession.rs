//! The successor's side of a handoff: runs the state machine [`Successor`].
//!
//! A leader *proposes* a handoff to this replica, which runs its warm-up and answers that it is ready. The
//! leader then releases the lease with a reservation for this replica, whose campaign acquires it. Once the
//! worker has started, this replica confirms the takeover. The state machine decides on these steps, and this
//! module sends the messages, starts the warm-up and records the spans.

use super::{
    ElectionArgs, ElectionMsg, Health, message_alarm,
    warmer::{ProposalOutcome, StandbyMode, Warmer, WarmerMsg},
};
use crate::{
    client::messenger::MessengerMsg,
    node::context::Context,
    observe::{
        event::Happening,
        failure::Failure,
        spans::{PendingSpan, integer},
        telemetry,
    },
    support::{alarm::Alarm, reply::Callback},
    term::{ClaimState, Warmth},
};
use leasehold_core::{
    Candidacy, Fence, LeaseName, LeaseRecord, Moment, ReplicaId, TraceContext,
    handoff::{HandoffId, Step},
    internal::handoff::{
        HandoffMessage, MessageKind, Successor,
        successor::{Action, Event, Readiness},
        wire,
    },
};
use ractor::ActorRef;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// How often a successor that is shutting down checks that another candidate remains to take over from it.
const ROSTER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// An input for a [`Succession`]. It arrives through the election's mailbox.
#[derive(Debug)]
pub(crate) enum SuccessionMsg {
    /// A deadline of the state machine may have passed.
    Wake,
    /// A message for the [`Warmer`], which runs the warm-up and keeps its result.
    Warmer(WarmerMsg),
    /// Accept proposals again.
    Willing,
    /// Decline proposals from now on, with this reason.
    Unwilling(Arc<str>),
}

/// The leader that last asked this replica to take over.
struct Proposer {
    replica: ReplicaId,
    proposed_at: Moment,
}

/// The state of one election as a possible successor. It outlives individual handoffs.
pub(super) struct Succession {
    ctx: Context,
    name: LeaseName,
    machine: Successor,
    /// Set if the election has a warm-up.
    pub(super) warmer: Option<Box<Warmer>>,
    health: Health,
    /// Whether the worker has a startup phase that can take time or fail.
    has_startup_phase: bool,
    alarm: Alarm,
    proposer: Option<Proposer>,
    /// The leader that waits for its warm-up, and was told since its last proposal that this replica is warm.
    /// The time is that of its query.
    pub(super) waiting_leader: Option<(ReplicaId, Moment)>,
    /// How long this replica should lead after the takeover before it yields to a higher priority.
    stay: Duration,
    /// The span of the worker's start, from the grant until the worker has started.
    start_span: Option<PendingSpan>,
    /// The trace of the handoff in progress.
    trace: TraceContext,
    /// The span of the takeover, from the first sign that the lease is reserved for this replica. The grant
    /// moves it to `start_span`.
    takeover_span: Option<PendingSpan>,
    /// Whether the campaign still has the trace of a takeover that was given up.
    pub(super) is_trace_outdated: bool,
    /// Whether the campaign was told to ask for the lease since the last proposal.
    pub(super) is_acquiring: bool,
}

/// Whether the campaign should ask for the lease at once.
pub(super) type ShouldAcquire = bool;

impl Succession {
    pub(super) fn new(args: &ElectionArgs, me: ActorRef<ElectionMsg>) -> Self {
        let ctx = args.ctx.clone();
        let name = args.options.name.clone();
        let warmer = args.warm_up.clone().map(|warm_up| {
            let election = me.clone();
            let mailbox = Callback::new(move |msg: WarmerMsg| drop(election.cast(msg.into())));
            // A shard does not warm up in advance until its group makes this replica its standby.
            let mode = if args.is_shard() { StandbyMode::Off } else { StandbyMode::Warm };
            Box::new(Warmer::new(
                ctx.clone(),
                name.clone(),
                mailbox,
                warm_up,
                args.warm_up_pool.clone(),
                mode,
            ))
        });
        Self {
            machine: Successor::new(ctx.replica.clone(), name.clone()),
            alarm: message_alarm(&me, || ElectionMsg::Succession(SuccessionMsg::Wake)),
            ctx,
            name,
            warmer,
            health: args.health.clone(),
            has_startup_phase: args.factory.has_startup_phase(),
            proposer: None,
            waiting_leader: None,
            stay: Duration::ZERO,
            start_span: None,
            trace: TraceContext::NONE,
            takeover_span: None,
            is_trace_outdated: false,
            is_acquiring: false,
        }
    }

    /// Handles a message from this process.
    pub(super) fn on(&mut self, msg: SuccessionMsg) -> ShouldAcquire {
        let event = match msg {
            SuccessionMsg::Wake => Event::Wake,
            SuccessionMsg::Warmer(msg) => return self.on_warmer_msg(msg),
            SuccessionMsg::Willing => Event::Willing,
            SuccessionMsg::Unwilling(why) => Event::Unwilling { why },
        };
        self.step(event)
    }

    fn on_warmer_msg(&mut self, msg: WarmerMsg) -> ShouldAcquire {
        let Some(warmer) = &mut self.warmer else { return false };
        // `Cold` means that the group has no capacity for this warm-up result, so it is discarded. During a
        // handoff it is kept, because the leader may rely on it.
        if matches!(msg, WarmerMsg::Mode(StandbyMode::Cold)) && self.machine.handoff().is_none() {
            warmer.discard_if_standing_by();
        }
        let Some(ProposalOutcome { handoff, result }) = warmer.on(msg) else { return false };
        match result {
            Ok(()) => self.step(Event::WarmedUp(handoff)),
            Err(why) => self.step(Event::Unfit { handoff, why }),
        }
    }

    /// Handles a message from a leader. The sender of a new proposal is remembered for later events.
    pub(super) fn on_message(&mut self, from: ReplicaId, message: HandoffMessage) -> ShouldAcquire {
        let is_new_proposal = matches!(message.kind, MessageKind::Propose { .. })
            && self.machine.handoff() != Some(message.handoff);
        if is_new_proposal {
            self.proposer = Some(Proposer { replica: from.clone(), proposed_at: self.ctx.now() });
        }
        self.step(Event::Message { from, message })
    }

    pub(super) fn on_record(&mut self, record: LeaseRecord) -> ShouldAcquire {
        self.step(Event::Observed(record))
    }

    /// Returns whether this replica is warming up or ready, or `None` if it is not part of a handoff.
    pub(super) fn readiness(&self) -> Option<Readiness> {
        self.machine.readiness()
    }

    /// Returns whether the proposal has a nonzero `stay`, which marks a requested handoff. The old leader is
    /// then not leaving, and could take the lease back. Returns `false` once the state machine knows that the
    /// lease is acquired.
    pub(super) fn is_requested(&self) -> bool {
        self.machine.is_requested()
    }

    /// Resolves when the *roster*, the store's list of candidates, has no other replica.
    pub(super) fn until_last_candidate(&self) -> impl Future<Output = ()> + Send + use<> {
        let ctx = self.ctx.clone();
        let name = self.name.clone();
        async move {
            let is_other = |entry: &Candidacy| !entry.is_hint() && entry.replica != ctx.replica;
            loop {
                let is_last =
                    ctx.store.candidates(&name).await.is_ok_and(|roster| !roster.iter().any(is_other));
                if is_last {
                    return;
                }
                sleep(ROSTER_POLL_INTERVAL.max(ctx.stride())).await;
            }
        }
    }

    /// Asks the leader to choose another successor. If it agrees, this replica stands down.
    pub(super) fn ask_to_withdraw(&mut self, why: &str) {
        let actions = self.machine.ask_to_withdraw(self.ctx.now(), why.into());
        self.perform(actions);
    }

    /// Records that another candidate has won the term with this fencing token.
    pub(super) fn on_superseded(&mut self, fence: Fence) {
        if let Some(warmer) = &mut self.warmer {
            warmer.on_leader(fence);
        }
        let actions = self.machine.superseded(fence);
        self.perform(actions);
    }

    /// Takes the result of the warm-up, for a term that begins now.
    pub(super) fn take_warmed(&mut self, is_first_term: bool) -> Warmth {
        self.warmer.as_deref_mut().map_or(Warmth::Cold, |warmer| warmer.on_term_begun(is_first_term))
    }

    /// Records that this replica has acquired the lease, and sets `start_span`. If the worker has a startup
    /// phase or waits for its warm-up, also tells the state machine. Returns the trace of the takeover, which
    /// is empty without a handoff.
    pub(super) fn on_acquired(&mut self, claim: &ClaimState, warmth: &Warmth) -> TraceContext {
        let fence = claim.grant.fence();
        let traces = &self.ctx.traces;
        let takeover_trace = self.takeover_span.as_ref().map(|span| traces.of(span)).unwrap_or_default();
        let new_start_span =
            || traces.term_start(claim.grant.claim(), &claim.predecessor, &claim.acquired_in);
        let start_span = self.takeover_span.take().unwrap_or_else(new_start_span);

        // An election without a warm-up has nothing to prepare, so each of its handoffs counts as warm.
        let is_warm =
            matches!(warmth, Warmth::Warm(_)) || (self.warmer.is_none() && self.machine.handoff().is_some());
        start_span.record("fence", integer(fence.get())).record("warm", is_warm);
        let is_warming = matches!(warmth, Warmth::Pending(_));
        if is_warming {
            start_span.record("warming", true);
        }
        self.start_span = Some(start_span);
        self.trace = TraceContext::NONE;

        if self.has_startup_phase || is_warming {
            let actions = self.machine.acquired(self.ctx.now(), fence);
            self.perform(actions);
        }
        takeover_trace
    }

    /// Returns how long this replica should lead before it yields to a higher priority, and resets that time
    /// to zero. The time is set by a requested handoff.
    pub(super) fn take_stay(&mut self) -> Duration {
        std::mem::take(&mut self.stay)
    }

    /// Records that this replica's worker has started under this fencing token. The state machine gets
    /// `Granted` only now, because that event confirms the takeover to the old leader.
    pub(super) fn on_started(&mut self, fence: Fence) {
        self.step(Event::Granted(fence));
        if let Some(warmer) = &self.warmer {
            warmer.give_proof();
        }
        if let Some(start_span) = self.start_span.take() {
            start_span.end("started", None);
        }
    }

    pub(super) fn on_term_ending(&mut self) {
        if let Some(warmer) = &mut self.warmer {
            warmer.on_term_ending();
        }
    }

    /// Ends `start_span` as failed and, in a handoff, tells the old leader why the worker has not started.
    /// Does nothing if the worker did start.
    pub(super) fn on_not_started(&mut self, why: Arc<str>) {
        let Some(start_span) = self.start_span.take() else { return };
        let trace = self.ctx.traces.of(&start_span);
        start_span.end("not-started", Some(&Failure::new("not-started", &why)));
        let why = self.ctx.stored_errors.text(&why, &trace);
        let actions =
            self.machine.not_started(self.ctx.now(), format!("its worker did not start: {why}").into());
        self.perform(actions);
    }

    /// Returns the trace for the acquire request of a takeover, and opens the takeover's span if necessary.
    pub(super) fn takeover_trace(&mut self) -> TraceContext {
        if self.trace == TraceContext::NONE {
            return TraceContext::NONE;
        }
        let traces = &self.ctx.traces;
        let open_span = || traces.assume(&self.name, &self.ctx.replica, &self.trace);
        traces.of(self.takeover_span.get_or_insert_with(open_span))
    }

    fn step(&mut self, event: Event) -> ShouldAcquire {
        let actions = self.machine.step(self.ctx.now(), event);
        self.perform(actions)
    }

    /// Carries out `actions`, and then any further actions that they cause.
    fn perform(&mut self, mut actions: Vec<Action>) -> ShouldAcquire {
        let mut should_acquire = false;
        while !actions.is_empty() {
            let mut next_actions = Vec::new();
            for action in actions {
                match action {
                    Action::WarmUp { handoff, trace, .. } => {
                        next_actions.extend(self.begin_warm_up(handoff, trace));
                    }
                    Action::StandDown { handoff } => self.stand_down(handoff),
                    Action::Acquire => {
                        self.is_acquiring = true;
                        should_acquire = true;
                    }
                    Action::Stay { at_least } => self.stay = at_least,
                    Action::Send { to, message } => self.send(to, message),
                    Action::WakeAt(at) => self.ctx.set_alarm(&mut self.alarm, at),
                }
            }
            actions = next_actions;
        }
        should_acquire
    }

    /// Prepares for an accepted proposal. Returns the state machine's next actions if the outcome is known at
    /// once, because this replica fails a health check, is already warm, or has no warm-up.
    fn begin_warm_up(&mut self, handoff: HandoffId, trace: TraceContext) -> Vec<Action> {
        // The trace is stored here and not when the proposal arrives, because nothing would close the spans
        // of a proposal that the state machine ignores.
        self.trace = trace;
        self.is_acquiring = false;
        // A fit replica declines around an outage only so that running work stays where it is.
        let proposer = self.proposer.as_ref().map(|proposer| &proposer.replica);
        let is_leader_waiting = self.waiting_leader.take().is_some_and(|(leader, asked_at)| {
            Some(&leader) == proposer
                && self.ctx.now().since(asked_at) < super::warmth_query::lifetime(self.ctx.stride())
        });
        let verdict = self.health.verdict_on_handoff(&self.name);
        let reason =
            if is_leader_waiting { verdict.reason_to_hand_over() } else { verdict.reason_to_decline() };
        if let Some(why) = reason.cloned() {
            return self.machine.step(self.ctx.now(), Event::Unfit { handoff, why });
        }

        self.emit(handoff, Step::WarmingUp);
        let is_ready = match &mut self.warmer {
            Some(warmer) => warmer.on_proposal(handoff, &self.trace),
            None => true,
        };
        if is_ready { self.machine.step(self.ctx.now(), Event::WarmedUp(handoff)) } else { Vec::new() }
    }

    /// Cleans up after a handoff in which this replica does not take over after all.
    fn stand_down(&mut self, handoff: HandoffId) {
        if let Some(warmer) = &mut self.warmer {
            warmer.stand_down();
        }
        self.trace = TraceContext::NONE;
        if let Some(abandoned_span) = self.takeover_span.take() {
            drop(abandoned_span);
            self.is_trace_outdated = true;
        }
        self.emit(handoff, Step::StoodDown);
    }

    /// Sends an answer to the leader, and emits the matching event.
    fn send(&mut self, to: ReplicaId, mut message: HandoffMessage) {
        match &message.kind {
            MessageKind::Ready => self.emit(message.handoff, Step::WarmedUp),
            // If nobody is ready in time, a leaver picks a candidate that has reported. One that stays silent
            // can still win by becoming ready.
            MessageKind::WarmingUp if self.warmer.as_deref().is_some_and(Warmer::may_hang) => return,
            MessageKind::Decline { why } | MessageKind::NotStarted { why, .. } => {
                let why = why.clone();
                self.emit(message.handoff, |from| Step::Declining(from, why));
            }
            MessageKind::Assumed { .. } => self.emit(message.handoff, Step::Assumed),
            _ => {}
        }

        // Let the leader know that this worker has a startup phase.
        if self.has_startup_phase && message.kind == MessageKind::Ready {
            message.kind = MessageKind::ReadyToStart;
        }
        let message = wire::encode(&message, &self.ctx.replica);
        if self.ctx.messenger.cast(MessengerMsg::Send { to, message }).is_err() {
            telemetry::message_unsent(&self.name);
        }
    }

    /// Emits an event for a step of the handoff. `step` is given the leader that proposed it.
    fn emit(&self, id: HandoffId, step: impl FnOnce(ReplicaId) -> Step) {
        let Some(proposer) = &self.proposer else { return };
        let elapsed = self.ctx.now().since(proposer.proposed_at);
        let event = Happening::Handoff { id, step: step(proposer.replica.clone()), elapsed, gap: None };
        self.ctx.events.emit(&self.name, None, event);
    }
}
