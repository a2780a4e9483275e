//! Admission control: every request of a node passes here, and waits if the store does not keep up.
//!
//! The rule is that a node's requests are bounded by what the store answers, however many callers have left.
//! [`State`] decides who may go, by the [`Class`] of each request. This module gives it the time, and wakes
//! those who wait.
//!
//! Callers can arrive faster than the store serves them. If each sent its requests, the responses would come
//! after the callers had left, and the store would only grant leases and take them back. So a new hold waits
//! in the node's *backlog* until there is room, before it joins the queue of its lease. There is no setting.
//! The metrics `leasehold.admission.backlog` and `leasehold.admission.limit` show the state.
//!
//! # What goes first
//!
//! * Renewals, first releases and the opening of watches never wait.
//! * Requests of elections and groups need only room below a fixed bound on the requests in flight.
//! * Requests of holds that have begun, of their queues, of schedules and of nested holds need room below an
//!   adaptive limit, which follows the latency of acquire requests.
//! * New holds, the repetition of a hold's failed request, and the clean-up get the room that all those have
//!   left, or go as an occasional probe.
//!
//! The node's usual load passes while the store responds, so only the excess waits. After timeouts, the node
//! sends only probes, so the first hold after a silent outage can wait for a few seconds.
//!
//! All callers of one name are admitted together, in their order. Other nodes see a caller, and its priority,
//! only from its admission on. A caller that leaves the backlog has cost the store nothing. One that leaves
//! during its request costs a release, or a few reads if the response was lost.
//!
//! # Limits
//!
//! Each node has its own limit, and learns of a peak only from its own responses. Holders exclude each other
//! in all of these cases, but callers wait longer or fail:
//!
//! * A new node starts with a low limit, so a burst of holds takes several round trips where one would do.
//! * If the store has become slow without being saturated, the limit grows slowly, and a burst can take a
//!   minute or more. If the latency of a far store keeps changing, the limit can stay too low for an
//!   unusually high load.
//! * A node takes the latency of its first response for the distance of the store. A large fleet whose nodes
//!   make their first requests during a peak therefore recovers slowly.
//! * Each node keeps a few requests in flight, so a large fleet at a small store has a long queue there.
//!   Callers that cancel then waste much of the store's work, and callers with a `wait` less of it. The store
//!   must be able to serve one request of each node within its timeout, and a hold of each node every few
//!   seconds.
//! * Each new connection to PostgreSQL first sends its statements, which delays the recovery on a narrow
//!   link. Older releases of etcd need one more read for each new name.
//! * Callers that contend for a few names get only a part of the store's capacity during a peak, and almost
//!   none in a large fleet.
//! * Clients that repeat a call at once after a short timeout contend with their own abandoned attempts. They
//!   can keep a small store saturated after the peak.
//! * A hold in the backlog has no task, but still costs memory and processor time. If the processors are the
//!   bottleneck, fewer holds are served as the load rises.
//! * The requests of the user's work, including those to an opened resource, pass no admission. If they share
//!   a saturated link with the leases, hardly any work ends in time.

mod backlog;
mod limit;
mod state;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use backlog::Lane;
pub(crate) use state::Class;

