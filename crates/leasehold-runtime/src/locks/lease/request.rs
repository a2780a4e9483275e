//! A hold's request for one lease. The request is retried until the store grants the lease or names its
//! holder. Waiting for that holder is left to the queue.
//!
//! The retries are decided by a *campaign*, a pure state machine whose actions this module carries out. The
//! caller's [`Wait`] decides how long it stays for them. A request for shared access is called a *join*.
//!
//! When a caller gives up, the next caller can *inherit* its request. Under overload, the first caller is
//! always about to time out, so nobody would be served if each undid its own request.

use super::{
    contention::ContentionProbe,
    inbox::{Inbox, Msg, earliest},
    wait::{Step, Wait},
};
use crate::{
    client::store_client::{AcquireMode, Acquired},
    locks::acquisition::{AcquireOptions, Acquisition, Win},
    node::{
        context::Context,
        error::HoldError,
        queue::{InheritedRequest, Progress, Ticket},
    },
    support::reply::Reply,
};
use leasehold_core::{
    Acquire, AttemptId, Defeat, Fence, Held, LeaseName, Moment, StoreErrorKind,
    internal::campaign::{Action, Event},
    store::ShareMode,
};
use std::{future::pending, ops::ControlFlow, time::Duration};
use tokio::sync::oneshot;

/// The outcome of a request.
pub(super) enum Answer {
    /// The caller now holds the lease.
    Granted(Box<Win>),
    /// Another caller holds the lease.
    Held(Held),
    /// The caller must send a new request: [`AcquireMode::IfNew`] found a free lease that was held before, or
    /// an inherited request gave up.
    AskAgain,
}

/// Why a hold has ended without a term to report.
pub(super) enum Abandoned {
    /// The caller or the node has stopped the hold.
    Stopped,
    /// The lease stayed held, or the store failed.
    Defeat(Defeat),
    /// Like `Defeat`, but during a shared term, and with a description of who blocked the caller.
    Blocked(Defeat, Box<str>),
}

impl Abandoned {
    pub(super) fn into_error(self, name: LeaseName) -> HoldError {
        match self {
            Self::Stopped => HoldError::stopped(name),
            Self::Defeat(defeat) => HoldError::NotAcquired { name, defeat, blockers: None },
            Self::Blocked(defeat, blockers) => {
                HoldError::NotAcquired { name, defeat, blockers: Some(blockers) }
            }
        }
    }
}

/// A request in progress. Dropping it undoes an attempt whose outcome is unknown, so that no unnoticed claim
/// stays in the store.
pub(super) struct Request {
    acquisition: Acquisition,
    mode: AcquireMode,
    /// When the request began, or was last seen to contend with other sharers.
    asked_at: Moment,
    /// When the request was last sent.
    sent_at: Moment,
    /// What the campaign wants done next.
    actions: Vec<Action>,
    /// Set while the request is in flight. It yields `None` if [`AcquireMode::IfNew`] found a lease that was
    /// held before.
    answer_rx: Option<oneshot::Receiver<Option<Acquired>>>,
    /// Whether the request was begun by another caller, which has given up.
    is_inherited: bool,
    /// Detects whether a slow join is competing with other sharers.
    contention: ContentionProbe,
}

impl Request {
    /// Creates a request whose attempt ids share their prefix with `id`.
    pub(super) fn new(ctx: &Context, options: AcquireOptions, mode: AcquireMode, id: AttemptId) -> Self {
        let (acquisition, actions) =
            Acquisition::begin_request(ctx.clone(), options, id, mode.released_term());
        let now = ctx.now();
        let mut contention = ContentionProbe::default();
        if matches!(mode, AcquireMode::Shared(_)) {
            contention.start(now);
        }
        Self {
            acquisition,
            contention,
            mode,
            asked_at: now,
            sent_at: now,
            actions,
            answer_rx: None,
            is_inherited: false,
        }
    }

    /// Takes over the request of a caller that has given up. Both callers have the same timing settings.
    pub(super) fn inherit(inherited: InheritedRequest, options: AcquireOptions) -> Self {
        let mut request = *inherited.downcast::<Self>().expect("only requests are handed over");
        let acquisition = &mut request.acquisition;
        acquisition.options = options;
        acquisition.campaign.reset_backoff(acquisition.ctx.now());
        request.actions = acquisition.step(Event::Wake);
        request.is_inherited = true;
        request
    }

