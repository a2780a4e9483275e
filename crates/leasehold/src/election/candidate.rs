//! One campaign of an election: it waits in the roster, and asks for the lease when that is vacant.

use super::pacer::Pacer;
use crate::{
    acquisition::{AcquireOptions, Acquisition, Win},
    client::{
        messenger::{AfterAnnounce, EntryLife, MessengerMsg, Rank},
        store_client::{AcquireMode, Acquired, READ_WITHIN, StoreClientMsg},
        watcher::Following,
    },
    context::Context,
    health::{Health, NEW_FOR, Witnesses},
    queue,
    support::{alarm::Alarm, reply::Callback},
};
use leasehold_core::{
    Acquire, AttemptId, Candidacy, Fence, LeaseName, LeaseRecord, LeaseState, Predecessor, Retry, StoreError,
    TraceContext,
    campaign::{Action, Defeat, Event, Obstacle},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The shortest head start that an unfit or cold replica gives the others.
const HEAD_START: Duration = Duration::from_secs(2);
/// After an outage, a warm candidate may need this much longer: for a read that hangs, and the pause after it.
const RECOVERY: Duration = Duration::from_secs(10);
/// After so long an outage, a cold candidate sends its request anyway, so that its campaign reports the obstacle.
const READS_FOR: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) enum CampaignMsg {
    Wake,
    Answered(Acquired),
    Observed(LeaseRecord),
    Inspected(Result<LeaseRecord, StoreError>),
    Ranked(Rank),
    /// The holder has released the lease in favour of this replica. The next request belongs to that handoff.
    Invited(TraceContext),
    /// The others have had their head start.
    Waited,
}

/// What decides whether a candidate lets others go first.
pub(super) struct Fitness {
    pub(super) health: Health,
    /// `None` unless the election keeps warm.
    pub(super) is_warm: Option<bool>,
    /// Whether the election has had a term.
    pub(super) has_led: bool,
}

pub(super) struct Candidate {
    acquisition: Acquisition,
    me: Callback<CampaignMsg>,
    priority: i32,
    fitness: Fitness,
    /// Set for the shards of a group.
    pacer: Option<Pacer>,
    /// Whether the last request is the first of its attempt.
    is_fresh: bool,
    /// Set once it is in the roster.
    following: Option<Following>,
    rank: Rank,
    alarm: Alarm,
    /// The request of an unfit or cold replica, while the others have their head start.
    held_back: Option<Box<HeldBack>>,
}

struct HeldBack {
    request: StoreClientMsg,
    _alarm: Alarm,
}

impl Candidate {
    /// While this replica is unfit or cold, it gets only a lease that no other candidate takes.
    pub(super) fn begin(
        ctx: Context,
        me: Callback<CampaignMsg>,
        options: AcquireOptions,
        priority: i32,
        fitness: Fitness,
        pacer: Option<Pacer>,
    ) -> Self {
        let (acquisition, actions) = Acquisition::begin(ctx, options, AttemptId::random());
        let mut candidate = Self {
            acquisition,
            me: me.clone(),
            priority,
            fitness,
            pacer,
            is_fresh: false,
            following: None,
            rank: Rank::default(),
            alarm: Alarm::calling(move || me.call(CampaignMsg::Wake)),
            held_back: None,
        };
        let _ = candidate.perform(actions);
        candidate
    }

    /// Returns how the campaign has ended, if it has.
    pub(super) fn on(&mut self, msg: CampaignMsg) -> Option<Result<Win, Defeat>> {
        let is_invited = matches!(msg, CampaignMsg::Invited(_));
        let actions = self.decide(msg);
        let result = self.perform(actions);
        if is_invited {
            self.send_held_back();
            if let Some(pacer) = &self.pacer {
                pacer.hurry(self.acquisition.id);
            }
        }
        match &result {
            None => self.acquisition.log_obstacle(),
            Some(Err(Defeat::Store(error))) => {
                self.acquisition.report_lasting_obstacle(&Obstacle::Store(error.clone()));
            }
            Some(_) => {}
        }
        result
    }

    /// Whether this attempt is one of this campaign. Another election may have the same replica id.
    pub(super) fn has_made(&self, attempt: AttemptId) -> bool {
        queue::is_attempt_of(attempt, self.acquisition.id)
    }

    /// False until the first request of a new election has found the lease held. If it is free, a warm-up or a
    /// head start would only delay the first term.
    pub(super) const fn is_standing_by(&self) -> bool {
        self.following.is_some() || self.fitness.has_led
    }

