//! A hold's request for one lease. The request is retried until the store grants the lease or names its
//! holder. Waiting for that holder is left to the queue.
//!
//! The retries are decided by a *campaign*, a pure state machine whose actions this module carries out. A
//! request for shared access is called a *join*.
//!
//! When a caller gives up, the next caller can *inherit* its request. Under overload, the first caller is
//! always about to time out, so nobody would be served if each undid its own request.

use super::{
    contention::ContentionProbe,
    deadline::{Deadline, response_timeout},
    inbox::{Inbox, Msg, earliest},
};
use crate::{
    acquisition::{AcquireOptions, Acquisition, Win},
    client::store_client::{AcquireMode, Acquired},
    context::Context,
    error::HoldError,
    queue::{Handover, Progress, Ticket},
    support::reply::Reply,
};
use leasehold_core::{
    Acquire, AttemptId, Fence, Held, LeaseName, Moment, StoreErrorKind,
    campaign::{Action, Defeat, Event, Obstacle, Patience},
    store::ShareMode,
};
use std::{future::pending, ops::ControlFlow};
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
            Self::Stopped => HoldError::Stopped { name },
            Self::Defeat(defeat) => HoldError::NotAcquired { name, defeat },
            Self::Blocked(defeat, blockers) => {
                HoldError::NotAcquired { name: name.with_blockers(blockers), defeat }
            }
        }
    }
}

/// A request in progress. Dropping it undoes an attempt whose outcome is unknown, so that no unnoticed claim
/// stays in the store.
pub(super) struct Request {
    acquisition: Acquisition,
    mode: AcquireMode,
    /// The term whose release is sent together with this request.
    released_term: Option<Fence>,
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
    /// Whether the attempt was resent after an unknown outcome that the campaign has not been told about.
    is_resent: bool,
}

/// Whether the caller of a request is in the queue.
#[derive(Clone, Copy)]
pub(super) enum CallerPosition<'a> {
    /// The caller waits in the queue under this ticket.
    InQueue(&'a Ticket),
    /// The caller bypasses the queue. `answered_at` is the time of the store's last answer to it.
    Outside { answered_at: Option<Moment> },
}

impl Request {
    /// Creates a request whose attempt ids share their prefix with `id`.
    pub(super) fn new(ctx: &Context, mut options: AcquireOptions, mode: AcquireMode, id: AttemptId) -> Self {
        if options.patience != Patience::Try {
            // `run` enforces the deadline, because it changes when the request is inherited.
            options.patience = Patience::Forever;
        }
        let (acquisition, actions) = Acquisition::begin_request(ctx.clone(), options, id);
        let released_term = mode.released_term();
        let now = ctx.now();
        let mut contention = ContentionProbe::default();
        if matches!(mode, AcquireMode::Shared(_)) {
            contention.start(now);
        }
        Self {
            acquisition,
            contention,
            is_resent: false,
            mode,
            released_term,
            asked_at: now,
            sent_at: now,
            actions,
            answer_rx: None,
            is_inherited: false,
        }
    }

    /// Takes over the request of a caller that has given up. Both callers have the same timing settings.
    pub(super) fn inherit(handover: Handover, options: AcquireOptions) -> Self {
        let mut request = *handover.downcast::<Self>().expect("only requests are handed over");
        let acquisition = &mut request.acquisition;
        acquisition.options = options;
        acquisition.campaign.reset_backoff(acquisition.ctx.now());
        request.actions = acquisition.step(Event::Wake);
        request.is_inherited = true;
        request
    }

    /// Offers the request to the next caller if it may have been granted. A request that hangs is undone
    /// instead, because each caller that inherited it would fail.
    pub(super) fn hand_over(self, ticket: &Ticket) {
        let Acquisition { ctx, options, campaign, .. } = &self.acquisition;
        let is_unanswered = self.answer_rx.as_ref().is_some_and(oneshot::Receiver::is_empty);
        let appears_hung = is_unanswered
            && ctx.now().since(self.sent_at.max(self.asked_at)) > response_timeout(ctx, options);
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

    /// Drives the request until it is answered or `deadline` passes. Without a deadline, only a `try_once`
    /// times out.
    pub(super) async fn run(
        &mut self,
        inbox: &mut Inbox,
        position: CallerPosition<'_>,
        deadline: Option<Deadline>,
    ) -> Result<Answer, Abandoned> {
        loop {
            let campaign_wake_at = match self.perform_actions() {
                ControlFlow::Continue(wake_at) => wake_at,
                ControlFlow::Break(result) => return result,
            };

            // A known holder ends the request. A store failure is reported, and may shorten the wait.
            let now = inbox.ctx.now();
            let mut give_up_at = deadline.and_then(|deadline| self.give_up_at(now, deadline, position));
            match self.acquisition.campaign.obstacle().cloned() {
                Some(Obstacle::Held(held)) => return Ok(Answer::Held(held)),
                Some(store_obstacle) => {
                    self.acquisition.log_obstacle();
                    if let CallerPosition::InQueue(ticket) = position {
                        ticket.on_obstacle(store_obstacle);
                    }
                    // The request has failed rather than being slow, so do not extend the caller's limit.
                    if let Some(end_of_wait) = deadline.and_then(|deadline| deadline.end_of_wait()) {
                        give_up_at = Some(end_of_wait);
                    }
                }
                None => {}
            }

            // Wait for the answer. Past the deadline, accept only one that has already arrived.
            let answer = if give_up_at.is_some_and(|at| now >= at) {
                self.take_answer_or_time_out()?
            } else {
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
                            self.on_contention(position);
                        }
                        self.actions = self.acquisition.step(Event::Wake);
                        continue;
                    }
                }
            };
            if !inbox.is_node_alive() {
                return Err(Abandoned::Stopped);
            }

