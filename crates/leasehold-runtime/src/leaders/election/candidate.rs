//! One campaign of an election. The candidate waits in the *roster*, the store's ordered list of candidates,
//! and requests the lease when it is vacant.
//!
//! Three kinds of replica delay their request to give the other candidates a head start: an *unfit* one,
//! which fails a health check; a *cold* one, which uses `keep_warm` but has no warm-up result yet; and a
//! member of a group that is on *probation*, because its warm-ups have failed.

use super::pacer::Pacer;
use crate::{
    client::{
        messenger::{AfterAnnounce, EntryLife, MessengerMsg, Rank},
        store_client::{AcquireMode, Acquired, READ_WITHIN, StoreClientMsg},
        watcher::LeaseWatch,
    },
    health::{
        Health, Witnesses,
        fitness::{Verdict, times::JOIN_GRACE_PERIOD},
    },
    locks::acquisition::{AcquireOptions, Acquisition, Win},
    node::{context::Context, queue},
    support::{alarm::Alarm, reply::Callback},
};
use leasehold_core::{
    Acquire, AttemptId, Candidacy, Defeat, Fence, LeaseName, LeaseRecord, LeaseState, Obstacle, Predecessor,
    Retry, StoreError, TraceContext,
    internal::campaign::{Action, Event},
};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The shortest head start that an unfit or cold replica gives the others.
const MIN_HEAD_START: Duration = Duration::from_secs(2);
/// The head start in *strides*, the time that one candidate needs to notice a release and acquire the lease.
/// Candidates go in roster order, so those ranked behind this replica need several strides for their turn.
const HEAD_START_STRIDES: u32 = 4;
/// If an outage lasts this long, a cold candidate sends its request anyway, so that its campaign reports the
/// error.
const READ_RETRY_LIMIT: Duration = Duration::from_secs(30);
/// The shortest timeout for reading the lease, however short its ttl is.
const MIN_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// An input for a [`Candidate`]. It arrives through the election's mailbox.
#[derive(Debug)]
pub(crate) enum CampaignMsg {
    /// A deadline of the campaign may have passed.
    Wake,
    /// The store's answer to an acquire request.
    Answered(Acquired),
    /// The watch has reported a state of the lease.
    Observed(LeaseRecord),
    /// The result of a read that the campaign has requested.
    Inspected(Result<LeaseRecord, StoreError>),
    /// This candidate's position in the roster.
    Ranked(Rank),
    /// The holder has released the lease in favour of this replica. The next request belongs to that handoff.
    Invited(TraceContext),
    /// The others have had their head start.
    HeadStartOver,
}

/// The state that determines whether a candidate lets others go first.
pub(super) struct Condition {
    pub(super) health: Health,
    /// `None` unless the election keeps warm.
    pub(super) is_warm: Option<bool>,
    /// Whether the election has had a term.
    pub(super) has_led: bool,
}

/// Drives the state machine of one campaign, and does its I/O.
pub(super) struct Candidate {
    acquisition: Acquisition,
    /// Sends a message through the election's mailbox to [`Self::on`].
    mailbox: Callback<CampaignMsg>,
    priority: i32,
    condition: Condition,
    /// The group's limit on concurrent acquire requests. Set only for a shard.
    pacer: Option<Pacer>,
    /// Whether the last request began a new attempt, instead of repeating one whose outcome is unknown.
    is_new_attempt: bool,
    /// The watch of the lease. Set once the candidate has joined the roster.
    lease_watch: Option<LeaseWatch>,
    rank: Rank,
    alarm: Alarm,
    /// The request of an unfit or cold replica, while the others have their head start.
    delayed_request: Option<Box<DelayedRequest>>,
}

/// Why a candidate lets the others go first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delay {
    Probation,
    Unfit,
    Cold,
}

struct DelayedRequest {
    request: StoreClientMsg,
    _alarm: Alarm,
}

impl Candidate {
    /// Starts a campaign, and carries out its first actions.
    pub(super) fn begin(
        ctx: Context,
        mailbox: Callback<CampaignMsg>,
        options: AcquireOptions,
        priority: i32,
        condition: Condition,
        pacer: Option<Pacer>,
    ) -> Self {
        let (acquisition, actions) = Acquisition::begin(ctx, options, AttemptId::random());
        let mut candidate = Self {
            acquisition,
            mailbox: mailbox.clone(),
            priority,
            condition,
            pacer,
            is_new_attempt: false,
            lease_watch: None,
            rank: Rank::default(),
            alarm: Alarm::with_callback(move || mailbox.call(CampaignMsg::Wake)),
            delayed_request: None,
        };
        let _ = candidate.perform(actions);
        candidate
    }