use backlog::{CallerId, Start};
use leasehold_core::{
    LeaseName, StoreError, StoreErrorKind,
    internal::sync::{lock, spawn_on},
};
use state::{Sent, State, Step, Verdict};
use std::{
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

/// Counts and times a node's requests to the store, and decides when the next may start.
#[derive(Debug)]
pub(crate) struct Admission {
    state: Mutex<State>,
    /// Wakes the task that serves the backlog.
    change: Notify,
    /// The number of [`UnsentRequest`]s. It is outside of the lock, because each hold changes it several times.
    unsent: AtomicUsize,
}

impl Default for Admission {
    fn default() -> Self {
        let state = Mutex::new(State::new(crate::support::seed::fresh()));
        Self { state, change: Notify::new(), unsent: AtomicUsize::new(0) }
    }
}

impl Admission {
    /// Admits a new hold if there is room and no backlog, and returns whether it was admitted.
    ///
    /// An admission normally reserves room for the hold's first request. `makes_request` returns `false` if
    /// the hold will only queue behind other callers of the same lease. That check costs a lookup, so it is
    /// made only during a burst.
    pub(crate) fn try_admit(&self, makes_request: impl FnOnce() -> bool) -> bool {
        lock(&self.state).try_admit(Instant::now(), self.unsent.load(Relaxed), makes_request)
    }

    /// Adds a caller to the backlog, and spawns the task that serves it unless that is running. Callers with
    /// the same `queue` are started together and in order.
    pub(crate) fn enqueue(
        self: &Arc<Self>,
        runtime: &Handle,
        lane: Lane,
        queue: Option<LeaseName>,
        start: Start,
    ) -> BacklogEntry {
        let mut state = lock(&self.state);
        let caller_id = state.backlog.push(Instant::now(), lane, queue, start);
        if !state.has_task {
            state.has_task = true;
            spawn_on(runtime, self.clone().serve_backlog());
        }
        BacklogEntry { admission: self.clone(), caller_id }
    }

    /// Admits callers until the backlog is empty, so this task does not outlive its node.
    async fn serve_backlog(self: Arc<Self>) {
        loop {
            let step = lock(&self.state).next_step(Instant::now(), self.unsent.load(Relaxed));
            match step {
                Step::Start(callers) => {
                    // They start outside of the lock, because every request and every new caller takes it.
                    let mut has_started = false;
                    for start in callers {
                        has_started |= start();
                    }
                    if has_started {
                        lock(&self.state).on_admission(Instant::now());
                    }
                    consume_budget().await;
                }
                Step::WaitUntil(deadline) => _ = timeout_at(deadline, self.change.notified()).await,
                Step::Exit => return,
            }
        }
    }

    /// Returns the permit for a request, unless that must wait.
    pub(super) fn try_permit(self: &Arc<Self>, class: Class) -> Option<Permit> {
        let sent = lock(&self.state).try_send(Instant::now(), class, self.unsent.load(Relaxed))?;
        Some(Permit { admission: self.clone(), class, sent, verdict: Verdict::None })
    }

    /// Returns the permit for a request that must not wait.
    pub(super) fn urgent_permit(self: &Arc<Self>) -> Permit {
        self.try_permit(Class::Urgent).expect("an urgent request never waits")
    }

    /// Waits for the permit for a request. Cancel safe.
    ///
    /// For [`Class::Retry`], this must run on the node's own runtime, which then serves the backlog.
    pub(super) async fn permit(self: &Arc<Self>, class: Class) -> Permit {
        if class == Class::Retry {
            let (turn_tx, turn_rx) = oneshot::channel();
            let start = Box::new(move || turn_tx.send(()).is_ok());
            let _entry = self.enqueue(&Handle::current(), Lane::Retries, None, start);
            let _ = turn_rx.await;
        }
        let (room_tx, room_rx) = oneshot::channel();
        let mut waiter = Waiter { admission: self, room_rx };
        lock(&self.state).wait_for_room(Instant::now(), class, room_tx);
        let sent = (&mut waiter.room_rx).await.expect("the state keeps each sender until it has used it");
        Permit { admission: self.clone(), class, sent, verdict: Verdict::None }
    }

    fn end_request(&self, sent: Sent, verdict: Verdict) {
        let mut state = lock(&self.state);
        state.on_end(Instant::now(), sent, verdict);
        if state.has_task {
            self.change.notify_one();
        }
    }

    /// Records that the store has answered a request of any kind.
    pub(super) fn on_answer(&self) {
        let mut state = lock(&self.state);
        state.on_answer(Instant::now());
        if state.limit.on_answer() {
            self.change.notify_one();
        }
    }

    /// Records the end of an acquire request whose caller still waits.
    pub(super) fn on_answer_used(&self) {
        lock(&self.state).on_answer_used();
    }

    /// Records the end of an acquire request whose caller has given up in `lane`, after it had `waited`.
    pub(super) fn on_answer_wasted(&self, lane: Lane, waited: Duration) {
        lock(&self.state).on_answer_wasted(Instant::now(), lane, waited);
    }

    /// Returns how long recent acquire requests took.
    pub(super) fn latency(&self) -> Duration {
        lock(&self.state).limit.latency()
    }

    /// Returns how much time a request must have left to be worth sending.
    pub(super) fn least_useful_time(&self) -> Duration {
        lock(&self.state).limit.expected_latency() * 5 / 4
    }

    /// Returns below how many requests in flight a new hold is admitted.
    pub(super) fn limit(&self) -> usize {
        lock(&self.state).limit.get() as usize
    }

    /// Counts an acquire request as unsent until the returned guard is dropped.
    pub(crate) fn count_unsent(self: &Arc<Self>) -> UnsentRequest {
        self.unsent.fetch_add(1, Relaxed);
        UnsentRequest(self.clone())
    }
}

/// A request that waits for room. If it leaves just when it gets some, it gives that back.
struct Waiter<'a> {
    admission: &'a Admission,
    room_rx: oneshot::Receiver<Sent>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.room_rx.close();
        if let Ok(sent) = self.room_rx.try_recv() {
            self.admission.end_request(sent, Verdict::None);
        }
    }
}

