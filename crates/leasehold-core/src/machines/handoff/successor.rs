//! Taking over: the successor's side of a handoff.
//!
//! | Stage      | Event                                   | Next stage | Message to the leader |
//! |------------|-----------------------------------------|------------|-----------------------|
//! | Candidate  | A proposal arrives                      | Warming up |                       |
//! | Warming up | The warm-up finishes                    | Ready      | `Ready`               |
//! | Warming up | The warm-up fails                       | Candidate  | `Decline`             |
//! | Ready      | The lease is acquired                   | Starting   |                       |
//! | Starting   | The worker has started                  | Leader     | `Assumed`             |
//! | Starting   | The worker fails to start               | Candidate  | `NotStarted`          |
//!
//! The lease may also be acquired during the warm-up. The successor *stands down*, and is an ordinary
//! candidate again, if the leader aborts, another replica acquires the lease, or the handoff times out before
//! the lease is acquired.
//!
//! This machine never acquires the lease. That is left to the *campaign*, the machine that sends acquire
//! requests, because a lease's local deadline is counted from when its request was sent. This machine warms
//! up when asked to, and tells the campaign when a request is likely to be granted: when the leader's `Yours`
//! message arrives or, in case that is lost, when the record shows a reservation. If this replica crashes,
//! the other replicas are only delayed until their timeouts.

mod event;

pub use event::{Action, Event};

use super::{HandoffId, HandoffMessage, MessageKind};
use crate::{Fence, LeaseName, LeaseRecord, LeaseState, Moment, ReplicaId, TraceContext};
use std::{sync::Arc, time::Duration};

/// No `Starting` message is sent for a worker that starts within this time.
const SLOW_START: Duration = Duration::from_millis(250);
/// No `WarmingUp` message is sent for a warm-up that ends within this time.
const SLOW_WARM_UP: Duration = Duration::from_secs(1);
/// The interval between two `Starting` messages.
pub(crate) const REPORT_EVERY: Duration = Duration::from_secs(2);

/// How far a candidate has come in a handoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// The candidate is still warming up, and the leader's worker still runs.
    WarmingUp,
    /// The candidate has warmed up or been chosen, so the leader may already have stopped its worker.
    Ready,
}

/// The state machine of a candidate that may be asked to take over. Drive it with [`step`](Self::step).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Successor {
    me: ReplicaId,
    lease: LeaseName,
    /// Whether this replica accepts proposals.
    is_willing: bool,
    /// The highest fencing token in any observed record. A handoff of a term below it is over.
    highest_fence: Option<Fence>,
    /// The observed holder and its fencing token. A proposal for that term from any other replica is forged.
    holder: Option<(ReplicaId, Fence)>,
    active: Option<ActiveHandoff>,
    /// The last handoff that ended here. Its late messages are ignored.
    last_ended: Option<HandoffId>,
    /// The fencing token of the term whose reservation was last reported to the campaign, so that each
    /// reservation is reported only once.
    reported_reservation: Option<Fence>,
}

/// The handoff in which this replica takes part.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ActiveHandoff {
    handoff: HandoffId,
    /// The leader that proposed the handoff.
    leader: ReplicaId,
    /// The fencing token of the leader's term.
    fence: Fence,
    trace: TraceContext,
    /// When the leader stops waiting for this replica.
    until: Moment,
    warm_up: WarmUp,
    /// Whether the lease was released in favour of this replica.
    is_chosen: bool,
    /// How long to suspend automatic handoffs after the takeover. Reset to zero when [`Action::Stay`] is
    /// emitted.
    stay: Duration,
    /// Set while the worker starts, after the lease was acquired.
    starting: Option<WorkerStart>,
}

/// The start of the worker, whose progress is reported to the old leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct WorkerStart {
    /// The fencing token of the new term.
    fence: Fence,
    /// When to send the next `Starting` message.
    report_at: Moment,
}

/// The progress of the warm-up, the user's code that prepares this replica to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum WarmUp {
    /// If the warm-up still runs at this time, the leader is told so.
    ReportAt(Moment),
    /// The warm-up still runs, and `WarmingUp` was sent to the leader.
    Reported,
    /// The warm-up has finished, and `Ready` was sent to the leader.
    Done,
}