    pub(super) fn set_warm(&mut self, is_warm: bool) {
        let was_warm = self.fitness.is_warm.replace(is_warm);
        if is_warm && was_warm == Some(false) && !self.is_unfit() {
            self.send_held_back();
        }
    }

    /// Later requests begin traces of their own.
    pub(super) fn forget_trace(&mut self) {
        self.acquisition.options.trace = TraceContext::NONE;
    }

    fn decide(&mut self, msg: CampaignMsg) -> Vec<Action> {
        match msg {
            CampaignMsg::Wake => self.acquisition.step(Event::Wake),
            CampaignMsg::Waited => {
                self.send_held_back();
                self.acquisition.step(Event::Wake)
            }
            CampaignMsg::Answered(acquired) => {
                if let Some(pacer) = &self.pacer {
                    let has_failed = matches!(acquired.answer, Acquire::Refused(_) | Acquire::Unknown(_));
                    pacer.on_answer(self.acquisition.id, has_failed);
                }
                self.acquisition.on_answer(acquired)
            }
            CampaignMsg::Observed(record) | CampaignMsg::Inspected(Ok(record)) => {
                self.acquisition.ctx.origins.remember_ended(&record.name, &record.predecessor);
                let mut actions = Vec::new();
                if self.rank.on_record(&record, self.acquisition.campaign.floor()) {
                    actions = self.acquisition.step(Event::Ranked(self.rank.get()));
                }
                actions.extend(self.acquisition.step(Event::Observed(record)));
                actions
            }
            CampaignMsg::Inspected(Err(error)) => self.acquisition.step(Event::ReadFailed(error)),
            CampaignMsg::Ranked(rank) => {
                self.rank = rank;
                // A holder that was cut off just after its grant has not withdrawn its entry.
                if let Some(Obstacle::Held(held)) = self.acquisition.campaign.obstacle()
                    && !held.reserved
                {
                    self.rank.pass(&held.by);
                }
                self.acquisition.step(Event::Ranked(self.rank.get()))
            }
            CampaignMsg::Invited(trace) => {
                if trace != TraceContext::NONE {
                    self.acquisition.options.trace = trace;
                }
                self.acquisition.step(Event::Invited)
            }
        }
    }

    fn perform(&mut self, actions: Vec<Action>) -> Option<Result<Win, Defeat>> {
        for action in actions {
            match action {
                Action::Acquire { fresh, floor } => self.request(fresh, floor),
                Action::ReadRecord => self.read_record(),
                Action::Enlist => self.enlist(),
                Action::WakeAt(at) => self.acquisition.ctx.set_alarm(&mut self.alarm, at),
                Action::Undo => self.acquisition.undo(),
                Action::Won { sent, granted } => return Some(Ok(self.acquisition.win(sent, granted))),
                Action::GiveUp(defeat) => return Some(Err(defeat)),
            }
        }
        None
    }

    fn request(&mut self, is_fresh: bool, floor: Option<Fence>) {
        self.is_fresh = is_fresh;
        // A plain request is always answered.
        let done = self.me.reply(|answer: Option<_>| answer.map_or(CampaignMsg::Wake, CampaignMsg::Answered));
        let request = self.acquisition.request(is_fresh, floor, AcquireMode::Plain, done);
        let is_unfit = self.is_unfit();
        if !is_fresh || !is_unfit && !self.may_have_warmer_rival() {
            return self.send(request);
        }
        let ctx = &self.acquisition.ctx;
        let me = self.me.clone();
        let mut alarm = Alarm::calling(move || me.call(CampaignMsg::Waited));
        // The others ask one after the other, and an unfit replica may be ahead of them in line.
        let head_start = HEAD_START.max(ctx.stride() * 4);
        if self.fitness.is_warm.is_some() && self.fitness.health.has_successor() {
            let options = &self.acquisition.options;
            let wait = HeadStart {
                length: head_start,
                recovery: RECOVERY.min(options.timing.ttl()),
                // A group reports an outage itself.
                reads_for: if self.pacer.is_some() { Duration::MAX } else { READS_FOR },
                is_standing_by: self.is_standing_by(),
            };
            let wait = wait.give(ctx.clone(), options.name.clone());
            alarm.ring_after(&ctx.own, async move {
                wait.await;
                // A cold replica can do the work, and so goes before an unfit one.
                if is_unfit {
                    sleep(head_start * 2).await;
                }
            });
        } else {
            ctx.set_alarm(&mut alarm, ctx.now().after(head_start));
        }
        self.held_back = Some(Box::new(HeldBack { request, _alarm: alarm }));
    }

