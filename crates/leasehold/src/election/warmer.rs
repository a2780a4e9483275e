//! Runs the warm-ups of one election, and keeps their result for its next term.
//!
//! ```text
//!        ┌────────────── a proposal ─────────────┐
//!        │                                       ▼
//!      Cold ── stands by ──► Queued ── permit ──► Running ──► Warm ── a term ──► Cold
//! ```
//!
//! A *warm-up* is user code that prepares a replica to lead. A *proposal* is a leader's request to take over.
//!
//! Without `keep_warm`, only a proposal starts a warm-up, and the end of that handoff discards it. With
//! `keep_warm`, a *standby*, which is a candidate that waits for the lease, also warms up in advance, once it
//! has a permit from the pool. A term that begins during a warm-up *adopts* it: the worker waits for the
//! result instead of starting cold.
//!
//! A warm-up that fails or is discarded returns to `Cold`. If the election is a *shard*, one of a *group* of
//! elections, the group chooses the standby and sets the [`StandbyMode`].

use super::{
    warm_up::{Observation, WarmUp, WarmUpObserver, WarmUpProgress},
    warm_up_pool::WarmUpPool,
};
use crate::{
    context::Context,
    log_or_count,
    observe::{failure::Failure, measurement::Measurement, spans::PendingSpan},
    support::reply::Callback,
    term::{WarmUpOutput, Warmth},
};
use leasehold_core::{
    LeaseName, TraceContext,
    backoff::Backoff,
    driver::link::backoff,
    handoff::HandoffId,
    name::masked,
    sync::{AbortOnDrop, spawn_on},
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, sleep, timeout},
};
use tracing::Instrument;

/// The first pause after a standby's warm-up has failed.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest pause after repeated failures.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The initial timeout of a warm-up, so that a hung one frees its permit. The timeout doubles each time it is
/// reached, so that a slow warm-up eventually succeeds.
const INITIAL_TIME_LIMIT: Duration = Duration::from_mins(10);

/// What a candidate with `keep_warm` does outside of handoffs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StandbyMode {
    /// The candidate is not the standby. It starts no warm-up, but keeps an existing warm-up result.
    Off,
    /// The candidate is the standby, and warms up in advance.
    Warm,
    /// The candidate is the standby, but a warm-up might crash its process. It keeps an existing warm-up
    /// result.
    Suspended,
    /// The candidate is the standby, but its replica has no room for another warm-up result.
    Cold,
}

/// An input for a [`Warmer`]. It arrives through the election's mailbox.
#[derive(Debug)]
pub(crate) enum WarmerMsg {
    /// The group has changed this candidate's role.
    Mode(StandbyMode),
    /// The pool allows the queued warm-up to start.
    Permit(OwnedSemaphorePermit),
    /// A warm-up has returned, panicked or timed out.
    Ended { run_id: u64, result: Box<Result<WarmUpOutput, Arc<str>>> },
    /// A term has timed out waiting for this warm-up, so its worker must start cold.
    Overdue { run_id: u64 },
}

enum State {
    Cold,
    /// A task waits for the retry delay, if any, and then for a permit.
    Queued {
        _task: AbortOnDrop,
    },
    Running(Box<Run>),
    Warm(WarmUpOutput),
}

