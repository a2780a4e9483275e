//! Admission control: delays new holds while the store does not keep up with this node's requests.
//!
//! A *hold* is one use of a lease. It is admitted if the requests in flight, together with those about to be
//! sent, are below an adaptive [`ConcurrencyLimit`], or else as an occasional probe. Until then, its caller
//! waits in the [`Backlog`], where giving up costs no request. Once admitted, it may still have to wait in
//! the *queue* of its lease, behind other callers of this node.
//!
//! Other requests need no admission, and so go first: a hold's later requests, releases, renewals, and the
//! requests of elections.

mod backlog;
mod limit;

pub(super) use limit::MAX_LIMIT;

use backlog::{Backlog, StartHold};
use leasehold_core::{
    LeaseName,
    sync::{lock, spawn_on},
};
use limit::{ConcurrencyLimit, Sample};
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
    sync::Notify,
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

/// For this long, an admitted hold counts as a request in flight, so that a burst is not admitted at once.
/// The reservation expires because the hold may never make a request.
const RESERVATION_TIMEOUT: Duration = Duration::from_millis(20);
/// The interval at which one hold is admitted even if the limit is reached. Otherwise hung requests could
/// block all new holds although the store is healthy.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A store that answers within this time is not slow, even if it is saturated.
pub(crate) const QUICK_ANSWER: Duration = Duration::from_millis(500);
/// An answer is *wasted* if it arrives after its caller has given up. It adds this much to
/// `State::waste_score`, and any other answer subtracts one.
const WASTED_ANSWER_PENALTY: u32 = 4;
/// The score at which the limit is asked to lower its latency target, if there is a backlog.
const MAX_WASTE_SCORE: u32 = 32;

/// Counts and times a node's requests to the store, and decides when a new hold may start.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    state: Mutex<State>,
    /// Wakes the task that serves the backlog.
    change: Notify,
    /// The number of [`UnsentRequest`]s. It is outside of the lock, because it changes twice for each hold.
    unsent: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    limit: ConcurrencyLimit,
    in_flight: usize,
    /// The admitted holds that are about to make their first request.
    starting: usize,
    last_admission: Option<Instant>,
    backlog: Backlog,
    /// Whether the task that serves the backlog is running.
    has_task: bool,
    /// Set while holds are between the backlog and their queue, so that no newcomer overtakes them.
    is_starting_holds: bool,
    /// When a request last succeeded within [`QUICK_ANSWER`].
    quick_answer_at: Option<Instant>,
    /// Rises while more than a fifth of the answers are wasted. See [`WASTED_ANSWER_PENALTY`].
    waste_score: u32,
}

/// What the task that serves the backlog does next.
enum Step {
    Start(Vec<StartHold>),
    WaitUntil(Instant),
    Exit,
}

impl State {
    /// Returns whether another hold may be admitted. Also expires the reservations of holds that have made no
    /// request within [`RESERVATION_TIMEOUT`].
    fn refresh_and_check_capacity(&mut self, now: Instant, unsent: usize) -> bool {
        let since_last_admission = self.last_admission.map_or(Duration::MAX, |last| now.duration_since(last));
        if since_last_admission >= RESERVATION_TIMEOUT {
            self.starting = 0;
        }
        // A hold can be both starting and unsent, so the two are not added.
        self.limit.allows(self.in_flight + self.starting.max(unsent))
            || since_last_admission >= PROBE_INTERVAL
    }

    fn answers_quickly(&self, now: Instant) -> bool {
        self.quick_answer_at.is_some_and(|at| now - at < QUICK_ANSWER)
    }

    const fn on_admission(&mut self, now: Instant) {
        self.starting += 1;
        self.last_admission = Some(now);
    }