    /// A replica that has joined others counts as unfit, until one of them has reached it.
    fn is_unfit(&self) -> bool {
        let Acquisition { ctx, options, .. } = &self.acquisition;
        let health = &self.fitness.health;
        let is_new = self.following.is_some() && ctx.now().since(options.begun) < NEW_FOR;
        !health.is_fit()
            || is_new && health.is_unproven() && health.witnesses().is_some_and(Witnesses::has_peers)
    }

    /// A group also starts elections during an outage, so even the first request for a shard may have one.
    fn may_have_warmer_rival(&self) -> bool {
        self.fitness.is_warm == Some(false)
            && self.fitness.health.has_successor()
            && (self.is_standing_by() || self.pacer.is_some())
    }

    fn send_held_back(&mut self) {
        if let Some(held_back) = self.held_back.take() {
            self.send(held_back.request);
        }
    }

    fn send(&self, request: StoreClientMsg) {
        match &self.pacer {
            Some(pacer) => pacer.send(self.acquisition.id, request),
            None => drop(self.acquisition.ctx.store_client.cast(request)),
        }
    }

    fn read_record(&self) {
        let Acquisition { ctx, options, .. } = &self.acquisition;
        let within = READ_WITHIN.min(options.timing.ttl().max(Duration::from_secs(1)));
        let done = self.me.reply(CampaignMsg::Inspected);
        let _ = ctx.store_client.cast(StoreClientMsg::Inspect { name: options.name.clone(), within, done });
    }

    fn enlist(&mut self) {
        let Acquisition { ctx, options, id, .. } = &self.acquisition;
        let candidacy = Candidacy {
            name: options.name.clone(),
            replica: ctx.replica.clone(),
            id: *id,
            priority: self.priority,
        };
        let me = self.me.clone();
        let ranked = Callback::new(move |rank| me.call(CampaignMsg::Ranked(rank)));
        let is_shard = self.pacer.is_some();
        let announced =
            if is_shard { AfterAnnounce::RankUntilFirst(ranked) } else { AfterAnnounce::Rank(ranked) };
        let ttl = options.timing.ttl();
        let _ =
            ctx.messenger.cast(MessengerMsg::Enlist { candidacy, ttl, life: EntryLife::FourTtls, announced });
        let me = self.me.clone();
        let observe = move |record| me.call(CampaignMsg::Observed(record));
        self.following = Some(Following::begin(&ctx.watcher, &options.name, observe));
    }
}

/// The head start of warm candidates. It counts from when the store shows the lease vacant. It would otherwise pass
/// during an outage, and the former holder, whose state has ended with its term, would race its warm standby.
struct HeadStart {
    length: Duration,
    /// What is added after an outage.
    recovery: Duration,
    /// For how long reads that fail are repeated.
    reads_for: Duration,
    /// A new election gives way only for a lease that was lost.
    is_standing_by: bool,
}

impl HeadStart {
    async fn give(self, ctx: Context, name: LeaseName) {
        let begun = Instant::now();
        let predecessor = loop {
            match ctx.store.inspect(&name).await {
                Ok(record) if record.state == LeaseState::Vacant => break record.predecessor,
                Err(error) if error.retry() == Retry::Soon && begun.elapsed() < self.reads_for => {
                    sleep(self.length).await;
                }
                // The request learns of the holder, or reports the error.
                _ => return,
            }
        };
        if self.is_standing_by || matches!(predecessor, Predecessor::Expired(_) | Predecessor::Crashed(_)) {
            let follows_outage = begun.elapsed() >= self.length;
            sleep(if follows_outage { self.length + self.recovery } else { self.length }).await;
        }
    }
}

/// Whatever ends the campaign, it leaves no waiting request, roster entry, subscription or timer behind (I11).
impl Drop for Candidate {
    fn drop(&mut self) {
        let id = self.acquisition.id;
        let is_cancelled = self.pacer.as_ref().is_some_and(|pacer| pacer.cancel(id));
        if self.is_fresh && (is_cancelled || self.held_back.is_some()) {
            self.acquisition.forget_attempt();
        }
        if self.following.is_some() {
            let _ = self.acquisition.ctx.messenger.cast(MessengerMsg::Withdraw { id });
        }
    }
}
