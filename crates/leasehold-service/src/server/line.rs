//! The *line*: the queue in which calls wait for the actor of one term.
//!
//! ```text
//! waiting ──► admitted ──► mailbox ──► handler
//!    ▲           │
//!    └─ parked ◄─┘   while its connection has too many unread replies, or its caller is likely to give up
//! ```
//!
//! A *term* is one period of leadership, and a *cast* is a request without a reply. A request's *verdict*
//! tells its caller whether it was delivered. Its *cost* is the time that the actor is expected to need for
//! it.
//!
//! Nothing can be taken out of a ractor mailbox. So a call enters it only when the actor is free, and until
//! then can be refused or cancelled without an effect. After that, it can at best be marked to be skipped:
//! see [`MailboxWithdrawal`].
//!
//! A cast is confirmed when it is admitted. That verdict is final, although the cast is lost if the term ends
//! before it runs.

use super::{ServiceSettings, actor::ActorMessage, estimate::Estimate};
use crate::{
    Reason, TARGET,
    keyed::{KeyedWait, Metrics},
    lock,
    reply::{Call, TermState},
    wire::Envelope,
};
use leasehold_runtime::{
    LeaseName,
    extension::{Gate, Instruments, OwnedSpan},
    ractor::{ActorCell, ActorStatus},
};
use std::{
    any::Any,
    collections::{BTreeMap, VecDeque},
    mem::take,
    ops::Deref,
    sync::{Arc, Mutex, Once, OnceLock, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::{Instant, sleep, sleep_until},
};
use tracing::Span;

/// How often parked calls are tried again. Waking them for each written reply would slow down the callers
/// that do read.
const PARKED_RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// How long a call keeps its permits after its caller has gone.
///
/// If the permits were freed at once, callers could start unlimited work by sending calls and abandoning
/// them. If they were never freed, replies that the actor has stored could use up all permits, and so block
/// the very request that would make it drop them.
const ABANDON_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The permits of [`Line::drain`]. That semaphore only counts calls, so it has more permits than can ever be
/// in use.
const DRAIN_PERMITS: u32 = 1 << 28;

/// The queue of one term. As a [`Gate`], it learns when the actor begins and finishes each message.
pub(super) struct Line {
    pub(super) settings: Arc<ServiceSettings>,
    pub(super) term: Arc<TermState>,
    /// The metrics of the term. *Keyed* calls, those to entities (virtual actors), report to them too.
    metrics: Arc<Metrics>,
    state: Mutex<State>,
    /// Limits the number of unanswered calls, each of which holds a permit.
    admission: Arc<Semaphore>,
    /// Counts the calls that a stop waits for, each of which holds a permit. A call's work may go on after
    /// its caller has gone.
    drain: Arc<Semaphore>,
    /// Notified when a request finds no free permit in `admission`.
    permit_needed: Notify,
    /// Notified when there are parked calls to retry.
    call_parked: Notify,
    /// Notified when a call is added to [`State::abandoned`].
    call_abandoned: Notify,
    /// Notified when admission is closed, and the actor begins or finishes its last request.
    mailbox_emptied: Notify,
    admission_limit_warning: Once,
}

/// The queues of a line, and what it knows about its actor.
#[derive(Default)]
struct State {
    /// The actor, while admission is open.
    actor: Option<ActorCell>,
    /// Whether the term has ended. The actor then handles no more messages.
    is_over: bool,
    next_id: u64,
    /// The requests that have no admission permit yet, by id, and so in order of arrival.
    waiting: BTreeMap<u64, Entry>,
    /// The requests that have a permit, and wait for the actor to become free.
    admitted: BTreeMap<u64, Entry>,
    /// The calls that were set aside, so that others can pass. See [`Entry::must_park`].
    parked: BTreeMap<u64, Entry>,
    /// The requests in the actor's mailbox. The first is removed when the actor begins a message of the same
    /// enum variant. If the actor has sent that message to itself, the entry is removed too early. It is
    /// never removed too late, so a call that is still listed here has not run.
    mailbox: VecDeque<Entry>,
    /// How many calls in the actor's mailbox were *withdrawn*: cancelled or refused, and so to be skipped.
    withdrawn: usize,
    /// Whether the actor is handling a message, including one that did not come through the line.
    is_busy: bool,
    running: Option<RunningCall>,
    /// The recent durations of each method, by its index.
    estimates: Vec<Estimate>,
    /// For each method, whether its calls can be withdrawn from the mailbox. Its first call tests this.
    mailbox_withdrawal: Vec<MailboxWithdrawal>,
    /// The sum of the entries' costs.
    backlog: Duration,
    /// A guess of how long callers wait before they give up. It comes from the latest caller that spent most
    /// of its time in line, and then dropped its call while it ran. It is reset when the actor is idle.
    give_up_after: Option<Duration>,
    abandoned: VecDeque<AbandonedCall>,
}

/// Whether a call can still be withdrawn once it is in the mailbox. That requires finding its `Reply` in the
/// actor's message, so that the message can be skipped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MailboxWithdrawal {
    Untested,
    Supported,
    Unsupported,
}