    /// Chooses the next step of the backlog's task, and records it in the state. If there is capacity, takes
    /// the next callers out of the backlog.
    fn next_step(&mut self, now: Instant, unsent: usize) -> Step {
        if self.backlog.is_empty() {
            self.has_task = false;
            Step::Exit
        } else if self.refresh_and_check_capacity(now, unsent) {
            self.is_starting_holds = true;
            Step::Start(self.backlog.take_next(now))
        } else {
            let pause = if self.starting > 0 { RESERVATION_TIMEOUT } else { PROBE_INTERVAL };
            Step::WaitUntil(self.last_admission.unwrap_or(now) + pause)
        }
    }
}

impl Admission {
    /// Admits a hold if there is capacity and no backlog, and returns whether it was admitted.
    ///
    /// An admission normally reserves capacity for the hold's first request. `makes_request` returns `false`
    /// if the hold needs no reservation, because it will only queue behind other callers of the same lease.
    /// That check costs a lookup, so it is made only during a burst.
    pub(crate) fn try_admit(&self, makes_request: impl FnOnce() -> bool) -> bool {
        let now = Instant::now();
        let mut state = lock(&self.state);
        let is_admitted = state.backlog.is_empty()
            && !state.is_starting_holds
            && state.refresh_and_check_capacity(now, self.unsent.load(Relaxed));
        if !is_admitted {
            return false;
        }
        // An admission above the limit is a probe. It is always recorded, so that the next probe has to wait.
        let is_probe = !state.limit.allows(state.in_flight);
        let is_burst = state.starting > 0;
        if !is_burst || is_probe || makes_request() {
            state.on_admission(now);
        }
        true
    }

    /// Adds a caller to the backlog, and spawns the task that serves it unless that is running. Callers with
    /// the same `queue` are started together and in order.
    pub(crate) fn enqueue(
        self: &Arc<Self>,
        runtime: &Handle,
        queue: Option<LeaseName>,
        start: StartHold,
    ) -> BacklogEntry {
        let mut state = lock(&self.state);
        let caller_id = state.backlog.push(queue, start);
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
                Step::Start(holds) => {
                    self.start_holds(holds);
                    consume_budget().await;
                }
                Step::WaitUntil(deadline) => _ = timeout_at(deadline, self.change.notified()).await,
                Step::Exit => return,
            }
        }
    }

    /// Starts the holds of one admission outside of the lock, because every request and every new caller
    /// takes that lock.
    fn start_holds(&self, holds: Vec<StartHold>) {
        let mut has_started = false;
        for start in holds {
            has_started |= start();
        }
        let mut state = lock(&self.state);
        state.is_starting_holds = false;
        if has_started {
            state.on_admission(Instant::now());
        }
    }

    /// Records the answer to an acquire request, which is wasted if `has_caller_given_up`. While there is a
    /// backlog, a wasted answer switches it to LIFO order, and many of them may lower the latency target.
    pub(super) fn on_acquire_done(&self, has_caller_given_up: bool) {
        let mut state = lock(&self.state);
        if has_caller_given_up && !state.backlog.is_empty() {
            // Make the backlog serve the newest callers first. In FIFO order, each caller would be admitted
            // just too late to get its answer.
            state.backlog.on_caller_gave_up(Instant::now());
        }
        state.waste_score = if has_caller_given_up {
            state.waste_score + WASTED_ANSWER_PENALTY
        } else {
            state.waste_score.saturating_sub(1)
        };
        if state.waste_score >= MAX_WASTE_SCORE {
            state.waste_score = 0;
            if !state.backlog.is_empty() {
                state.limit.on_waste(Instant::now());
            }
        }
    }

    /// Returns whether callers keep giving up although the store answers quickly.
    pub(crate) fn is_overloaded(&self) -> bool {
        let now = Instant::now();
        let state = lock(&self.state);
        state.backlog.has_lasting_overload(now) && state.answers_quickly(now)
    }

    /// Returns how long recent acquire requests took.
    pub(super) fn latency(&self) -> Duration {
        lock(&self.state).limit.latency()
    }

    /// Counts an acquire request as unsent until the returned guard is dropped.
    pub(crate) fn count_unsent(self: &Arc<Self>) -> UnsentRequest {
        self.unsent.fetch_add(1, Relaxed);
        UnsentRequest(self.clone())
    }

    /// Counts a request as in flight until the returned guard is dropped. Uses up one reservation of an
    /// admitted hold, if there is any.
    pub(super) fn count_request(&self) -> CountedRequest<'_> {
        let mut state = lock(&self.state);
        state.starting = state.starting.saturating_sub(1);
        state.in_flight += 1;
        CountedRequest { admission: self }
    }

    /// Measures an acquire request that is about to be sent. Other kinds of requests are not measured,
    /// because their different latencies would blur the signal.
    pub(super) fn time_request(&self) -> RequestTimer<'_> {
        let state = lock(&self.state);
        RequestTimer {
            admission: self,
            sent: Instant::now(),
            in_flight: state.in_flight + 1,
            limit: state.limit.get(),
        }
    }
}