/// A running warm-up.
struct Run {
    started_at: Instant,
    span: PendingSpan,
    adoption: Option<Adoption>,
    _task: AbortOnDrop,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Connects a running warm-up to a term that began meanwhile and waits for it. If this is dropped, the worker
/// starts cold.
struct Adoption {
    output_tx: oneshot::Sender<WarmUpOutput>,
    _timer: AbortOnDrop,
}

/// A handoff whose leader is waiting for the warm-up.
struct Proposal {
    handoff: HandoffId,
    /// Reports the outcome to the group. Set only for a shard.
    observation: Option<Observation>,
}

/// The result of a warm-up that a leader is waiting for.
pub(super) struct ProposalOutcome {
    pub(super) handoff: HandoffId,
    pub(super) result: Result<(), Arc<str>>,
}

/// Runs at most one warm-up at a time for an election, and keeps its result until a term takes it.
pub(super) struct Warmer {
    ctx: Context,
    name: LeaseName,
    mailbox: Callback<WarmerMsg>,
    warm_up: WarmUp,
    /// Set only if `keep_warm` is on.
    pool: Option<WarmUpPool>,
    mode: StandbyMode,
    /// Whether the election is waiting for the lease, as of the last [`Self::reconcile`].
    is_standing_by: bool,
    state: State,
    /// Identifies the latest warm-up, so that a late result of a cancelled one can be ignored.
    run_id: u64,
    proposal: Option<Proposal>,
    /// Whether the last warm-up failed.
    has_failed: bool,
    retry_backoff: Backoff,
    /// The current timeout of a warm-up. See [`INITIAL_TIME_LIMIT`].
    time_limit: Duration,
    /// Whether this election is included in the gauge of cold standbys.
    is_counted_cold: bool,
}

impl Warmer {
    pub(super) fn new(
        ctx: Context,
        name: LeaseName,
        mailbox: Callback<WarmerMsg>,
        warm_up: WarmUp,
        pool: Option<WarmUpPool>,
        mode: StandbyMode,
    ) -> Self {
        Self {
            ctx,
            name,
            mailbox,
            warm_up,
            pool,
            mode,
            is_standing_by: false,
            state: State::Cold,
            run_id: 0,
            proposal: None,
            has_failed: false,
            retry_backoff: backoff(MIN_RETRY_DELAY, MAX_RETRY_DELAY),
            time_limit: INITIAL_TIME_LIMIT,
            is_counted_cold: false,
        }
    }

    pub(super) const fn is_warm(&self) -> bool {
        matches!(self.state, State::Warm(_))
    }

    pub(super) const fn is_warm_or_warming(&self) -> bool {
        matches!(self.state, State::Running(_) | State::Warm(_))
    }

    /// Handles a message. If it ends a warm-up that a leader is waiting for, returns the handoff's id and the
    /// result.
    pub(super) fn on(&mut self, msg: WarmerMsg) -> Option<ProposalOutcome> {
        match msg {
            WarmerMsg::Mode(mode) => self.mode = mode,
            WarmerMsg::Permit(permit) if matches!(self.state, State::Queued { .. }) => {
                self.start(self.ctx.traces.standby_warm_up(&self.name, &self.ctx.replica), Some(permit));
            }
            WarmerMsg::Ended { run_id, result } if run_id == self.run_id => return self.on_ended(*result),
            WarmerMsg::Overdue { run_id } if run_id == self.run_id && self.is_adopted() => {
                let why = "the warm-up has taken too long, so the worker starts cold";
                return self.on_ended(Err(why.into()));
            }
            // The warm-up was cancelled or has moved on since the message was sent.
            WarmerMsg::Permit(_) | WarmerMsg::Ended { .. } | WarmerMsg::Overdue { .. } => {}
        }
        None
    }

    /// Queues the warm-up of a standby, or cancels a queued one that is no longer needed. Also updates the
    /// gauge of cold standbys. Call it after each event of the election.
    pub(super) fn reconcile(&mut self, is_standing_by: bool) {
        self.is_standing_by = is_standing_by;
        let Some(pool) = &self.pool else { return };
        let should_warm_up = is_standing_by && self.mode == StandbyMode::Warm;
        match self.state {
            State::Cold if should_warm_up => {
                let pause = if self.has_failed { self.retry_backoff.next_delay() } else { Duration::ZERO };
                let pool = pool.clone();
                let mailbox = self.mailbox.clone();
                let task = spawn_on(&self.ctx.internal_runtime, async move {
                    sleep(pause).await;
                    mailbox.call(WarmerMsg::Permit(pool.acquire().await));
                });
                self.state = State::Queued { _task: task.into() };
            }
            State::Queued { .. } if !should_warm_up => self.state = State::Cold,
            _ => {}
        }
        let is_cold_standby = is_standing_by && self.mode != StandbyMode::Off && !self.is_warm();
        self.update_cold_gauge(is_cold_standby);
    }

