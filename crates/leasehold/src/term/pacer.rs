//! Makes work with a backlog yield its thread every few milliseconds, so that renewals do not queue behind it.
//!
//! tokio makes a task yield after a number of operations, however long they take. An actor can be made to yield between two
//! messages. A future cannot be interrupted, so it gets only as many operations as have lately fitted into a time slice.
//!
//! The `block_on` of another executor hangs if tokio's budget ends within it. So only a future that has itself
//! run out of the whole budget is limited. All other work is only delayed between its polls.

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

const TIME_SLICE: Duration = Duration::from_millis(4);
/// A poll shows a backlog if it takes this long, and more than [`FEW_OPERATIONS`].
const LONG_POLL: Duration = Duration::from_millis(25);
const FEW_OPERATIONS: u32 = 8;
/// A loop that awaits a record and passes it on by `block_on` never runs out of an even budget in the latter.
const MIN_LIMIT: u32 = 2;
/// A future has no limit any more once no slow poll has reached it for so long.
const BACKLOG_LASTS: Duration = Duration::from_secs(10);
/// If so many polls follow each other within [`QUICK_BATCH`], the next batch is not timed. The clock would slow tiny messages down.
const BATCH: u8 = 16;
const QUICK_BATCH: Duration = Duration::from_micros(500);

/// Paces one task. It reads tokio's clock, and so does nothing in simulated time.
#[derive(Default)]
pub(super) struct Pacer {
    /// How many of the next polls are not timed.
    untimed: AtomicU8,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    batch_began: Option<Instant>,
    /// The timed polls of this batch.
    polls: u8,
    /// How long the work has run since it was last seen to yield.
    busy: Duration,
    /// Set while the present future has a backlog.
    limit: Option<Limit>,
    last_long_poll: Option<Instant>,
    /// Only an actor goes on after a future was ready.
    is_actor: bool,
    /// Wakes the task after a pause.
    timer: Option<Pin<Box<Sleep>>>,
}

#[derive(Clone, Copy)]
struct Limit {
    /// A power of two, like tokio's own budget.
    operations: u32,
    until: Instant,
}

/// Paces the one future of a task. While it `is_stopping`, it does not wait behind the backlogs of others.
pub(crate) fn paced<F: Future + Unpin>(
    mut work: F,
    is_stopping: impl Fn() -> bool + Unpin,
) -> impl Future<Output = F::Output> + Unpin {
    let pacer = Pacer::default();
    poll_fn(move |context| pacer.poll(context, &is_stopping, |context| Pin::new(&mut work).poll(context)))
}

impl Pacer {
    /// Polls the task's present future, unless the task has to yield first.
    #[inline]
    pub(super) fn poll<T>(
        &self,
        context: &mut Context<'_>,
        is_stopping: &dyn Fn() -> bool,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let untimed = self.untimed.load(Relaxed);
        if untimed > 0 {
            let polled = poll(context);
            let may_have_backlog = polled.is_pending() && !has_budget_remaining();
            self.untimed.store(if may_have_backlog { 0 } else { untimed - 1 }, Relaxed);
            return polled;
        }
        let begun = Instant::now();
        let polled = match ready!(self.poll_turn(context, begun, is_stopping)) {
            Some(operations) => budget::limit(operations, || poll(context)),
            None => poll(context),
        };
        self.on_polled(begun, polled.is_ready());
        polled
    }

    /// Ready with the limit of the next poll. This spends none of the budget of that poll.
    fn poll_turn(
        &self,
        context: &mut Context<'_>,
        now: Instant,
        is_stopping: &dyn Fn() -> bool,
    ) -> Poll<Option<u32>> {
        let mut state = lock(&self.state);
        state.timer = None;
        let is_urgent = || state.has_short_polls() || is_stopping();
        let yielded = if let Some(end) = pause::end(now, state.last_long_poll, is_urgent) {
            state.timer.insert(Box::pin(sleep_until(end))).as_mut().poll(context)
        } else if state.busy >= TIME_SLICE {
            pin!(yield_now()).poll(context)
        } else {
            state.limit.take_if(|limit| limit.until <= now);
            return Poll::Ready(state.limit.map(|limit| limit.operations));
        };
        state.busy = Duration::ZERO;
        if yielded.is_ready() {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn on_polled(&self, begun: Instant, is_ready: bool) {
        let now = Instant::now();
        let took = now - begun;
        let mut state = lock(&self.state);
        if took >= LONG_POLL && budget::remaining() < budget::FULL - FEW_OPERATIONS {
            state.last_long_poll = Some(now);
            pause::on_long_poll(now, took);
        }
        if is_ready {
            state.is_actor = true;
            state.busy += took;
            state.limit = None;
        } else {
            state.busy = Duration::ZERO;
            state.adapt_limit(now, took);
        }
        state.polls += 1;
        if state.polls == BATCH {
            let is_quick = state.batch_began.replace(now).is_some_and(|began| now - began < QUICK_BATCH);
            if is_quick {
                // An untimed poll could end the future to which the limit belongs.
                state.limit = None;
            }
            state.polls = if is_quick { BATCH - 1 } else { 0 };
            self.untimed.store(state.polls, Relaxed);
        }
    }
}

impl State {
    const fn has_short_polls(&self) -> bool {
        self.limit.is_some() || self.is_actor && self.last_long_poll.is_none()
    }

    fn adapt_limit(&mut self, now: Instant, took: Duration) {
        let is_used_up = !has_budget_remaining();
        let too_long = if self.limit.is_some() { TIME_SLICE } else { LONG_POLL };
        if took > too_long && is_used_up {
            let used = self.limit.map_or(budget::FULL, |limit| limit.operations);
            let fitting = (f64::from(used) * TIME_SLICE.div_duration_f64(took)) as u32;
            let operations = 1 << fitting.max(MIN_LIMIT).ilog2();
            self.limit = Some(Limit { operations, until: now + BACKLOG_LASTS });
        } else if let Some(Limit { operations, .. }) = &mut self.limit
            && took <= TIME_SLICE
            && (is_used_up || *operations < FEW_OPERATIONS)
        {
            // A poll that needs several units at once gives them back if it lacks one, and so uses no limit up.
            *operations = (*operations * 2).min(budget::FULL);
        }
    }
}
