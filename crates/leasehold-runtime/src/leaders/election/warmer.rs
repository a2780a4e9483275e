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
//! has a permit from the pool. The worker of a term that begins without a result *waits* for the warm-up
//! instead of starting cold, and the other candidates are [asked](warmth_query) meanwhile whether one is warm.
//! They are also asked in a term that starts cold after a timeout, because its worker's own load may hang too.
//!
//! A warm-up that fails or is discarded returns to `Cold`. If the election is a *shard*, one of a *group* of
//! elections, the group chooses the standby and sets the [`StandbyMode`].
//!
//! A worker waits for the running warm-up because a second load would end later. A member that is neither the
//! target nor the standby of a shard cancels a load that it has begun for a handoff, once another member has
//! taken over. A leader that leaves starts loads on several members in case some hang, and if they share a
//! source, they would slow down the one that the new holder waits for.

use super::{
    warm_up::{Observation, WarmUp, WarmUpError, WarmUpObserver},
    warm_up_pool::{UnreadyGuard, WarmUpPool},
    warmth_query,
};
use crate::{
    health::member::WarmUpProgress,
    log_or_count,
    node::context::Context,
    observe::{failure::Failure, measurement::Measurement, spans::PendingSpan},
    support::reply::Callback,
    term::{PendingWarmUp, WarmUpOutput, Warmth},
};
use leasehold_core::{
    Fence, LeaseName, TraceContext,
    backoff::Backoff,
    handoff::HandoffId,
    internal::{
        link::backoff,
        name::masked,
        sync::{AbortOnDrop, spawn_on},
    },
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, sleep, timeout},
};
use tracing::Instrument;

/// The first pause after a standby's warm-up has failed.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest pause after repeated failures.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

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
    Ended { run_id: u64, result: Box<Result<WarmUpOutput, WarmUpError>> },
    /// The worker of the current term has begun to wait for the warm-up.
    WorkerWaits,
    /// The replica is new, and is not ready before this election has warmed up, if its mode asks for that.
    KeepUnready(UnreadyGuard),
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
    _task: AbortOnDrop,
    /// The term in which the warm-up has begun, once that is known.
    leader_fence: Option<Fence>,
    /// Set if the warm-up has begun in advance.
    _permit: Option<OwnedSemaphorePermit>,
    /// Whether this replica has been the standby during the warm-up, even if a handoff has begun it.
    is_for_standby: bool,
}

/// A term that has begun without the result of a warm-up. If this is dropped, the worker starts cold.
struct WaitingTerm {
    output_tx: oneshot::Sender<WarmUpOutput>,
    /// Tells the worker that it need not start, because a warm candidate takes over.
    has_warm_successor: Arc<AtomicBool>,
}

