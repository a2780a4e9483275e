//! The election actor, which campaigns for a lease again after each term until it is stopped.
//!
//! ```text
//! Campaigning ── won ──► Leading ── term over ──► Resting ── rested ──► Campaigning
//! ```
//!
//! This file has the actor and that cycle. `candidate` runs one campaign, `handoffs` decides when a leader
//! hands over, `succession` is the receiving side of a handoff, and `lifecycle` decides when the election
//! ends. `former_shards` delays the first campaign while a group of the same name works.
//!
//! Each term is run by a child actor, the *holder*, which starts the worker and releases the lease. The
//! *roster* is the store's list of the candidates for a lease. A replica is *warm* if it has the result of
//! the user's warm-up, and *unfit* if it fails a health check. It is *invited* when a leader has
//! released the lease with a reservation for it. The *warmer* runs the warm-up and keeps its result. A
//! *shard* is one of a *group* of elections that the replicas spread among themselves.

mod builder;
mod candidate;
mod elector;
mod flapping;
mod former_shards;
mod handle;
mod handoffs;
mod leader;
mod lifecycle;
mod pacer;
mod succession;
mod warm_up;
mod warm_up_pool;
mod warmer;
mod warmth_query;

pub use builder::{ElectError, ElectionBuilder};
pub use elector::{LeaderElector, LeaderGuard};
pub use handle::{Election, Position};
pub use leader::Leader;
pub(crate) use lifecycle::Involvement;
pub(crate) use pacer::Pacer;
pub(crate) use warm_up::{WarmUp, WarmUpObserver};
pub(crate) use warm_up_pool::{FailedWarmUps, FirstWarmUps, UnreadyGuard, WarmUpPool};
pub(crate) use warmer::{StandbyMode, WarmerMsg};