    /// Offers the request to the next caller if it may have been granted. A request that hangs is undone
    /// instead, because each caller that inherited it would fail.
    pub(super) fn hand_over(self, ticket: &Ticket, progress_timeout: Duration) {
        let Acquisition { ctx, campaign, .. } = &self.acquisition;
        let is_unanswered = self.answer_rx.as_ref().is_some_and(oneshot::Receiver::is_empty);
        let appears_hung =
            is_unanswered && ctx.now().since(self.sent_at.max(self.asked_at)) > progress_timeout;
        if campaign.is_unsettled() && !appears_hung {
            ticket.hand_over(Box::new(self));
        }
    }

    /// Returns whether the caller might still succeed despite the answer `held`. There are two such cases:
    ///
    /// * The request was inherited, so the answer may predate this call.
    /// * The request was not allowed to join the current shared term. A read of the list of waiters that
    ///   completes later may still allow that.
    pub(super) fn is_inconclusive(&self, held: &Held) -> bool {
        self.is_inherited
            || (held.by.is_shared() && matches!(self.mode, AcquireMode::Shared(ShareMode::BeginOnly)))
    }

    /// Drives the request until it is answered or `wait` gives up. `ticket` is set if the caller is in the
    /// queue.
    pub(super) async fn run(
        &mut self,
        inbox: &mut Inbox,
        wait: &mut Wait,
        ticket: Option<&Ticket>,
    ) -> Result<Answer, Abandoned> {
        loop {
            let campaign_wake_at = match self.perform_actions() {
                ControlFlow::Continue(wake_at) => wake_at,
                ControlFlow::Break(result) => return result,
            };
            self.report_failure(wait, ticket);

            // Wait for the answer. Once the wait is over, accept only one that has already arrived.
            let progress = ticket.map_or_else(Progress::default, Ticket::progress);
            let step = wait.step(inbox.ctx.now(), Progress { asked_at: Some(self.asked_at), ..progress });
            let answer = if let Step::Continue(give_up_at) = step {
                self.contention.read_if_due(&inbox.ctx, &self.acquisition.options.name);
                let wake_at = earliest([campaign_wake_at, give_up_at, self.contention.next_read]);
                tokio::select! {
                    biased;
                    msg = next_unless_stopped(inbox, wake_at) => {
                        msg?;
                        self.actions = self.acquisition.step(Event::Wake);
                        continue;
                    }
                    answer = next_answer(&mut self.answer_rx) => answer,
                    is_contended = self.contention.next_result(&self.acquisition.ctx) => {
                        if is_contended {
                            self.on_contention(ticket);
                        }
                        self.actions = self.acquisition.step(Event::Wake);
                        continue;
                    }
                }
            } else {
                self.take_answer_or_time_out()?
            };
            if !inbox.ctx.is_alive() {
                return Err(Abandoned::Stopped);
            }

            let Some(acquired) = answer else {
                // The condition of `AcquireMode::IfNew` was not met, so there is nothing to undo.
                self.acquisition.forget_attempt();
                return Ok(Answer::AskAgain);
            };
            self.on_answer(acquired, wait.progress_timeout());
        }
    }

    /// Carries out the campaign's pending actions. Breaks with the result if the request is over, and
    /// otherwise continues with the time at which the campaign wants to be woken, if any.
    fn perform_actions(&mut self) -> ControlFlow<Result<Answer, Abandoned>, Option<Moment>> {
        let mut wake_at = None;
        for action in std::mem::take(&mut self.actions) {
            match action {
                Action::Acquire { fresh, floor } => self.send(fresh, floor),
                Action::WakeAt(at) => wake_at = Some(at),
                Action::Undo => self.acquisition.undo(),
                Action::Won { sent, granted } => {
                    let win = self.acquisition.win(sent, granted);
                    return ControlFlow::Break(Ok(Answer::Granted(Box::new(win))));
                }
                Action::GiveUp(Defeat::Busy(held)) => return ControlFlow::Break(Ok(Answer::Held(held))),
                Action::GiveUp(_) if self.is_inherited => return ControlFlow::Break(Ok(Answer::AskAgain)),
                Action::GiveUp(defeat) => return ControlFlow::Break(Err(Abandoned::Defeat(defeat))),
                Action::Enlist | Action::ReadRecord => unreachable!("a request does not wait for a holder"),
            }
        }
        ControlFlow::Continue(wake_at)
    }

