//! One campaign: runs the state machine [`Campaign`].

mod obstacle_log;

pub(super) use obstacle_log::log_giving_up;

use super::{Health, Pacer};
use crate::{
    client::{
        messenger::{AfterAnnounce, MessengerMsg, Rank},
        store_client::{AcquireMode, Acquired, READ_WITHIN, StoreClientMsg},
        watcher::Following,
    },
    context::Context,
    health::{NEW_FOR, Witnesses},
    observe::event::Happening,
    queue,
    support::{alarm::Alarm, reply::Callback, seed},
    term::Scope,
};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Candidacy, Fence, GrantWriter, Granted, LeaseName, LeaseRecord,
    Moment, StoreError, Timing, TraceContext,
    campaign::{Action, Campaign, Config, Defeat, Event, Obstacle, Patience},
};
use obstacle_log::ObstacleLog;
use std::{sync::Arc, time::Duration};

#[derive(Debug)]
pub(crate) enum CampaignMsg {
    Wake,
    Answered(Acquired),
    /// The answer to [`AcquireMode::IfNew`] for a free lease that is not new. The caller ends the campaign with [`Candidate::defer`].
    Deferred,
    Observed(LeaseRecord),
    Inspected(Result<LeaseRecord, StoreError>),
    Ranked(Rank),
    /// The holder has released the lease in favour of this replica. The next request belongs to that handoff.
    Invited(TraceContext),
    /// The others have had their head start.
    Waited,
}

/// How a campaign ended.
pub(crate) enum Verdict {
    Won(Win),
    Defeated(Defeat),
}

/// A lease that was won, ready for a holder.
pub(crate) struct Win {
    pub(crate) sent: Moment,
    pub(crate) remaining: Duration,
    pub(crate) scope: Arc<Scope>,
}

#[derive(Debug, Clone)]
pub(crate) struct CampaignOptions {
    pub(crate) name: LeaseName,
    pub(crate) timing: Timing,
    pub(crate) patience: Patience,
    pub(crate) priority: i32,
    pub(crate) crash_witness: bool,
    pub(crate) trace: TraceContext,
    /// When the wait for the lease began.
    pub(crate) begun: Moment,
    /// Whether a win is logged at level debug.
    pub(crate) is_quiet: bool,
    /// Set for the shards of a group.
    pub(crate) pacer: Option<Pacer>,
}

/// The shortest head start that an unfit replica gives the others.
const HEAD_START: Duration = Duration::from_secs(2);

pub(crate) struct Candidate {
    ctx: Context,
    me: Callback<CampaignMsg>,
    options: CampaignOptions,
    // Identifies the candidacy in the roster and at the watcher.
    id: AttemptId,
    campaign: Campaign,
    /// The last attempt, whose outcome this candidate must settle.
    attempt: Option<AttemptId>,
    /// Whether the last request is the first of its attempt.
    is_fresh: bool,
    /// How the next request is sent.
    mode: AcquireMode,
    /// The term whose release was sent with the first request.
    follows: Option<Fence>,
    /// The trace context of the last answered request.
    acquired_in: TraceContext,
    /// Set once it is in the roster.
    following: Option<Following>,
    is_queued: bool,
    rank: Rank,
    pub(crate) alarm: Alarm,
    obstacle_log: ObstacleLog,
    health: Option<Health>,
    /// The request of an unfit replica, while the others have their head start.
    held_back: Option<Box<(StoreClientMsg, Alarm)>>,
}

impl Candidate {
    /// The campaign of a `waiter` in a queue ends if the lease is held, because the queue does the waiting.
    /// While `health` says that this replica is unfit, it gets only a lease that no other candidate takes.
    pub(crate) fn begin(
        ctx: Context,
        me: Callback<CampaignMsg>,
        alarm: Alarm,
        options: CampaignOptions,
        waiter: Option<AttemptId>,
        health: Option<Health>,
        mode: AcquireMode,
    ) -> Self {
        let id = waiter.unwrap_or_else(AttemptId::random);
        let (campaign, todo) = Campaign::begin(Config {
            me: ctx.replica.clone(),
            timing: options.timing,
            patience: options.patience,
            stride: ctx.stride(),
            floor: ctx.floors.get(&options.name),
            seed: seed::of(id),
        });
        let mut candidate = Self {
            ctx,
            me,
            options,
            id,
            campaign,
            attempt: None,
            is_fresh: false,
            follows: if let AcquireMode::After(release, _) = &mode { release.fence() } else { None },
            mode,
            acquired_in: TraceContext::NONE,
            following: None,
            is_queued: waiter.is_some(),
            rank: Rank::default(),
            alarm,
            obstacle_log: ObstacleLog::default(),
            health,
            held_back: None,
        };
        let _ = candidate.perform(todo);
        candidate
    }

    pub(crate) const fn obstacle(&self) -> Option<&Obstacle> {
        self.campaign.obstacle()
    }

    pub(crate) fn timed_out(&self) -> Defeat {
        self.campaign.timed_out()
    }