/// Why a request leaves the line without running.
enum Rejection {
    Refused(Reason),
    /// The caller has dropped the call.
    Cancelled,
}

/// A call that nobody waits for.
struct AbandonedCall {
    free_at: Instant,
    call: Weak<Call>,
}

impl State {
    /// Returns whether admission is closed, and the actor has begun all requests.
    fn is_closed_and_empty(&self) -> bool {
        self.actor.is_none() && self.mailbox.is_empty()
    }

    /// Returns the time until which other calls may overtake `entry`, or `None` if it should run now. A call
    /// is deferred if its caller is likely to give up before the answer. This is only a guess, so the delay
    /// must leave the call enough time to be answered.
    fn yields_until(&self, entry: &Entry, now: Instant) -> Option<Instant> {
        let give_up_after = self.give_up_after?;
        // Expect the caller to give up after `give_up_after`, plus or minus 25%: for 4 s, between 3 s and 5 s
        // after the call arrived. For a slow request, the range begins earlier, because the caller would give
        // up while the handler runs.
        let lead_time = (give_up_after / 4).max(entry.cost * 3 / 2);
        let from = entry.arrived_at + give_up_after.saturating_sub(lead_time);
        let until = entry.arrived_at + give_up_after * 5 / 4;
        // Yield only if that uses less than half of the time that the call is allowed to wait.
        let has_time = until - entry.arrived_at < entry.latest_start - until;
        let are_others_waiting = !self.admitted.is_empty() || !self.waiting.is_empty();
        let is_likely_to_give_up = !entry.is_cast() && (from..until).contains(&now);
        if is_likely_to_give_up && has_time && are_others_waiting { Some(until) } else { None }
    }

    /// Returns whether a call that has waited no longer has the time that it needs.
    fn lacks_time(&self, entry: &Entry, now: Instant) -> bool {
        let time_needed = || self.estimates[entry.method].time_needed(entry.timeout, now);
        !entry.is_cast() && now > entry.arrived_at && now - entry.arrived_at + time_needed() > entry.timeout
    }
}

/// The span of a request at the leader. It ends when the last clone is dropped, even if work that the handler
/// started in it is still running.
#[derive(Clone)]
pub(super) struct CallSpan(Option<Arc<OwnedSpan>>);

impl CallSpan {
    pub(super) fn new(span: Span, instruments: &Instruments) -> Self {
        if span.is_disabled() { Self(None) } else { Self(Some(Arc::new(instruments.own(span)))) }
    }
}

impl Deref for CallSpan {
    type Target = Span;

    fn deref(&self) -> &Span {
        static NONE: Span = Span::none();
        self.0.as_deref().map_or(&NONE, OwnedSpan::deref)
    }
}

/// The request that the actor is handling. It does not own the [`Call`], which would keep that call's
/// permits.
struct RunningCall {
    method: usize,
    cost: Duration,
    timeout: Duration,
    /// How long the request has waited in line. This is zero for a cast, which cannot be late any more.
    waited: Duration,
    started_at: Instant,
    answered_at: Option<Arc<OnceLock<Instant>>>,
    _cast_span: Option<CallSpan>,
}

