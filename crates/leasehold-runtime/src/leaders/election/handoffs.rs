//! The triggers of a handoff: a request from this process or another, a candidate of higher priority, a
//! warm candidate while the worker waits for its warm-up, a failed health check, or the worker itself. The
//! *holder*, the actor that runs the current term, carries the handoff out.
//!
//! This module also routes the messages of other processes. A *follower* is a process that wants progress
//! reports on all handoffs of a term. A *stay* is the time after a requested handoff in which priorities are
//! ignored, so that they do not undo it. The *roster* is the store's list of candidates.

use super::{
    ElectionArgs, ElectionMsg, ElectionState, Phase, message_alarm, succession::ShouldAcquire, warmth_query,
};
use crate::{
    client::messenger::MessengerMsg,
    handoff::{Handover, Progress, Requester},
    locks::holding::holder::HolderMsg,
    observe::telemetry,
    support::{
        alarm::Alarm,
        reply::{Callback, Reply},
    },
    term::ClaimState,
};
use leasehold_core::{
    Candidacy, Message, ReplicaId, TraceContext,
    handoff::{HandoffId, Refusal, Step, To},
    internal::handoff::{
        Ask, HandoffMessage, MessageKind, Otherwise, follow,
        preference::Preferring,
        request::{self, News, Request},
        wire::{self, Unreadable},
    },
};
use ractor::ActorRef;
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::sleep};

/// The most follow requests that are queued before the term begins. Further ones are dropped.
const MAX_EARLY_FOLLOW_REQUESTS: usize = 16;
/// How long a handoff to a preferred candidate may take. It is not urgent.
const PREFERRED_HANDOFF_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a handoff to a warm candidate may take. Usually, neither side has anything to load or to finish.
const WARM_HANDOFF_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a handoff that the worker asks for may take. It is that of a usual deploy.
const WORKER_HANDOFF_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest interval between two reads of the roster in [`spawn_ring_updates`].
const RING_UPDATE_INTERVAL: Duration = Duration::from_secs(4);
/// On a store that is slow to report changes, the interval is this many times the store's `wake_up` delay.
const RING_UPDATE_LATENCY_FACTOR: u32 = 4;

/// The search for a preferred candidate, during one term.
pub(super) struct PreferenceCheck {
    /// Decides from successive reads of the roster when a candidate should take over.
    preferring: Preferring,
    /// The time between two reads of the roster.
    interval: Duration,
    alarm: Alarm,
}

impl ElectionState {
    /// Handles a handoff request from this process: from the election's handle, or after a failed health
    /// check. Replaces the request's stay with that of this election.
    pub(super) fn on_local_request(&self, ask: Ask, requester: Requester) {
        self.hand_off(Ask { stay: self.stay_after_handoff(), ..ask }, requester);
    }

    /// Passes the request to the holder, or refuses it if this replica does not lead.
    fn hand_off(&self, ask: Ask, requester: Requester) {
        let Phase::Leading(holder) = &self.phase else {
            return requester.progress.call(Progress::Refused(Refusal::Over));
        };
        let _ = holder.cast(HolderMsg::HandOff { ask: Box::new(ask), requester });
    }

    /// Handles a message from another process. Returns whether to request the lease at once, because it is
    /// probably reserved for this replica.
    pub(super) fn on_message(&mut self, message: Message) -> ShouldAcquire {
        let result = match &*message.kind {
            request::ASK => {
                request::decode(&message).map(|request| self.on_remote_request(&message, request))
            }
            follow::FOLLOW => follow::decode(&message).map(|()| self.on_follow_request(&message)),
            warmth_query::QUERY => {
                self.querying_leader = Some((message.from, self.args.ctx.now()));
                return false;
            }
            warmth_query::REPLY => {
                self.on_warm_candidate(message.from);
                return false;
            }
            _ => return self.on_encoded_handoff_message(message),
        };
        if let Err(why) = result {
            telemetry::message_unreadable(&message, &why);
        }
        false
    }

    /// Hands over to a candidate that is warm, if the worker still waits for its own warm-up, or that has timed out.
    fn on_warm_candidate(&self, candidate: ReplicaId) {
        if self.succession.warmer.as_ref().is_some_and(|warmer| warmer.on_warm_candidate()) {
            let ask = Ask {
                reason: format!("{candidate} is warm, and this replica is not").into(),
                to: To::Replica(candidate),
                within: WARM_HANDOFF_TIMEOUT,
                otherwise: Otherwise::LeadOn,
                stay: Duration::ZERO,
                by: self.args.ctx.replica.as_str().into(),
                trace: TraceContext::NONE,
            };
            self.hand_off(ask, Requester::nobody());
        }
    }

