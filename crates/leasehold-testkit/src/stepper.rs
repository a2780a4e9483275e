//! Tests cancel safety by dropping a future at each of its awaits in turn.

use crate::steps::PATIENCE;
use std::{
    pin::pin,
    task::{Context, Poll},
};

/// Polls a future a given number of times and then drops it, as a caller's timeout or a killed actor would.
///
/// It waits for a wakeup between polls, so poll `n` reaches the `n`th await that returns `Pending`, unless a
/// wakeup was spurious.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use leasehold_testkit::Stepper;
/// use tokio::task::yield_now;
///
/// assert_eq!(Stepper::allowing(1).run(yield_now()).await, None);
/// assert_eq!(Stepper::allowing(2).run(yield_now()).await, Some(()));
/// # }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Stepper {
    polls: usize,
}

impl Stepper {
    /// Creates a stepper that allows this many polls. With 0, the future is dropped without being polled.
    #[must_use]
    pub const fn allowing(polls: usize) -> Self {
        Self { polls }
    }

    /// Polls `future`, and returns its output. If it is still pending after the allowed number of polls,
    /// drops it and returns `None`.
    ///
    /// # Panics
    /// If the future is not woken in time: all polls together must end within [`PATIENCE`].
    pub async fn run<F: Future>(self, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut polls_left = self.polls;
        let limited_future = std::future::poll_fn(|cx: &mut Context<'_>| {
            if polls_left == 0 {
                return Poll::Ready(None);
            }
            polls_left -= 1;
            match future.as_mut().poll(cx) {
                Poll::Ready(output) => Poll::Ready(Some(output)),
                Poll::Pending if polls_left == 0 => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        });
        tokio::time::timeout(PATIENCE, limited_future).await.expect("the future was not woken in time")
    }

    /// Calls `attempt` with a stepper of 0, 1, 2, … polls, until it returns `true` to report that its future
    /// has completed. Returns the number of polls needed.
    ///
    /// # Panics
    /// If the future needs 1,000 polls or more, which is treated as a hang.
    pub async fn at_every_await(mut attempt: impl AsyncFnMut(Self) -> bool) -> usize {
        for polls in 0..1_000 {
            if attempt(Self::allowing(polls)).await {
                return polls;
            }
        }
        panic!("the future did not end within 1,000 polls");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn a_future_is_dropped_at_each_of_its_awaits_once() {
        let reached = Cell::new(0);
        let mut seen = Vec::new();
        let polls = Stepper::at_every_await(async |stepper| {
            reached.set(0);
            let done = stepper
                .run(async {
                    for step in 1..=3 {
                        reached.set(step);
                        tokio::task::yield_now().await;
                    }
                    "done"
                })
                .await;
            seen.push(reached.get());
            done == Some("done")
        })
        .await;
        assert_eq!((polls, seen), (4, vec![0, 1, 2, 3, 3]));
    }
}