use crate::{
    client::{messenger::MessengerMsg, watcher::LeaseWatch},
    handoff::Requester,
    health::{FurtherSuccessors, Health},
    locks::{
        acquisition::{AcquireOptions, Win},
        departure::{Departure, Successors},
        holding::holder::{HolderArgs, HolderMsg, LeaseHolder, Settings, TermEvent, TermReport},
    },
    node::context::Context,
    observe::{
        event::{Happening, WorkerOutcome},
        measurement::Measurement,
        standing::StandingFeed,
    },
    support::{alarm::Alarm, reply::Callback, seed, supervision::ended_child},
    term::{
        ClaimState, ElectedWorker, Leadership, Term, WorkState,
        stopped::{Stopped, WorstOutcome},
        worker::WorkerFactory,
    },
};
use candidate::{CampaignMsg, Candidate, Condition};
use flapping::{Changes, Flapping};
use handoffs::PreferenceCheck;
use leasehold_core::{
    Candidacy, Defeat, EndReason, Fence, LeaseRecord, Message, Moment, Predecessor, ReplicaId,
    backoff::Backoff,
    handoff::{Ending, Preference},
    internal::{
        handoff::{Ask, successor::Readiness},
        link::backoff,
        sync::{AbortOnDrop, spawn_on},
    },
};
use lifecycle::{Lifecycle, Next};
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{sync::Arc, time::Duration};
use succession::{Succession, SuccessionMsg};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// The messages of an [`ElectionActor`].
// Large variants are boxed, because every message of an actor is as large as the largest variant.
#[derive(Debug)]
pub(crate) enum ElectionMsg {
    /// Start campaigning as soon as no group of the same name works.
    Start,
    /// A group of the same name works, so the first campaign has to wait.
    GroupWorks,
    /// Start campaigning, unless the replica already campaigns or leads.
    Begin,
    /// An event for the current campaign, or a change of the lease that was observed while resting.
    Campaign(Box<CampaignMsg>),
    /// An event of the current term.
    Term(TermEvent),
    /// A holder has ended, and all messages that it sent before have been handled.
    HolderEnded(ActorId),
    /// A request from this process to hand the lease over.
    HandOff { ask: Box<Ask>, requester: Requester },
    /// A message about this lease from another replica.
    Message(Box<Message>),
    /// An event for the receiving side of a handoff.
    Succession(SuccessionMsg),
    /// Check whether another candidate is preferred.
    ReadRoster,
    /// The candidates in order of rank; `None` if they could not be read.
    Roster(Option<Vec<Candidacy>>),
    /// A handoff should stop waiting for this candidate.
    CandidateGone { candidate: ReplicaId, why: Arc<str> },
    /// End the current term, and campaign again.
    StepDown(Box<Departure>),
    /// End the current term, and then the election.
    Leave(Box<Departure>),
    /// End the election now if this replica's [`Involvement`] is below the threshold `unless`. The actor
    /// makes the comparison, because only it knows whether a leader is waiting for this replica.
    Withdraw { unless: Involvement, why: &'static str },
    /// A deadline of the lifecycle may have passed.
    Wake,
}

impl From<CampaignMsg> for ElectionMsg {
    fn from(msg: CampaignMsg) -> Self {
        Self::Campaign(Box::new(msg))
    }
}

impl From<WarmerMsg> for ElectionMsg {
    fn from(msg: WarmerMsg) -> Self {
        Self::Succession(SuccessionMsg::Warmer(msg))
    }
}

#[cfg(feature = "cluster")]
impl ractor::Message for ElectionMsg {}

/// The group to which the election of a shard belongs.
#[derive(Debug, Clone)]
pub(crate) struct ShardGroup {
    supervisor: ActorCell,
    /// Limits the concurrent acquire requests of all the group's elections.
    pacer: Pacer,
    further_successors: FurtherSuccessors,
}

/// The settings of an election, and the channels through which it reports to its [`Election`] handle.
pub(crate) struct ElectionArgs {
    pub(crate) ctx: Context,
    pub(crate) options: AcquireOptions,
    pub(crate) priority: i32,
    /// Set only for the election of a shard.
    pub(crate) group: Option<ShardGroup>,
    pub(crate) settings: Settings,
    pub(crate) factory: Arc<dyn WorkerFactory>,
    pub(crate) standings: StandingFeed,
    pub(crate) position: watch::Sender<Position>,
    pub(crate) leader: watch::Sender<Option<Leader>>,
    pub(crate) warm_up: Option<WarmUp>,
    /// Set only if `keep_warm` is on.
    pub(crate) warm_up_pool: Option<WarmUpPool>,
    pub(crate) preference: Option<Preference>,
    pub(crate) health: Health,
    /// How the latest term ended, which the handle returns as the result of a stop.
    pub(crate) last_end: WorstOutcome,
}

impl ElectionArgs {
    const fn is_shard(&self) -> bool {
        self.group.is_some()
    }
}

/// The actor behind an [`Election`]. It supervises the holder of each term.
pub(crate) struct ElectionActor;

/// The state of an [`ElectionActor`], which lasts across campaigns and terms.
pub(crate) struct ElectionState {
    args: ElectionArgs,
    phase: Phase,
    succession: Box<Succession>,
    /// Looks for a candidate of higher priority while this replica leads.
    preference_check: Option<PreferenceCheck>,
    /// Hands the lease over if this replica becomes unfit while it leads.
    health_check: Option<JoinSet<()>>,
    /// Withdraws this replica once no other candidate remains. Runs while it is leaving but ready to take
    /// over.
    roster_check: Option<AbortOnDrop>,
    /// Updates the peers whose reachability a service checks. For a shard, the group does this.
    _ring_updates: Option<JoinSet<()>>,
    /// The recent changes of leader, for the detection of flapping.
    leader_changes: Changes,
    /// Watches the lease while this replica rests.
    lease_watch: Option<LeaseWatch>,
    /// Requests from other processes to follow the progress of handoffs, queued until this replica leads.
    early_follow_requests: Vec<Message>,
    /// The leader that waits for its warm-up, and wants to know when this replica is warm.
    /// The time is that of its last query.
    querying_leader: Option<(ReplicaId, Moment)>,
    /// Identifies this election's subscription to messages from other replicas.
    subscription_id: u64,
    lifecycle: Lifecycle,
    lifecycle_alarm: Alarm<Instant>,
    /// Whether this replica was asked to step down and let others lead.
    has_stepped_down: bool,
    has_led: bool,
    /// The pause between terms. It grows while terms end quickly, so that a worker that fails on every
    /// replica does not cause a hot loop.
    rest_backoff: Backoff,
    rest_alarm: Alarm,
}

/// Where the election is in its cycle. [`Position`] is the public, more detailed view.
enum Phase {
    Campaigning(Box<Candidate>),
    Leading(ActorRef<HolderMsg>),
    /// The election looks for a group of the same name, or waits for it to stop.
    Starting {
        is_waiting: bool,
        _task: AbortOnDrop,
    },
    /// The election has not begun yet, pauses between two terms, or is stopping.
    Resting,
}

/// The reason that a leaving candidate gives when it declines a handoff.
const SHUTTING_DOWN: &str = "this replica is shutting down";
/// The first pause after a worker that ended quickly.
const MIN_REST: Duration = Duration::from_secs(1);
/// The longest pause after workers that ended quickly.
const MAX_REST: Duration = Duration::from_secs(60);
/// The longest pause after a shard's worker has failed. It is shorter, because the shard can stay vacant this
/// long after the cause is gone.
const MAX_SHARD_REST: Duration = Duration::from_secs(20);
/// A term that lasts longer than this, and longer than a ttl, resets the pause between terms.
const MIN_STABLE_TERM: Duration = Duration::from_secs(10);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for ElectionActor {
    type Msg = ElectionMsg;
    type State = ElectionState;
    type Arguments = ElectionArgs;

    async fn pre_start(
        &self,
        me: ActorRef<ElectionMsg>,
        args: ElectionArgs,
    ) -> Result<ElectionState, ActorProcessingErr> {
        // The backoff has jitter, so that replicas do not campaign in lockstep.
        let rest_backoff = backoff(MIN_REST, MAX_REST);
        let rest_alarm = message_alarm(&me, || ElectionMsg::Begin);
        let lifecycle_alarm = message_alarm(&me, || ElectionMsg::Wake);
        let succession = Box::new(Succession::new(&args, me));
        Ok(ElectionState {
            _ring_updates: handoffs::spawn_ring_updates(&args),
            args,
            phase: Phase::Resting,
            succession,
            preference_check: None,
            health_check: None,
            roster_check: None,
            leader_changes: Changes::default(),
            lease_watch: None,
            early_follow_requests: Vec::new(),
            querying_leader: None,
            subscription_id: seed::fresh(),
            lifecycle: Lifecycle::Running,
            lifecycle_alarm,
            has_stepped_down: false,
            has_led: false,
            rest_backoff,
            rest_alarm,
        })
    }

    async fn post_start(
        &self,
        me: ActorRef<ElectionMsg>,
        election: &mut ElectionState,
    ) -> Result<(), ActorProcessingErr> {
        let name = election.args.options.name.clone();
        let id = election.subscription_id;
        let reader = Callback::new(move |message| drop(me.cast(ElectionMsg::Message(Box::new(message)))));
        let _ = election.args.ctx.messenger.cast(MessengerMsg::Subscribe { name, id, reader });
        Ok(())
    }

    async fn handle(
        &self,
        me: ActorRef<ElectionMsg>,
        msg: ElectionMsg,
        election: &mut ElectionState,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            ElectionMsg::Start => election.start(&me),
            ElectionMsg::GroupWorks => {
                if let Phase::Starting { is_waiting, .. } = &mut election.phase {
                    *is_waiting = true;
                }
            }
            ElectionMsg::Begin => {
                if matches!(election.phase, Phase::Resting | Phase::Starting { .. }) {
                    election.campaign(&me);
                }
            }
            ElectionMsg::Campaign(msg) => {
                // Accept an invitation first, so that the acquire request that follows belongs to the
                // handoff.
                let is_invited = election.observe(&msg);
                if is_invited {
                    election.accept_invitation(&me).await?;
                }
                election.on_campaign_msg(&me, *msg).await?;
            }
            ElectionMsg::Term(event) => election.on_term_event(&me, event),
            ElectionMsg::ReadRoster => election.read_roster(&me),
            ElectionMsg::Roster(roster) => election.on_roster(roster),
            ElectionMsg::Message(message) => {
                let is_invited = election.on_message(*message);
                if is_invited {
                    election.accept_invitation(&me).await?;
                }
            }
            ElectionMsg::Succession(msg) => {
                let is_invited = election.succession.on(msg);
                if is_invited {
                    election.accept_invitation(&me).await?;
                }
            }
            ElectionMsg::HandOff { ask, requester } => election.on_local_request(*ask, requester),
            ElectionMsg::HolderEnded(holder_id) => election.on_holder_ended(&me, holder_id),
            ElectionMsg::CandidateGone { candidate, why } => {
                election.tell_holder(HolderMsg::CandidateGone { candidate, why });
            }
            ElectionMsg::StepDown(departure) => {
                election.has_stepped_down |= matches!(election.phase, Phase::Leading(_));
                election.tell_holder(HolderMsg::StepDown(departure));
            }
            ElectionMsg::Leave(departure) => {
                election.lifecycle.leave(departure);
                election.forward_departure();
                election.avoid_needless_takeover(&me);
            }
            ElectionMsg::Withdraw { unless, why } => {
                election.lifecycle.withdraw(election.involvement(), unless);
                election.advance_lifecycle(&me, why);
            }
            ElectionMsg::Wake => election.lifecycle_alarm.clear(),
        }

        election.advance_lifecycle(&me, SHUTTING_DOWN);
        election.sync_warm_state();
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<ElectionMsg>,
        event: SupervisionEvent,
        _: &mut ElectionState,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(holder) = ended_child(event) {
            // Supervision events overtake messages. Send the event through the mailbox, so that it is handled
            // after the holder's report.
            me.cast(ElectionMsg::HolderEnded(holder)).map_err(|error| error.map(drop))?;
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ElectionMsg>,
        election: &mut ElectionState,
    ) -> Result<(), ActorProcessingErr> {
        // Drops the candidate now, because ractor may keep the state alive for longer.
        election.phase = Phase::Resting;
        election.roster_check = None;
        if let Some(mut warmer) = election.succession.warmer.take() {
            warmer.discard();
        }
        election.publish_stopped();
        let lease = &election.args.options.name;
        let ctx = &election.args.ctx;
        ctx.meters.record(&Measurement::Left { lease, replica: &ctx.replica });
        Ok(())
    }
}

impl ElectionState {
    /// Returns how far this replica is on the way to leading, which decides whether it may stop now.
    fn involvement(&self) -> Involvement {
        match (&self.phase, self.succession.readiness()) {
            (Phase::Leading(_), _) => Involvement::Leading,
            (_, Some(Readiness::Ready)) => Involvement::Ready,
            (_, Some(Readiness::WarmingUp)) => Involvement::WarmingUp,
            (_, None) if self.succession.warmer.as_ref().is_some_and(|warmer| warmer.has_or_loads_copy()) => {
                Involvement::Warm
            }
            (_, None) => Involvement::None,
        }
    }

