//! Makes work with a backlog yield its thread every few milliseconds, so that renewals do not queue behind
//! it.
//!
//! tokio's cooperative budget makes a task yield after a number of operations, however long they take. An
//! actor can instead be made to yield between two messages. A future cannot be interrupted, so its budget is
//! lowered to the number of operations that recently fitted into a time slice.
//!
//! A nested `block_on` of another executor hangs if tokio's budget runs out inside it. So the budget is
//! lowered only for a future that has already exhausted a full budget. All other work is only delayed between
//! its polls.
//!
//! The lowered budget is the task's *limit*. After many long polls, all paced tasks of a thread also *pause*,
//! which the module `pause` decides.

mod budget;
mod pause;
#[cfg(test)]
mod tests;

use leasehold_core::sync::lock;
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        Mutex,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    task::{coop::has_budget_remaining, yield_now},
    time::{Instant, Sleep, sleep_until},
};

/// How long work should run before it yields.
const TIME_SLICE: Duration = Duration::from_millis(4);
/// A poll indicates a backlog if it takes at least this long and performs more than [`FEW_OPERATIONS`].
const LONG_POLL: Duration = Duration::from_millis(25);
/// The number of operations up to which a long poll is not attributed to a backlog.
const FEW_OPERATIONS: u32 = 8;
/// The lowest budget. It is even, so that a loop that awaits a record and forwards it with `block_on` runs
/// out at the `.await`, and never inside `block_on`.
const MIN_LIMIT: u32 = 2;
/// A limit is lifted when no slow poll has exhausted it for this long.
const LIMIT_LIFETIME: Duration = Duration::from_secs(10);
/// If this many polls happen within [`QUICK_BATCH_TIME`], the next batch is not timed, because reading the
/// clock would slow down very short handlers.
const BATCH_SIZE: u8 = 16;
/// A batch of polls that takes less than this counts as quick.
const QUICK_BATCH_TIME: Duration = Duration::from_micros(500);

/// Paces one task. It reads tokio's clock, and so does nothing in simulated time.
#[derive(Default)]
pub(super) struct Pacer {
    /// How many of the next polls are not timed.
    untimed_polls: AtomicU8,
    state: Mutex<State>,
}

/// The measurements of a task's recent polls, and the limit that follows from them.
#[derive(Default)]
struct State {
    batch_started_at: Option<Instant>,
    /// The number of polls in the current batch. Untimed polls are counted in advance.
    polls: u8,
    /// How long the work has run since it was last seen to yield.
    busy_time: Duration,
    /// Set while the current future has a backlog.
    limit: Option<Limit>,
    /// When the last poll that indicated a backlog ended.
    last_long_poll: Option<Instant>,
    /// Set once a polled future has completed. Only an actor is polled again after that, for its next hook.
    is_actor: bool,
    /// Wakes the task after a pause.
    timer: Option<Pin<Box<Sleep>>>,
}

/// A lowered budget, and when it expires.
#[derive(Clone, Copy)]
struct Limit {
    /// A power of two, like tokio's own budget.
    operations: u32,
    until: Instant,
}

/// Wraps a task's only future in a [`Pacer`]. While `is_stopping` returns true, the task resumes first after
/// a pause, so that it does not wait behind the backlogs of other tasks.
pub(crate) fn paced<F: Future + Unpin>(
    mut work: F,
    is_stopping: impl Fn() -> bool + Unpin,
) -> impl Future<Output = F::Output> + Unpin {
    let pacer = Pacer::default();
    poll_fn(move |context| pacer.poll(context, &is_stopping, |context| Pin::new(&mut work).poll(context)))
}

impl Pacer {
    /// Polls the task's current future, unless the task has to yield first.
    #[inline]
    pub(super) fn poll<T>(
        &self,
        context: &mut Context<'_>,
        is_stopping: &dyn Fn() -> bool,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let untimed_polls = self.untimed_polls.load(Relaxed);
        if untimed_polls > 0 {
            let poll_result = poll(context);
            let may_have_backlog = poll_result.is_pending() && !has_budget_remaining();
            self.untimed_polls.store(if may_have_backlog { 0 } else { untimed_polls - 1 }, Relaxed);
            return poll_result;
        }

        let started_at = Instant::now();
        let poll_result = match ready!(self.poll_ready(context, started_at, is_stopping)) {
            Some(operations) => budget::limit(operations, || poll(context)),
            None => poll(context),
        };
        self.on_polled(started_at, poll_result.is_ready());
        poll_result
    }

