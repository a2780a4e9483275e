//! [`GateGuard`], the guard of a gate.
//!
//! A *gate* is a lock that the store keeps for a resource that cannot compare fencing tokens itself. It is
//! *closed* while a writer holds it, and *open* otherwise.
//!
//! A gate on a server expires unless it is extended. Its holder *trusts* it, that is, relies on it to exclude
//! other writers, only until a deadline shortly before that expiry.
//!
//! The gate is *lost* once it is no longer trusted: either the deadline has passed, or the gate was
//! *removed*, which means that it disappeared from the store before the deadline.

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

/// The longest sleep between two checks of the deadline. Timers do not count the time that the host is
/// suspended, so a single long sleep could end far too late.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Holds the gate of a resource, and keeps other writers out.
///
/// Dropping the guard opens the gate. If that needs a request to the store, it is sent in the background, so
/// the runtime must keep running. Call [`open`](Self::open) instead if the program is about to exit.
///
/// A [shared gate](crate::FenceChecks::share_gate) opens only when its last holder has left. Dropping or
/// opening one guard gives up only that guard's share.
pub struct GateGuard {
    #[allow(dead_code, reason = "held for its drop")]
    release_on_drop: Box<dyn Send + Sync>,
    /// Nothing is sent on this channel. The sender is dropped once the gate is open.
    opened: Option<oneshot::Receiver<()>>,
    /// The deadline until which the gate is trusted, in nanoseconds on the boot clock. `None` if it never
    /// expires.
    trusted_until: Option<Arc<AtomicU64>>,
    /// Becomes true if the gate disappears from the store while it is trusted.
    removed: Option<watch::Receiver<bool>>,
    /// The highest fencing token that the resource has accepted, if the gate tracks it.
    highest: Option<watch::Receiver<Fence>>,
}

impl GateGuard {
    /// Creates a guard from a value that opens the gate synchronously when it is dropped.
    #[must_use]
    pub fn new(release_on_drop: impl Send + Sync + 'static) -> Self {
        Self {
            release_on_drop: Box::new(release_on_drop),
            opened: None,
            trusted_until: None,
            removed: None,
            highest: None,
        }
    }

    /// Creates a guard from a value that asks the store to open the gate when it is dropped.
    ///
    /// The task that keeps the gate closed advances `trusted_until`, in nanoseconds on the [boot
    /// clock](crate::BootClock). It drops the sender of `opened` once the gate is open.
    #[must_use]
    pub fn opening(
        release_on_drop: impl Send + Sync + 'static,
        opened: oneshot::Receiver<()>,
        trusted_until: Arc<AtomicU64>,
    ) -> Self {
        Self { opened: Some(opened), trusted_until: Some(trusted_until), ..Self::new(release_on_drop) }
    }

    /// Sets the channel that [`highest`](Self::highest) returns.
    #[must_use]
    pub fn with_highest(self, highest: watch::Receiver<Fence>) -> Self {
        Self { highest: Some(highest), ..self }
    }

    /// Sets the channel that [`is_removed`](Self::is_removed) reads.
    pub(crate) fn with_removed(self, removed: watch::Receiver<bool>) -> Self {
        Self { removed: Some(removed), ..self }
    }

    /// Creates another guard of the same gate. `release_on_drop` must keep `self` alive.
    pub(crate) fn share(&self, release_on_drop: impl Send + Sync + 'static) -> Self {
        Self {
            trusted_until: self.trusted_until.clone(),
            removed: self.removed.clone(),
            highest: self.highest.clone(),
            ..Self::new(release_on_drop)
        }
    }

    /// Returns a receiver for the highest fencing token that the resource has accepted, if the gate tracks
    /// it. When the token rises, a newer holder is waiting for this guard. A [shared
    /// gate](crate::FenceChecks::share_gate) reads it every two seconds.
    #[must_use]
    pub fn highest(&self) -> Option<watch::Receiver<Fence>> {
        self.highest.clone()
    }

    /// Returns whether the gate was found to have disappeared from the store while it was trusted. Another
    /// writer may have entered already.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.removed.as_ref().is_some_and(|removed| *removed.borrow())
    }

    /// Returns whether other writers are certainly excluded now. Unlike [`lost`](Self::lost), this needs no
    /// timer, so it is correct immediately after a pause of the process.
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        self.trusted_until.is_none() || BootClock.now() < self.trusted_until()
    }

    /// Returns the deadline until which other writers are certainly excluded, on the [boot
    /// clock](crate::BootClock). For a gate that never expires, this is the latest possible moment.
    ///
    /// The deadline advances while the store is reachable. The gate may expire two seconds after the
    /// deadline, so the protected work must stop within those two seconds.
    #[must_use]
    pub fn trusted_until(&self) -> Moment {
        let nanos = self.trusted_until.as_ref().map_or(u64::MAX, |until| until.load(Ordering::Relaxed));
        Moment::from_nanos(nanos)
    }

    /// Resolves when other writers may no longer be excluded: the [deadline](Self::trusted_until) has passed,
    /// or the gate was [removed](Self::is_removed). Never resolves for a gate that does not expire.
    pub async fn lost(&self) {
        if self.trusted_until.is_none() {
            // Avoid a timer, because the runtime may not have timers enabled.
            return pending().await;
        }
        loop {
            let remaining = self.trusted_until().since(BootClock.now());
            if remaining.is_zero() {
                return;
            }
            // `None` if no removal can be reported, which disables the branch below.
            let removal = async {
                let mut removed_rx = self.removed.clone()?;
                removed_rx.wait_for(|is_removed| *is_removed).await.ok()?;
                Some(())
            };
            tokio::select! {
                () = tokio::time::sleep(remaining.min(DEADLINE_CHECK_INTERVAL)) => {}
                Some(()) = removal => return,
            }
        }
    }

    /// Opens the gate, and waits until it is open. If the requests fail, this returns anyway, and the gate
    /// expires by itself.
    pub async fn open(self) {
        let _ = self.open_checked().await;
    }

    /// Like [`open`](Self::open), but returns `false` if the gate was [removed](Self::is_removed). A gate
    /// that has merely expired yields `true`.
    pub async fn open_checked(self) -> bool {
        let Self { release_on_drop, opened, removed, .. } = self;
        drop(release_on_drop);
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