    /// Returns whether the result of a warm-up is available, or `None` if `keep_warm` is off.
    fn is_warm(&self) -> Option<bool> {
        self.args.warm_up_pool.as_ref()?;
        Some(self.succession.warmer.as_ref()?.is_warm())
    }

    /// Tells the candidate and a leader that has asked whether this replica is warm, and the warmer whether
    /// it is standing by.
    fn sync_warm_state(&mut self) {
        let Some(is_warm) = self.is_warm() else { return };
        // A replica that waits for a group must become ready, or a rolling deploy would never stop that group.
        let mut is_standing_by = matches!(self.phase, Phase::Starting { is_waiting: true, .. });
        if let Phase::Campaigning(candidate) = &mut self.phase {
            candidate.set_warm(is_warm);
            is_standing_by = candidate.is_standing_by();
        }
        if let Some(warmer) = &mut self.succession.warmer {
            warmer.reconcile(is_standing_by);
        }

        let can_take_over = is_warm && is_standing_by && !self.args.health.verdict().is_unfit();
        if can_take_over && let Some((leader, asked_at)) = self.querying_leader.take() {
            self.succession.waiting_leader = Some((leader.clone(), asked_at));
            warmth_query::send(&self.args.ctx, &self.args.options.name, leader, warmth_query::REPLY);
        }
    }

