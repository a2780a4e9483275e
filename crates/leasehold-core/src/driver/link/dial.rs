//! Opens a connection so that silence on one path does not hold up another.
//!
//! An attempt chooses its server once. If that host has lost power, the attempt hears nothing, although a
//! standby may have taken over, or the name may have moved. So whole new attempts begin beside it.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How many later attempts may run beside the first.
const MAX_REDIALS: usize = 4;

/// Calls `attempt` again after each `interval`, until any attempt succeeds, the first one fails, or `limit`
/// elapses. In the last case, it returns the latest error of the later attempts, if there is one.
pub(super) async fn redial<T, E, F: Future<Output = Result<T, E>>>(
    store: &str,
    interval: Duration,
    limit: Duration,
    mut attempt: impl FnMut() -> F,
) -> Option<Result<T, E>> {
    let began_at = Instant::now();
    let mut deadline = pin!(sleep(limit));
    let mut first = Box::pin(attempt());
    let mut redials = Redials::new();
    let mut failure = None;
    let mut next_redial = pin!(sleep(interval));
    loop {
        tokio::select! {
            biased;
            result = &mut first => return Some(result),
            result = poll_fn(|cx| redials.poll_next(cx)) => match result {
                Ok(connection) => {
                    tracing::info!(store, waited = ?began_at.elapsed(), "a later attempt has connected to the store");
                    return Some(Ok(connection));
                }
                // The first attempt may still succeed, and may be what has filled the server.
                Err(error) => failure = Some(error),
            },
            () = &mut deadline => return failure.map(Err),
            () = &mut next_redial => {
                if redials.count == 0 {
                    tracing::info!(store, ?interval, "the store does not answer an attempt to connect; starting new ones beside it");
                }
                redials.push(attempt());
                next_redial.set(sleep(interval));
            }
        }
    }
}

/// The attempts after the first.
///
/// Dropping the oldest would never let a slow handshake finish. So every second attempt runs for 2 intervals,
/// every fourth for 4, and the others for 8.
struct Redials<F> {
    running: [Option<Pin<Box<F>>>; MAX_REDIALS],
    /// How many have been started.
    count: u64,
}

impl<F: Future> Redials<F> {
    const fn new() -> Self {
        Self { running: [const { None }; MAX_REDIALS], count: 0 }
    }

    /// Adds an attempt, and drops the one whose place it takes.
    fn push(&mut self, attempt: F) {
        self.count += 1;
        let place = (self.count.trailing_zeros() as usize).min(MAX_REDIALS - 1);
        self.running[place] = Some(Box::pin(attempt));
    }

    /// Returns the outcome of an attempt that has ended. Stays pending if none is running.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<F::Output> {
        for place in &mut self.running {
            if let Some(attempt) = place
                && let Poll::Ready(outcome) = attempt.as_mut().poll(cx)
            {
                *place = None;
                return Poll::Ready(outcome);
            }
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use crate::driver::link::Limits;
    use std::{cell::Cell, future::pending, rc::Rc, time::Duration};
    use tokio::time::{Instant, sleep};

    const S: Duration = Duration::from_secs(1);

    #[derive(Debug, PartialEq)]
    struct Dialled {
        /// The number of the attempt that decided, counted from 0.
        outcome: Option<Result<u32, u32>>,
        seconds: u64,
        attempts: u32,
        most_at_once: usize,
    }

    /// Dials for up to 60 s. For each attempt, `server` returns how long it takes and whether it succeeds, or
    /// `None` for silence.
    async fn dial(limits: &Limits, server: impl Fn(u32) -> Option<(Duration, bool)>) -> Dialled {
        let began_at = Instant::now();
        let attempts = Cell::new(0);
        let running = Rc::new(());
        let most_at_once = Cell::new(0);
        let attempt = async || {
            let number = attempts.replace(attempts.get() + 1);
            let _running = running.clone();
            most_at_once.set(most_at_once.get().max(Rc::strong_count(&running) - 1));
            let Some((takes, succeeds)) = server(number) else { return pending().await };
            sleep(takes).await;
            if succeeds { Ok(number) } else { Err(number) }
        };
        let outcome = limits.dial("test://", 60 * S, &attempt).await;
        let seconds = began_at.elapsed().as_secs();
        Dialled { outcome, seconds, attempts: attempts.get(), most_at_once: most_at_once.get() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_returns_is_reached_within_a_second_whatever_the_timeout() {
        for connect_timeout in [None, Some(30 * S)] {
            let mut limits = Limits::default();
            limits.connect_timeout = connect_timeout;
            let dialled = dial(&limits, |number| (number >= 12).then_some((S / 10, true))).await;
            assert_eq!((dialled.outcome, dialled.seconds), (Some(Ok(12)), 12));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_is_reached_after_a_silent_attempt() {
        let dialled = dial(&Limits::default(), |number| (number > 0).then_some((7 * S, true))).await;
        assert_eq!((dialled.outcome, dialled.seconds), (Some(Ok(4)), 11));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_attempt_runs_to_its_end_with_few_beside_it() {
        let dialled = dial(&Limits::default(), |_| Some((40 * S, true))).await;
        assert_eq!((dialled.outcome, dialled.most_at_once), (Some(Ok(0)), 5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_is_known_to_be_slow_gets_one_attempt() {
        let limits = Limits::default();
        let slow_server = |_| Some((7 * S / 2, true));
        assert_eq!(dial(&limits, slow_server).await.attempts, 4);
        assert_eq!(dial(&limits, slow_server).await.attempts, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_failure_of_the_first_attempt_ends_the_dial() {
        let limits = Limits::default();
        let dialled = dial(&limits, |number| Some((if number == 0 { 5 * S } else { S / 10 }, false))).await;
        assert_eq!((dialled.outcome, dialled.seconds), (Some(Err(0)), 5));

        let dialled = dial(&limits, |number| (number == 3).then_some((S / 10, false))).await;
        assert_eq!((dialled.outcome, dialled.seconds), (Some(Err(3)), 60));
        assert_eq!(dial(&limits, |_| None).await.outcome, None);
    }
}
