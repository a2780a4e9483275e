//! What the warm-ups of a replica that keeps warm have in common: how many run at once, how long one may take,
//! and whether the first ones have ended. The elections of a group share one pool, and any other election has
//! its own.
//!
//! A *standby* is a candidate that runs the user's warm-up in advance, before any leader asks it to take
//! over.
//!
//! One time limit, ten minutes by default, ends a warm-up, the keeping of an unused result, the retries of a
//! move, and the wait for a new replica's readiness. It is generous because a slow load looks like one that
//! hangs, and a new replica has no history to learn from.
//!
//! A new replica is ready once it knows which shards it stands by for, and no warm-up is queued or running. A
//! deploy waits for that, because a load may not fit into the old replica's shutdown. The number of cold
//! standbys cannot serve as this signal: it is zero before the first plan, and never zero if a member lacks
//! room.

use crate::{context::Context, observe::measurement::Measurement};
use leasehold_core::{LeaseName, sync::spawn_on};
use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch},
    time::timeout,
};

/// The limit on concurrent warm-ups that no leader is waiting for. They often read from the same source.
const MAX_CONCURRENT: usize = 4;
/// A slow warm-up looks like one that hangs, so the only limit is generous.
const MIN_TIME_LIMIT: Duration = Duration::from_mins(10);

#[derive(Debug, Clone)]
pub(crate) struct WarmUpPool {
    permits: Arc<Semaphore>,
    /// How long a warm-up may take, an unused result is kept, and a new replica stays unready.
    pub(crate) time_limit: Duration,
    /// Whether a warm-up has timed out, and none has succeeded since.
    may_hang: Arc<AtomicBool>,
    unready: Weak<oneshot::Sender<()>>,
    first_warm_ups: FirstWarmUps,
}

/// Keeps a new replica from saying that it has warmed up. Once the last guard is dropped, there is no other.
#[derive(Debug, Clone)]
pub(crate) struct UnreadyGuard {
    _sender: Arc<oneshot::Sender<()>>,
}

/// Tells a handle whether a new replica has warmed up. The default always has.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstWarmUps {
    /// The channel is closed when they have ended.
    pending: Option<watch::Receiver<()>>,
}

impl WarmUpPool {
    /// Creates the pool of the election or group `name`. `expected_duration` is how long the user's settings
    /// allow a warm-up to take.
    ///
    /// The replica is unready from now on. Keep the guard until the first warm-ups are queued.
    pub(crate) fn start(
        ctx: &Context,
        name: &LeaseName,
        expected_duration: Duration,
    ) -> (Self, UnreadyGuard) {
        let time_limit = expected_duration.max(MIN_TIME_LIMIT);
        let (guard_tx, guards_dropped) = oneshot::channel();
        let guard_tx = Arc::new(guard_tx);
        let (pending_tx, pending_rx) = watch::channel(());
        let unready = Unready::begin(ctx, name, pending_tx);
        spawn_on(&ctx.internal_runtime, async move {
            if timeout(time_limit, guards_dropped).await.is_err() {
                tracing::warn!(
                    target: "leasehold::election", lease = %unready.name, after = ?time_limit,
                    "this replica now counts as ready, although its first warm-ups have not ended"
                );
            }
            drop(unready);
        });

        let pool = Self {
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            time_limit,
            may_hang: Arc::default(),
            unready: Arc::downgrade(&guard_tx),
            first_warm_ups: FirstWarmUps { pending: Some(pending_rx) },
        };
        (pool, UnreadyGuard { _sender: guard_tx })
    }

    /// Waits until another warm-up may start. Keep the permit for as long as it runs.
    pub(super) async fn acquire(self) -> OwnedSemaphorePermit {
        self.permits.acquire_owned().await.expect("the semaphore is never closed")
    }

    pub(super) fn may_hang(&self) -> bool {
        self.may_hang.load(Relaxed)
    }

    pub(super) fn set_may_hang(&self, may_hang: bool) {
        self.may_hang.store(may_hang, Relaxed);
    }

    /// Returns another guard, unless the replica has already warmed up.
    pub(super) fn keep_unready(&self) -> Option<UnreadyGuard> {
        self.unready.upgrade().map(|sender| UnreadyGuard { _sender: sender })
    }
}

impl FirstWarmUps {
    pub(crate) fn of(pool: Option<&WarmUpPool>) -> Self {
        pool.map(|pool| pool.first_warm_ups.clone()).unwrap_or_default()
    }

    pub(crate) fn have_ended(&self) -> bool {
        self.pending.as_ref().is_none_or(|pending| pending.has_changed().is_err())
    }

    pub(crate) async fn wait(mut self) {
        if let Some(pending) = &mut self.pending {
            let _ = pending.changed().await;
        }
    }
}

/// Tells the meters and the handles that the replica is unready, until this is dropped.
struct Unready {
    ctx: Context,
    name: LeaseName,
    _pending_tx: watch::Sender<()>,
}

impl Unready {
    fn begin(ctx: &Context, name: &LeaseName, pending_tx: watch::Sender<()>) -> Self {
        ctx.meters.record(&Measurement::FirstWarmUps { lease: name, change: 1 });
        // A replica that never gets a copy needs this series too, or no alert could miss the copies.
        ctx.meters.record(&Measurement::WarmStandbys { lease: name, change: 0 });
        Self { ctx: ctx.clone(), name: name.clone(), _pending_tx: pending_tx }
    }
}

impl Drop for Unready {
    fn drop(&mut self) {
        self.ctx.meters.record(&Measurement::FirstWarmUps { lease: &self.name, change: -1 });
    }
}
