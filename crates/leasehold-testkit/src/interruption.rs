//! Drops or pauses a future at each of its awaits in turn, and runs a rival meanwhile.
//!
//! This finds the places at which a crash, a timeout or a pause of one writer lets another lose or repeat its
//! work. It needs no simulated network or clock, so both can use a real server.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! use leasehold_testkit::Interruption;
//! use std::{cell::Cell, time::Duration};
//!
//! async fn deposit(balance: &Cell<u32>, cents: u32) {
//!     let before = balance.get();
//!     tokio::task::yield_now().await; // This stands for a request to a server.
//!     balance.set(before + cents);
//! }
//!
//! let mut balances = Vec::new();
//! let pause = Interruption::Pause(Duration::from_secs(5));
//! pause.at_every_await(async |point| {
//!     let balance = Cell::new(0);
//!     point.run(deposit(&balance, 1), deposit(&balance, 100)).await;
//!     balances.push(balance.get());
//! }).await;
//! // A pause between the read and the write loses the rival's deposit.
//! assert_eq!(balances, [101, 1, 101]);
//! # }
//! ```
//!
//! Also swap the roles. Some updates are lost only if a former holder writes between its successor's read and
//! write.
//!
//! # Limits
//!
//! * Only the future is interrupted. The tasks that it has spawned go on, such as those that drive a connection
//!   or renew a lease. To replace a holder, let the rival begin with [`expire`](crate::steps::expire).
//! * A drop runs destructors, which a crash does not. To kill or freeze a whole program, use a `Process`.
//! * An await counts only if it has to wait. If a server sometimes answers at once, a run can miss that await.
//!   This is rarest on a runtime with one thread, which `#[tokio::test]` has by default.

use crate::Stepper;
use futures_util::future::{join, maybe_done};
use std::{cell::Cell, pin::pin, time::Duration};

/// What happens to a future at one of its awaits. The [module](self) has an example, and the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interruption {
    /// The future is dropped, as by a timeout or the end of its term. Then the rival runs.
    Drop,
    /// The future is not polled until the rival has ended, or for this long at most, since the rival may wait
    /// for a lock that the future holds. Then both run to their ends.
    Pause(Duration),
}

impl Interruption {
    /// Calls `trial` with the point before the future's start, then with its first await, and so on, until the
    /// future ends before the point. Returns the number of trials.
    ///
    /// A trial resets the data, calls [`AwaitPoint::run`], and checks the data. If it panics, its point is
    /// printed.
    ///
    /// # Panics
    /// If a trial does not call [`AwaitPoint::run`], or if the future has 1,000 awaits or more.
    pub async fn at_every_await(self, mut trial: impl AsyncFnMut(AwaitPoint<'_>)) -> usize {
        let last = Stepper::at_every_await(async |stepper| {
            let state = Trial { interruption: self, stepper, has_work_ended: Cell::new(None) };
            trial(AwaitPoint(&state)).await;
            state.has_work_ended.get().expect("each trial must await `AwaitPoint::run`")
        });
        last.await + 1
    }
}

#[derive(Debug)]
struct Trial {
    interruption: Interruption,
    stepper: Stepper,
    /// Whether the work ended before its interruption. It is `None` until the work has run.
    has_work_ended: Cell<Option<bool>>,
}

impl Drop for Trial {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the trial that failed: {:?} at {:?}", self.interruption, self.stepper);
        }
    }
}

/// The await at which one trial of [`Interruption::at_every_await`] interrupts its future.
#[derive(Debug)]
pub struct AwaitPoint<'a>(&'a Trial);

impl AwaitPoint<'_> {
    /// Runs `work` up to this point, interrupts it, and runs `rival`. If `work` ends before this point, `rival`
    /// runs after it, like a repeated request.
    ///
    /// From the interruption on, there is no time limit. Give a rival that could hang a timeout.
    ///
    /// # Panics
    /// If `work` neither ends nor reaches this point within [`PATIENCE`](crate::steps::PATIENCE).
    pub fn run<W: Future, R: Future>(
        self,
        work: W,
        rival: R,
    ) -> impl Future<Output = Outcome<W::Output, R::Output>> {
        // The boxes keep the future of a test small.
        let mut work = Box::pin(work);
        let rival = Box::pin(rival);
        async move {
            let output = self.0.stepper.run(&mut work).await;
            self.0.has_work_ended.set(Some(output.is_some()));
            if let (None, Interruption::Pause(limit)) = (&output, self.0.interruption) {
                return resume_after(limit, work, rival).await;
            }
            drop(work);
            Outcome { work: output, rival: rival.await, is_pause_over: false }
        }
    }
}

async fn resume_after<W: Future, R: Future>(
    limit: Duration,
    work: W,
    rival: R,
) -> Outcome<W::Output, R::Output> {
    let mut rival = pin!(maybe_done(rival));
    let is_pause_over = tokio::time::timeout(limit, &mut rival).await.is_err();
    let (output, ()) = join(work, &mut rival).await;
    Outcome { work: Some(output), rival: rival.take_output().expect("the rival has ended"), is_pause_over }
}

/// What [`AwaitPoint::run`] returns.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome<W, R> {
    /// The output of the work, or `None` if it was dropped.
    pub work: Option<W>,
    /// The output of the rival.
    pub rival: R,
    /// Whether a [pause](Interruption::Pause) ran out before the rival had ended. After a long pause, this shows
    /// that the paused work blocks others.
    pub is_pause_over: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use tokio::{sync::Mutex, task::yield_now};

    const PAUSE: Interruption = Interruption::Pause(Duration::from_secs(1));

    /// Returns the order of the steps in each trial. The work's steps are letters, and the rival is `!`.
    async fn orders(interruption: Interruption) -> Vec<String> {
        let mut orders = Vec::new();
        let trials = interruption.at_every_await(async |point| {
            let order = RefCell::new(String::new());
            let work = async {
                order.borrow_mut().push('a');
                yield_now().await;
                order.borrow_mut().push('b');
                yield_now().await;
                order.borrow_mut().push('c');
            };
            let rival = async {
                yield_now().await;
                order.borrow_mut().push('!');
            };
            let outcome = point.run(work, rival).await;
            assert_eq!(outcome.work.is_some(), order.borrow().contains('c'));
            orders.push(order.take());
        });
        let trials = trials.await;
        assert_eq!(trials, orders.len());
        orders
    }

    /// Returns for each trial whether the rival outlasted the pause, when both take one lock.
    async fn waits_for_a_lock(interruption: Interruption) -> Vec<bool> {
        let mut waits = Vec::new();
        let trials = interruption.at_every_await(async |point| {
            let lock = Mutex::new(());
            let locked = async || {
                let _guard = lock.lock().await;
                yield_now().await;
            };
            waits.push(point.run(locked(), locked()).await.is_pause_over);
        });
        trials.await;
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn the_rival_follows_a_drop_at_each_await() {
        assert_eq!(orders(Interruption::Drop).await, ["!", "a!", "ab!", "abc!"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_rival_runs_within_a_pause_at_each_await() {
        assert_eq!(orders(PAUSE).await, ["!abc", "a!bc", "ab!c", "abc!"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_runs_out_if_the_work_blocks_the_rival() {
        assert_eq!(waits_for_a_lock(PAUSE).await, [false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_work_has_freed_its_locks_when_the_rival_begins() {
        assert_eq!(waits_for_a_lock(Interruption::Drop).await, [false; 3]);
    }

    #[tokio::test]
    #[should_panic = "each trial must await"]
    async fn a_trial_that_runs_nothing_fails() {
        Interruption::Drop.at_every_await(async |_| {}).await;
    }
}
