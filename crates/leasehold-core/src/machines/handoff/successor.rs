//! Taking over: the successor's side of a handoff.
//!
//! ```text
//!                propose            warmed up
//!  Candidate ──────────────► Warming ───────────► Ready
//!      ▲  ▲                     │ unfit             │
//!      │  └─────────────────────┴───────────────────┘ abort, silence, another holder
//!      └── Starting ◄── acquired ───────────────────┘
//!          until the worker has started (Assumed is sent), or has failed to (NotStarted)
//! ```
//!
//! This machine never acquires the lease. Only the campaign does, with a request of its own, because trust is counted from
//! when that request was sent. This machine warms up when asked to, and reports when a request is likely to be granted.
//! `Yours` is one such hint, not a grant; the reservation in the record is another, in case `Yours` is lost. If this
//! replica crashes, the others lose only the timeouts.

mod event;

pub use event::{Action, Event};

use super::{HandoffId, HandoffMessage, MessageKind};
use crate::{Fence, LeaseName, LeaseRecord, LeaseState, Moment, ReplicaId, TraceContext};
use std::{sync::Arc, time::Duration};

/// A worker that starts within this time costs no `Starting` message.
const SLOW_START: Duration = Duration::from_millis(250);
/// A warm-up that ends within this time costs no `WarmingUp` message.
const SLOW_WARM_UP: Duration = Duration::from_secs(1);
/// The interval between two `Starting` messages.
pub(crate) const REPORT_EVERY: Duration = Duration::from_secs(2);

/// How far a candidate has come in a handoff.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// The leader's worker still runs.
    WarmingUp,
    /// The leader may have stopped its worker already.
    Ready,
}

