//! The line of calls in front of one term's actor.
//!
//! ```text
//! waiting ──► admitted ──► mailbox ──► handler
//!    ▲           │
//!    └─ parked ◄─┘   while its connection has too many unread replies
//! ```
//!
//! Nothing can be taken out of a ractor mailbox. So a call enters it only when the actor is free, and until then can be refused
//! or cancelled without an effect. A cast is confirmed when it is admitted, and is never refused after that.

use super::{Offer, actor::Message, estimate::Estimate};
use crate::{
    Reason, TARGET, lock,
    reply::{Call, Permits, TermState},
    wire::Envelope,
};
use leasehold::{
    extension::Gate,
    ractor::{ActorCell, ActorStatus},
};
use std::{
    any::Any,
    collections::{BTreeMap, HashMap, VecDeque},
    mem::take,
    sync::{Arc, Mutex, Once, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::{Instant, sleep},
};
use tracing::Span;

/// How often parked calls are tried again. Waking them for each written reply would slow down the callers that do read.
const PARKED_FOR: Duration = Duration::from_millis(5);
/// For how many flows the patience is kept.
const MAX_FLOWS: usize = 1024;

/// The requests of one kind from one connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Flow {
    pub(super) caller: u64,
    pub(super) method: usize,
}

pub(super) struct Line {
    pub(super) offer: Arc<Offer>,
    pub(super) term: Arc<TermState>,
    state: Mutex<State>,
    /// For unanswered calls.
    room: Arc<Semaphore>,
    /// For those of them that a stop waits for.
    awaited: Arc<Semaphore>,
    lacks_room: Notify,
    has_parked: Notify,
    mailbox_emptied: Notify,
    warned: Once,
}

#[derive(Default)]
struct State {
    /// The actor, while admission is open.
    actor: Option<ActorCell>,
    is_over: bool,
    next_id: u64,
    waiting: BTreeMap<u64, Entry>,
    admitted: BTreeMap<u64, Entry>,
    parked: BTreeMap<u64, Entry>,
    /// Their variants tell them from the actor's own messages. An own message of the same variant removes one early, but none
    /// is ever removed late. So a call that is still here has not run.
    mailbox: VecDeque<Entry>,
    /// The withdrawn calls in the actor's mailbox.
    withdrawn: usize,
    /// Since when the actor handles a message, and the method, unless the message is its own.
    running: Option<(Instant, Option<usize>)>,
    estimates: Vec<Estimate>,
    /// For each method, whether its calls can be recognised when they leave the mailbox. Found out with the first of them.
    is_recognised: Vec<Option<bool>>,
    /// The sum of the entries' costs.
    backlog: Duration,
    /// How long callers stayed who waited for most of that time, and then left while their calls ran. It stands in for the
    /// timeout of their flow, and is forgotten when the actor is idle.
    patience: HashMap<Flow, Estimate>,
}

impl State {
    /// How long a call may wait, if the callers of its flow are known to leave early.
    fn patient_for(&self, flow: Flow, now: Instant) -> Option<Duration> {
        let stay = Some(self.patience.get(&flow)?.get(now)).filter(|stay| !stay.is_zero())?;
        Some(stay.saturating_sub(self.estimates[flow.method].margin(stay, now).max(stay / 4)))
    }

    /// The caller of a call that has begun is gone.
    fn on_abandoned(&mut self, flow: Flow, arrived: Instant, began: Instant, now: Instant) {
        if began - arrived <= now - began {
            return;
        }
        if self.patience.len() >= MAX_FLOWS {
            self.patience.clear();
        }
        self.patience.entry(flow).or_default().add(now - arrived, now);
        // The calls behind it have waited almost as long, and would be wasted too.
        let Some(wait) = self.patient_for(flow, now) else { return };
        let behind = self.admitted.values_mut().chain(self.waiting.values_mut());
        for entry in behind.filter(|entry| entry.flow == flow && !entry.is_cast()) {
            entry.latest_start = entry.latest_start.min(entry.arrived + wait);
        }
    }
}