/// A caller's place in the backlog. Dropping it before admission cancels the wait.
pub(crate) struct BacklogEntry {
    admission: Arc<Admission>,
    caller_id: u64,
}

impl BacklogEntry {
    /// Makes the caller start separately from the other callers of its lease, because it will send its own
    /// request.
    pub(crate) fn leave_queue(&self) {
        lock(&self.admission.state).backlog.leave_queue(self.caller_id);
    }

    /// Reports that the caller has used up its normal wait, and is in the extra time allowed for a slow
    /// store.
    ///
    /// If the store is in fact answering quickly, the backlog reacts as if the caller had given up. This
    /// detects an overload without waiting for the extra time to pass.
    pub(crate) fn on_overdue(&self) {
        let now = Instant::now();
        let mut state = lock(&self.admission.state);
        if state.answers_quickly(now) {
            state.backlog.on_caller_gave_up(now);
        }
    }
}

impl Drop for BacklogEntry {
    fn drop(&mut self) {
        let mut state = lock(&self.admission.state);
        state.backlog.give_up(self.caller_id, Instant::now());
        if state.backlog.is_empty() {
            self.admission.change.notify_one();
        }
    }
}

/// An acquire request that waits for the store client. If the processors are the bottleneck, requests pile up
/// there and not at the store, so they must count against the limit too.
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

/// Measures the latency of one acquire request.
pub(super) struct RequestTimer<'a> {
    admission: &'a Admission,
    sent: Instant,
    /// The requests in flight when this one was sent, including itself.
    in_flight: usize,
    /// The concurrency limit at that time.
    limit: f64,
}

impl RequestTimer<'_> {
    /// Adapts the limit to the latency of this request, and records a quick answer for overload detection.
    pub(super) fn finish(self, has_succeeded: bool) {
        let now = Instant::now();
        let mut state = lock(&self.admission.state);
        let sample = Sample {
            latency: now - self.sent,
            in_flight: self.in_flight as f64,
            limit: self.limit,
            in_flight_at_end: state.in_flight as f64,
            has_succeeded,
        };
        if has_succeeded && sample.latency < QUICK_ANSWER {
            state.quick_answer_at = Some(now);
        }
        state.limit.update(now, sample);
    }
}

/// A request in flight. Dropping it makes room for the next caller.
pub(super) struct CountedRequest<'a> {
    admission: &'a Admission,
}

impl Drop for CountedRequest<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.admission.state);
        state.in_flight -= 1;
        if state.has_task {
            self.admission.change.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unsent_requests_count_against_limit() {
        let admission = Arc::<Admission>::default();
        let mut unsent = Vec::new();
        for _ in 0..5 {
            while admission.try_admit(|| true) {
                unsent.push(admission.count_unsent());
            }
            tokio::time::advance(RESERVATION_TIMEOUT).await;
        }
        assert_eq!(unsent.len(), MAX_LIMIT);
        unsent.clear();
        assert!(admission.try_admit(|| true));
    }
}
