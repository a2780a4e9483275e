//! The steps of acquiring a lease that holds and elections have in common: driving a [`Campaign`], tracking
//! its attempts, and turning a grant into a claim.
//!
//! A *hold* uses a lease once, whereas an *election* campaigns again after each term. They differ in how they
//! wait for a lease that is held. `election/candidate.rs` leaves that to the campaign. The campaign of
//! `lease/request.rs` ends then, and the hold returns to its queue.
//!
//! An *attempt* is one try to acquire the lease, whose request may be repeated under the same id. A *claim*
//! is the store's record that this replica holds the lease.

mod campaign_trace;
mod obstacle_log;

use crate::{
    client::{
        admission::Lane,
        store_client::{AcquireCall, AcquireMode, Acquired, StoreClientMsg},
    },
    node::{
        context::Context,
        queue::{self, Join},
    },
    observe::event::Happening,
    support::{reply::Reply, seed},
    term::ClaimState,
};
use campaign_trace::CampaignTrace;
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Fence, GrantWriter, Granted, Held, LeaseName, Moment, Obstacle,
    Timing, TraceContext, Writer,
    internal::campaign::{Action, Campaign, Config, Event, Patience},
};
use obstacle_log::ObstacleLog;
use std::{num::NonZeroU16, sync::Arc, time::Duration};

/// Which lease an [`Acquisition`] tries to acquire, and how.
#[derive(Debug, Clone)]
pub(crate) struct AcquireOptions {
    pub(crate) name: LeaseName,
    pub(crate) timing: Timing,
    /// How long to keep trying.
    pub(crate) patience: Patience,
    /// Whether the store should end the lease as soon as this process dies.
    pub(crate) crash_witness: bool,
    /// How long the store keeps the lease after its use, if not for ever.
    pub(crate) forget_after: Option<Duration>,
    /// The limit of the semaphore whose place the lease is.
    pub(crate) limit: Option<NonZeroU16>,
    /// The caller's trace.
    pub(crate) trace: TraceContext,
    /// When the wait for the lease began.
    pub(crate) begun: Moment,
    /// Where a hold waits if the store is saturated. An election never does.
    pub(crate) lane: Lane,
    /// Whether a win is logged at level debug.
    pub(crate) is_quiet: bool,
}

/// A lease that was granted, ready for a holder.
pub(crate) struct Win {
    /// When the granted request was sent.
    pub(crate) sent: Moment,
    /// The remaining time that the store has reported.
    pub(crate) remaining: Duration,
    pub(crate) claim: ClaimState,
}

impl Win {
    /// Builds the local state of the claim, and emits the `Acquired` event. `acquired_in` is the trace of the
    /// granted request. It is recorded in `ctx.origins`, as is the end of the previous term.
    pub(crate) fn new(
        ctx: &Context,
        options: &AcquireOptions,
        sent: Moment,
        granted: Granted,
        acquired_in: TraceContext,
    ) -> Self {
        let Granted { claim, remaining, predecessor, inherited } = granted;
        ctx.origins.remember(&claim.name, claim.fence, &acquired_in);
        ctx.origins.remember_ended(&claim.name, &predecessor);
        let trusted_until = options.timing.trusted_until(sent, remaining);
        let now = ctx.now();
        let acquired = Happening::Acquired {
            predecessor: predecessor.clone(),
            waited: now.since(options.begun),
            trusted: trusted_until.since(now),
        };
        ctx.events.emit_for_claim(&claim, acquired, options.is_quiet);

        let grant =
            GrantWriter::with_listener(claim, trusted_until, ctx.clock.clone(), ctx.refusal_listener());
        let mut state = ClaimState::new(grant, now, ctx.resource_telemetry.clone());
        state.store = Some(Arc::downgrade(ctx.store.shared()));
        state.root = Some(ctx.root.clone());
        state.predecessor = predecessor;
        state.inherited = inherited;
        if !state.grant.is_shared() {
            state.max_note = ctx.store.capabilities().max_note;
        }
        state.acquired_in = acquired_in;
        Self { sent, remaining, claim: state }
    }