struct Entry {
    id: u64,
    call: Arc<Call>,
    /// Until it is in the mailbox.
    message: Option<Message>,
    variant: u64,
    flow: Flow,
    /// How long the actor is expected to take for it.
    cost: Duration,
    arrived: Instant,
    latest_start: Instant,
    /// Until the cast is admitted, the call has begun, or either is refused. It tells when the request was delivered.
    verdict: Option<oneshot::Sender<Result<Instant, Reason>>>,
    /// The parent of the handler's spans.
    span: Span,
    /// Set if it could not go to the actor at once.
    wait: Option<Span>,
}

impl Entry {
    fn is_cast(&self) -> bool {
        self.call.deadline.is_none()
    }

    fn is_late(&self, now: Instant) -> bool {
        self.verdict.is_some() && now > self.latest_start
    }
}

/// A place in the line. Dropping it cancels the request, unless that is too late.
pub(super) struct Ticket<'a> {
    line: &'a Line,
    /// Until there is a verdict.
    id: Option<u64>,
    verdict: oneshot::Receiver<Result<Instant, Reason>>,
    /// `None` for a cast.
    flow: Option<Flow>,
    arrived: Instant,
    pub(super) latest_start: Instant,
}

impl Ticket<'_> {
    /// `Ok` if the request was delivered.
    pub(super) async fn verdict(&mut self) -> Result<(), Reason> {
        let verdict = (&mut self.verdict).await.unwrap_or(Err(Reason::NotReady));
        self.id = None;
        verdict.map(drop)
    }

    /// Refuses the request, unless that is too late, and returns the verdict.
    pub(super) async fn expire(&mut self) -> Result<(), Reason> {
        if let Some(id) = self.id {
            self.line.withdraw(&mut lock(&self.line.state), id, Some(Reason::Overloaded));
        }
        self.verdict().await
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let state = &mut *lock(&self.line.state);
        self.line.withdraw(state, id, None);
        if let (Some(flow), Ok(Ok(began))) = (self.flow, self.verdict.try_recv()) {
            state.on_abandoned(flow, self.arrived, began, Instant::now());
        }
    }
}

