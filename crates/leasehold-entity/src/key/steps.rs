//! Polls the user's future one *step* (one poll) at a time. Before each step, the caller can reserve memory,
//! or record that this future is to blame if the process crashes.
//!
//! The future's polls, and its waits to be woken, count towards its time limit. Time in which the caller
//! holds it back does not. Two kinds of wait are discounted: see [`SLICE`] and [`COMMIT_WAIT_CHARGE`].

use futures_util::{future::BoxFuture, task::AtomicWaker};
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

/// Waits are timed in slices of at most this length. If the process is suspended during a wait, at most one
/// slice therefore counts towards the time limit. Shorter slices would need more timers.
const SLICE: Duration = Duration::from_secs(1);
/// The maximum time that one slice counts towards the limit while the future waits for a commit. It is not
/// zero, so that an endless loop of such waits still times out.
const COMMIT_WAIT_CHARGE: Duration = Duration::from_millis(2);

/// A future that is polled explicitly, within a time limit.
pub(super) struct Steps<'a, T> {
    future: BoxFuture<'a, T>,
    signal: Arc<Signal>,
    limit: Duration,
    /// The time that counts towards `limit`.
    pub(super) spent: Duration,
}

/// A separate waker for the user's future, because the surrounding task is also woken for other reasons.
#[derive(Default)]
struct Signal {
    /// Whether the future has been woken since its latest step began.
    is_set: AtomicBool,
    /// The task that waits in [`Steps::until_ready`].
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, SeqCst);
        self.task.wake();
    }
}

impl<'a, T> Steps<'a, T> {
    pub(super) fn new(future: BoxFuture<'a, T>, limit: Duration) -> Self {
        Self { future, signal: Arc::default(), limit, spent: Duration::ZERO }
    }

    /// Polls the future once. Returns the result, and how long the poll has taken.
    pub(super) fn step(&mut self) -> (Poll<T>, Duration) {
        let began = Instant::now();
        let waker = Waker::from(self.signal.clone());
        self.signal.is_set.store(false, SeqCst);
        let poll = self.future.as_mut().poll(&mut Context::from_waker(&waker));
        let took = began.elapsed();
        self.spent += took;
        (poll, took)
    }

    /// Waits until the future is woken, and fails if its time limit is reached first. While
    /// `waits_for_commit` returns `true`, a slice costs at most [`COMMIT_WAIT_CHARGE`].
    pub(super) async fn until_ready(&mut self, waits_for_commit: impl Fn() -> bool) -> Result<(), String> {
        let signal = &*self.signal;
        // Yield if the future has woken itself, so that it cannot monopolize the thread.
        if signal.is_set.load(SeqCst) {
            yield_now().await;
        }
        while self.spent < self.limit {
            let began = Instant::now();
            let slice = SLICE.min(self.limit - self.spent);
            let max_charge = if waits_for_commit() { COMMIT_WAIT_CHARGE } else { slice };
            let wakeup = poll_fn(|cx| {
                signal.task.register(cx.waker());
                if signal.is_set.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
            });
            let was_woken = timeout(slice, wakeup).await.is_ok();
            self.spent += began.elapsed().min(max_charge);
            if was_woken {
                return Ok(());
            }
        }
        Err(format!("it took longer than {:?}", self.limit))
    }
}