    /// Stops the actor or sets its alarm, as the lifecycle decides. On a stop, an open handoff proposal is
    /// declined with `why`.
    fn advance_lifecycle(&mut self, me: &ActorRef<ElectionMsg>, why: &str) {
        let now = Instant::now();
        match self.lifecycle.advance(self.involvement(), now) {
            Next::Continue => {}
            Next::WakeAt(at) => self.lifecycle_alarm.set_if_earlier(at, at - now),
            Next::Stop => {
                self.succession.on(SuccessionMsg::Unwilling(why.into()));
                self.phase = Phase::Resting;
                me.stop(None);
            }
        }
    }

    /// Withdraws a leaving replica from a handoff that it is ready for, unless the takeover is useful. A
    /// takeover costs an extra start and stop of the worker, which pays off only if it gives another replica
    /// time to warm up.
    fn avoid_needless_takeover(&mut self, me: &ActorRef<ElectionMsg>) {
        // Once the old leader has released the lease, it is too late to decline. If this replica acquired the
        // lease and released it unused, watchers would conclude that a leader had failed.
        if self.involvement() != Involvement::Ready || self.succession.is_acquiring {
            return;
        }
        if self.args.warm_up.is_none() {
            // No other replica needs time to warm up. Only the leader knows whether its release is under way.
            self.succession.ask_to_withdraw(SHUTTING_DOWN);
            return;
        }

        // Withdraw as soon as no other candidate is left to hand the lease on to. This check is not needed
        // for a shard, whose group names the successors, or in a handoff that an operator has requested,
        // whose old leader stays and can take the lease back.
        let successors = self.lifecycle.departure().map(|departure| &departure.successors);
        if matches!(successors, Some(Successors::Candidates)) && !self.succession.is_requested() {
            let until_last_candidate = self.succession.until_last_candidate();
            let me = me.clone();
            let check = spawn_on(&self.args.ctx.internal_runtime, async move {
                until_last_candidate.await;
                let _ = me.cast(ElectionMsg::Withdraw { unless: Involvement::Leading, why: SHUTTING_DOWN });
            });
            self.roster_check = Some(check.into());
        }
    }