/// The gauges in which an election is counted.
#[derive(Clone, Copy, Default)]
struct Gauges {
    is_cold_standby: bool,
    is_warm_standby: bool,
    is_waiting: bool,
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
    /// The error is the reason that goes to the leader, through the store.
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
    /// Whether the election has stood by or led. Until then, it does not know whether it needs a warm-up.
    has_role: bool,
    /// The latest known term of another replica.
    leader_fence: Option<Fence>,
    state: State,
    waiting_term: Option<WaitingTerm>,
    /// The task that queries the other candidates, while the current term should go to one that is warm.
    queries: Option<AbortOnDrop>,
    /// Identifies the latest warm-up, so that a late result of a cancelled one can be ignored.
    run_id: u64,
    proposal: Option<Proposal>,
    /// Whether the last warm-up failed.
    has_failed: bool,
    retry_backoff: Backoff,
    /// How many warm-ups have timed out since the last success. Each doubles the timeout, so that a slow
    /// warm-up eventually succeeds.
    timeouts: u32,
    /// Held while this election keeps a new replica from being ready.
    unready_guard: Option<UnreadyGuard>,
    /// What the meters were last told.
    gauges: Gauges,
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
            has_role: false,
            leader_fence: None,
            state: State::Cold,
            waiting_term: None,
            queries: None,
            run_id: 0,
            proposal: None,
            has_failed: false,
            retry_backoff: backoff(MIN_RETRY_DELAY, MAX_RETRY_DELAY),
            timeouts: 0,
            unready_guard: None,
            gauges: Gauges::default(),
        }
    }

    pub(super) const fn is_warm(&self) -> bool {
        matches!(self.state, State::Warm(_))
    }

    /// Returns whether a warm-up of this election or its group has timed out, and none has succeeded since.
    pub(super) fn may_hang(&self) -> bool {
        self.pool.as_ref().is_some_and(WarmUpPool::may_hang)
    }

    fn set_may_hang(&self, may_hang: bool) {
        if let Some(pool) = &self.pool {
            pool.set_may_hang(may_hang);
        }
    }

    /// Records that this replica can work, which a new one must show before it is ready.
    pub(super) fn give_proof(&self) {
        if let Some(pool) = &self.pool {
            pool.on_proof();
        }
    }

    /// Returns whether this replica has a result, or runs a warm-up that is worth finishing.
    ///
    /// One that serves only a handoff counts only while that leader may ask again. A leaver starts them on
    /// several members, and they would slow down the warm-up that its successor needs.
    pub(super) fn has_or_loads_copy(&self) -> bool {
        match &self.state {
            State::Warm(_) => true,
            State::Running(run) => run.is_for_standby || run.leader_fence == self.leader_fence,
            State::Cold | State::Queued { .. } => false,
        }
    }

    /// Records that another replica leads under this fencing token.
    pub(super) fn on_leader(&mut self, fence: Fence) {
        self.leader_fence = self.leader_fence.max(Some(fence));
        if let State::Running(run) = &mut self.state {
            run.leader_fence.get_or_insert(fence);
        }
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
            WarmerMsg::WorkerWaits => self.on_worker_waits(),
            WarmerMsg::KeepUnready(guard) => self.unready_guard = Some(guard),
            // The warm-up was cancelled or has moved on since the message was sent.
            WarmerMsg::Permit(_) | WarmerMsg::Ended { .. } => {}
        }
        None
    }

    /// Queues the warm-up of a standby, or cancels a queued one that is no longer needed. Also updates the
    /// gauges and the replica's readiness. Call it after each event of the election.
    pub(super) fn reconcile(&mut self, is_standing_by: bool) {
        self.is_standing_by = is_standing_by;
        self.has_role |= is_standing_by;
        let Some(pool) = &self.pool else { return };
        let should_warm_up = is_standing_by && self.mode == StandbyMode::Warm;
        match &mut self.state {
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
            State::Running(run) if should_warm_up => run.is_for_standby = true,
            _ => {}
        }

        // The repetitions of a failed warm-up do not count, or one corrupt snapshot would stop a deploy. The
        // pool keeps a replica unready if all of them fail.
        // The warm-up for which a worker waits may not have begun yet.
        let is_under_way = matches!(self.state, State::Queued { .. } | State::Running(_));
        let is_loading = (is_under_way || self.waiting_term.is_some()) && !self.has_failed;
        let may_load_soon = self.mode == StandbyMode::Warm && !self.has_role;
        self.unready_guard = if is_loading || may_load_soon { pool.keep_unready() } else { None };

        let is_standby = is_standing_by && self.mode != StandbyMode::Off;
        self.update_gauges(Gauges {
            is_cold_standby: is_standby && !self.is_warm(),
            is_warm_standby: is_standby && self.is_warm(),
            is_waiting: self.waiting_term.is_some(),
        });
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
        } else if !self.has_failed {
            // The warm-up continues and serves the next proposal. Report it as cancelled, because merely
            // dropping the proposal could report it as overdue.
            self.end_proposal(WarmUpProgress::Cancelled);
        }
        self.proposal = None;
    }

    /// Moves the result of the warm-up to the term that begins now. The result is used only once, because the
    /// worker may change it.
    ///
    /// With `keep_warm`, a worker without a result waits for one, unless the last warm-up has timed out. So
    /// does that of the lease's first term, but only for a warm-up that already runs. Any open proposal ends.
    pub(super) fn on_term_begun(&mut self, is_first_term: bool) -> Warmth {
        self.has_role = true;
        let is_running = matches!(self.state, State::Running(_));
        let should_wait = self.pool.is_some() && self.timeouts == 0 && (is_running || !is_first_term);
        let warmth = match std::mem::replace(&mut self.state, State::Cold) {
            State::Warm(output) => Warmth::Warm(output),
            state => {
                self.state = state;
                if should_wait { Warmth::Pending(self.add_waiting_term()) } else { Warmth::Cold }
            }
        };
        if matches!(warmth, Warmth::Cold) {
            self.discard();
            if self.timeouts > 0 {
                self.start_queries();
            }
        }
        self.stand_down();
        warmth
    }

    /// Redirects the result of the next warm-up that ends to the new term.
    fn add_waiting_term(&mut self) -> PendingWarmUp {
        let (output_tx, output_rx) = oneshot::channel();
        let has_warm_successor = Arc::<AtomicBool>::default();
        self.waiting_term = Some(WaitingTerm { output_tx, has_warm_successor: has_warm_successor.clone() });
        let mailbox = self.mailbox.clone();
        let on_wait = Callback::new(move |()| mailbox.call(WarmerMsg::WorkerWaits));
        PendingWarmUp { output_rx, on_wait, has_warm_successor }
    }

    /// Starts the queries, and a warm-up unless one runs. That is not done when the term begins, because a
    /// group must first store that the shard may crash this process.
    fn on_worker_waits(&mut self) {
        if self.waiting_term.is_none() {
            return;
        }
        self.start_queries();
        if !matches!(self.state, State::Running(_)) {
            self.start(self.ctx.traces.standby_warm_up(&self.name, &self.ctx.replica), None);
        }
    }

    fn start_queries(&mut self) {
        let queries = warmth_query::repeat(self.ctx.clone(), self.name.clone());
        self.queries = Some(spawn_on(&self.ctx.internal_runtime, queries).into());
    }

    /// Records that another candidate is warm. Returns whether it should take over, because this replica's
    /// worker still waits, or has started cold after a timeout.
    pub(super) fn on_warm_candidate(&self) -> bool {
        let Some(term) = &self.waiting_term else { return self.queries.is_some() };
        term.has_warm_successor.store(true, Relaxed);
        true
    }

    /// Detaches a running warm-up from the ending term, so that its result is kept for the next one.
    pub(super) fn on_term_ending(&mut self) {
        self.waiting_term = None;
        self.queries = None;
    }

    /// Returns the timeout of the current or next warm-up. Without `keep_warm`, none is needed, because the
    /// end of the handoff cancels the warm-up.
    fn time_limit(&self) -> Duration {
        let Some(pool) = &self.pool else { return Duration::MAX };
        leasehold_core::backoff::doubled(pool.time_limit, self.timeouts, Duration::MAX)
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
        if let Some(pool) = &self.pool {
            pool.on_warm_up_begun();
        }
        self.run_id += 1;
        let run_id = self.run_id;
        let mailbox = self.mailbox.clone();
        let warm_up = self.warm_up.clone().run();
        let limit = self.time_limit();
        let work = async move {
            let result = match timeout(limit, warm_up).await {
                Ok(result) => result.map_err(WarmUpError::Failed),
                Err(_) => Err(WarmUpError::TimedOut(limit)),
            };
            mailbox.call(WarmerMsg::Ended { run_id, result: Box::new(result) });
        };

        let started_at = Instant::now();
        let task = spawn_on(&self.ctx.worker_runtime, work.instrument(span.clone()));
        let run = Run {
            started_at,
            span,
            _task: task.into(),
            leader_fence: self.leader_fence,
            is_for_standby: permit.is_some(),
            _permit: permit,
        };
        self.state = State::Running(Box::new(run));
    }

    /// Finishes the running warm-up, if there is one. Returns its outcome if a leader is waiting for it.
    fn on_ended(&mut self, result: Result<WarmUpOutput, WarmUpError>) -> Option<ProposalOutcome> {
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
            Err(error) => {
                let why = error.to_string();
                let reason = match error {
                    WarmUpError::Failed(error) => {
                        let stored = self.ctx.stored_errors.text(&error, &self.ctx.traces.of(&run.span));
                        format!("its warm-up has failed: {stored}")
                    }
                    WarmUpError::TimedOut(_) => why.clone(),
                };
                self.on_failure(*run, &why);
                let handoff = self.end_proposal(WarmUpProgress::failed(&why))?;
                Some(ProposalOutcome { handoff, result: Err(reason.into()) })
            }
        }
    }

    /// Resets the backoff and the timeout. Passes `output` to the term that waits for it, or else keeps it.
    fn on_success(&mut self, run: Run, output: WarmUpOutput) {
        run.span.end("warm", None);
        self.retry_backoff.reset();
        self.timeouts = 0;
        self.queries = None;
        self.set_may_hang(false);
        self.give_proof();
        let unused_output = match self.waiting_term.take() {
            Some(term) => term.output_tx.send(output).err(),
            None => Some(output),
        };
        self.state = unused_output.map_or(State::Cold, State::Warm);
    }

    /// Records the failure, and doubles the timeout if the warm-up has reached it. A worker that waits
    /// starts cold. After a timeout, its term's queries go on.
    fn on_failure(&mut self, run: Run, why: &str) {
        run.span.end("unfit", Some(&Failure::new("unfit", why)));
        if let Some(pool) = &self.pool {
            pool.on_warm_up_failed(&self.name);
        }
        self.waiting_term = None;
        if run.started_at.elapsed() >= self.time_limit() {
            self.timeouts += 1;
            self.set_may_hang(true);
        } else {
            self.queries = None;
        }
        self.log_failure(&masked(why));
    }

    /// Logs the error of a warm-up, which the leader does not learn. A group logs those of its handoffs.
    fn log_failure(&self, error: &str) {
        let incidents = self.ctx.store.incidents();
        match &self.proposal {
            None => log_or_count!(
                warn, target: "leasehold::election", incidents, &self.name, cause: error,
                "the warm-up of a standby has failed; until one succeeds, this replica starts cold", error
            ),
            Some(Proposal { observation: None, .. }) => log_or_count!(
                warn, target: "leasehold::election", incidents, &self.name, cause: error,
                "the warm-up for a handoff has failed, so this replica declines", error
            ),
            Some(_) => {}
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

    fn update_gauges(&mut self, new: Gauges) {
        let old = std::mem::replace(&mut self.gauges, new);
        let lease = &self.name;
        let record = |was: bool, is: bool, measurement: fn(&LeaseName, i64) -> Measurement<'_>| {
            if was != is {
                self.ctx.meters.record(&measurement(lease, if is { 1 } else { -1 }));
            }
        };
        record(old.is_cold_standby, new.is_cold_standby, |lease, change| Measurement::ColdStandbys {
            lease,
            change,
        });
        record(old.is_warm_standby, new.is_warm_standby, |lease, change| Measurement::WarmStandbys {
            lease,
            change,
        });
        record(old.is_waiting, new.is_waiting, |lease, change| Measurement::WaitingWorkers { lease, change });
    }
}

impl Drop for Warmer {
    fn drop(&mut self) {
        self.update_gauges(Gauges::default());
    }
}
