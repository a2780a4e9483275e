//! Makes work with a backlog yield its thread every few milliseconds, so that renewals do not queue behind it.
//!
//! tokio makes a task yield after a number of operations, however long they take. An actor can be made to yield between two
//! messages. A future cannot be interrupted, so it gets only as many operations as have lately fitted into a time slice.

mod budget;

use leasehold_core::sync::lock;
use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    sync::{
        Mutex,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};
use tokio::{task::coop::has_budget_remaining, time::Instant};

const TIME_SLICE: Duration = Duration::from_millis(4);
/// A poll shows a backlog if it takes this long, and more than [`FIRST_LIMIT`] operations.
const LONG_POLL: Duration = Duration::from_millis(25);
/// The operations of a poll when a backlog has just been noticed.
const FIRST_LIMIT: u32 = 8;
/// A thread has no limits any more once no slow poll has reached one for so long.
const BACKLOG_LASTS: Duration = Duration::from_secs(10);
/// If so many polls follow each other within [`QUICK_BATCH`], the next batch is not timed. The clock would slow tiny messages down.
const BATCH: u8 = 16;
const QUICK_BATCH: Duration = Duration::from_micros(500);

thread_local! {
    /// Backlogs begin on many shards at once. If each needed a long poll to notice its own, those polls could add up to a ttl.
    static BACKLOG: Cell<Option<Backlog>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct Backlog {
    noticed_at: Instant,
    until: Instant,
}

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
    /// Set while the thread has a backlog.
    limit: Option<Limit>,
}

#[derive(Clone, Copy)]
struct Limit {
    operations: u32,
    since: Instant,
}

/// Paces the one future of a task.
pub(crate) fn paced<F: Future + Unpin>(mut work: F) -> impl Future<Output = F::Output> + Unpin {
    let pacer = Pacer::default();
    poll_fn(move |context| pacer.poll(|| Pin::new(&mut work).poll(context)))
}

impl Pacer {
    /// If the work is ready, and its time slice is over, the task yields at its next operation.
    #[inline]
    pub(super) fn poll<T>(&self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        let untimed = self.untimed.load(Relaxed);
        if untimed > 0 {
            let polled = poll();
            let may_have_backlog = polled.is_pending() && !has_budget_remaining();
            self.untimed.store(if may_have_backlog { 0 } else { untimed - 1 }, Relaxed);
            return polled;
        }
        let begun = Instant::now();
        let polled = match self.limit(begun) {
            Some(operations) => budget::limit(operations, poll),
            None => poll(),
        };
        self.on_polled(begun, polled.is_ready());
        polled
    }

    fn limit(&self, now: Instant) -> Option<u32> {
        let mut state = lock(&self.state);
        state.limit = BACKLOG.get().filter(|backlog| now < backlog.until).map(|backlog| match state.limit {
            Some(limit) if limit.since >= backlog.noticed_at => limit,
            Some(limit) => Limit { operations: limit.operations.min(FIRST_LIMIT), since: now },
            None => Limit { operations: FIRST_LIMIT, since: now },
        });
        state.limit.map(|limit| limit.operations).filter(|operations| *operations < budget::FULL)
    }

    fn on_polled(&self, begun: Instant, is_ready: bool) {
        let now = Instant::now();
        let took = now - begun;
        let mut state = lock(&self.state);
        state.adapt_limit(now, took);
        state.busy = if is_ready { state.busy + took } else { Duration::ZERO };
        if state.busy >= TIME_SLICE {
            state.busy = Duration::ZERO;
            budget::spend(budget::FULL);
        }
        state.polls += 1;
        if state.polls == BATCH {
            let is_quick = state.batch_began.replace(now).is_some_and(|began| now - began < QUICK_BATCH);
            state.polls = if is_quick { BATCH - 1 } else { 0 };
            self.untimed.store(state.polls, Relaxed);
        }
    }
}

impl State {
    fn adapt_limit(&mut self, now: Instant, took: Duration) {
        let until = now + BACKLOG_LASTS;
        if took >= LONG_POLL
            && self.limit.is_none_or(|limit| limit.operations > FIRST_LIMIT)
            && budget::remaining() < budget::FULL - FIRST_LIMIT
        {
            BACKLOG.set(Some(Backlog { noticed_at: now, until }));
        }
        let Some(Limit { operations, .. }) = &mut self.limit else { return };
        let is_used_up = !has_budget_remaining();
        if took > TIME_SLICE && is_used_up {
            *operations = ((f64::from(*operations) * TIME_SLICE.div_duration_f64(took)) as u32).max(1);
            BACKLOG.set(BACKLOG.get().map(|backlog| Backlog { until, ..backlog }));
        } else if took <= TIME_SLICE && (is_used_up || *operations < FIRST_LIMIT) {
            // A poll that needs several units at once gives them back if it lacks one, and so uses no limit up.
            *operations = (*operations * 2).min(budget::FULL);
        }
    }
}