    /// Returns `Pending` if the task must yield or pause first, and otherwise the limit for the next poll, if
    /// any. This spends none of that poll's budget.
    fn poll_ready(
        &self,
        context: &mut Context<'_>,
        now: Instant,
        is_stopping: &dyn Fn() -> bool,
    ) -> Poll<Option<u32>> {
        let mut state = lock(&self.state);
        state.timer = None;
        let is_urgent = || state.has_short_polls() || is_stopping();
        let yield_result = if let Some(end) = pause::resume_at(now, state.last_long_poll, is_urgent) {
            state.timer.insert(Box::pin(sleep_until(end))).as_mut().poll(context)
        } else if state.busy_time >= TIME_SLICE {
            pin!(yield_now()).poll(context)
        } else {
            state.limit.take_if(|limit| limit.until <= now);
            return Poll::Ready(state.limit.map(|limit| limit.operations));
        };
        state.busy_time = Duration::ZERO;
        // A timer that has already elapsed registers no waker, so schedule the next poll here.
        if yield_result.is_ready() {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Updates the limit and the batch after a timed poll. A backlog also counts towards the thread's pause.
    fn on_polled(&self, started_at: Instant, is_ready: bool) {
        let now = Instant::now();
        let poll_time = now - started_at;
        let mut state = lock(&self.state);
        let has_backlog = poll_time >= LONG_POLL && budget::remaining() < budget::FULL - FEW_OPERATIONS;
        if has_backlog {
            state.last_long_poll = Some(now);
            pause::on_long_poll(now, poll_time);
        }

        if is_ready {
            state.is_actor = true;
            state.busy_time += poll_time;
            state.limit = None;
        } else {
            state.busy_time = Duration::ZERO;
            state.adapt_limit(now, poll_time);
        }

        state.polls += 1;
        if state.polls == BATCH_SIZE {
            let untimed_polls = state.start_next_batch(now);
            self.untimed_polls.store(untimed_polls, Relaxed);
        }
    }
}

impl State {
    /// Returns whether the next poll is expected to be short: its budget is limited, or the task is an actor
    /// that has never had a long poll.
    const fn has_short_polls(&self) -> bool {
        self.limit.is_some() || (self.is_actor && self.last_long_poll.is_none())
    }

    /// Starts a batch, and returns how many of its polls are not timed: all but the last after a quick batch,
    /// and otherwise none.
    fn start_next_batch(&mut self, now: Instant) -> u8 {
        let was_quick = self.batch_started_at.is_some_and(|started_at| now - started_at < QUICK_BATCH_TIME);
        self.batch_started_at = Some(now);
        if was_quick {
            // Lift the limit, because the future to which it belongs could complete unnoticed in an untimed
            // poll.
            self.limit = None;
            self.polls = BATCH_SIZE - 1;
        } else {
            self.polls = 0;
        }
        self.polls
    }

    /// Lowers the limit after a slow poll that exhausted its budget, and raises it after a quick poll.
    fn adapt_limit(&mut self, now: Instant, poll_time: Duration) {
        let is_exhausted = !has_budget_remaining();
        let max_poll_time = if self.limit.is_some() { TIME_SLICE } else { LONG_POLL };
        if poll_time > max_poll_time && is_exhausted {
            let operations_used = self.limit.map_or(budget::FULL, |limit| limit.operations);
            let operations_per_slice =
                (f64::from(operations_used) * TIME_SLICE.div_duration_f64(poll_time)) as u32;
            // Round down to a power of two. For example, if 128 operations took 40 ms, then 12 fit into a
            // slice of 4 ms, and the limit becomes 8.
            let operations = 1 << operations_per_slice.max(MIN_LIMIT).ilog2();
            self.limit = Some(Limit { operations, until: now + LIMIT_LIFETIME });
        } else if let Some(Limit { operations, .. }) = &mut self.limit
            && poll_time <= TIME_SLICE
            && (is_exhausted || *operations < FEW_OPERATIONS)
        {
            // A small limit grows even if it was not exhausted. An operation that needs several units of
            // budget gives them all back if it cannot get the last one, so it can stall without exhausting
            // the limit.
            *operations = (*operations * 2).min(budget::FULL);
        }
    }
}