    /// Decodes and handles a message between a leader and a candidate.
    fn on_encoded_handoff_message(&mut self, message: Message) -> ShouldAcquire {
        match wire::decode(&message) {
            Ok(handoff_message) => self.on_handoff_message(message.from, handoff_message),
            Err(Unreadable::NotOurs) => {
                telemetry::message_ignored(&message.kind, &message.from);
                false
            }
            Err(why) => {
                telemetry::message_unreadable(&message, &why);
                false
            }
        }
    }

    /// Routes a leader's message to the succession, and a candidate's answer to the holder.
    fn on_handoff_message(&mut self, from: ReplicaId, message: HandoffMessage) -> ShouldAcquire {
        match message.kind {
            MessageKind::Propose { .. } | MessageKind::Yours | MessageKind::Abort => match self.phase {
                // A leader cannot take over: the message is late, or not meant for this term.
                Phase::Leading(_) => false,
                Phase::Campaigning(_) | Phase::Starting { .. } | Phase::Resting => {
                    self.succession.on_message(from, message)
                }
            },
            _ => {
                self.tell_holder(HolderMsg::Message { from, message: Box::new(message) });
                false
            }
        }
    }

    /// Handles a handoff request from another process, which is sent a message for each step.
    fn on_remote_request(&self, message: &Message, request: Request) {
        let Request { id, lease: _, to, within, reason, trace } = request;
        let by = message.from.as_str().into();
        let reply = self.reply_to(message);
        let requester = Requester {
            id,
            progress: Callback::new(move |progress| reply(progress_report(Some(id), progress))),
        };
        let otherwise = Otherwise::LeadOn;
        let stay = self.stay_after_handoff();
        self.hand_off(Ask { to, within, otherwise, stay, by, reason, trace }, requester);
    }

    /// Subscribes another process to the handoffs of this term. If this replica does not lead yet, the
    /// request is queued while there is room, because the sender may learn of the term before this actor
    /// does.
    fn on_follow_request(&mut self, message: &Message) {
        if let Phase::Leading(holder) = &self.phase {
            let reply = self.reply_to(message);
            let progress = Callback::new(move |progress| reply(progress_report(None, progress)));
            let requester = Requester { id: HandoffId::random(), progress };
            let who = message.from.clone();
            let _ = holder.cast(HolderMsg::Followed { who, requester });
        } else if self.early_follow_requests.len() < MAX_EARLY_FOLLOW_REQUESTS {
            self.early_follow_requests.push(message.clone());
        }
    }

    /// Passes on the requests to follow that came before the term began.
    pub(super) fn replay_follow_requests(&mut self) {
        for message in std::mem::take(&mut self.early_follow_requests) {
            self.on_follow_request(&message);
        }
    }

    /// Returns a function that replies to the sender of a message.
    fn reply_to(&self, message: &Message) -> impl Fn(News) + Send + Sync + 'static {
        let ctx = self.args.ctx.clone();
        let to = message.from.clone();
        let lease = message.lease.clone();
        let trace = message.trace.clone();
        move |news| {
            let reply = request::encode_news(&news, &lease, &ctx.replica, &trace);
            let _ = ctx.messenger.cast(MessengerMsg::Send { to: to.clone(), message: reply });
        }
    }

    /// Schedules the first read of the roster in a new term, if the election hands over by priority, and
    /// applies any pending stay.
    pub(super) fn start_preference_checks(&mut self, me: &ActorRef<ElectionMsg>) {
        let now = self.args.ctx.now();
        self.preference_check = self.args.preference.map(|preference| {
            let interval = preference.read_every();
            let mut alarm = message_alarm(me, || ElectionMsg::ReadRoster);
            let preferring = Preferring::begin(preference, self.args.priority, now);
            self.args.ctx.set_alarm(&mut alarm, now.after(interval));
            PreferenceCheck { preferring, interval, alarm }
        });
        self.apply_stay();
    }

    /// Takes the stay of the handoff that made this replica the leader, and suspends handoffs by priority for
    /// that long.
    pub(super) fn apply_stay(&mut self) {
        let at_least = self.succession.take_stay();
        if let Some(preference_check) = &mut self.preference_check {
            preference_check.preferring.stay(self.args.ctx.now(), at_least);
        }
    }

    /// Requests the roster, if a preference check is running. The answer goes to [`Self::on_roster`].
    pub(super) fn read_roster(&self, me: &ActorRef<ElectionMsg>) {
        if self.preference_check.is_some() {
            let me = me.clone();
            let name = self.args.options.name.clone();
            let done = Reply::new(move |roster| drop(me.cast(ElectionMsg::Roster(roster))));
            let _ = self.args.ctx.messenger.cast(MessengerMsg::Candidates { name, done });
        }
    }

    /// Schedules the next read, and hands over if a candidate is preferred. `roster` is `None` if the read
    /// failed.
    pub(super) fn on_roster(&mut self, roster: Option<Vec<Candidacy>>) {
        let Some(preference_check) = &mut self.preference_check else { return };
        let next_read = self.args.ctx.now().after(preference_check.interval);
        self.args.ctx.set_alarm(&mut preference_check.alarm, next_read);
        let Some(roster) = roster else { return };
        let preferred = preference_check.preferring.preferred(self.args.ctx.now(), &roster);
        if let Some(preferred) = preferred {
            let ask = Ask {
                reason: format!("{preferred} has a higher priority").into(),
                to: To::Replica(preferred),
                within: PREFERRED_HANDOFF_TIMEOUT,
                otherwise: Otherwise::LeadOn,
                // The successor is the preferred candidate, so it needs no protection from preference.
                stay: Duration::ZERO,
                by: "the order of priorities".into(),
                trace: TraceContext::NONE,
            };
            self.hand_off(ask, Requester::nobody());
        }
    }

    /// Returns how long the successor of a requested handoff keeps leading, regardless of priorities.
    fn stay_after_handoff(&self) -> Duration {
        self.args.preference.unwrap_or_default().stay
    }

    /// Spawns a task that requests a handoff whenever the verdict on this replica demands one.
    pub(super) fn start_health_checks(&mut self, me: &ActorRef<ElectionMsg>, claim: Arc<ClaimState>) {
        let me = me.clone();
        let hand_off = move |ask, requester| drop(me.cast(ElectionMsg::HandOff { ask, requester }));
        let successors = self.args.group.as_ref().map(|group| group.further_successors.clone());
        let lease = self.args.options.name.clone();
        let checks =
            self.args.health.clone().step_aside(lease, move || claim.latency(), hand_off, successors);
        self.health_check.get_or_insert_default().spawn(checks);
    }
}