    /// Passes a pending request to leave on to the holder, if this replica leads.
    fn forward_departure(&self) {
        if let Some(departure) = self.lifecycle.departure() {
            self.tell_holder(HolderMsg::Leave(Box::new(departure.clone())));
        }
    }

    /// Sends `msg` to the holder. The message is dropped if this replica does not lead.
    fn tell_holder(&self, msg: HolderMsg) {
        if let Phase::Leading(holder) = &self.phase {
            let _ = holder.cast(msg);
        }
    }

    /// Publishes `Position::Stopped`, unless that would overwrite a failure.
    fn publish_stopped(&self) {
        self.args.position.send_if_modified(|position| {
            let is_final = matches!(position, Position::Failed(_) | Position::Stopped);
            if !is_final {
                *position = Position::Stopped;
            }
            !is_final
        });
    }

    /// Sends `Begin` once no group of this election's name works.
    fn start(&mut self, me: &ActorRef<ElectionMsg>) {
        let ElectionArgs { ctx, options, .. } = &self.args;
        let store = ctx.store.clone();
        let name = options.name.clone();
        let me = me.clone();
        let task = spawn_on(&ctx.internal_runtime, async move {
            former_shards::wait_for_group(store, name, || drop(me.cast(ElectionMsg::GroupWorks))).await;
            let _ = me.cast(ElectionMsg::Begin);
        });
        self.phase = Phase::Starting { is_waiting: false, _task: task.into() };
    }

    /// Starts a new campaign, forgets how the last term ended, and publishes `Position::Campaigning`.
    fn campaign(&mut self, me: &ActorRef<ElectionMsg>) {
        // Only the first campaign belongs to the trace that started the election. Later ones may begin months
        // after it.
        let trace = std::mem::take(&mut self.args.options.trace);
        let options = AcquireOptions { trace, begun: self.args.ctx.now(), ..self.args.options.clone() };
        self.args.ctx.vitals.clear_obstacle(&options.name, &self.args.ctx.replica);
        self.args.ctx.events.emit(&options.name, None, Happening::Campaigning);
        let election = me.clone();
        let mailbox = Callback::new(move |msg: CampaignMsg| drop(election.cast(msg.into())));

        let ElectionArgs { ctx, priority, health, group, .. } = &self.args;
        let pacer = group.as_ref().map(|group| group.pacer.clone());
        let condition = Condition { health: health.clone(), is_warm: self.is_warm(), has_led: self.has_led };
        let candidate = Candidate::begin(ctx.clone(), mailbox, options, *priority, condition, pacer);
        self.phase = Phase::Campaigning(Box::new(candidate));

        // The candidate watches the lease from now on.
        self.lease_watch = None;
        self.args.last_end.reset();
        self.args.position.send_replace(Position::Campaigning);
    }