    /// Returns a copy of a grant of shared access, to which other holds of this node can attach.
    pub(crate) fn to_join(&self, timing: Timing) -> Join {
        let granted = Granted {
            claim: self.claim.grant.claim().clone(),
            remaining: self.remaining,
            predecessor: self.claim.predecessor.clone(),
            inherited: None,
        };
        Join { sent: self.sent, timing, granted }
    }
}

/// Connects a [`Campaign`], which is a pure state machine, to the store client.
pub(crate) struct Acquisition {
    pub(crate) ctx: Context,
    pub(crate) options: AcquireOptions,
    /// The id of the caller's entry in the store's list of waiters. Attempt ids share their prefix with it.
    pub(crate) id: AttemptId,
    pub(crate) campaign: Campaign,
    /// The latest attempt, until it is won, undone or forgotten.
    attempt: Option<AttemptId>,
    /// The trace of the last request that was answered.
    answer_trace: TraceContext,
    /// Chooses the traces of an election's requests. `None` for a hold.
    campaign_trace: Option<Box<CampaignTrace>>,
    obstacle_log: ObstacleLog,
}

impl Acquisition {
    /// Begins the campaign of an election. The caller carries out the returned actions, and those of each
    /// step.
    pub(crate) fn begin(ctx: Context, options: AcquireOptions, id: AttemptId) -> (Self, Vec<Action>) {
        let trace = CampaignTrace::new(&ctx, &options.name, options.timing.ttl(), options.trace.clone());
        let (campaign, actions) = Campaign::begin(campaign_config(&ctx, &options, id));
        (Self::new(ctx, options, id, campaign, Some(Box::new(trace))), actions)
    }

    /// Begins the campaign for one request of a hold, which stays in the trace of its caller. `released_term`
    /// is the term whose release is sent with it.
    pub(crate) fn begin_request(
        ctx: Context,
        options: AcquireOptions,
        id: AttemptId,
        released_term: Option<Fence>,
    ) -> (Self, Vec<Action>) {
        let (campaign, actions) = Campaign::begin_request(campaign_config(&ctx, &options, id), released_term);
        (Self::new(ctx, options, id, campaign, None), actions)
    }

    fn new(
        ctx: Context,
        options: AcquireOptions,
        id: AttemptId,
        campaign: Campaign,
        campaign_trace: Option<Box<CampaignTrace>>,
    ) -> Self {
        Self {
            ctx,
            options,
            id,
            campaign,
            attempt: None,
            answer_trace: TraceContext::NONE,
            campaign_trace,
            obstacle_log: ObstacleLog::default(),
        }
    }

    /// Passes an event to the campaign, and shares the highest fencing token that it has seen with the node.
    pub(crate) fn step(&mut self, event: Event) -> Vec<Action> {
        let now = self.ctx.now();
        if let Some(trace) = &mut self.campaign_trace {
            trace.on_event(now, &event);
        }
        let actions = self.campaign.step(now, event);
        self.ctx.floors.on_request(&self.options.name, self.campaign.floor(), self.options.forget_after);
        actions
    }

    /// Passes the store's answer to the campaign, and keeps its trace for [`Self::win`].
    pub(crate) fn on_answer(&mut self, Acquired { sent, answer, trace }: Acquired) -> Vec<Action> {
        self.answer_trace = trace;
        // A hold has a campaign for each request, and so logs this itself.
        if let Acquire::Held(held) = &answer
            && self.campaign_trace.is_some()
            && !matches!(self.campaign.obstacle(), Some(Obstacle::Held(last)) if last.by == held.by)
        {
            warn_of_other_form(&self.options.name, held);
        }
        self.step(Event::Answered { sent, answer })
    }