impl Line {
    pub(super) fn new(offer: Arc<Offer>, term: Arc<TermState>) -> Self {
        let permits = || Arc::new(Semaphore::new(offer.limits.admitted_calls));
        let estimates = vec![Estimate::default(); offer.protocol.methods()];
        let is_recognised = vec![None; estimates.len()];
        Self {
            state: Mutex::new(State { estimates, is_recognised, ..State::default() }),
            room: permits(),
            awaited: permits(),
            lacks_room: Notify::new(),
            has_parked: Notify::new(),
            mailbox_emptied: Notify::new(),
            warned: Once::new(),
            offer,
            term,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.actor(&lock(&self.state)).is_some()
    }

    fn actor<'a>(&self, state: &'a State) -> Option<&'a ActorCell> {
        let is_working = |actor: &&ActorCell| actor.get_status() < ActorStatus::Stopping;
        state.actor.as_ref().filter(is_working).filter(|_| self.term.grant.check().is_ok())
    }

    /// Puts a request at the end of the line, or refuses it if it cannot be answered in time.
    pub(super) fn join(
        &self,
        call: Arc<Call>,
        message: Message,
        envelope: &Envelope,
        flow: Flow,
        span: &Span,
    ) -> Result<Ticket<'_>, Reason> {
        let (now, variant) = (Instant::now(), (self.offer.adapter.variant)(&*message));
        let state = &mut *lock(&self.state);
        self.actor(state).ok_or(Reason::NotReady)?;
        if !envelope.is_cast {
            state.is_recognised[flow.method].get_or_insert_with(|| {
                call.is_withdrawn.store(true, Relaxed);
                let is_recognised = (self.offer.adapter.is_withdrawn)(&*message);
                call.is_withdrawn.store(false, Relaxed);
                is_recognised
            });
        }
        let cost = state.estimates[flow.method].get(now);
        let ahead = state.mailbox.len() + state.admitted.len() + state.waiting.len();
        let is_free = ahead == 0 && state.running.is_none() && self.room.available_permits() > 0;
        let wait = if is_free {
            state.patience.clear();
            envelope.wait
        } else {
            self.allowed_wait(state, envelope, flow, ahead, now)?
        };

        let (id, latest_start, (sender, verdict)) = (state.next_id, now + wait, oneshot::channel());
        let entry = Entry {
            id,
            call,
            message: Some(message),
            variant,
            flow,
            cost,
            arrived: now,
            latest_start,
            verdict: Some(sender),
            span: span.clone().or_current(),
            wait: None,
        };
        state.next_id += 1;
        state.backlog += cost;
        state.waiting.insert(id, entry);
        self.advance(state, now);
        let mut places = [&mut state.admitted, &mut state.waiting, &mut state.parked].into_iter();
        if let Some(entry) =
            places.find_map(|place| place.get_mut(&id)).filter(|entry| entry.verdict.is_some())
        {
            let (lease, ahead) = (self.term.grant.name(), ahead as i64);
            entry.wait =
                Some(tracing::info_span!(target: TARGET, parent: span, "service.queue", %lease, ahead));
            self.offer.instruments.calls_waiting(self.label(), 1);
        }
        let flow = (!envelope.is_cast).then_some(flow);
        Ok(Ticket { line: self, id: Some(id), verdict, flow, arrived: now, latest_start })
    }

    /// How long a request may wait for a busy actor. Fails if it is expected to wait longer.
    fn allowed_wait(
        &self,
        state: &State,
        envelope: &Envelope,
        flow: Flow,
        ahead: usize,
        now: Instant,
    ) -> Result<Duration, Reason> {
        let limits = &self.offer.limits;
        let mut allowed = envelope.wait.min(limits.wait.unwrap_or(Duration::MAX));
        let mut expected = state.backlog;
        if let Some((since, Some(method))) = state.running {
            expected += state.estimates[method].get(now).saturating_sub(now - since);
        }
        if envelope.is_cast {
            // It waits only until it is among the first `queued_calls`.
            let before = (ahead + 1).saturating_sub(limits.queued_calls);
            expected = expected.mul_f64(before as f64 / (ahead + 1) as f64);
        } else {
            let timeout = envelope.timeout();
            allowed = allowed.min(timeout.saturating_sub(state.estimates[flow.method].margin(timeout, now)));
            allowed = allowed.min(state.patient_for(flow, now).unwrap_or(allowed));
        }
        // With a margin too, so that few of those who wait are refused in the end.
        if expected + expected / 8 > allowed { Err(Reason::Overloaded) } else { Ok(allowed) }
    }

    /// Moves requests toward the actor, as far as they can go.
    fn advance(&self, state: &mut State, now: Instant) {
        if state.waiting.is_empty() && state.admitted.is_empty() {
            return;
        }
        if self.actor(state).is_none() {
            return self.refuse_all(state);
        }
        loop {
            self.admit(state, now);
            let is_free = state.running.is_none() && state.mailbox.is_empty();
            let next = state.admitted.first_entry().filter(|next| is_free || next.get().is_cast());
            let Some(mut entry) = next.map(|next| next.remove()) else { return };
            if entry.is_late(now) {
                self.refuse(state, entry, Some(Reason::Overloaded), now);
            } else if entry.call.replies.as_ref().is_some_and(|replies| !replies.has_room(1)) {
                // It must not hold up the calls of other connections.
                *lock(&entry.call.permits) = Permits::default();
                state.backlog -= take(&mut entry.cost);
                state.parked.insert(entry.id, entry);
                self.has_parked.notify_one();
            } else {
                self.send(state, entry);
            }
        }
    }

    fn admit(&self, state: &mut State, now: Instant) {
        while state.mailbox.len() + state.admitted.len() < self.offer.limits.queued_calls
            && let Some(next) = state.waiting.first_entry()
        {
            if next.get().is_late(now) {
                let late = next.remove();
                self.refuse(state, late, Some(Reason::Overloaded), now);
                continue;
            }
            let Ok(room) = self.room.clone().try_acquire_owned() else {
                if state.mailbox.is_empty() && state.admitted.is_empty() && state.running.is_none() {
                    let why = "the actor has `max_admitted_calls` unused replies, so further calls wait";
                    self.warned.call_once(
                        || tracing::warn!(target: TARGET, lease = %self.term.grant.name(), "{why}"),
                    );
                }
                return self.lacks_room.notify_one();
            };
            let mut entry = next.remove();
            let awaited = self.awaited.clone().try_acquire_owned().ok();
            *lock(&entry.call.permits) = Permits { awaited, _room: Some(room) };
            if entry.is_cast() {
                self.decide(&mut entry, Ok(()), now);
            }
            state.admitted.insert(entry.id, entry);
        }
    }

    /// Under the lock, so that nothing enters the mailbox after admission has closed.
    fn send(&self, state: &mut State, mut entry: Entry) {
        if let (Some(actor), Some(message)) = (&state.actor, entry.message.take()) {
            // ractor runs the handler in the span in which its message was sent.
            entry.span.in_scope(|| (self.offer.adapter.send)(actor, message));
        }
        state.mailbox.push_back(entry);
    }

    /// Tells and counts the verdict, unless there has been one. `Err(None)` is for a caller that has gone.
    fn decide(&self, entry: &mut Entry, verdict: Result<(), Option<Reason>>, now: Instant) {
        let Some(caller) = entry.verdict.take() else { return };
        let instruments = &self.offer.instruments;
        if let Some(wait) = entry.wait.take() {
            // An exported span ends when it was last left.
            drop(wait.entered());
            instruments.calls_waiting(self.label(), -1);
        }
        let refusal =
            verdict.as_ref().err().map(|reason| reason.as_ref().map_or(crate::CANCELLED, Reason::kind));
        instruments.call_admission(self.label(), refusal, now - entry.arrived);
        let _ = caller.send(verdict.map(|()| now).map_err(|reason| reason.unwrap_or(Reason::Timeout)));
    }

    fn refuse(&self, state: &mut State, mut entry: Entry, reason: Option<Reason>, now: Instant) {
        state.backlog -= entry.cost;
        self.decide(&mut entry, Err(reason), now);
    }

    /// Empties the line. Only confirmed casts go on to the actor.
    fn refuse_all(&self, state: &mut State) {
        let now = Instant::now();
        let places = [take(&mut state.admitted), take(&mut state.waiting), take(&mut state.parked)];
        for entry in places.into_iter().flat_map(BTreeMap::into_values) {
            if entry.verdict.is_none() && self.actor(state).is_some() {
                self.send(state, entry);
            } else {
                self.refuse(state, entry, Some(Reason::NotReady), now);
            }
        }
    }

    fn withdraw(&self, state: &mut State, id: u64, reason: Option<Reason>) {
        let now = Instant::now();
        let place = [&mut state.waiting, &mut state.admitted, &mut state.parked]
            .into_iter()
            .find(|place| place.get(&id).is_some_and(|entry| entry.verdict.is_some()));
        if let Some(entry) = place.and_then(|place| place.remove(&id)) {
            self.refuse(state, entry, reason, now);
            self.advance(state, now);
        } else if let Some(entry) =
            state.mailbox.iter_mut().find(|entry| entry.id == id && entry.verdict.is_some())
            && state.is_recognised[entry.flow.method] == Some(true)
        {
            // It is behind the actor's own messages, and will be skipped.
            entry.call.is_withdrawn.store(true, Relaxed);
            lock(&entry.call.permits).awaited = None;
            state.withdrawn += 1;
            self.decide(entry, Err(reason), now);
        }
    }

    pub(super) fn label(&self) -> &leasehold::LeaseName {
        self.offer.group.as_ref().unwrap_or_else(|| self.term.grant.name())
    }

    pub(super) fn open(&self, actor: ActorCell) {
        for flag in [&self.term.is_closed, &self.term.is_overdue, &self.term.has_cut_calls] {
            flag.store(false, Relaxed);
        }
        lock(&self.state).actor = Some(actor);
    }

    pub(super) fn close(&self) {
        let state = &mut *lock(&self.state);
        self.term.is_closed.store(true, Relaxed);
        self.refuse_all(state);
        state.actor = None;
    }

    /// The term is over. The calls that are still in the mailbox never run, and can go to the next leader.
    pub(super) fn end(&self) {
        let (state, now) = (&mut *lock(&self.state), Instant::now());
        self.term.is_closed.store(true, Relaxed);
        (state.actor, state.is_over) = (None, true);
        self.refuse_all(state);
        while let Some(entry) = state.mailbox.pop_front() {
            self.refuse(state, entry, Some(Reason::NotReady), now);
        }
    }

    /// Waits until all admitted calls are answered, except for long polls.
    pub(super) async fn wait_until_drained(&self) {
        // The semaphore would keep the permits for this wait, so admission must be closed.
        let _ = self.awaited.acquire_many(self.offer.limits.admitted_calls as u32).await;
    }

    pub(super) fn is_drained(&self) -> bool {
        self.awaited.available_permits() == self.offer.limits.admitted_calls
    }

    /// Waits until the actor has begun all requests. Admission must be closed.
    pub(super) async fn mailbox_emptied(&self) {
        while !lock(&self.state).mailbox.is_empty() {
            self.mailbox_emptied.notified().await;
        }
    }

    /// Advances the line when something other than the actor has held it up. Runs until it is dropped.
    pub(super) async fn unblock(&self) {
        let room = async {
            loop {
                self.lacks_room.notified().await;
                drop(self.room.acquire().await);
                self.advance(&mut lock(&self.state), Instant::now());
            }
        };
        let replies = async {
            loop {
                self.has_parked.notified().await;
                sleep(PARKED_FOR).await;
                let state = &mut *lock(&self.state);
                let has_room = |entry: &Entry| entry.call.replies.as_ref().is_none_or(|of| of.has_room(1));
                state.waiting.extend(state.parked.extract_if(.., |_, entry| has_room(entry)));
                self.advance(state, Instant::now());
                if !state.parked.is_empty() {
                    self.has_parked.notify_one();
                }
            }
        };
        tokio::join!(room, replies);
    }
}

