//! What the warm-ups of a replica that keeps warm have in common: how many run at once, how long one may take,
//! and whether a new replica is ready. The elections of a group share one pool, and any other election has
//! its own.
//!
//! A *standby* is a candidate that runs the user's warm-up in advance, before any leader asks it to take
//! over.
//!
//! One time limit, ten minutes by default, ends a warm-up, the keeping of an unused result, and the retries of
//! a move. It is generous because a slow load looks like one that hangs, and a new replica has no history to
//! learn from.
//!
//! A deploy waits until a new replica is ready. That takes two things, and then lasts for good:
//!
//! * It knows which shards it stands by for, and the first warm-up of each has ended, because a load may not
//!   fit into the old replica's shutdown. The number of cold standbys cannot serve as this signal: it is zero
//!   before the first plan, and never zero if a member lacks room.
//! * If it has begun any warm-up, it has given *proof* that it can work: one warm-up has succeeded, or one
//!   worker has started. So a release that cannot load stops its deploy, and a lone replica is ready by its
//!   term.
//!
//! One bad shard must not stop a deploy. So a replica with proof waits for its other warm-ups only until the
//! time limit, and the group gives one without proof further shards to try.

use crate::{node::context::Context, observe::measurement::Measurement};
use leasehold_core::{LeaseName, internal::sync::spawn_on};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch},
    time::{Instant, timeout},
};

/// The limit on concurrent warm-ups that no leader is waiting for. They often read from the same source.
const MAX_CONCURRENT: usize = 4;
/// A slow warm-up looks like one that hangs, so the only limit is generous.
const MIN_TIME_LIMIT: Duration = Duration::from_mins(10);

#[derive(Debug, Clone)]
pub(crate) struct WarmUpPool {
    permits: Arc<Semaphore>,
    /// How long a warm-up may take, an unused result is kept, and a replica with proof stays unready.
    pub(crate) time_limit: Duration,
    /// Whether a warm-up has timed out, and none has succeeded since.
    may_hang: Arc<AtomicBool>,
    unready: Weak<oneshot::Sender<()>>,
    proof: watch::Sender<Proof>,
    first_warm_ups: FirstWarmUps,
}

/// When the last warm-up of each lease has failed.
pub(crate) type FailedWarmUps = BTreeMap<LeaseName, Instant>;

/// Whether a new replica has shown that it can work.
#[derive(Debug)]
enum Proof {
    /// It has had nothing to load.
    NotNeeded,
    /// It has begun a warm-up, but none has succeeded, and no worker has started.
    Missing(FailedWarmUps),
    Given,
}

/// Keeps a new replica from saying that it has warmed up. Once the last guard is dropped, there is no other.
#[derive(Debug, Clone)]
pub(crate) struct UnreadyGuard {
    _sender: Arc<oneshot::Sender<()>>,
}

/// Tells a handle whether a new replica has warmed up. The default always has.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstWarmUps {
    /// The channel is closed when it has.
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
        let (proof, proof_rx) = watch::channel(Proof::NotNeeded);
        spawn_on(&ctx.internal_runtime, unready.end_when_ready(guards_dropped, proof_rx, time_limit));

        let pool = Self {
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            time_limit,
            may_hang: Arc::default(),
            unready: Arc::downgrade(&guard_tx),
            proof,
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

    /// Records that a warm-up begins. From now on, a new replica needs proof.
    pub(super) fn on_warm_up_begun(&self) {
        self.proof.send_modify(|proof| {
            if matches!(proof, Proof::NotNeeded) {
                *proof = Proof::Missing(FailedWarmUps::new());
            }
        });
    }

    pub(super) fn on_warm_up_failed(&self, lease: &LeaseName) {
        self.proof.send_modify(|proof| {
            if let Proof::Missing(failures) = proof {
                failures.insert(lease.clone(), Instant::now());
            }
        });
    }

    /// Records that a warm-up has succeeded, or a worker has started.
    pub(super) fn on_proof(&self) {
        self.proof.send_replace(Proof::Given);
    }

    /// Asks for no proof, because the replica no longer has anything to load.
    pub(crate) fn waive_proof(&self) {
        self.proof.send_modify(|proof| {
            if matches!(proof, Proof::Missing(_)) {
                *proof = Proof::NotNeeded;
            }
        });
    }

    /// Returns the failures so far if the replica lacks proof, and a first warm-up has failed or none is left.
    pub(crate) fn failures_without_proof(&self) -> Option<FailedWarmUps> {
        let proof = self.proof.borrow();
        let Proof::Missing(failures) = &*proof else { return None };
        if failures.is_empty() && self.unready.strong_count() > 0 { None } else { Some(failures.clone()) }
    }

    /// Returns another guard, unless the first warm-ups have ended.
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

    /// Drops this when the replica is ready, or when the election or group has ended and dropped its pool.
    async fn end_when_ready(
        self,
        mut guards_dropped: oneshot::Receiver<()>,
        mut proof: watch::Receiver<Proof>,
        time_limit: Duration,
    ) {
        if timeout(time_limit, &mut guards_dropped).await.is_err() {
            let has_proof = async { proof.wait_for(|proof| matches!(proof, Proof::Given)).await.is_ok() };
            tokio::select! {
                biased;
                _ = guards_dropped => {}
                true = has_proof => tracing::warn!(
                    target: "leasehold::election", lease = %self.name, after = ?time_limit,
                    "this replica now counts as ready, although its first warm-ups have not all ended"
                ),
            }
        }

        let has_failed = matches!(&*proof.borrow(), Proof::Missing(failures) if !failures.is_empty());
        if has_failed {
            tracing::warn!(
                target: "leasehold::election", lease = %self.name,
                "this replica has loaded nothing, so it is not ready until it does, or leads"
            );
        }
        let _ = proof.wait_for(|proof| !matches!(proof, Proof::Missing(_))).await;
    }
}

impl Drop for Unready {
    fn drop(&mut self) {
        self.ctx.meters.record(&Measurement::FirstWarmUps { lease: &self.name, change: -1 });
    }
}