    /// Builds the message that carries out [`Action::Acquire`]. The request of a hold counts against the
    /// node's admission limit from now on.
    ///
    /// Unless `is_fresh`, the previous attempt id is reused, so that the store recognizes the repetition. The
    /// fencing token of a grant will exceed `floor`. An election ignores `mode`.
    pub(crate) fn request(
        &mut self,
        is_fresh: bool,
        floor: Option<Fence>,
        mode: AcquireMode,
        done: Reply<Option<Acquired>>,
    ) -> StoreClientMsg {
        if is_fresh {
            self.attempt = None;
        }
        let is_repeat = self.attempt.is_some();
        let (mode, trace) = match &self.campaign_trace {
            Some(campaign_trace) => (campaign_trace.mode(), campaign_trace.parent(&self.options.trace)),
            None => (mode, self.options.trace.clone()),
        };
        let new_attempt = || {
            let attempt = queue::new_attempt(self.id);
            if matches!(mode, AcquireMode::Shared(_)) { attempt.into_shared() } else { attempt }
        };

        let request = AcquireRequest {
            name: self.options.name.clone(),
            replica: self.ctx.replica.clone(),
            attempt: *self.attempt.get_or_insert_with(new_attempt),
            ttl: self.options.timing.ttl(),
            floor: floor.max(self.ctx.floors.get(&self.options.name)),
            crash_witness: self.options.crash_witness,
            trace,
        };
        // An election's request takes no room from holds, and may be held back for long.
        let unsent = self.campaign_trace.is_none().then(|| self.ctx.store.admission().count_unsent());
        let AcquireOptions { forget_after, limit, timing, .. } = self.options;
        let call = AcquireCall { request, mode, within: timing.trust(), forget_after, limit };
        let has_failed = matches!(self.campaign.obstacle(), Some(Obstacle::Store(_) | Obstacle::Late { .. }));
        StoreClientMsg::Acquire { call, unsent, is_repeat, has_failed, done }
    }

    /// Cancels the latest attempt, for [`Action::Undo`]. The store client releases the lease in the
    /// background if it was granted.
    pub(crate) fn undo(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            let name = self.options.name.clone();
            let _ = self.ctx.store_client.cast(StoreClientMsg::Undo {
                name,
                attempt,
                ttl: self.options.timing.ttl(),
                caller: (self.options.lane, self.ctx.now().since(self.options.begun)),
            });
        }
    }

    /// Forgets the latest attempt, which is known to have left nothing in the store.
    pub(crate) const fn forget_attempt(&mut self) {
        self.attempt = None;
    }

    /// Turns a grant into a [`Win`] and emits the `Acquired` event, for [`Action::Won`]. An election also
    /// records the takeover. From now on, the holder is responsible for releasing the lease.
    pub(crate) fn win(&mut self, sent: Moment, granted: Granted) -> Win {
        self.attempt = None;
        let ctx = &self.ctx;
        if let Some(trace) = &self.campaign_trace {
            trace.on_won(ctx, &granted, self.options.timing.ttl(), &self.answer_trace);
        }
        Win::new(ctx, &self.options, sent, granted, std::mem::take(&mut self.answer_trace))
    }

    /// Logs store problems that block the campaign, and reports them to the metrics. Does nothing for
    /// [`Patience::Try`], whose caller receives the error instead.
    pub(crate) fn log_obstacle(&mut self) {
        if self.options.patience != Patience::Try {
            self.obstacle_log.check(&self.ctx, &self.options.name, self.campaign.obstacle());
        }
    }

    /// Reports the error that ended the campaign to the metrics. Unlike other obstacles, it is not cleared on
    /// drop.
    pub(crate) fn report_lasting_obstacle(&mut self, obstacle: &Obstacle) {
        self.obstacle_log.end(&self.ctx, &self.options.name);
        obstacle_log::report(&self.ctx, &self.options.name, Some(obstacle));
    }
}

/// Logs a warning if a waiter for `lease` is kept out by a semaphore or a lock of its name. Returns whether it is.
pub(crate) fn warn_of_other_form(lease: &LeaseName, held: &Held) -> bool {
    let Some(form) = held.by.other_form() else { return false };
    tracing::warn!(
        target: "leasehold::acquisition",
        %lease,
        "waiting until the {form} of this name has no holder; if both are to work, rename one of them"
    );
    true
}

fn campaign_config(ctx: &Context, options: &AcquireOptions, id: AttemptId) -> Config {
    Config {
        me: ctx.replica.clone(),
        timing: options.timing,
        patience: options.patience,
        stride: ctx.stride(),
        floor: ctx.floors.get(&options.name),
        seed: seed::of(id),
    }
}

/// Clears the logged obstacle from the metrics. Also undoes an attempt with an unknown outcome, so that no
/// claim is left behind however the campaign ends.
impl Drop for Acquisition {
    fn drop(&mut self) {
        self.obstacle_log.end(&self.ctx, &self.options.name);
        if self.campaign.is_unsettled() {
            self.undo();
        }
    }
}