    /// Handles a message, and reports what keeps the campaign from winning. Returns the result of the
    /// campaign if it has ended.
    pub(super) fn on(&mut self, msg: CampaignMsg) -> Option<Result<Win, Defeat>> {
        let is_invited = matches!(msg, CampaignMsg::Invited(_));
        let actions = self.step(msg);
        let result = self.perform(actions);

        // The lease is reserved for this replica, so skip the head start and the group's queue.
        if is_invited {
            self.send_delayed();
            if let Some(pacer) = &self.pacer {
                pacer.send_now(self.acquisition.id);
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

    /// Returns whether this campaign made `attempt`. The replica id cannot tell, because another election may
    /// use the same one.
    pub(super) fn has_made(&self, attempt: AttemptId) -> bool {
        queue::is_attempt_of(attempt, self.acquisition.id)
    }

    /// Returns whether the election has found the lease held, or has led before. Until then the lease may be
    /// free, and a warm-up or a head start would only delay the first term.
    pub(super) const fn is_standing_by(&self) -> bool {
        self.lease_watch.is_some() || self.condition.has_led
    }

    /// Records whether a warm-up result is available. A fit replica that has just become warm has no more
    /// reason to wait, and sends its delayed request.
    pub(super) fn set_warm(&mut self, is_warm: bool) {
        let was_warm = self.condition.is_warm.replace(is_warm);
        if is_warm && was_warm == Some(false) && !self.verdict().lets_others_go_first() {
            self.send_delayed();
        }
    }

    /// Detaches the campaign from its trace, so that later requests start their own.
    pub(super) fn forget_trace(&mut self) {
        self.acquisition.options.trace = TraceContext::NONE;
    }

    /// Passes a message to the campaign's state machine, and returns the resulting actions. The end of a head
    /// start also sends the delayed request, and an answer frees its place in the pacer's window.
    fn step(&mut self, msg: CampaignMsg) -> Vec<Action> {
        match msg {
            CampaignMsg::Wake => self.acquisition.step(Event::Wake),
            CampaignMsg::HeadStartOver => {
                self.send_delayed();
                self.acquisition.step(Event::Wake)
            }
            CampaignMsg::Answered(acquired) => {
                if let Some(pacer) = &self.pacer {
                    let has_failed = matches!(acquired.answer, Acquire::Refused(_) | Acquire::Unknown(_));
                    pacer.on_answer(self.acquisition.id, has_failed);
                }
                self.acquisition.on_answer(acquired)
            }
            CampaignMsg::Observed(record) | CampaignMsg::Inspected(Ok(record)) => self.on_record(record),
            CampaignMsg::Inspected(Err(error)) => self.acquisition.step(Event::ReadFailed(error)),
            CampaignMsg::Ranked(rank) => self.on_ranked(rank),
            CampaignMsg::Invited(trace) => {
                if trace != TraceContext::NONE {
                    self.acquisition.options.trace = trace;
                }
                self.acquisition.step(Event::Invited)
            }
        }
    }

    /// Handles a state of the lease, and remembers the previous term's trace for span links. If a candidate
    /// ahead of this one has won a term, this one moves up.
    fn on_record(&mut self, record: LeaseRecord) -> Vec<Action> {
        self.acquisition.ctx.origins.remember_ended(&record.name, &record.predecessor);
        let mut actions = Vec::new();
        let has_moved_up = self.rank.on_record(&record, self.acquisition.campaign.floor());
        if has_moved_up {
            actions = self.acquisition.step(Event::Ranked(self.rank.get()));
        }
        actions.extend(self.acquisition.step(Event::Observed(record)));
        actions
    }

    fn on_ranked(&mut self, rank: Rank) -> Vec<Action> {
        self.rank = rank;
        // A holder that was disconnected just after its grant is still in the roster. Do not count it
        // as a candidate ahead of this one.
        if let Some(Obstacle::Held(held)) = self.acquisition.campaign.obstacle()
            && !held.reserved
        {
            self.rank.pass(&held.by);
        }
        self.acquisition.step(Event::Ranked(self.rank.get()))
    }

    /// Carries out the actions, and returns the result of the campaign if one of them ends it.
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

    /// Sends an acquire request, or holds it back while other candidates have their head start. The fencing
    /// token of a grant will exceed `floor`.
    fn request(&mut self, is_new_attempt: bool, floor: Option<Fence>) {
        self.is_new_attempt = is_new_attempt;
        // The answer is never `None` with `AcquireMode::Plain`, so `Wake` is only a harmless fallback.
        let done =
            self.mailbox.reply(|answer: Option<_>| answer.map_or(CampaignMsg::Wake, CampaignMsg::Answered));
        let mut request = self.acquisition.request(is_new_attempt, floor, AcquireMode::Plain, done);
        if is_new_attempt && let StoreClientMsg::Acquire { call, .. } = &mut request {
            call.within = call.within.min(self.acquire_timeout());
        }

        if is_new_attempt && let Some(delay) = self.delay() {
            let alarm = self.head_start_alarm(delay);
            self.delayed_request = Some(Box::new(DelayedRequest { request, _alarm: alarm }));
        } else {
            self.send(request);
        }
    }

    /// Returns after how long the first request of an attempt is repeated. One that an outage has swallowed
    /// keeps the lease vacant until then. A store with a timeout of its own notices a dead connection by itself.
    ///
    /// A repetition gets all the time for which a grant could be trusted. Otherwise a slow store would grant
    /// the lease again and again to a candidate that never hears of it.
    fn acquire_timeout(&self) -> Duration {
        let Acquisition { ctx, options, .. } = &self.acquisition;
        (options.timing.ttl() / 2).max(READ_WITHIN).max(ctx.store.time_limit())
    }

    /// Returns an alarm that sends [`CampaignMsg::HeadStartOver`]. The delay is fixed, unless another
    /// candidate may be warm, in which case it follows the rules of [`HeadStart`].
    fn head_start_alarm(&self, delay: Delay) -> Alarm {
        let Acquisition { ctx, options, .. } = &self.acquisition;
        let mailbox = self.mailbox.clone();
        let mut alarm = Alarm::with_callback(move || mailbox.call(CampaignMsg::HeadStartOver));
        let length = MIN_HEAD_START.max(ctx.stride() * HEAD_START_STRIDES);

        if delay == Delay::Probation {
            // The other members may not campaign before they have seen that the holder is gone.
            let until = Instant::now() + length.max(options.timing.ttl());
            let health = self.condition.health.clone();
            alarm.ring_after(&ctx.internal_runtime, async move {
                // They may be on probation too, which this member can learn only later.
                while Instant::now() < until
                    && health.verdict().leaves_vacant_shards()
                    && health.has_successor()
                {
                    sleep_until(until.min(Instant::now() + length / 4)).await;
                }
            });
            return alarm;
        }
        let keeps_warm = self.condition.is_warm.is_some();
        if !keeps_warm || !self.condition.health.has_successor() {
            ctx.set_alarm(&mut alarm, ctx.now().after(length));
            return alarm;
        }

        let head_start = HeadStart {
            length,
            // A group reports an outage itself, so its shards need not send a request to surface the error.
            read_retry_limit: if self.is_shard() { Duration::MAX } else { READ_RETRY_LIMIT },
            is_standing_by: self.is_standing_by(),
        };
        let wait = head_start.wait_until_over(ctx.clone(), options.name.clone());
        alarm.ring_after(&ctx.internal_runtime, async move {
            wait.await;
            // An unfit replica waits longer, so that a cold one, which can do the work, goes first.
            if delay == Delay::Unfit {
                sleep(length * 2).await;
            }
        });
        alarm
    }

    const fn is_shard(&self) -> bool {
        self.pacer.is_some()
    }

    /// Judges this replica, which is new during the first [`JOIN_GRACE_PERIOD`] in a roster with peers.
    fn verdict(&self) -> Verdict {
        let Acquisition { ctx, options, .. } = &self.acquisition;
        let health = &self.condition.health;
        let is_new = self.lease_watch.is_some()
            && ctx.now().since(options.begun) < JOIN_GRACE_PERIOD
            && health.witnesses().is_some_and(Witnesses::has_peers);
        health.verdict_of_newcomer(is_new)
    }

    fn delay(&self) -> Option<Delay> {
        let verdict = self.verdict();
        // A probation does not delay the first request, because that enters the roster for a move.
        if verdict.leaves_vacant_shards()
            && self.lease_watch.is_some()
            && self.condition.health.has_successor()
        {
            Some(Delay::Probation)
        } else if verdict.lets_others_go_first() {
            Some(Delay::Unfit)
        } else if self.may_have_warmer_rival() {
            Some(Delay::Cold)
        } else {
            None
        }
    }

    /// Returns whether this replica is cold and another candidate may be warm. For a shard, this applies even
    /// to the first request, because a group also starts elections during an outage.
    fn may_have_warmer_rival(&self) -> bool {
        self.condition.is_warm == Some(false)
            && self.condition.health.has_successor()
            && (self.is_standing_by() || self.is_shard())
    }

    fn send_delayed(&mut self) {
        if let Some(delayed_request) = self.delayed_request.take() {
            self.send(delayed_request.request);
        }
    }

    /// Sends an acquire request. That of a shard may first wait in the pacer's queue.
    fn send(&self, request: StoreClientMsg) {
        match &self.pacer {
            Some(pacer) => pacer.send(self.acquisition.id, request),
            None => drop(self.acquisition.ctx.store_client.cast(request)),
        }
    }

    fn read_record(&self) {
        let Acquisition { ctx, options, .. } = &self.acquisition;
        let within = READ_WITHIN.min(options.timing.ttl().max(MIN_READ_TIMEOUT));
        let done = self.mailbox.reply(CampaignMsg::Inspected);
        let _ = ctx.store_client.cast(StoreClientMsg::Inspect { name: options.name.clone(), within, done });
    }

    /// Joins the roster, and starts watching the lease.
    fn enlist(&mut self) {
        let Acquisition { ctx, options, id, .. } = &self.acquisition;
        let candidacy = Candidacy {
            name: options.name.clone(),
            replica: ctx.replica.clone(),
            id: *id,
            priority: self.priority,
        };
        let mailbox = self.mailbox.clone();
        let on_rank = Callback::new(move |rank| mailbox.call(CampaignMsg::Ranked(rank)));
        let announced = if self.is_shard() {
            AfterAnnounce::RankUntilFirst(on_rank)
        } else {
            AfterAnnounce::Rank(on_rank)
        };
        let ttl = options.timing.ttl();
        let _ =
            ctx.messenger.cast(MessengerMsg::Enlist { candidacy, ttl, life: EntryLife::FourTtls, announced });
        let mailbox = self.mailbox.clone();
        let observe = move |record| mailbox.call(CampaignMsg::Observed(record));
        self.lease_watch = Some(LeaseWatch::begin(&ctx.watcher, &options.name, observe));
    }
}

/// The head start that a cold or unfit candidate gives to warm ones.
///
/// The head start begins only when a read shows the lease as vacant. Otherwise it could elapse during an
/// outage of the store. The former leader, which is cold after its term, would then race the warm standby.
/// A standby that is slower than the head start still gets the lease, by a handoff.
struct HeadStart {
    length: Duration,
    /// How long failed reads are retried.
    read_retry_limit: Duration,
    /// If false, the election is new, and waits only if the previous term expired or crashed.
    is_standing_by: bool,
}

impl HeadStart {
    /// Waits until the head start is over.
    async fn wait_until_over(self, ctx: Context, name: LeaseName) {
        let started_at = Instant::now();
        let predecessor = loop {
            match ctx.store.inspect(&name).await {
                Ok(record) if record.state == LeaseState::Vacant => break record.predecessor,
                Err(error)
                    if error.retry() == Retry::Soon && started_at.elapsed() < self.read_retry_limit =>
                {
                    sleep(self.length).await;
                }
                // Stop waiting: the acquire request will find the holder, or report the error.
                _ => return,
            }
        };

        if self.is_standing_by || matches!(predecessor, Predecessor::Expired(_) | Predecessor::Crashed(_)) {
            sleep(self.length).await;
        }
    }
}

/// Whatever ends the campaign, it leaves no waiting request, roster entry, subscription or timer behind
/// (invariant I11).
impl Drop for Candidate {
    fn drop(&mut self) {
        let id = self.acquisition.id;
        let was_queued = self.pacer.as_ref().is_some_and(|pacer| pacer.cancel(id));
        let is_unsent = was_queued || self.delayed_request.is_some();
        if self.is_new_attempt && is_unsent {
            // The store has never seen this attempt, so there is nothing to undo.
            self.acquisition.forget_attempt();
        }
        if self.lease_watch.is_some() {
            let _ = self.acquisition.ctx.messenger.cast(MessengerMsg::Withdraw { id, nodes_to_wake: 0 });
        }
    }
}