impl RunningCall {
    fn begin(entry: &mut Entry, now: Instant) -> Self {
        Self {
            method: entry.method,
            cost: entry.cost,
            timeout: entry.timeout,
            waited: if entry.is_cast() { Duration::ZERO } else { now - entry.arrived_at },
            started_at: now,
            answered_at: entry.call.answered_at.clone(),
            _cast_span: entry.cast_span.take(),
        }
    }
}

/// A call or a cast in the line.
struct Entry {
    id: u64,
    call: Arc<Call>,
    /// The message, until it is in the mailbox.
    message: Option<ActorMessage>,
    /// The enum variant of the message, by which it is recognised when it leaves the mailbox.
    variant: u64,
    /// The index of the request's method in the protocol.
    method: usize,
    /// How long the actor is expected to take for the request.
    cost: Duration,
    timeout: Duration,
    arrived_at: Instant,
    /// The request stays parked until this time. See [`State::yields_until`].
    earliest_start: Instant,
    /// The request is refused if it has no verdict by this time.
    latest_start: Instant,
    /// Tells the [`QueuedCall`] when the request was delivered, or why it was refused. A cast gets its
    /// verdict when it is admitted, and a call when it begins.
    verdict: Option<oneshot::Sender<Result<Instant, Reason>>>,
    /// The parent of the handler's spans.
    span: Span,
    /// A cast has no reply, so its span lasts until it is handled.
    cast_span: Option<CallSpan>,
    /// The span of its wait, if it could not go to the actor at once.
    wait_span: Option<Span>,
}

impl Entry {
    fn is_cast(&self) -> bool {
        self.call.deadline.is_none()
    }

    /// Returns whether the request has passed its `latest_start` without a verdict.
    fn is_late(&self, now: Instant) -> bool {
        self.verdict.is_some() && now > self.latest_start
    }

    /// Returns whether the request must let others pass, or its connection has too many unread replies.
    fn must_park(&self, now: Instant) -> bool {
        now < self.earliest_start || !self.call.has_room_for_reply()
    }
}

/// The caller's handle of a request in the line. Dropping it cancels the request if it can still be
/// withdrawn.
pub(super) struct QueuedCall<'a> {
    line: &'a Line,
    /// The id of the entry, until there is a verdict.
    id: Option<u64>,
    verdict: oneshot::Receiver<Result<Instant, Reason>>,
    is_cast: bool,
    arrived_at: Instant,
    pub(super) latest_start: Instant,
}

impl QueuedCall<'_> {
    /// Waits for the verdict, which is `Ok` if the request was delivered.
    pub(super) async fn verdict(&mut self) -> Result<(), Reason> {
        let verdict = (&mut self.verdict).await.unwrap_or(Err(Reason::NotReady));
        self.id = None;
        verdict.map(drop)
    }

    /// Refuses the request as overloaded if it can still be withdrawn, and returns the verdict.
    pub(super) async fn expire(&mut self) -> Result<(), Reason> {
        if let Some(id) = self.id {
            self.line.withdraw(&mut lock(&self.line.state), id, Rejection::Refused(Reason::Overloaded));
        }
        self.verdict().await
    }
}

impl Drop for QueuedCall<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let state = &mut *lock(&self.line.state);
        self.line.withdraw(state, id, Rejection::Cancelled);
        // If the caller has spent more time in the line than in the handler, assume that others give up after
        // the same time.
        if !self.is_cast
            && let Ok(Ok(started_at)) = self.verdict.try_recv()
            && started_at - self.arrived_at > started_at.elapsed()
        {
            state.give_up_after = Some(self.arrived_at.elapsed());
        }
    }
}

