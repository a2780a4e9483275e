//! Admission control: every request of a node passes here, and waits if the store does not keep up.
//!
//! The rule is that a node's requests are bounded by what the store answers, however many callers have left.
//! [`State`] decides who may go, by the [`Class`] of each request. This module gives it the time, and wakes
//! those who wait.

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
    sync::{lock, spawn_on},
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
        let now = Instant::now();
        state.restart_lanes_in_stall(now);
        let (caller_id, lane_age) = state.backlog.push(now, lane, queue, start);
        if !state.has_task {
            state.has_task = true;
            spawn_on(runtime, self.clone().serve_backlog());
        }
        BacklogEntry { admission: self.clone(), caller_id, lane_age }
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
        if lock(&self.state).limit.on_answer() {
            self.change.notify_one();
        }
    }

    /// Records the end of an acquire request. `left` is set if its caller has given up meanwhile, with the
    /// caller's lane and how long it had waited.
    pub(super) fn on_acquire_done(&self, left: Option<(Lane, Duration)>) {
        lock(&self.state).on_acquire_done(Instant::now(), left);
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
    /// For how long the caller's lane had been neither empty nor stalled when it came.
    pub(crate) lane_age: Duration,
}

impl BacklogEntry {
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