    /// If `msg` carries a lease record, publishes its leader, checks for flapping and passes it to the
    /// succession. Returns whether the lease is probably reserved for this replica.
    fn observe(&mut self, msg: &CampaignMsg) -> bool {
        let (CampaignMsg::Observed(record) | CampaignMsg::Inspected(Ok(record))) = msg else { return false };
        self.publish_leader_of(record);
        if let Some(claim) = record.claim() {
            self.record_leader_change(claim.fence, &record.predecessor);
            let is_our_claim = match &self.phase {
                Phase::Campaigning(candidate) => candidate.has_made(claim.attempt),
                Phase::Leading(_) => true,
                Phase::Starting { .. } | Phase::Resting => false,
            };
            if !is_our_claim {
                self.succession.on_superseded(claim.fence);
            }
        }
        self.succession.on_record(record.clone())
    }

    /// Passes `msg` to the candidate, if there is one, and begins a term or fails the election if that ends
    /// the campaign. First detaches the campaign from the trace of an abandoned takeover.
    async fn on_campaign_msg(
        &mut self,
        me: &ActorRef<ElectionMsg>,
        msg: CampaignMsg,
    ) -> Result<(), ActorProcessingErr> {
        let Phase::Campaigning(candidate) = &mut self.phase else { return Ok(()) };
        let is_trace_outdated = std::mem::take(&mut self.succession.is_trace_outdated);
        if is_trace_outdated {
            candidate.forget_trace();
        }
        match candidate.on(msg) {
            None => {}
            // Boxed, because an actor's task reserves memory for its largest future as long as it lives.
            Some(Ok(win)) => Box::pin(self.lead(me, win)).await?,
            Some(Err(defeat)) => self.fail(me, defeat),
        }
        Ok(())
    }

    /// Stops the election after an error that no retry can fix, and reports the error to the log, the node
    /// and the handle.
    fn fail(&self, me: &ActorRef<ElectionMsg>, defeat: Defeat) {
        let lease = &self.args.options.name;
        tracing::error!(
            target: "leasehold::election",
            %lease,
            cause = %defeat,
            "this replica has stopped campaigning for the lease, because a retry cannot succeed"
        );
        // The handle removes the entry from `failures` when it is dropped, so add none if it is already gone.
        if !self.args.position.is_closed() {
            let why = format!("the election for lease {lease} has failed: {defeat}");
            self.args.ctx.failures.send_modify(|failures| failures.push((me.get_id(), why)));
        }
        self.args.position.send_replace(Position::Failed(defeat));
        me.stop(None);
    }

    /// Requests the lease at once, because it is probably reserved for this replica.
    async fn accept_invitation(&mut self, me: &ActorRef<ElectionMsg>) -> Result<(), ActorProcessingErr> {
        // It is too late to withdraw, because the old leader has probably released the lease.
        self.roster_check = None;
        let trace = self.succession.takeover_trace();
        match &self.phase {
            Phase::Campaigning(_) => self.on_campaign_msg(me, CampaignMsg::Invited(trace)).await?,
            // A new campaign begins with a request.
            Phase::Starting { .. } | Phase::Resting => {
                self.args.options.trace = trace;
                self.campaign(me);
            }
            Phase::Leading(_) => {}
        }
        Ok(())
    }

    /// Begins the term for a lease that was just acquired. Starts the holder and the checks that can trigger
    /// a handoff, passes pending requests on to the holder, and publishes that this replica leads.
    async fn lead(&mut self, me: &ActorRef<ElectionMsg>, win: Win) -> Result<(), ActorProcessingErr> {
        let fence = win.claim.grant.fence();
        self.record_leader_change(fence, &win.claim.predecessor);

        self.args.health.on_term_begun(&self.args.options.name);
        let term = self.new_term(me, win.claim);
        let owner = me.clone();
        let args = HolderArgs {
            ctx: self.args.ctx.clone(),
            settings: self.args.settings.clone(),
            term: term.clone(),
            standings: self.args.standings.clone(),
            sent: win.sent,
            remaining: win.remaining,
            owner: Callback::new(move |event| drop(owner.cast(ElectionMsg::Term(event)))),
        };

        let holder = LeaseHolder {
            factory: self.args.factory.clone(),
            health: self.args.health.clone(),
            has_warm_up: self.args.warm_up.is_some(),
        };
        let (holder_ref, _) = Actor::spawn_linked(None, holder, args, me.get_cell()).await?;

        self.phase = Phase::Leading(holder_ref);
        self.has_led = true;
        self.roster_check = None;
        self.start_preference_checks(me);
        self.start_health_checks(me, term.claim);
        self.replay_follow_requests();
        self.forward_departure();

        // Assumed until the term's report arrives, because the holder may be killed before it can report.
        self.args.last_end.add(Stopped::Unconfirmed);
        self.publish_leader(Some(Leader { replica: self.args.ctx.replica.clone(), fence }), Some(fence));
        self.args.position.send_replace(Position::Leading(fence));
        Ok(())
    }