impl Line {
    pub(super) fn new(settings: Arc<ServiceSettings>, term: Arc<TermState>) -> Self {
        let estimates = vec![Estimate::default(); settings.protocol.method_count()];
        let mailbox_withdrawal = vec![MailboxWithdrawal::Untested; estimates.len()];
        let label = settings.group.as_ref().unwrap_or_else(|| term.grant.name()).clone();
        Self {
            metrics: Arc::new(Metrics { instruments: settings.instruments.clone(), label }),
            state: Mutex::new(State { estimates, mailbox_withdrawal, ..State::default() }),
            admission: Arc::new(Semaphore::new(settings.limits.admitted_calls)),
            drain: Arc::new(Semaphore::new(DRAIN_PERMITS as usize)),
            permit_needed: Notify::new(),
            call_parked: Notify::new(),
            call_abandoned: Notify::new(),
            mailbox_emptied: Notify::new(),
            admission_limit_warning: Once::new(),
            settings,
            term,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.live_actor(&lock(&self.state)).is_some()
    }

    /// Returns the actor, if it may be given calls.
    fn live_actor<'a>(&self, state: &'a State) -> Option<&'a ActorCell> {
        let actor = state.actor.as_ref()?;
        let is_working = actor.get_status() < ActorStatus::Stopping;
        if is_working && self.term.grant.check().is_ok() { Some(actor) } else { None }
    }

    /// Admits a call to an entity. It bypasses this line, because each entity key has a queue of its own.
    pub(super) async fn admit_keyed(
        &self,
        call: Arc<Call>,
        arrived_at: Instant,
    ) -> Result<KeyedWait, Reason> {
        // Wait while the caller has too many unread replies. In the key's queue, that wait would hold up
        // other callers.
        while !call.has_room_for_reply() && self.is_open() {
            let timeout = call.deadline.map_or(Duration::ZERO, |deadline| deadline - arrived_at);
            if arrived_at.elapsed() > Estimate::default().allowed_wait(timeout, arrived_at) {
                return Err(Reason::Overloaded);
            }
            Box::pin(sleep(PARKED_RETRY_INTERVAL)).await;
        }
        let state = lock(&self.state);
        self.live_actor(&state).ok_or(Reason::NotReady)?;
        lock(&call.permits).drain = self.drain.clone().try_acquire_owned().ok();
        Ok(KeyedWait::new(self.metrics.clone(), arrived_at))
    }

    /// Puts a request at the end of the line, and advances the line.
    ///
    /// Fails if the line is not open. Also fails if the request cannot be answered in time, which is recorded
    /// as an overload of its method.
    pub(super) fn join(
        &self,
        call: Arc<Call>,
        message: ActorMessage,
        envelope: &Envelope,
        method: usize,
        span: &CallSpan,
    ) -> Result<QueuedCall<'_>, Reason> {
        let now = Instant::now();
        let variant = (self.settings.adapter.variant)(&*message);
        let state = &mut *lock(&self.state);
        self.live_actor(state).ok_or(Reason::NotReady)?;
        if !envelope.is_cast && state.mailbox_withdrawal[method] == MailboxWithdrawal::Untested {
            state.mailbox_withdrawal[method] = self.test_withdrawal(&call, &message);
        }

        let timeout = envelope.timeout();
        let ahead = state.mailbox.len() + state.admitted.len() + state.waiting.len();
        let is_idle = ahead == 0 && !state.is_busy && self.admission.available_permits() > 0;
        let wait = if is_idle {
            // An idle actor takes the request however slow its method has been, so ignore the estimate.
            state.give_up_after = None;
            Estimate::default().allowed_wait(timeout, now)
        } else {
            match self.allowed_wait(state, envelope, method, ahead, now) {
                Ok(wait) => wait,
                Err(reason) => {
                    state.estimates[method].on_late(timeout, now);
                    return Err(reason);
                }
            }
        };
        let cost = state.estimates[method].cost(timeout, now);

        let id = state.next_id;
        let latest_start = now + wait;
        let (verdict_tx, verdict) = oneshot::channel();
        let entry = Entry {
            id,
            call,
            message: Some(message),
            variant,
            method,
            cost,
            timeout,
            arrived_at: now,
            earliest_start: now,
            latest_start,
            verdict: Some(verdict_tx),
            span: Span::clone(span).or_current(),
            cast_span: if envelope.is_cast { Some(span.clone()) } else { None },
            wait_span: None,
        };
        state.next_id += 1;
        state.backlog += cost;
        state.waiting.insert(id, entry);
        self.advance(state, now);

        self.record_wait(state, id, ahead, span);
        Ok(QueuedCall {
            line: self,
            id: Some(id),
            verdict,
            is_cast: envelope.is_cast,
            arrived_at: now,
            latest_start,
        })
    }

    /// Traces and counts the wait of the new request `id`, if it could not go to the actor at once. `ahead`
    /// is the number of requests before it.
    fn record_wait(&self, state: &mut State, id: u64, ahead: usize, span: &CallSpan) {
        let mut queues = [&mut state.admitted, &mut state.waiting, &mut state.parked].into_iter();
        if let Some(entry) = queues.find_map(|queue| queue.get_mut(&id))
            && entry.verdict.is_some()
        {
            let lease = self.term.grant.name();
            let ahead = ahead as i64;
            entry.wait_span =
                Some(tracing::info_span!(target: TARGET, parent: &**span, "service.queue", %lease, ahead));
            self.settings.instruments.calls_waiting(self.label(), 1);
        }
    }

    /// Tests whether a withdrawal of `call` would show in its `message`, by setting the flag for a moment.
    fn test_withdrawal(&self, call: &Call, message: &ActorMessage) -> MailboxWithdrawal {
        call.is_withdrawn.store(true, Relaxed);
        let is_visible = (self.settings.adapter.is_withdrawn)(&**message);
        call.is_withdrawn.store(false, Relaxed);
        if is_visible { MailboxWithdrawal::Supported } else { MailboxWithdrawal::Unsupported }
    }

    /// Returns how long a request may wait for a busy actor. Fails if it is expected to wait longer.
    fn allowed_wait(
        &self,
        state: &State,
        envelope: &Envelope,
        method: usize,
        ahead: usize,
        now: Instant,
    ) -> Result<Duration, Reason> {
        let limits = &self.settings.limits;
        let estimate = &state.estimates[method];
        let timeout = envelope.timeout();
        let mut expected_wait = state.backlog;
        if let Some(running) = &state.running {
            expected_wait += running.cost.saturating_sub(now - running.started_at);
        }
        if estimate.is_overloaded(timeout, now) {
            // Overestimate the wait, so that a borderline call is refused now, and not after it has waited.
            expected_wait += expected_wait / 8;
        }

        let max_wait = if envelope.is_cast {
            // A cast is confirmed once it is among the first `queued_calls` requests. So it waits only for
            // the share of the backlog that exceeds that number.
            let excess = (ahead + 1).saturating_sub(limits.queued_calls);
            expected_wait = expected_wait.mul_f64(excess as f64 / (ahead + 1) as f64);
            Estimate::default().allowed_wait(timeout, now)
        } else {
            estimate.allowed_wait(timeout, now)
        };
        let max_wait = max_wait.min(limits.wait.unwrap_or(Duration::MAX));
        if expected_wait > max_wait { Err(Reason::Overloaded) } else { Ok(max_wait) }
    }

    /// Moves requests toward the actor, as far as they can go. Parks those that must let others pass, and
    /// refuses those that are out of time. If there is no live actor, refuses them all.
    fn advance(&self, state: &mut State, now: Instant) {
        if state.waiting.is_empty() && state.admitted.is_empty() {
            return;
        }
        if self.live_actor(state).is_none() {
            self.refuse_all(state);
            return;
        }
        loop {
            self.admit(state, now);
            let is_free = !state.is_busy && state.mailbox.is_empty();
            let Some(next) = state.admitted.first_entry() else { return };
            // A confirmed cast cannot be withdrawn anyway, so it may wait in the mailbox.
            if !is_free && !next.get().is_cast() {
                return;
            }

            let mut entry = next.remove();
            entry.earliest_start = state.yields_until(&entry, now).unwrap_or(entry.arrived_at);
            if entry.is_late(now) || state.lacks_time(&entry, now) {
                self.reject(state, entry, Rejection::Refused(Reason::Overloaded), now);
            } else if entry.must_park(now) {
                // A parked call must not hold up other calls.
                lock(&entry.call.permits).release_drain_and_admission();
                state.backlog -= take(&mut entry.cost);
                state.parked.insert(entry.id, entry);
                self.call_parked.notify_one();
            } else {
                self.send_to_mailbox(state, entry);
            }
        }
    }

    /// Moves requests from `waiting` to `admitted`, as far as the limits allow. Confirms the casts among
    /// them, and refuses late requests.
    fn admit(&self, state: &mut State, now: Instant) {
        while state.mailbox.len() + state.admitted.len() < self.settings.limits.queued_calls
            && let Some(next) = state.waiting.first_entry()
        {
            if next.get().is_late(now) {
                let late = next.remove();
                self.reject(state, late, Rejection::Refused(Reason::Overloaded), now);
                continue;
            }

            let Ok(admission) = self.admission.clone().try_acquire_owned() else {
                // If the actor is idle, the permits must belong to replies that it has kept.
                if state.mailbox.is_empty() && state.admitted.is_empty() && !state.is_busy {
                    let why = "the actor has `max_admitted_calls` unused replies, so further calls wait";
                    self.admission_limit_warning.call_once(
                        || tracing::warn!(target: TARGET, lease = %self.term.grant.name(), "{why}"),
                    );
                }
                self.permit_needed.notify_one();
                return;
            };

            let mut entry = next.remove();
            let mut permits = lock(&entry.call.permits);
            permits.drain = self.drain.clone().try_acquire_owned().ok();
            permits.admission = Some(admission);
            drop(permits);
            if entry.is_cast() {
                self.send_verdict(&mut entry, Ok(()), now);
            }
            state.admitted.insert(entry.id, entry);
        }
    }

    /// Puts a request into the mailbox. This runs under the lock, so that nothing enters the mailbox after
    /// admission has closed.
    fn send_to_mailbox(&self, state: &mut State, mut entry: Entry) {
        if let Some(message) = entry.message.take()
            && let Some(actor) = &state.actor
        {
            // ractor runs the handler in the span in which its message was sent.
            entry.span.in_scope(|| (self.settings.adapter.send)(actor, message));
        }
        state.mailbox.push_back(entry);
    }

    /// Sends the verdict to the caller and to the metrics, unless the request already has one.
    fn send_verdict(&self, entry: &mut Entry, verdict: Result<(), Rejection>, now: Instant) {
        let Some(verdict_tx) = entry.verdict.take() else { return };
        let instruments = &self.settings.instruments;
        if let Some(wait_span) = entry.wait_span.take() {
            // The exporter takes the last exit from a span as its end.
            drop(wait_span.entered());
            instruments.calls_waiting(self.label(), -1);
        }
        let refusal = match &verdict {
            Ok(()) => None,
            Err(Rejection::Refused(reason)) => Some(reason.kind()),
            Err(Rejection::Cancelled) => Some(crate::CANCELLED),
        };
        instruments.call_admission(self.label(), refusal, now - entry.arrived_at);
        let _ = verdict_tx.send(match verdict {
            Ok(()) => Ok(now),
            Err(Rejection::Refused(reason)) => Err(reason),
            Err(Rejection::Cancelled) => Err(Reason::Timeout),
        });
    }

    /// Rejects an entry that was removed from its queue, and updates the backlog and the estimate.
    fn reject(&self, state: &mut State, mut entry: Entry, rejection: Rejection, now: Instant) {
        state.backlog -= entry.cost;
        let estimate = &mut state.estimates[entry.method];
        // A call that arrived under overload was held to stricter limits. Its refusal does not count as a new
        // overload, which could otherwise renew itself forever.
        if matches!(rejection, Rejection::Refused(Reason::Overloaded))
            && !estimate.is_overloaded(entry.timeout, entry.arrived_at)
        {
            estimate.on_late(entry.timeout, now);
        }
        self.send_verdict(&mut entry, Err(rejection), now);
    }

    /// Empties the queues before the mailbox. Confirmed casts go on to the actor if it is live, and all other
    /// requests are rejected.
    fn refuse_all(&self, state: &mut State) {
        let now = Instant::now();
        let queues = [take(&mut state.admitted), take(&mut state.waiting), take(&mut state.parked)];
        for entry in queues.into_iter().flat_map(BTreeMap::into_values) {
            if entry.verdict.is_none() && self.live_actor(state).is_some() {
                self.send_to_mailbox(state, entry);
            } else {
                self.reject(state, entry, Rejection::Refused(Reason::NotReady), now);
            }
        }
    }

    /// Takes a request out of the line, unless it has a verdict, or can no longer be kept from running.
    fn withdraw(&self, state: &mut State, id: u64, rejection: Rejection) {
        let now = Instant::now();
        let queue = [&mut state.waiting, &mut state.admitted, &mut state.parked]
            .into_iter()
            .find(|queue| queue.get(&id).is_some_and(|entry| entry.verdict.is_some()));
        if let Some(queue) = queue
            && let Some(entry) = queue.remove(&id)
        {
            self.reject(state, entry, rejection, now);
            self.advance(state, now);
        } else if let Some(entry) =
            state.mailbox.iter_mut().find(|entry| entry.id == id && entry.verdict.is_some())
            && state.mailbox_withdrawal[entry.method] == MailboxWithdrawal::Supported
        {
            // The call is behind the actor's own messages, and will be skipped.
            entry.call.is_withdrawn.store(true, Relaxed);
            lock(&entry.call.permits).drain = None;
            state.withdrawn += 1;
            self.send_verdict(entry, Err(rejection), now);
        }
    }

    /// Frees the permits of a call whose caller has gone, or whose time is up. If the call is admitted, this
    /// happens after [`ABANDON_GRACE_PERIOD`]. A stop still waits for its work.
    pub(super) fn abandon(&self, call: &Weak<Call>) {
        let Some(live_call) = call.upgrade() else { return };
        let mut permits = lock(&live_call.permits);
        if permits.drain.is_none() {
            permits.release_memory_and_admission();
        } else {
            drop(permits);
            lock(&self.state).abandoned.push_back(AbandonedCall {
                free_at: Instant::now() + ABANDON_GRACE_PERIOD,
                call: call.clone(),
            });
            self.call_abandoned.notify_one();
        }
    }

    /// Returns the name used in metrics: that of the group, or else that of the lease.
    pub(super) fn label(&self) -> &LeaseName {
        &self.metrics.label
    }

    /// Starts admitting requests for `actor`, and clears the flags that an earlier stop has set.
    pub(super) fn open(&self, actor: ActorCell) {
        for flag in [&self.term.is_closed, &self.term.is_overdue, &self.term.has_cut_calls] {
            flag.store(false, Relaxed);
        }
        lock(&self.state).actor = Some(actor);
    }

    /// Stops admitting requests, and refuses the waiting ones, so that they can go to the next leader.
    pub(super) fn close(&self) {
        let state = &mut *lock(&self.state);
        self.term.is_closed.store(true, Relaxed);
        self.refuse_all(state);
        state.actor = None;
    }

    /// Closes the line at the end of the term. The calls that are still in the mailbox never run, and can go
    /// to the next leader.
    pub(super) fn end(&self) {
        let state = &mut *lock(&self.state);
        let now = Instant::now();
        self.term.is_closed.store(true, Relaxed);
        state.actor = None;
        state.is_over = true;
        self.refuse_all(state);
        while let Some(entry) = state.mailbox.pop_front() {
            self.reject(state, entry, Rejection::Refused(Reason::NotReady), now);
        }
    }

    /// Waits until all admitted calls are answered, except for long polls.
    ///
    /// Admission must be closed: this wait takes all free permits, so a new call would not be counted.
    pub(super) async fn wait_until_drained(&self) {
        let _ = self.drain.acquire_many(DRAIN_PERMITS).await;
    }

    pub(super) fn is_drained(&self) -> bool {
        self.drain.available_permits() == DRAIN_PERMITS as usize
    }

    /// Waits until the actor has begun all requests. Admission must be closed.
    pub(super) async fn wait_for_empty_mailbox(&self) {
        while !lock(&self.state).mailbox.is_empty() {
            self.mailbox_emptied.notified().await;
        }
    }

    /// Waits until the actor has returned from all requests, including those without a reply. Admission must
    /// be closed.
    pub(super) async fn wait_until_handled(&self) {
        self.wait_for_empty_mailbox().await;
        while lock(&self.state).running.is_some() {
            self.mailbox_emptied.notified().await;
        }
    }

    /// Advances the line when something other than the actor has held it up. Runs until it is dropped.
    pub(super) async fn unblock(&self) {
        let await_permits = async {
            loop {
                self.permit_needed.notified().await;
                drop(self.admission.acquire().await);
                self.advance(&mut lock(&self.state), Instant::now());
            }
        };

        let retry_parked = async {
            loop {
                self.call_parked.notified().await;
                sleep(PARKED_RETRY_INTERVAL).await;
                let state = &mut *lock(&self.state);
                let now = Instant::now();
                let unparked = state.parked.extract_if(.., |_, entry| !entry.must_park(now));
                state.waiting.extend(unparked);
                self.advance(state, now);
                if !state.parked.is_empty() {
                    self.call_parked.notify_one();
                }
            }
        };

        let free_abandoned = async {
            loop {
                let next = lock(&self.state).abandoned.pop_front();
                let Some(AbandonedCall { free_at, call }) = next else {
                    self.call_abandoned.notified().await;
                    continue;
                };
                sleep_until(free_at).await;
                if let Some(call) = call.upgrade() {
                    lock(&call.permits).release_memory_and_admission();
                }
            }
        };
        tokio::join!(await_permits, retry_parked, free_abandoned);
    }
}

