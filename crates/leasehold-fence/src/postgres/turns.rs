//! Serves the callers that wait for a busy pool in their order.
//!
//! A wait for a pool needs a time limit, because a connect can hang. But whoever exceeds it loses its place in
//! the pool's queue. So only a few callers, which have a *turn*, wait there. All others wait here, without a
//! limit.

use super::outage::ANSWER_TIMEOUT;
use leasehold_core::{FencedError, sync::lock};
use std::{sync::Mutex, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

/// A pool may give up at once, so a caller pauses before it asks again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Turns {
    permits: Semaphore,
    /// When the pool last gave a connection to a caller with a turn.
    served_at: Mutex<Option<Instant>>,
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
    pub(crate) fn new(count: usize) -> Self {
        Self { permits: Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS)), served_at: Mutex::default() }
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
                    *lock(&self.served_at) = Some(Instant::now());
                    return Ok(connection);
                }
                Err(Unserved::Late(_)) if self.is_serving() => {}
                Err(unserved) => return Err(unserved.into()),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn is_serving(&self) -> bool {
        lock(&self.served_at).is_some_and(|at| at.elapsed() < ANSWER_TIMEOUT)
    }
}