    /// Tells the log, the queue and the wait if the request has failed so far.
    fn report_failure(&mut self, wait: &mut Wait, ticket: Option<&Ticket>) {
        let Some(obstacle) = self.acquisition.campaign.obstacle().cloned() else { return };
        self.acquisition.log_obstacle();
        if let Some(ticket) = ticket {
            ticket.on_obstacle(obstacle);
        }
        wait.on_failure();
    }

    /// Takes the store's answer if it has already arrived, and otherwise fails with a timeout.
    fn take_answer_or_time_out(&mut self) -> Result<Option<Acquired>, Abandoned> {
        if let Some(mut answer_rx) = self.answer_rx.take_if(|answer_rx| !answer_rx.is_empty())
            && let Ok(answer) = answer_rx.try_recv()
        {
            return Ok(answer);
        }
        Err(Abandoned::Defeat(self.acquisition.campaign.timed_out()))
    }

    /// Passes the store's answer to the campaign.
    fn on_answer(&mut self, mut acquired: Acquired, progress_timeout: Duration) {
        if self.is_lost_to_contention(&acquired.answer, progress_timeout) {
            self.actions = self.acquisition.campaign.on_contended(self.acquisition.ctx.now());
            return;
        }
        if self.is_inherited {
            // The term does not belong in the trace of the caller that has left.
            acquired.trace = self.acquisition.options.trace.clone();
        }
        self.actions = self.acquisition.on_answer(acquired);
    }

    /// Returns whether `answer` is the timeout of a join that was recently seen contending.
    fn is_lost_to_contention(&self, answer: &Acquire, progress_timeout: Duration) -> bool {
        let is_recent =
            |seen_at| seen_at > self.sent_at && self.acquisition.ctx.now().since(seen_at) < progress_timeout;
        // Soon after a refused connection, a timeout is reported as an unreachable store.
        let is_timeout =
            |kind: &StoreErrorKind| matches!(kind, StoreErrorKind::TimedOut(_) | StoreErrorKind::Unreachable);
        matches!(answer, Acquire::Unknown(error) if is_timeout(error.kind()))
            && self.contention.seen_at.is_some_and(is_recent)
    }

    /// Records that this join is contending with other sharers. That shows that the store is responding, so
    /// it counts as progress for this caller and for those that wait for the join.
    fn on_contention(&mut self, ticket: Option<&Ticket>) {
        self.asked_at = self.acquisition.ctx.now();
        if let Some(ticket) = ticket {
            ticket.on_contention();
        }
    }

    /// Sends the request, under a new attempt id if `is_fresh`. A grant's fencing token will exceed `floor`.
    fn send(&mut self, is_fresh: bool, floor: Option<Fence>) {
        let (answer_tx, answer_rx) = oneshot::channel();
        self.answer_rx = Some(answer_rx);
        self.sent_at = self.acquisition.ctx.now();
        let done = Reply::new(move |acquired| drop(answer_tx.send(acquired)));
        let request = self.acquisition.request(is_fresh, floor, self.mode.take_for_request(), done);
        let _ = self.acquisition.ctx.store_client.cast(request);
    }
}

/// Waits for the answer to the request in flight, and clears `in_flight`. Never resolves if there is no
/// request, or if the store client has dropped it. Cancel safe.
async fn next_answer(in_flight: &mut Option<oneshot::Receiver<Option<Acquired>>>) -> Option<Acquired> {
    if let Some(receiver) = in_flight {
        let answer = receiver.await;
        *in_flight = None;
        if let Ok(answer) = answer {
            return answer;
        }
    }
    pending().await
}

/// Waits for the next message of the waiting phase, in which a stop ends the hold at once.
pub(super) async fn next_unless_stopped(
    inbox: &mut Inbox,
    wake_at: Option<Moment>,
) -> Result<Msg, Abandoned> {
    match inbox.next(wake_at).await {
        Some(Msg::Stop { .. }) | None => {
            inbox.shutdown.on_abandoned();
            Err(Abandoned::Stopped)
        }
        Some(msg) => Ok(msg),
    }
}
