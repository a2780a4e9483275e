//! Delays busy work between its polls, so that renewals do not queue behind it.
//!
//! An actor yields between two messages when its time slice is over. A future cannot be interrupted, so after
//! many long polls all paced tasks of a thread *pause*, which the module `pause` decides.
//!
//! A poll itself runs as in a plain task. In particular, tokio's cooperative budget must stay as it is:
//! adapters such as `ready_chunks` end a batch when it runs out, and the `block_on` of another executor hangs.

mod pause;

use leasehold_core::{BootClock, Clock, internal::sync::lock};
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

/// How long an actor should run before it yields.
const TIME_SLICE: Duration = Duration::from_millis(4);
/// A poll that takes at least this long counts towards its thread's pause.
const LONG_POLL: Duration = Duration::from_millis(25);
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

/// The measurements of a task's recent polls.
#[derive(Default)]
struct State {
    batch_started_at: Option<Instant>,
    /// The number of polls in the current batch. Untimed polls are counted in advance.
    polls: u8,
    /// How long the work has run since it was last seen to yield.
    busy_time: Duration,
    /// When the last long poll ended.
    last_long_poll: Option<Instant>,
    /// Set once a polled future has completed. Only an actor is polled again after that, for its next hook.
    is_actor: bool,
    /// Wakes the task after a pause.
    timer: Option<Pin<Box<Sleep>>>,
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
        ready!(self.poll_ready(context, started_at, is_stopping));
        let real_start = BootClock.now();
        let poll_result = poll(context);
        self.on_polled(started_at, BootClock.now().since(real_start), poll_result.is_ready());
        poll_result
    }

    /// Returns `Pending` if the task must yield or pause first. This spends none of the next poll's budget.
    fn poll_ready(
        &self,
        context: &mut Context<'_>,
        now: Instant,
        is_stopping: &dyn Fn() -> bool,
    ) -> Poll<()> {
        let mut state = lock(&self.state);
        state.timer = None;
        let is_urgent = || state.has_short_polls() || is_stopping();
        let yield_result = if let Some(end) = pause::resume_at(now, state.last_long_poll, is_urgent) {
            state.timer.insert(Box::pin(sleep_until(end))).as_mut().poll(context)
        } else if state.busy_time >= TIME_SLICE {
            pin!(yield_now()).poll(context)
        } else {
            return Poll::Ready(());
        };
        state.busy_time = Duration::ZERO;
        // A timer that has already elapsed registers no waker, so schedule the next poll here.
        if yield_result.is_ready() {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Updates the time slice and the batch after a timed poll. A long one also counts towards the thread's pause.
    fn on_polled(&self, started_at: Instant, real_time: Duration, is_ready: bool) {
        let now = Instant::now();
        // A test can advance a paused clock within a poll, which keeps no thread busy.
        let poll_time = real_time.min(now - started_at);
        let mut state = lock(&self.state);
        if poll_time >= LONG_POLL {
            state.last_long_poll = Some(now);
            pause::on_long_poll(now, poll_time);
        }

        if is_ready {
            state.is_actor = true;
            state.busy_time += poll_time;
        } else {
            state.busy_time = Duration::ZERO;
        }

        state.polls += 1;
        if state.polls == BATCH_SIZE {
            let untimed_polls = state.start_next_batch(now);
            self.untimed_polls.store(untimed_polls, Relaxed);
        }
    }
}

impl State {
    /// Returns whether the next poll is expected to be short: the task is an actor without a long poll so far.
    const fn has_short_polls(&self) -> bool {
        self.is_actor && self.last_long_poll.is_none()
    }

    /// Starts a batch, and returns how many of its polls are not timed: all but the last after a quick batch,
    /// and otherwise none.
    fn start_next_batch(&mut self, now: Instant) -> u8 {
        let was_quick = self.batch_started_at.is_some_and(|started_at| now - started_at < QUICK_BATCH_TIME);
        self.batch_started_at = Some(now);
        self.polls = if was_quick { BATCH_SIZE - 1 } else { 0 };
        self.polls
    }
}