impl Gate for Line {
    /// Called before the actor handles a message. Returns `false` if the message must be skipped.
    ///
    /// If the message came through the line, this also sends its verdict, and advances the line.
    fn enter(&self, message: &dyn Any) -> bool {
        let adapter = &self.settings.adapter;
        let now = Instant::now();
        let state = &mut *lock(&self.state);
        if state.is_over {
            return false;
        }
        state.is_busy = true;
        if let Some(first) = state.mailbox.front()
            && first.is_late(now)
        {
            let id = first.id;
            self.withdraw(state, id, Rejection::Refused(Reason::Overloaded));
        }

        let is_skipped = state.withdrawn > 0 && (adapter.is_withdrawn)(message);
        if is_skipped {
            state.withdrawn -= 1;
        }

        let dequeued = state.mailbox.pop_front_if(|first| first.variant == (adapter.variant)(message));
        if let Some(mut entry) = dequeued {
            state.backlog -= entry.cost;
            state.running = if is_skipped { None } else { Some(RunningCall::begin(&mut entry, now)) };
            self.send_verdict(&mut entry, Ok(()), now);
            if state.is_closed_and_empty() {
                self.mailbox_emptied.notify_one();
            }
            self.advance(state, now);
        }
        !is_skipped
    }

    /// Called when the handler has returned. Records its duration, and sends the next request.
    fn leave(&self) {
        let state = &mut *lock(&self.state);
        let now = Instant::now();
        state.is_busy = false;
        if let Some(RunningCall { method, timeout, waited, started_at, answered_at, .. }) =
            state.running.take()
        {
            let answered_at = answered_at.and_then(|moment| moment.get().copied());
            let took = answered_at.unwrap_or(now) - started_at;
            state.estimates[method].add(timeout, waited, took, now - started_at, now);
            if state.is_closed_and_empty() {
                self.mailbox_emptied.notify_one();
            }
        }
        self.advance(state, now);
    }
}
