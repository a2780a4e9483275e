//! Limits the large requests that are under way to one process, because many that share a slow link would all be late.

use crate::{Reason, wire::STREAM_WINDOW};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

/// The bytes that may be under way on a fast link.
const WINDOW: usize = 4 * STREAM_WINDOW as usize;
/// At this weight, the smallest of the large requests takes the whole window.
const MAX_WEIGHT: usize = WINDOW / crate::wire::stream::PART_BYTES;
/// A quicker upload never counts as slow, so a caller with a tiny timeout does not narrow the window for all.
const QUICK: Duration = Duration::from_millis(250);

pub(super) struct Uploads {
    window: Arc<Semaphore>,
    /// What a byte takes of the window. A slow upload doubles it, and any other lowers it by one.
    weight: Arc<AtomicUsize>,
    /// Requests wait here, so that each reads the weight only when it is next.
    queue: Mutex<()>,
}

/// Room on the link. Keep it until the request has arrived.
pub(super) struct Upload {
    _room: OwnedSemaphorePermit,
    weight: Arc<AtomicUsize>,
    slow_at: Instant,
}

impl Uploads {
    pub(super) fn new() -> Self {
        Self { window: Arc::new(Semaphore::new(WINDOW)), weight: Arc::new(1.into()), queue: Mutex::new(()) }
    }

    /// Half of a call's timeout is for this wait, a quarter for the upload, and a quarter for the answer.
    pub(super) async fn begin(&self, bytes: usize, call_timeout: Duration) -> Result<Upload, Reason> {
        let room = async {
            let _next = self.queue.lock().await;
            let share = bytes.min(STREAM_WINDOW as usize) * self.weight.load(Relaxed);
            self.window.clone().acquire_many_owned(share.min(WINDOW) as u32).await.ok()
        };
        let _room = timeout(call_timeout / 2, room).await.ok().flatten().ok_or(Reason::Overloaded)?;
        let slow_at = Instant::now() + QUICK.max(call_timeout / 4);
        Ok(Upload { _room, weight: self.weight.clone(), slow_at })
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let is_slow = Instant::now() > self.slow_at;
        let next = |weight| Some(usize::clamp(if is_slow { weight * 2 } else { weight - 1 }, 1, MAX_WEIGHT));
        let _ = self.weight.fetch_update(Relaxed, Relaxed, next);
    }
}