    /// Starts a warm-up for a handoff, unless one is running or done. Returns whether this replica is already
    /// warm. If not, [`on`](Self::on) returns the result later.
    pub(super) fn on_proposal(&mut self, handoff: HandoffId, trace: &TraceContext) -> bool {
        let observation = self.warm_up.observer.as_ref().map(WarmUpObserver::begin);
        self.proposal = Some(Proposal { handoff, observation });
        match self.state {
            State::Cold | State::Queued { .. } => {
                self.start(self.ctx.traces.warm_up(&self.name, &self.ctx.replica, handoff, trace), None);
            }
            State::Running(_) => {}
            State::Warm(_) => {
                self.end_proposal(WarmUpProgress::Succeeded);
            }
        }
        self.is_warm()
    }

    /// Ends the current proposal, because its leader no longer waits. Without `keep_warm`, the warm-up is
    /// discarded.
    pub(super) fn stand_down(&mut self) {
        if self.pool.is_none() {
            self.discard();
        } else if !self.has_failed && self.time_until_hung().is_some() {
            // The warm-up continues and serves the next proposal. Report it as cancelled, because merely
            // dropping the proposal could report it as overdue.
            self.end_proposal(WarmUpProgress::Cancelled);
        }
        self.proposal = None;
    }

    /// Moves the result of the warm-up to the term that begins now. The result is used only once, because the
    /// worker may change it.
    ///
    /// A running warm-up is [adopted](Self::adopt) if it is worth waiting for, and cancelled otherwise. Any
    /// open proposal ends.
    pub(super) fn on_term_begun(&mut self) -> Warmth {
        let warmth = match std::mem::replace(&mut self.state, State::Cold) {
            State::Warm(output) => Warmth::Warm(output),
            state => {
                self.state = state;
                self.adopt().map_or(Warmth::Cold, Warmth::Pending)
            }
        };
        if matches!(warmth, Warmth::Cold) {
            self.discard();
        }
        self.stand_down();
        warmth
    }

    /// Returns how much longer the running warm-up may take before it is considered hung. Returns `None` if
    /// it already is, if none is running, or if `keep_warm` is off.
    fn time_until_hung(&self) -> Option<Duration> {
        let State::Running(run) = &self.state else { return None };
        self.pool.as_ref()?.hang_timeout().checked_sub(run.started_at.elapsed())
    }

    fn is_adopted(&self) -> bool {
        matches!(&self.state, State::Running(run) if run.adoption.is_some())
    }

    /// Redirects the result of the running warm-up to the new term. Returns `None` if there is no warm-up
    /// worth waiting for.
    fn adopt(&mut self) -> Option<oneshot::Receiver<WarmUpOutput>> {
        let time_left = self.time_until_hung()?;
        let State::Running(run) = &mut self.state else { return None };
        // After a timeout, this warm-up probably hangs too, so do not make the worker wait for it.
        let follows_timeout = self.has_failed && self.time_limit > INITIAL_TIME_LIMIT;
        if follows_timeout {
            return None;
        }
        let mailbox = self.mailbox.clone();
        let run_id = self.run_id;
        let timer = spawn_on(&self.ctx.internal_runtime, async move {
            sleep(time_left).await;
            mailbox.call(WarmerMsg::Overdue { run_id });
        });

        let (output_tx, output_rx) = oneshot::channel();
        run.adoption = Some(Adoption { output_tx, _timer: timer.into() });
        Some(output_rx)
    }

    /// Detaches a running warm-up from the ending term, so that its result is kept for the next one.
    pub(super) fn on_term_ending(&mut self) {
        if let State::Running(run) = &mut self.state {
            run.adoption = None;
        }
    }

    /// Calls [`Self::discard`] if this replica is standing by. A leader is not, so a warm-up that its term is
    /// waiting for continues.
    pub(super) fn discard_if_standing_by(&mut self) {
        if self.is_standing_by {
            self.discard();
        }
    }

    /// Spawns a warm-up on the workers' runtime. A warm-up for a proposal needs no `permit`.
    fn start(&mut self, span: PendingSpan, permit: Option<OwnedSemaphorePermit>) {
        self.run_id += 1;
        let run_id = self.run_id;
        let mailbox = self.mailbox.clone();
        let warm_up = self.warm_up.clone().run();
        // Without `keep_warm`, no timeout is needed, because the end of the handoff cancels the warm-up.
        let limit = self.pool.as_ref().map_or(Duration::MAX, |pool| self.time_limit.max(pool.hang_timeout()));
        let work = async move {
            let result = timeout(limit, warm_up).await;
            let result =
                result.unwrap_or_else(|_| Err(format!("the warm-up has taken too long: {limit:?}").into()));
            mailbox.call(WarmerMsg::Ended { run_id, result: Box::new(result) });
        };

        let started_at = Instant::now();
        let task = spawn_on(&self.ctx.worker_runtime, work.instrument(span.clone()));
        self.state = State::Running(Box::new(Run {
            started_at,
            span,
            adoption: None,
            _task: task.into(),
            _permit: permit,
        }));
    }