    /// Ends a campaign whose request has left nothing in the store.
    pub(crate) fn defer(mut self) {
        self.attempt = None;
    }

    /// While the term that this campaign follows is held, the request that ends it may still arrive, and grant the attempt (I7).
    fn unless_in_doubt(&self, answer: Acquire) -> Acquire {
        match (&answer, self.obstacle()) {
            (Acquire::Held(held), Some(Obstacle::Store(error)))
                if Some(held.fence) == self.follows && error.is_unknown() =>
            {
                Acquire::Unknown(error.clone())
            }
            _ => answer,
        }
    }

    pub(crate) fn on(&mut self, msg: CampaignMsg) -> Option<Verdict> {
        let mut todo = Vec::new();
        let is_invited = matches!(msg, CampaignMsg::Invited(_));
        let event = match msg {
            CampaignMsg::Wake | CampaignMsg::Deferred => Event::Wake,
            CampaignMsg::Waited => {
                self.send_held_back();
                Event::Wake
            }
            CampaignMsg::Answered(Acquired { sent, answer, trace }) => {
                if let Some(pacer) = &self.options.pacer {
                    pacer.on_answer(self.id, matches!(answer, Acquire::Refused(_) | Acquire::Unknown(_)));
                }
                self.acquired_in = trace;
                Event::Answered { sent, answer: self.unless_in_doubt(answer) }
            }
            CampaignMsg::Observed(record) | CampaignMsg::Inspected(Ok(record)) => {
                self.ctx.origins.remember_ended(&record.name, &record.predecessor);
                if self.rank.on_record(&record, self.campaign.floor()) {
                    todo = self.campaign.step(self.ctx.now(), Event::Ranked(self.rank.get()));
                }
                Event::Observed(record)
            }
            CampaignMsg::Inspected(Err(error)) => Event::ReadFailed(error),
            CampaignMsg::Ranked(mut rank) => {
                // A holder that was cut off just after its grant has not withdrawn its entry.
                if let Some(Obstacle::Held(held)) = self.obstacle()
                    && !held.reserved
                {
                    rank.pass(&held.by);
                }
                self.rank = rank;
                Event::Ranked(self.rank.get())
            }
            CampaignMsg::Invited(trace) => {
                if trace != TraceContext::NONE {
                    self.options.trace = trace;
                }
                Event::Invited
            }
        };
        todo.extend(self.campaign.step(self.ctx.now(), event));
        self.ctx.floors.raise(&self.options.name, self.campaign.floor());
        let verdict = self.perform(todo);
        if is_invited {
            self.send_held_back();
            self.options.pacer.iter().for_each(|pacer| pacer.hurry(self.id));
        }
        let (ctx, name) = (&self.ctx, &self.options.name);
        match &verdict {
            // A single try ends soon, and its caller is told the cause.
            None if self.options.patience == Patience::Try => {}
            None => self.obstacle_log.check(ctx, name, self.campaign.obstacle()),
            Some(Verdict::Defeated(Defeat::Store(error)))
                if self.options.patience == Patience::Forever && !self.is_queued =>
            {
                self.obstacle_log.end(ctx, name);
                obstacle_log::report(ctx, name, Some(&Obstacle::Store(error.clone())));
            }
            Some(_) => {}
        }
        verdict
    }

    fn perform(&mut self, todo: Vec<Action>) -> Option<Verdict> {
        let mut verdict = None;
        for action in todo {
            match action {
                Action::Acquire { fresh, floor } => self.request(fresh, floor),
                Action::ReadRecord => {
                    let within = READ_WITHIN.min(self.options.timing.ttl().max(Duration::from_secs(1)));
                    let done = self.me.reply(CampaignMsg::Inspected);
                    let _ = self.ctx.store_client.cast(StoreClientMsg::Inspect {
                        name: self.options.name.clone(),
                        within,
                        done,
                    });
                }
                Action::Enlist if !self.is_queued => self.enlist(),
                Action::Enlist => {
                    if let Some(Obstacle::Held(held)) = self.obstacle() {
                        verdict = Some(Verdict::Defeated(Defeat::Busy(held.clone())));
                    }
                }
                Action::WakeAt(at) => self.ctx.set_alarm(&mut self.alarm, at),
                Action::Undo => self.undo(),
                Action::Won { sent, granted } => verdict = Some(Verdict::Won(self.on_granted(sent, granted))),
                Action::GiveUp(defeat) => verdict = Some(Verdict::Defeated(defeat)),
            }
        }
        verdict
    }

