//! Serves the callers that wait for a pool in their order, and tells a busy pool from one that is stuck.
//!
//! A wait for a pool needs a time limit, because a connect can hang. But whoever exceeds it loses its place in
//! the pool's queue. So only a few callers, which have a *turn*, wait there. All others wait here, for as long
//! as the pool serves somebody, or its server is away.

use super::outage::ANSWER_TIMEOUT;
use leasehold_core::{FencedError, Mark, internal::sync::lock, resource::Access};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, sleep_until},
};

/// A pool may give up at once, so a caller pauses before it asks again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A pool that has given out no connection for this long is stuck, unless its server is away.
const STUCK_AFTER: Duration = Duration::from_mins(1);

pub(crate) struct Turns {
    permits: Semaphore,
    /// When the pool last gave us a connection.
    served_at: Mutex<Option<Instant>>,
    /// Since when the server is known to answer. `None` before the first contact, and after one that has failed.
    answering_since: Mutex<Option<Instant>>,
    /// Each [`Loan`] has a clone.
    loans: Arc<()>,
    view: View,
}

/// How the state of the server can be seen while the pool gives out no connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    /// By a connection outside of the pool.
    #[cfg_attr(not(feature = "sqlx"), allow(dead_code, reason = "only sqlx shows how its pool connects"))]
    Direct,
    /// Not at all. An outage may then look like a busy pool, so only our own loans show that it is stuck.
    PoolOnly,
}

/// Counts a connection as used by us, until it is dropped.
pub(crate) struct Loan {
    _count: Arc<()>,
}

/// Why a pool gave no connection.
pub(crate) enum Unserved {
    /// It has given up, or took too long. It may just be busy.
    Late(FencedError),
    Failed(FencedError),
}

impl From<Unserved> for FencedError {
    fn from(unserved: Unserved) -> Self {
        let (Unserved::Late(error) | Unserved::Failed(error)) = unserved;
        error
    }
}

impl Turns {
    pub(crate) fn new(count: usize, view: View) -> Self {
        Self {
            permits: Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS)),
            served_at: Mutex::default(),
            answering_since: Mutex::default(),
            loans: Arc::default(),
            view,
        }
    }

    /// Waits for a turn, and runs `acquire`. If that is late while the pool serves others, it is repeated in
    /// the same turn.
    pub(crate) async fn take<T, F>(&self, mut acquire: impl FnMut() -> F) -> Result<T, FencedError>
    where
        F: Future<Output = Result<T, Unserved>>,
    {
        let _turn = self.permits.acquire().await.map_err(FencedError::failed)?;
        loop {
            match acquire().await {
                Ok(connection) => {
                    self.on_served();
                    return Ok(connection);
                }
                Err(Unserved::Late(_)) if self.has_served_within(ANSWER_TIMEOUT) => {}
                Err(unserved) => return Err(unserved.into()),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs `step` for a caller that has waited since `began_at`, and fails it if the pool is stuck. That frees
    /// the connections of callers that wait for a second one.
    pub(crate) async fn unless_stuck<T>(
        &self,
        mark: &Mark,
        began_at: Instant,
        step: impl Future<Output = Result<T, FencedError>>,
    ) -> Result<T, FencedError> {
        tokio::select! {
            biased;
            result = step => result,
            () = self.until_stuck(began_at) => Err(FencedError::failed(format!(
                "the pool of {mark} has given out no connection for a minute, and no outage of PostgreSQL \
                 was seen: end each transaction before you begin another, and look for statements that hang"
            ))),
        }
    }

    /// Repeats a step that needs a connection, until it has an answer or the pool is stuck.
    pub(crate) async fn retry<T, F>(&self, access: &Access, step: impl Fn() -> F) -> Result<T, FencedError>
    where
        F: Future<Output = Result<T, FencedError>>,
    {
        let began_at = Instant::now();
        access.retry(|| Box::pin(self.unless_stuck(access.mark(), began_at, step()))).await
    }

    async fn until_stuck(&self, began_at: Instant) {
        loop {
            let now = Instant::now();
            let is_known = self.view == View::Direct || self.is_lending();
            let answering_since = if is_known { lock(&self.answering_since).unwrap_or(now) } else { now };
            let served_at = lock(&self.served_at).unwrap_or(began_at);
            let deadline = began_at.max(answering_since).max(served_at) + STUCK_AFTER;
            if now >= deadline {
                return;
            }
            sleep_until(deadline).await;
        }
    }

    pub(crate) fn on_served(&self) {
        *lock(&self.served_at) = Some(Instant::now());
    }

    pub(crate) fn set_answering(&self, is_answering: bool) {
        let mut since = lock(&self.answering_since);
        *since = if is_answering { Some(since.unwrap_or_else(Instant::now)) } else { None };
    }

    pub(crate) fn lend(&self) -> Loan {
        Loan { _count: self.loans.clone() }
    }

    pub(crate) fn is_lending(&self) -> bool {
        Arc::strong_count(&self.loans) > 1
    }

    /// Returns whether a pool without a free connection should count as healthy. A connect that hangs looks
    /// the same, so that excuse expires, unless our own transactions run.
    pub(crate) fn may_be_busy(&self) -> bool {
        let is_answering = lock(&self.answering_since).is_some();
        is_answering && (self.is_lending() || self.has_served_within(STUCK_AFTER))
    }

    fn has_served_within(&self, time: Duration) -> bool {
        lock(&self.served_at).is_some_and(|at| at.elapsed() < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::time::timeout;

    /// Returns after how many seconds a caller is failed, while `meanwhile` runs.
    async fn seconds_until_stuck(meanwhile: impl AsyncFnOnce(&Turns)) -> u64 {
        let turns = Turns::new(1, View::Direct);
        turns.set_answering(true);
        let mark = Mark::new("ledger", "feed").unwrap();
        let began_at = Instant::now();
        let wait = async {
            let error = turns.unless_stuck::<()>(&mark, began_at, pending()).await.unwrap_err();
            assert!(error.to_string().contains("the pool of resource ledger"), "{error}");
            began_at.elapsed().as_secs()
        };
        tokio::join!(wait, meanwhile(&turns)).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_a_minute_after_the_pool_has_last_served_anybody() {
        assert_eq!(seconds_until_stuck(async |_| ()).await, 60);
        let serve_others = async |turns: &Turns| {
            for _ in 0..10 {
                sleep(Duration::from_secs(50)).await;
                turns.on_served();
            }
        };
        assert_eq!(seconds_until_stuck(serve_others).await, 560);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pool_that_hides_its_server_is_stuck_only_by_our_own_transactions() {
        let turns = Turns::new(1, View::PoolOnly);
        turns.set_answering(true);
        let is_stuck = async || timeout(2 * STUCK_AFTER, turns.until_stuck(Instant::now())).await.is_ok();
        assert!(!is_stuck().await);
        let _loan = turns.lend();
        assert!(is_stuck().await);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_of_an_outage_does_not_count() {
        let outage = async |turns: &Turns| {
            sleep(Duration::from_secs(30)).await;
            turns.set_answering(false);
            sleep(Duration::from_secs(1_000)).await;
            turns.set_answering(true);
        };
        assert_eq!(seconds_until_stuck(outage).await, 1_090);
    }
}