impl Successor {
    /// Creates the state of a candidate for `lease` that is willing to take over.
    #[must_use]
    pub const fn new(me: ReplicaId, lease: LeaseName) -> Self {
        Self {
            me,
            lease,
            is_willing: true,
            highest_fence: None,
            holder: None,
            active: None,
            last_ended: None,
            reported_reservation: None,
        }
    }

    /// Returns the handoff that this replica takes part in.
    #[must_use]
    pub fn handoff(&self) -> Option<HandoffId> {
        self.active.as_ref().map(|active| active.handoff)
    }

    /// Returns how far this replica has come, or `None` if it takes part in no handoff.
    #[doc(hidden)]
    #[must_use]
    pub fn readiness(&self) -> Option<Readiness> {
        let active = self.active.as_ref()?;
        let is_ready = active.warm_up == WarmUp::Done || active.is_chosen;
        Some(if is_ready { Readiness::Ready } else { Readiness::WarmingUp })
    }

    /// Returns whether this replica is waiting for the lease in a handoff that an operator has requested. The
    /// leader of such a handoff remains a candidate.
    ///
    /// Returns `false` once the lease is [acquired](Self::acquired), or if the proposal's `stay` is zero.
    #[doc(hidden)]
    #[must_use]
    pub fn is_requested(&self) -> bool {
        // Only an operator's handoff has a stay.
        self.active.as_ref().is_some_and(|active| !active.stay.is_zero())
    }

    /// Reports that another candidate has acquired the lease under `fence`, which cancels a handoff of an
    /// earlier term. This is needed if both candidates have the same replica id, because the lease's record
    /// then looks like this candidate's own.
    #[doc(hidden)]
    pub fn superseded(&mut self, fence: Fence) -> Vec<Action> {
        let mut actions = Vec::new();
        self.stand_down_if_superseded(fence, &mut actions);
        actions
    }

    /// Asks the leader to choose another successor. This replica stays ready until the leader agrees. If it
    /// simply declined, a release that is under way would reserve the lease for a replica that never takes it.
    #[doc(hidden)]
    #[must_use]
    pub fn ask_to_withdraw(&self, now: Moment, why: Arc<str>) -> Vec<Action> {
        let mut actions = Vec::new();
        self.reply(now, MessageKind::AskToWithdraw { why }, &mut actions);
        actions
    }