    /// Creates the term for `claim`, moves the result of the warm-up into it, and reports the acquisition to
    /// the succession.
    fn new_term(&mut self, me: &ActorRef<ElectionMsg>, claim: ClaimState) -> Term {
        let fence = claim.grant.fence();
        let warmth = self.succession.take_warmed(claim.predecessor == Predecessor::None);
        let takeover_trace = self.succession.on_acquired(&claim, &warmth);

        let election = me.clone();
        let on_started =
            Callback::new(move |()| drop(election.cast(ElectionMsg::Term(TermEvent::Started(fence)))));
        let health = self.args.health.clone();
        let add_dependency = Callback::new(move |check| health.add_dependency(check));
        let leadership = Leadership::new(
            add_dependency,
            self.args.health.monitors(),
            warmth,
            takeover_trace,
            on_started,
            handoffs::asked_by_worker(me),
        );

        let ctx = &self.args.ctx;
        let worker = ElectedWorker::new(ctx.root.get_id());
        let work = WorkState::elected(ctx.clock.clone(), ctx.worker_runtime.clone(), worker, leadership);
        Term::new(claim, Arc::new(work))
    }

    fn on_term_event(&mut self, me: &ActorRef<ElectionMsg>, event: TermEvent) {
        match event {
            TermEvent::Started(fence) => {
                self.succession.on_started(fence);
                self.apply_stay();
            }
            TermEvent::NotStarted(why) => self.succession.on_not_started(why),
            TermEvent::Ending(fence) => self.on_term_ending(fence),
            TermEvent::Ended(report) => self.on_term_ended(me, Some(report)),
        }
    }

    /// Ends the current term if its holder has ended without a report, which means that it was killed or
    /// panicked. Its worker was then killed but not joined, so the lease is left to expire.
    fn on_holder_ended(&mut self, me: &ActorRef<ElectionMsg>, holder_id: ActorId) {
        if matches!(&self.phase, Phase::Leading(holder) if holder.get_id() == holder_id) {
            self.on_term_ended(me, None);
        }
    }

    /// Publishes that this replica no longer leads, without waiting for its worker to end.
    fn on_term_ending(&mut self, fence: Fence) {
        self.succession.on_term_ending();
        self.publish_leader(None, Some(fence));
        let ending = Position::Ending(fence);
        if matches!(self.phase, Phase::Leading(_)) && *self.args.position.borrow() != ending {
            self.args.position.send_replace(ending);
        }
    }

    /// Stops the term's checks and records how it ended. Unless the election is leaving, then publishes
    /// `Position::Resting` and schedules the next campaign. `report` is `None` if the holder was killed or
    /// panicked.
    fn on_term_ended(&mut self, me: &ActorRef<ElectionMsg>, report: Option<Box<TermReport>>) {
        if !matches!(self.phase, Phase::Leading(_)) {
            return;
        }
        self.phase = Phase::Resting;
        self.preference_check = None;
        self.health_check = None;
        self.args.health.on_term_ended(&self.args.options.name);
        self.succession.on_term_ending();
        // This has no effect if the worker did start.
        self.succession.on_not_started("its term ended first".into());
        self.args.last_end.reset();
        self.args.last_end.add(report.as_deref().map_or(Stopped::Unconfirmed, TermReport::stopped));

        self.lifecycle.on_term_ended();
        if matches!(self.lifecycle, Lifecycle::Stopped) {
            return;
        }

        let report = report.as_deref();
        let outcome = report.map(|report| report.worker.clone());
        self.args.position.send_replace(Position::Resting { last: outcome });
        let rest = self.next_rest(report);
        // Keep the published leader up to date during a long rest. After a short one, the next campaign
        // learns of the leader soon enough.
        if rest > MIN_REST {
            let me = me.clone();
            let observe = move |record| drop(me.cast(CampaignMsg::Observed(record).into()));
            self.lease_watch =
                Some(LeaseWatch::begin(&self.args.ctx.watcher, &self.args.options.name, observe));
        }
        self.args.ctx.set_alarm(&mut self.rest_alarm, self.args.ctx.now().after(rest));
    }