/// A request in flight. Dropping it makes room for the next.
#[derive(Debug)]
pub(crate) struct Permit {
    admission: Arc<Admission>,
    class: Class,
    sent: Sent,
    verdict: Verdict,
}

impl Permit {
    /// Ends an acquire request that has succeeded, and adapts the limit to its latency. Other requests are not
    /// measured. A read can be quick at a store whose writes wait in a long queue.
    pub(super) fn succeed(mut self, is_granted: bool) {
        self.verdict = if is_granted { Verdict::Granted } else { Verdict::NotGranted };
    }

    /// Ends a request that has failed. An error that the store has answered says nothing about its load. Nor
    /// does the failure of a retry, whose cause has been counted, and may be one broken shard.
    pub(super) fn fail(mut self, error: &StoreError) {
        let is_unanswered = matches!(error.kind(), StoreErrorKind::TimedOut(_) | StoreErrorKind::Unreachable);
        if is_unanswered && self.class != Class::Retry {
            self.verdict = Verdict::Unanswered;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.admission.end_request(self.sent, self.verdict);
    }
}

/// A caller's place in the backlog. Dropping it before admission cancels the wait.
pub(crate) struct BacklogEntry {
    admission: Arc<Admission>,
    caller_id: CallerId,
}

impl BacklogEntry {
    /// Returns the time since the caller's lane was last empty, or the store last stood still.
    pub(crate) fn lane_age(&self) -> Duration {
        let now = Instant::now();
        let mut state = lock(&self.admission.state);
        state.restart_lanes_in_silence(now);
        state.backlog.lane_age(now, self.caller_id)
    }

    /// Makes the caller start separately from the other callers of its lease, because it will send its own
    /// request.
    pub(crate) fn leave_queue(&self) {
        lock(&self.admission.state).backlog.leave_queue(self.caller_id);
    }
}

impl Drop for BacklogEntry {
    fn drop(&mut self) {
        let mut state = lock(&self.admission.state);
        state.backlog.give_up(Instant::now(), self.caller_id);
        if state.backlog.is_empty() {
            self.admission.change.notify_one();
        }
    }
}

/// An acquire request that waits for a task to run, such as that of its hold or the store client. If the
/// processors are the bottleneck, requests pile up there and not at the store, so they count against the limit.
pub(crate) struct UnsentRequest(Arc<Admission>);

impl Drop for UnsentRequest {
    fn drop(&mut self) {
        self.0.unsent.fetch_sub(1, Relaxed);
    }
}

impl fmt::Debug for UnsentRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnsentRequest")
    }
}