/// The state machine of a successor.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Successor {
    me: ReplicaId,
    lease: LeaseName,
    willing: bool,
    // The highest fence in any observed record. A handoff of a term below it is over.
    highest: Option<Fence>,
    // The observed holder and its fence. A proposal for that term from any other replica is forged.
    holder: Option<(ReplicaId, Fence)>,
    engaged: Option<Engagement>,
    // The last handoff that ended here. Its late messages are ignored.
    over: Option<HandoffId>,
    // The fence of the term whose reservation was last reported. There is one hint for each reservation.
    hinted: Option<Fence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Engagement {
    handoff: HandoffId,
    with: ReplicaId,
    fence: Fence,
    trace: TraceContext,
    until: Moment,
    warm_up: WarmUp,
    /// Whether the lease was released in favour of this replica.
    is_chosen: bool,
    stay: Duration,
    /// Set while the worker starts: the new fence, and when to report next.
    starting: Option<(Fence, Moment)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum WarmUp {
    /// The leader is told at this time that it still runs.
    ReportAt(Moment),
    Reported,
    Done,
}

impl Successor {
    /// A candidate for `lease`, willing to take over.
    #[must_use]
    pub const fn new(me: ReplicaId, lease: LeaseName) -> Self {
        Self {
            me,
            lease,
            willing: true,
            highest: None,
            holder: None,
            engaged: None,
            over: None,
            hinted: None,
        }
    }

    /// The handoff that this replica takes part in.
    #[must_use]
    pub fn handoff(&self) -> Option<HandoffId> {
        self.engaged.as_ref().map(|engaged| engaged.handoff)
    }

    /// `None` unless this replica takes part in a handoff.
    #[doc(hidden)]
    #[must_use]
    pub fn readiness(&self) -> Option<Readiness> {
        let engaged = self.engaged.as_ref()?;
        let is_ready = engaged.warm_up == WarmUp::Done || engaged.is_chosen;
        Some(if is_ready { Readiness::Ready } else { Readiness::WarmingUp })
    }

    /// Whether an operator has asked for the handoff in progress. Its leader then remains a candidate.
    #[doc(hidden)]
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.engaged.as_ref().is_some_and(|engaged| !engaged.stay.is_zero())
    }

    /// Another candidate has won the term under `fence`. A record does not show that if both have the same replica id.
    #[doc(hidden)]
    pub fn superseded(&mut self, fence: Fence) -> Vec<Action> {
        let mut todo = Vec::new();
        self.stand_down_if_superseded(fence, &mut todo);
        todo
    }

    /// Handles one event and returns what to do next.
    pub fn step(&mut self, now: Moment, event: Event) -> Vec<Action> {
        let mut todo = Vec::new();
        match event {
            Event::Wake => {}
            Event::Message { from, message } => self.message(now, from, &message, &mut todo),
            Event::WarmedUp(handoff) => self.on_warmed_up(now, handoff, &mut todo),
            Event::Unfit { handoff, why } if self.handoff() == Some(handoff) => {
                self.decline(now, why, &mut todo);
            }
            Event::Unfit { .. } => {}
            Event::Willing => self.willing = true,
            Event::Unwilling { why } => {
                self.willing = false;
                // With the lease, it is too late for that.
                if self.engaged.as_ref().is_some_and(|engaged| engaged.starting.is_none()) {
                    self.decline(now, why, &mut todo);
                }
            }
            Event::Observed(record) => self.on_record(&record, &mut todo),
            Event::Granted(fence) => self.on_granted(now, fence, &mut todo),
        }
        self.settle(now, &mut todo);
        todo
    }

    /// The campaign has won under `fence`, and the worker is starting. The leader is told so until [`Event::Granted`] or
    /// [`not_started`](Self::not_started) follows. Not needed for a worker that starts at once.
    pub fn acquired(&mut self, now: Moment, fence: Fence) -> Vec<Action> {
        let mut todo = Vec::new();
        if let Some(engaged) = self.engaged.as_mut().filter(|engaged| fence > engaged.fence) {
            engaged.starting = Some((fence, now.after(SLOW_START)));
            // Now, because the start may outlast the handoff.
            let at_least = std::mem::take(&mut engaged.stay);
            todo.extend((!at_least.is_zero()).then_some(Action::Stay { at_least }));
        }
        self.settle(now, &mut todo);
        todo
    }

    /// The worker of the [acquired](Self::acquired) term has ended before it had started.
    pub fn not_started(&mut self, now: Moment, why: Arc<str>) -> Vec<Action> {
        let mut todo = Vec::new();
        if let Some((fence, _)) = self.engaged.as_ref().and_then(|engaged| engaged.starting) {
            self.reply(now, MessageKind::NotStarted { fence, why }, &mut todo);
            self.stand_down(&mut todo);
        }
        todo
    }

    /// Handles what is due at this time.
    fn settle(&mut self, now: Moment, todo: &mut Vec<Action>) {
        let Some(engaged) = &mut self.engaged else { return };
        match engaged.starting {
            // The leader no longer waits for the start.
            Some(_) if now >= engaged.until => self.over = self.engaged.take().map(|engaged| engaged.handoff),
            Some((fence, report_at)) if now >= report_at => {
                engaged.starting = Some((fence, now.after(REPORT_EVERY)));
                self.reply(now, MessageKind::Starting { fence }, todo);
                self.settle(now, todo);
            }
            Some((_, report_at)) => todo.push(Action::WakeAt(report_at)),
            None if now < engaged.until => match engaged.warm_up {
                WarmUp::ReportAt(at) if now >= at => {
                    engaged.warm_up = WarmUp::Reported;
                    self.reply(now, MessageKind::WarmingUp, todo);
                    self.settle(now, todo);
                }
                WarmUp::ReportAt(at) => todo.push(Action::WakeAt(at.min(engaged.until))),
                WarmUp::Reported | WarmUp::Done => todo.push(Action::WakeAt(engaged.until)),
            },
            // The leader has given up or died. This replica is an ordinary candidate again.
            None => self.stand_down(todo),
        }
    }

    fn message(&mut self, now: Moment, from: ReplicaId, message: &HandoffMessage, todo: &mut Vec<Action>) {
        let stale = self.highest.is_some_and(|highest| message.fence < highest);
        let forged =
            self.holder.as_ref().is_some_and(|(holder, fence)| *fence == message.fence && *holder != from);
        if message.lease != self.lease
            || from == self.me
            || stale
            || forged
            || self.over == Some(message.handoff)
        {
            return;
        }
        let is_idle = self.engaged.is_none();
        let current = self.engaged.as_mut().filter(|e| e.handoff == message.handoff && e.with == from);
        match (&message.kind, current) {
            // Asked again, because the answer may have been lost, or because a stop has given the handoff more time.
            (MessageKind::Propose { .. }, Some(engaged)) => {
                engaged.until = engaged.until.max(now.after(message.remaining));
                match engaged.warm_up {
                    WarmUp::ReportAt(_) => {}
                    WarmUp::Reported => self.reply(now, MessageKind::WarmingUp, todo),
                    WarmUp::Done => self.reply(now, MessageKind::Ready, todo),
                }
            }
            (MessageKind::Propose { stay }, None) => self.on_proposal(now, from, message, *stay, todo),
            (MessageKind::Yours, Some(engaged)) => {
                engaged.is_chosen = true;
                todo.push(Action::Acquire);
            }
            // Either we were asked before a restart, or our wait has ended. The record shows whether the lease is reserved
            // for us.
            (MessageKind::Yours, None) if is_idle => {
                self.over = Some(message.handoff);
                todo.push(Action::Acquire);
            }
            (MessageKind::Abort, Some(_)) => self.stand_down(todo),
            // This message overtook its proposal, which must now be ignored.
            (MessageKind::Abort, None) if is_idle => self.over = Some(message.handoff),
            _ => {}
        }
    }

    fn on_proposal(
        &mut self,
        now: Moment,
        from: ReplicaId,
        message: &HandoffMessage,
        stay: Duration,
        todo: &mut Vec<Action>,
    ) {
        // Of two competing handoffs, the one of the later term counts; within one term, the later proposal.
        if self.engaged.as_ref().is_some_and(|engaged| message.fence < engaged.fence) {
            return;
        }
        self.stand_down(todo);
        let until = now.after(message.remaining);
        let within = message.remaining;
        self.engaged = Some(Engagement {
            handoff: message.handoff,
            with: from,
            fence: message.fence,
            trace: message.trace.clone(),
            until,
            warm_up: WarmUp::ReportAt(now.after(SLOW_WARM_UP)),
            is_chosen: false,
            stay,
            starting: None,
        });
        if self.willing {
            todo.push(Action::WarmUp { handoff: message.handoff, within, trace: message.trace.clone() });
        } else {
            self.decline(now, "it does not want to lead now".into(), todo);
        }
    }

    fn on_warmed_up(&mut self, now: Moment, handoff: HandoffId, todo: &mut Vec<Action>) {
        if let Some(engaged) = self.engaged.as_mut().filter(|e| e.handoff == handoff && now < e.until) {
            engaged.warm_up = WarmUp::Done;
            self.reply(now, MessageKind::Ready, todo);
        }
    }

    fn on_record(&mut self, record: &LeaseRecord, todo: &mut Vec<Action>) {
        if record.name != self.lease {
            return;
        }
        self.highest = self.highest.max(record.counter);
        if let LeaseState::Held { claim, .. } = &record.state {
            self.holder = Some((claim.replica.clone(), claim.fence));
        }
        match (&record.state, record.counter) {
            (LeaseState::Reserved { successor, .. }, Some(fence)) if *successor == self.me => {
                self.hint(fence, todo);
            }
            // Another replica's new term ends the handoffs of earlier terms.
            (LeaseState::Held { claim, .. }, _) if claim.replica != self.me => {
                self.stand_down_if_superseded(claim.fence, todo);
            }
            _ => {}
        }
    }

    fn on_granted(&mut self, now: Moment, fence: Fence, todo: &mut Vec<Action>) {
        self.highest = self.highest.max(Some(fence));
        if self.engaged.as_ref().is_some_and(|engaged| fence > engaged.fence) {
            self.reply(now, MessageKind::Assumed { fence }, todo);
            // The warmed-up worker is now in use.
            if let Some(engaged) = self.engaged.take() {
                self.over = Some(engaged.handoff);
                if !engaged.stay.is_zero() {
                    todo.push(Action::Stay { at_least: engaged.stay });
                }
            }
        }
    }

    fn stand_down_if_superseded(&mut self, fence: Fence, todo: &mut Vec<Action>) {
        if self.engaged.as_ref().is_some_and(|engaged| fence > engaged.fence) {
            self.stand_down(todo);
        }
    }

    fn hint(&mut self, fence: Fence, todo: &mut Vec<Action>) {
        if self.hinted.is_none_or(|hinted| hinted < fence) {
            self.hinted = Some(fence);
            if let Some(engaged) = &mut self.engaged {
                engaged.is_chosen |= fence >= engaged.fence;
            }
            todo.push(Action::Acquire);
        }
    }

    fn decline(&mut self, now: Moment, why: Arc<str>, todo: &mut Vec<Action>) {
        self.reply(now, MessageKind::Decline { why }, todo);
        self.stand_down(todo);
    }

    fn reply(&self, now: Moment, kind: MessageKind, todo: &mut Vec<Action>) {
        todo.extend(self.engaged.as_ref().map(|engaged| Action::Send {
            to: engaged.with.clone(),
            message: HandoffMessage {
                handoff: engaged.handoff,
                lease: self.lease.clone(),
                fence: engaged.fence,
                remaining: engaged.until.since(now),
                trace: engaged.trace.clone(),
                kind,
            },
        }));
    }

    fn stand_down(&mut self, todo: &mut Vec<Action>) {
        if let Some(engaged) = self.engaged.take() {
            self.over = Some(engaged.handoff);
            todo.push(Action::StandDown { handoff: engaged.handoff });
        }
    }
}