            let Some(acquired) = answer else {
                // The condition of `AcquireMode::IfNew` was not met, so there is nothing to undo.
                self.acquisition.forget_attempt();
                return Ok(Answer::AskAgain);
            };
            self.on_answer(acquired);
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
                // These actions serve to wait for a holder, which is the job of the queue.
                Action::Enlist | Action::ReadRecord => {}
            }
        }
        ControlFlow::Continue(wake_at)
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

    /// Passes the store's answer to the campaign, unless the request is resent instead.
    fn on_answer(&mut self, mut acquired: Acquired) {
        let was_resent = self.resend_contended_join(&mut acquired.answer);
        if was_resent {
            return;
        }
        if self.is_inherited {
            // The term does not belong in the trace of the caller that has left.
            acquired.trace = self.acquisition.options.trace.clone();
        }
        mark_unknown_if_release_pending(
            &mut acquired,
            self.released_term,
            self.acquisition.campaign.obstacle(),
        );
        self.actions = self.acquisition.on_answer(acquired);
    }

    /// Records that this join is contending with other sharers. That shows that the store is responding, so
    /// it counts as progress for this caller and for those that wait for the join.
    fn on_contention(&mut self, position: CallerPosition<'_>) {
        self.asked_at = self.acquisition.ctx.now();
        if let CallerPosition::InQueue(ticket) = position {
            ticket.on_contention();
        }
    }

    /// Resends a join that timed out under contention, which is not a store failure. Returns whether it was
    /// resent.
    ///
    /// If `answer` refuses a join that was resent earlier, this may change it to `Unknown`.
    fn resend_contended_join(&mut self, answer: &mut Acquire) -> bool {
        let Acquisition { ctx, options, campaign, .. } = &self.acquisition;
        let is_recent = |seen_at: Moment| {
            seen_at > self.sent_at && ctx.now().since(seen_at) < response_timeout(ctx, options)
        };
        if let Acquire::Unknown(error) = answer
            && matches!(error.kind(), StoreErrorKind::TimedOut(_))
            && self.contention.seen_at.is_some_and(is_recent)
        {
            let is_fresh = false;
            self.send(is_fresh, campaign.floor());
            self.actions = self.acquisition.step(Event::Wake);
            self.is_resent = true;
            return true;
        }
        let answers_resend = std::mem::take(&mut self.is_resent);
        if answers_resend
            && let Acquire::Refused(error) = answer
            && *error.kind() != StoreErrorKind::SpentAttempt
        {
            // Only the resent request was refused. The earlier one may have been granted, so make the
            // campaign find out.
            *answer = Acquire::Unknown(error.clone().with_unknown(true));
        }
        false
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

    /// Returns when the caller stops waiting for this request, or `None` if no deadline applies.
    fn give_up_at(&self, now: Moment, deadline: Deadline, position: CallerPosition<'_>) -> Option<Moment> {
        let end = deadline.at(now, || self.progress(position))?;
        // Once the store has answered a `try_once`, the request's own timeout replaces the deadline.
        let uses_request_timeout =
            now >= end && !self.is_inherited && deadline.is_answered_try(self.progress(position));
        if uses_request_timeout { None } else { Some(end) }
    }

    /// Returns when the store was last asked and last answered, from which the deadline is computed.
    fn progress(&self, position: CallerPosition<'_>) -> Progress {
        let answered_at = match position {
            CallerPosition::InQueue(ticket) => ticket.progress().answered_at,
            CallerPosition::Outside { answered_at } => answered_at,
        };
        Progress { answered_at, asked_at: Some(self.asked_at) }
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

/// Turns `Held` into `Unknown` if the holder is the term that an earlier, unanswered request was to release.
/// That request may still arrive, and would then grant the attempt.
fn mark_unknown_if_release_pending(
    acquired: &mut Acquired,
    released_term: Option<Fence>,
    obstacle: Option<&Obstacle>,
) {
    if let Acquire::Held(held) = &acquired.answer
        && Some(held.fence) == released_term
        && let Some(Obstacle::Store(error)) = obstacle
        && error.is_unknown()
    {
        acquired.answer = Acquire::Unknown(error.clone());
    }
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