impl Gate for Line {
    fn enter(&self, message: &dyn Any) -> bool {
        let (adapter, now) = (&self.offer.adapter, Instant::now());
        let state = &mut *lock(&self.state);
        if state.is_over {
            return false;
        }
        state.running = Some((now, None));
        if let Some(id) = state.mailbox.front().filter(|first| first.is_late(now)).map(|first| first.id) {
            self.withdraw(state, id, Some(Reason::Overloaded));
        }
        let is_skipped = state.withdrawn > 0 && (adapter.is_withdrawn)(message);
        state.withdrawn -= usize::from(is_skipped);
        if let Some(mut entry) =
            state.mailbox.pop_front_if(|first| first.variant == (adapter.variant)(message))
        {
            state.backlog -= entry.cost;
            state.running = Some((now, Some(entry.flow.method).filter(|_| !is_skipped)));
            self.decide(&mut entry, Ok(()), now);
            if state.actor.is_none() && state.mailbox.is_empty() {
                self.mailbox_emptied.notify_one();
            }
            self.advance(state, now);
        }
        !is_skipped
    }

    fn leave(&self) {
        let (state, now) = (&mut *lock(&self.state), Instant::now());
        if let Some((since, Some(method))) = state.running.take() {
            state.estimates[method].add(now - since, now);
        }
        self.advance(state, now);
    }
}