    fn request(&mut self, fresh: bool, floor: Option<Fence>) {
        let attempt = match self.attempt {
            Some(attempt) if !fresh => attempt,
            _ => queue::new_attempt(self.id),
        };
        (self.attempt, self.is_fresh) = (Some(attempt), fresh);
        let request = AcquireRequest {
            name: self.options.name.clone(),
            replica: self.ctx.replica.clone(),
            attempt,
            ttl: self.options.timing.ttl(),
            floor: floor.max(self.ctx.floors.get(&self.options.name)),
            crash_witness: self.options.crash_witness,
            trace: self.options.trace.clone(),
        };
        let within = self.options.timing.trust();
        let done =
            self.me.reply(|answer: Option<_>| answer.map_or(CampaignMsg::Deferred, CampaignMsg::Answered));
        // A repetition must not pass waiters either, but a release is sent only once.
        let mode = match self.mode {
            AcquireMode::IfNew => AcquireMode::IfNew,
            _ => std::mem::take(&mut self.mode),
        };
        let request = StoreClientMsg::Acquire { request, mode, within, done };
        if !fresh || !self.health.as_ref().is_some_and(|health| self.gives_way(health)) {
            return self.send(request);
        }
        let me = self.me.clone();
        let mut alarm = Alarm::calling(move || me.call(CampaignMsg::Waited));
        // The others ask one after the other, and an unfit replica may be ahead of them in line.
        let head_start = HEAD_START.max(self.ctx.store.capabilities().wake_up * 8);
        self.ctx.set_alarm(&mut alarm, self.ctx.now().after(head_start));
        self.held_back = Some(Box::new((request, alarm)));
    }

    /// A replica that has joined others gives way too, until one of them has reached it.
    fn gives_way(&self, health: &Health) -> bool {
        let is_new = self.following.is_some() && self.ctx.now().since(self.options.begun) < NEW_FOR;
        !health.is_fit()
            || is_new && health.is_unproven() && health.witnesses().is_some_and(Witnesses::has_peers)
    }

    fn send_held_back(&mut self) {
        if let Some(held_back) = self.held_back.take() {
            self.send(held_back.0);
        }
    }

    fn send(&self, request: StoreClientMsg) {
        match &self.options.pacer {
            Some(pacer) => pacer.send(self.id, request),
            None => drop(self.ctx.store_client.cast(request)),
        }
    }

    fn enlist(&mut self) {
        let candidacy = Candidacy {
            name: self.options.name.clone(),
            replica: self.ctx.replica.clone(),
            id: self.id,
            priority: self.options.priority,
        };
        let me = self.me.clone();
        let ranked = Callback::new(move |rank| me.call(CampaignMsg::Ranked(rank)));
        let is_shard = self.options.pacer.is_some();
        let announced =
            if is_shard { AfterAnnounce::RankUntilFirst(ranked) } else { AfterAnnounce::Rank(ranked) };
        let ttl = self.options.timing.ttl();
        let _ = self.ctx.messenger.cast(MessengerMsg::Enlist { candidacy, ttl, announced });
        let me = self.me.clone();
        let observe = move |record| me.call(CampaignMsg::Observed(record));
        self.following = Some(Following::begin(&self.ctx.watcher, &self.options.name, observe));
    }

    fn undo(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            let (name, ttl) = (self.options.name.clone(), self.options.timing.ttl());
            let _ = self.ctx.store_client.cast(StoreClientMsg::Undo { name, attempt, ttl });
        }
    }

    fn on_granted(&mut self, sent: Moment, granted: Granted) -> Win {
        // From now on, the holder is responsible for this attempt.
        self.attempt = None;
        let Granted { claim, remaining, predecessor, inherited } = granted;
        self.ctx.origins.remember(&claim.name, claim.fence, &self.acquired_in);
        self.ctx.origins.remember_ended(&claim.name, &predecessor);
        let trusted_until = self.options.timing.trusted_until(sent, remaining);
        let now = self.ctx.now();
        self.ctx.events.emit_routine(
            &claim.name,
            Some(claim.fence),
            Happening::Acquired {
                predecessor: predecessor.clone(),
                waited: now.since(self.options.begun),
                trusted: trusted_until.since(now),
            },
            self.options.is_quiet,
        );
        let grant = GrantWriter::new(claim, trusted_until, self.ctx.clock.clone());
        let trace = std::mem::take(&mut self.acquired_in);
        let (clock, app) = (self.ctx.clock.clone(), self.ctx.app.clone());
        let max_note = self.ctx.store.capabilities().max_note;
        let mut scope = Scope::new(grant, predecessor, inherited, max_note, trace, clock, app);
        scope.store = Some(Arc::downgrade(self.ctx.store.shared()));
        Win { sent, remaining, scope: Arc::new(scope) }
    }
}

/// Whatever ends the campaign, it leaves nothing behind: no attempt, roster entry, subscription or timer (I7, I11).
impl Drop for Candidate {
    fn drop(&mut self) {
        let is_cancelled = self.options.pacer.as_ref().is_some_and(|pacer| pacer.cancel(self.id));
        let is_unsent = (is_cancelled || self.held_back.is_some()) && self.is_fresh;
        self.obstacle_log.end(&self.ctx, &self.options.name);
        // A settled attempt has left nothing in the store, so this saves a request.
        if self.campaign.is_unsettled() && !is_unsent {
            self.undo();
        }
        if self.following.is_some() {
            let _ = self.ctx.messenger.cast(MessengerMsg::Withdraw { id: self.id });
        }
    }
}