/// Returns the callback by which a worker asks for a handoff, with its reason. That counts against nobody.
pub(super) fn asked_by_worker(me: &ActorRef<ElectionMsg>) -> Callback<Arc<str>> {
    let me = me.clone();
    Callback::new(move |reason| {
        let ask = Box::new(Ask {
            to: To::Anyone,
            within: WORKER_HANDOFF_TIMEOUT,
            otherwise: Otherwise::LeadOn,
            stay: Duration::ZERO,
            by: "its worker".into(),
            reason,
            trace: TraceContext::NONE,
        });
        let _ = me.cast(ElectionMsg::HandOff { ask, requester: Requester::nobody() });
    })
}

/// Spawns a task that keeps the *ring* of a service up to date. The ring consists of the leader and the
/// candidates, and each member checks that it can reach its neighbours. Returns `None` for a shard, and for
/// an election without a service.
pub(super) fn spawn_ring_updates(args: &ElectionArgs) -> Option<JoinSet<()>> {
    if args.is_shard() {
        return None;
    }
    let ring = args.health.witnesses()?.ring();
    let ctx = args.ctx.clone();
    let name = args.options.name.clone();
    let leader_rx = args.leader.subscribe();
    let mut task = JoinSet::new();
    task.spawn(async move {
        loop {
            // If the read fails, the ring keeps its members until the next update.
            if let Ok(roster) = ctx.store.candidates(&name).await {
                let leader = leader_rx.borrow();
                // Hints are roster entries that do not stand for a candidate.
                let replicas =
                    roster.iter().filter(|entry| !entry.is_hint()).map(|candidate| &candidate.replica);
                ring.set(&ctx.replica, replicas.chain(leader.as_ref().map(|leader| &leader.replica)));
            }
            let store_interval = ctx.store.capabilities().wake_up * RING_UPDATE_LATENCY_FACTOR;
            sleep(RING_UPDATE_INTERVAL.max(store_interval)).await;
        }
    });
    Some(task)
}

/// Converts progress to a message. A requester gets the id of its own request, even if it joined an existing
/// handoff. A follower has no `request_id`, and gets the id of the handoff.
fn progress_report(request_id: Option<HandoffId>, progress: Progress) -> News {
    match progress {
        Progress::Refused(why) => {
            request::refusal(request_id.unwrap_or_else(HandoffId::random), &why.to_string())
        }
        Progress::Step { id, step, elapsed } => News::of(request_id.unwrap_or(id), &step, elapsed, None),
        Progress::Ended(handover) => {
            let is_unconfirmed = handover.is_start_unconfirmed();
            let Handover { id, ending, took, gap } = handover;
            let mut news = News::of(request_id.unwrap_or(id), &Step::Ended(ending), took, gap);
            // An unconfirmed start is sent as `done` with a reason, because 0.2.0 would not
            // recognize a new final step.
            if is_unconfirmed {
                news.why = Some("its worker was still starting when the time was over".into());
            }
            news
        }
    }
}