    /// Finishes the running warm-up, if there is one. Returns its outcome if a leader is waiting for it.
    fn on_ended(&mut self, result: Result<WarmUpOutput, Arc<str>>) -> Option<ProposalOutcome> {
        let run = match std::mem::replace(&mut self.state, State::Cold) {
            State::Running(run) => run,
            state => {
                self.state = state;
                return None;
            }
        };

        self.has_failed = result.is_err();
        match result {
            Ok(output) => {
                self.on_success(*run, output);
                let handoff = self.end_proposal(WarmUpProgress::Succeeded)?;
                Some(ProposalOutcome { handoff, result: Ok(()) })
            }
            Err(why) => {
                self.on_failure(*run, &why);
                let handoff = self.end_proposal(WarmUpProgress::failed(&why))?;
                Some(ProposalOutcome { handoff, result: Err(why) })
            }
        }
    }

    /// Resets the backoff and the timeout, and reports the duration to the pool. Passes `output` to the term
    /// that has adopted the warm-up, or else keeps it.
    fn on_success(&mut self, run: Run, output: WarmUpOutput) {
        run.span.end("warm", None);
        self.retry_backoff.reset();
        self.time_limit = INITIAL_TIME_LIMIT;
        if let Some(pool) = &self.pool {
            pool.on_success(run.started_at.elapsed());
        }

        match run.adoption {
            Some(adoption) => {
                if let Err(unused_output) = adoption.output_tx.send(output) {
                    self.drop_output(unused_output);
                }
            }
            None => self.state = State::Warm(output),
        }
    }

    /// Records the failure, and doubles the timeout if the warm-up has reached it.
    fn on_failure(&mut self, run: Run, why: &Arc<str>) {
        run.span.end("unfit", Some(&Failure::new("unfit", why)));
        if run.started_at.elapsed() >= self.time_limit {
            self.time_limit *= 2;
        }
        // Log the failure only outside of a handoff, which reports it by itself.
        if self.proposal.is_none() {
            let error = masked(why);
            let error = &*error;
            log_or_count!(
                warn,
                target: "leasehold::election",
                self.ctx.store.incidents(),
                &self.name,
                cause: error,
                "the warm-up of a standby has failed; until one succeeds, this replica starts cold",
                error
            );
        }
    }

    /// Closes the open proposal, if there is one, and returns the id of its handoff.
    fn end_proposal(&mut self, outcome: WarmUpProgress) -> Option<HandoffId> {
        let proposal = self.proposal.take()?;
        if let Some(observation) = proposal.observation {
            observation.end(outcome);
        }
        Some(proposal.handoff)
    }

    /// Cancels a queued or running warm-up, or drops the result of a finished one.
    pub(super) fn discard(&mut self) {
        match std::mem::replace(&mut self.state, State::Cold) {
            // This is not an error, since another candidate may just have been quicker. The leader's span
            // says whether this one was late.
            State::Running(run) => run.span.end("stood-down", None),
            State::Warm(output) => self.drop_output(output),
            State::Cold | State::Queued { .. } => {}
        }
    }

    /// Drops `output` in a task of its own, because the user's destructor may be slow or panic.
    fn drop_output(&self, output: WarmUpOutput) {
        spawn_on(&self.ctx.worker_runtime, async move { drop(output) });
    }

    fn update_cold_gauge(&mut self, is_cold: bool) {
        if self.is_counted_cold != is_cold {
            self.is_counted_cold = is_cold;
            let change = if is_cold { 1 } else { -1 };
            self.ctx.meters.record(&Measurement::ColdStandbys { lease: &self.name, change });
        }
    }
}

impl Drop for Warmer {
    fn drop(&mut self) {
        self.update_cold_gauge(false);
    }
}