    /// Returns how long to rest after a term before the next campaign. Clears `has_stepped_down`, and updates
    /// the backoff.
    fn next_rest(&mut self, report: Option<&TermReport>) -> Duration {
        let ttl = self.args.settings.timing.ttl();
        // The range of the jitter is capped, so that a long ttl does not delay the next campaign.
        let max_jitter = (ttl / 10).min(MIN_REST);
        let has_stepped_down = std::mem::take(&mut self.has_stepped_down);

        // Without a report, the worker was not joined, so wait for the lease to expire.
        let Some(report) = report else { return ttl };
        if report.lasted > ttl.max(MIN_STABLE_TERM) {
            self.rest_backoff.reset();
        }

        if matches!(report.handoff_ending, Some(Ending::Done { .. })) {
            // The successor leads. Campaign again at once, because the lease may be handed back.
            return Duration::ZERO;
        }
        if has_stepped_down {
            // Give the other replicas time to take the lease.
            return ttl;
        }
        let has_handoff_failed = report.handoff_ending.is_some();
        let was_lease_lost = !report.cause.is_voluntary();
        if has_handoff_failed || was_lease_lost {
            // There may be no other candidate, so campaign again without a backoff. The worker's outcome is
            // ignored, because a worker may fail only because it has noticed the loss.
            return self.rest_backoff.jitter(max_jitter);
        }

        match &report.worker {
            WorkerOutcome::Failed(_) | WorkerOutcome::NotStarted(_) if self.args.is_shard() => {
                self.rest_backoff.next_delay().min(MAX_SHARD_REST)
            }
            // The worker ended by itself: it had nothing to do, or failed. The growing pause prevents a hot
            // loop.
            WorkerOutcome::Finished | WorkerOutcome::Failed(_) | WorkerOutcome::NotStarted(_) => {
                self.rest_backoff.next_delay()
            }
            WorkerOutcome::Killed => self.rest_backoff.jitter(max_jitter),
        }
    }

    /// Records that a term has begun on any replica, and emits an event if leadership is flapping.
    fn record_leader_change(&mut self, fence: Fence, predecessor: &Predecessor) {
        let previous_end = flapping::end_of(predecessor);
        // Handoffs of shards do not count, because a rolling restart moves each shard several times.
        let is_planned = self.args.is_shard() && previous_end == EndReason::HandedOff;
        if is_planned {
            return;
        }
        let flapping = self.leader_changes.record(self.args.ctx.now(), fence, previous_end);
        if let Some(Flapping { changes, within, cause }) = flapping {
            let event = Happening::Flapping { changes, within, cause };
            self.args.ctx.events.emit(&self.args.options.name, Some(fence), event);
        }
    }

    /// Publishes the leader that `record` names, unless the record is outdated.
    fn publish_leader_of(&self, record: &LeaseRecord) {
        let leader = Leader::from_record(record);
        let latest_fence = leader.as_ref().map(|leader| leader.fence).or(record.counter);
        self.publish_leader(leader, latest_fence);
    }

    /// Publishes `leader`, unless the observation is outdated. It is outdated if `as_of`, the latest fencing
    /// token at the time of the observation, is below the token of the leader that is already published.
    fn publish_leader(&self, leader: Option<Leader>, as_of: Option<Fence>) {
        self.args.leader.send_if_modified(|current_leader| {
            let is_older =
                current_leader.as_ref().is_some_and(|current_leader| as_of < Some(current_leader.fence));
            let has_changed = !is_older && *current_leader != leader;
            if has_changed {
                *current_leader = leader;
            }
            has_changed
        });
    }
}

impl Drop for ElectionState {
    fn drop(&mut self) {
        let name = self.args.options.name.clone();
        let id = self.subscription_id;
        let _ = self.args.ctx.messenger.cast(MessengerMsg::Unsubscribe { name, id });
        // Also runs if the actor was killed, so that `position` never stays at `Leading`.
        self.publish_stopped();
    }
}

/// Creates an alarm that sends `msg()` to the election when it fires.
fn message_alarm<T: Copy + Ord>(election: &ActorRef<ElectionMsg>, msg: fn() -> ElectionMsg) -> Alarm<T> {
    let election = election.clone();
    Alarm::with_callback(move || drop(election.cast(msg())))
}