    /// Handles one event and returns what to do next.
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Wake => {}
            Event::Message { from, message } => self.on_message(now, from, &message, &mut actions),
            Event::WarmedUp(handoff) => self.on_warmed_up(now, handoff, &mut actions),
            Event::Unfit { handoff, why } if self.handoff() == Some(handoff) => {
                self.decline(now, why, &mut actions);
            }
            Event::Unfit { .. } => {}
            Event::Willing => self.is_willing = true,
            Event::Unwilling { why } => {
                self.is_willing = false;
                // Once the lease is acquired, it is too late to decline.
                if self.active.as_ref().is_some_and(|active| active.starting.is_none()) {
                    self.decline(now, why, &mut actions);
                }
            }
            Event::Observed(record) => self.on_record(&record, &mut actions),
            Event::Granted(fence) => self.on_worker_started(now, fence, &mut actions),
        }

        self.handle_deadlines(now, &mut actions);
        actions
    }

    /// Reports that the campaign has acquired the lease under `fence`, and the worker is starting. The result
    /// includes [`Action::Stay`] if the proposal asked for it.
    ///
    /// The machine then sends progress reports to the old leader, until the caller passes [`Event::Granted`]
    /// or calls [`not_started`](Self::not_started). Skip this call if the worker starts immediately.
    pub fn acquired(&mut self, now: Moment, fence: Fence) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(active) = &mut self.active
            && fence > active.fence
        {
            active.starting = Some(WorkerStart { fence, report_at: now.after(SLOW_START) });
            // Apply the stay now, because the worker's start may outlast the handoff.
            let at_least = std::mem::take(&mut active.stay);
            if !at_least.is_zero() {
                actions.push(Action::Stay { at_least });
            }
        }
        self.handle_deadlines(now, &mut actions);
        actions
    }

    /// Reports that the worker failed to start after [`acquired`](Self::acquired) was called. The returned
    /// actions notify the old leader and end the handoff.
    pub fn not_started(&mut self, now: Moment, why: Arc<str>) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(WorkerStart { fence, .. }) = self.active.as_ref().and_then(|active| active.starting) {
            self.reply(now, MessageKind::NotStarted { fence, why }, &mut actions);
            self.stand_down(&mut actions);
        }
        actions
    }

    /// Handles the deadlines that have passed, and schedules the next wake-up.
    fn handle_deadlines(&mut self, now: Moment, actions: &mut Vec<Action>) {
        let Some(active) = &mut self.active else { return };
        match active.starting {
            // The leader no longer waits for the start, so stop reporting. The worker is kept.
            Some(_) if now >= active.until => {
                self.last_ended = self.active.take().map(|active| active.handoff);
            }
            // A progress report is due. The recursive call schedules the next one.
            Some(WorkerStart { fence, report_at }) if now >= report_at => {
                active.starting = Some(WorkerStart { fence, report_at: now.after(REPORT_EVERY) });
                self.reply(now, MessageKind::Starting { fence }, actions);
                self.handle_deadlines(now, actions);
            }
            Some(WorkerStart { report_at, .. }) => actions.push(Action::WakeAt(report_at)),
            // The lease is not acquired yet, and the leader still waits. Report a slow warm-up once.
            None if now < active.until => match active.warm_up {
                WarmUp::ReportAt(at) if now >= at => {
                    active.warm_up = WarmUp::Reported;
                    self.reply(now, MessageKind::WarmingUp, actions);
                    self.handle_deadlines(now, actions);
                }
                WarmUp::ReportAt(at) => actions.push(Action::WakeAt(at.min(active.until))),
                WarmUp::Reported | WarmUp::Done => actions.push(Action::WakeAt(active.until)),
            },
            // The leader has given up or died. This replica is an ordinary candidate again.
            None => self.stand_down(actions),
        }
    }

    fn should_ignore(&self, from: &ReplicaId, message: &HandoffMessage) -> bool {
        let is_misdirected = message.lease != self.lease || *from == self.me;
        let is_stale = self.highest_fence.is_some_and(|highest| message.fence < highest);
        let is_forged =
            self.holder.as_ref().is_some_and(|(holder, fence)| *fence == message.fence && holder != from);
        let has_ended = self.last_ended == Some(message.handoff);
        is_misdirected || is_stale || is_forged || has_ended
    }

    fn on_message(
        &mut self,
        now: Moment,
        from: ReplicaId,
        message: &HandoffMessage,
        actions: &mut Vec<Action>,
    ) {
        if self.should_ignore(&from, message) {
            return;
        }

        let is_idle = self.active.is_none();
        let current =
            self.active.as_mut().filter(|active| active.handoff == message.handoff && active.leader == from);
        match (&message.kind, current) {
            // The leader asks again, because the answer may have been lost, or because its shutdown has
            // extended the handoff's deadline.
            (MessageKind::Propose { .. }, Some(active)) => {
                active.until = active.until.max(now.after(message.remaining));
                match active.warm_up {
                    WarmUp::ReportAt(_) => {}
                    WarmUp::Reported => self.reply(now, MessageKind::WarmingUp, actions),
                    WarmUp::Done => self.reply(now, MessageKind::Ready, actions),
                }
            }
            (MessageKind::Propose { stay }, None) => self.on_proposal(now, from, message, *stay, actions),
            (MessageKind::Yours, Some(active)) => {
                active.is_chosen = true;
                actions.push(Action::Acquire);
            }
            // Either we were asked before a restart, or our wait has ended. The record shows whether the
            // lease is reserved for us.
            (MessageKind::Yours, None) if is_idle => {
                self.last_ended = Some(message.handoff);
                actions.push(Action::Acquire);
            }
            (MessageKind::Abort, Some(_)) => self.stand_down(actions),
            // This message overtook its proposal, which must now be ignored.
            (MessageKind::Abort, None) if is_idle => self.last_ended = Some(message.handoff),
            _ => {}
        }
    }

    /// Joins a new handoff and begins the warm-up, or declines if this replica is unwilling to lead.
    fn on_proposal(
        &mut self,
        now: Moment,
        from: ReplicaId,
        message: &HandoffMessage,
        stay: Duration,
        actions: &mut Vec<Action>,
    ) {
        // A new proposal replaces the handoff in progress, unless it is for an earlier term.
        if self.active.as_ref().is_some_and(|active| message.fence < active.fence) {
            return;
        }

        self.stand_down(actions);
        let until = now.after(message.remaining);
        let within = message.remaining;
        self.active = Some(ActiveHandoff {
            handoff: message.handoff,
            leader: from,
            fence: message.fence,
            trace: message.trace.clone(),
            until,
            warm_up: WarmUp::ReportAt(now.after(SLOW_WARM_UP)),
            is_chosen: false,
            stay,
            starting: None,
        });

        if self.is_willing {
            actions.push(Action::WarmUp { handoff: message.handoff, within, trace: message.trace.clone() });
        } else {
            self.decline(now, "it does not want to lead now".into(), actions);
        }
    }

    fn on_warmed_up(&mut self, now: Moment, handoff: HandoffId, actions: &mut Vec<Action>) {
        if let Some(active) = &mut self.active
            && active.handoff == handoff
            && now < active.until
        {
            active.warm_up = WarmUp::Done;
            self.reply(now, MessageKind::Ready, actions);
        }
    }

    fn on_record(&mut self, record: &LeaseRecord, actions: &mut Vec<Action>) {
        if record.name != self.lease {
            return;
        }
        self.highest_fence = self.highest_fence.max(record.counter);
        if let LeaseState::Held { claim, .. } = &record.state {
            self.holder = Some((claim.replica.clone(), claim.fence));
        }

        match (&record.state, record.counter) {
            (LeaseState::Reserved { successor, .. }, Some(fence)) if *successor == self.me => {
                self.on_reservation(fence, actions);
            }
            // Another replica's new term ends the handoffs of earlier terms.
            (LeaseState::Held { claim, .. }, _) if claim.replica != self.me => {
                self.stand_down_if_superseded(claim.fence, actions);
            }
            _ => {}
        }
    }

    /// Completes the handoff in progress, if `fence` belongs to a later term than the one being handed over.
    fn on_worker_started(&mut self, now: Moment, fence: Fence, actions: &mut Vec<Action>) {
        self.highest_fence = self.highest_fence.max(Some(fence));
        if self.active.as_ref().is_some_and(|active| fence > active.fence) {
            self.reply(now, MessageKind::Assumed { fence }, actions);
            // End the handoff without `StandDown`, because the warmed-up worker is now in use.
            if let Some(active) = self.active.take() {
                self.last_ended = Some(active.handoff);
                if !active.stay.is_zero() {
                    actions.push(Action::Stay { at_least: active.stay });
                }
            }
        }
    }

    /// Leaves the handoff in progress if `fence` belongs to a later term than the one being handed over.
    fn stand_down_if_superseded(&mut self, fence: Fence, actions: &mut Vec<Action>) {
        if self.active.as_ref().is_some_and(|active| fence > active.fence) {
            self.stand_down(actions);
        }
    }

    /// Handles a reservation for this replica, made by the term under `fence`. The first time it is seen,
    /// this marks the replica as chosen, and tells the campaign to acquire the lease.
    fn on_reservation(&mut self, fence: Fence, actions: &mut Vec<Action>) {
        if self.reported_reservation.is_none_or(|reported| reported < fence) {
            self.reported_reservation = Some(fence);
            if let Some(active) = &mut self.active {
                active.is_chosen |= fence >= active.fence;
            }
            actions.push(Action::Acquire);
        }
    }

    fn decline(&mut self, now: Moment, why: Arc<str>, actions: &mut Vec<Action>) {
        self.reply(now, MessageKind::Decline { why }, actions);
        self.stand_down(actions);
    }

    /// Sends a message to the leader of the handoff in progress, if there is one.
    fn reply(&self, now: Moment, kind: MessageKind, actions: &mut Vec<Action>) {
        let Some(active) = &self.active else { return };
        let message = HandoffMessage {
            handoff: active.handoff,
            lease: self.lease.clone(),
            fence: active.fence,
            remaining: active.until.since(now),
            trace: active.trace.clone(),
            kind,
        };
        actions.push(Action::Send { to: active.leader.clone(), message });
    }

    /// Leaves the handoff in progress without a takeover, so that the caller can discard the warm-up.
    fn stand_down(&mut self, actions: &mut Vec<Action>) {
        if let Some(active) = self.active.take() {
            self.last_ended = Some(active.handoff);
            actions.push(Action::StandDown { handoff: active.handoff });
        }
    }
}
