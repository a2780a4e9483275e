//! Gates, which let one writer of a resource through at a time.

use crate::{BootClock, Clock, Fence, Moment};
use std::{
    fmt,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{oneshot, watch};

/// The gate of a resource, held. Dropping it opens the gate; where a store must be told, in the background, for which the
/// runtime must go on. A program that ends now calls [`open`](Self::open).
pub struct GateGuard {
    #[allow(dead_code, reason = "held for its drop")]
    held: Box<dyn Send + Sync>,
    // Never sent to: it ends when the gate is open.
    opened: Option<oneshot::Receiver<()>>,
    /// Nanoseconds on the boot clock. `None` if the gate cannot open by itself.
    trusted_until: Option<Arc<AtomicU64>>,
    /// Becomes true if the store loses the gate while it is trusted.
    removed: Option<watch::Receiver<bool>>,
    highest: Option<watch::Receiver<Fence>>,
}

impl GateGuard {
    /// Wraps whatever opens the gate at once when it is dropped.
    #[must_use]
    pub fn new(held: impl Send + Sync + 'static) -> Self {
        Self { held: Box::new(held), opened: None, trusted_until: None, removed: None, highest: None }
    }

    /// Wraps what has a store open the gate when it is dropped. The other end of `opened` is dropped when that is done. `trusted_until`
    /// is moved on by what keeps the gate shut, in nanoseconds on the [boot clock](crate::BootClock).
    #[must_use]
    pub fn opening(
        held: impl Send + Sync + 'static,
        opened: oneshot::Receiver<()>,
        trusted_until: Arc<AtomicU64>,
    ) -> Self {
        Self { opened: Some(opened), trusted_until: Some(trusted_until), ..Self::new(held) }
    }

    /// Adds the source of [`highest`](Self::highest).
    #[must_use]
    pub fn with_highest(self, highest: watch::Receiver<Fence>) -> Self {
        Self { highest: Some(highest), ..self }
    }

    pub(crate) fn with_removed(self, removed: watch::Receiver<bool>) -> Self {
        Self { removed: Some(removed), ..self }
    }

    /// Another guard of the same gate. `held` must keep this one alive.
    pub(crate) fn share(&self, held: impl Send + Sync + 'static) -> Self {
        Self {
            trusted_until: self.trusted_until.clone(),
            removed: self.removed.clone(),
            highest: self.highest.clone(),
            ..Self::new(held)
        }
    }

    /// The mark of the resource, if the gate follows it. When it rises, a newer holder waits for this guard. A
    /// [shared gate](crate::FenceChecks::share_gate) reads it every two seconds.
    #[must_use]
    pub fn highest(&self) -> Option<watch::Receiver<Fence>> {
        self.highest.clone()
    }

    /// Whether the store has answered that the gate is gone before its time. Another writer may be through already.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.removed.as_ref().is_some_and(|removed| *removed.borrow())
    }

    /// Whether others are surely kept out now. Unlike [`lost`](Self::lost), this needs no timer, and so is right just after a pause.
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        self.trusted_until.is_none() || BootClock.now() < self.trusted_until()
    }

    /// Until when others are surely kept out, on the [boot clock](crate::BootClock). It moves on while the store can be reached. Two
    /// seconds later the gate may open by itself: work behind it must have ended by then.
    #[must_use]
    pub fn trusted_until(&self) -> Moment {
        let nanos = self.trusted_until.as_ref().map_or(u64::MAX, |until| until.load(Ordering::Relaxed));
        Moment::from_nanos(nanos)
    }

    /// Resolves when others are not surely kept out any more: the store could not be reached for some seconds, or has
    /// [lost the gate](Self::is_removed).
    pub async fn lost(&self) {
        if self.trusted_until.is_none() {
            // Without a timer, which a runtime may not have.
            return pending().await;
        }
        loop {
            let left = self.trusted_until().since(BootClock.now());
            if left.is_zero() {
                return;
            }
            let removed = async { self.removed.clone()?.wait_for(|removed| *removed).await.ok().map(drop) };
            tokio::select! {
                // Timers do not count the time that the host is suspended.
                () = tokio::time::sleep(left.min(Duration::from_secs(1))) => {}
                Some(()) = removed => return,
            }
        }
    }

    /// Opens the gate, and returns when it is open, or when the store has given up and leaves it to time.
    pub async fn open(self) {
        let _ = self.open_checked().await;
    }

    /// Like [`open`](Self::open). Returns `false` if it turns out that the store had [lost the gate](Self::is_removed).
    pub async fn open_checked(self) -> bool {
        let Self { held, opened, removed, .. } = self;
        drop(held);
        if let Some(opened) = opened {
            opened.await.ok();
        }
        removed.is_none_or(|removed| !*removed.borrow())
    }
}

impl fmt::Debug for GateGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GateGuard")
    }
}
