//! Sets *barriers*: roster entries that keep new sharers out of a term whose sharers all seem to have
//! crashed.
//!
//! *Sharers* hold a lease together, for one *term*, and the *roster* is the store's list of waiters. Each new
//! sharer restarts the term's ttl, so without a barrier the term might never expire, and *writers* (callers
//! that want exclusive access) with short timeouts would starve. If a sharer is alive after all, the barrier
//! only delays new sharers until the next renewal.

use crate::client::handle::StoreHandle;
use leasehold_core::{
    LeaseName, ReplicaId, StoreError,
    internal::{roster::Barrier, sync::lock},
    store::Sharers,
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// The lifetime of a barrier, as a multiple of the term's ttl. No second barrier is set for the term during
/// that time, which limits the delays if the sharers are in fact alive.
const LIFETIME_IN_TTLS: u32 = 5;
/// Terms with a longer ttl get no barrier, because blocking all new sharers for that long would cost more
/// than the failed tries of a writer.
const MAX_TERM_TTL: Duration = Duration::from_mins(1);
/// How often a node warns of a lease that gets no barrier.
const WARN_EVERY: Duration = Duration::from_mins(1);

#[derive(Clone, Default)]
pub(super) struct Barriers {
    /// When each lease was last warned about, to limit the rate of warnings.
    warned_at: Arc<Mutex<HashMap<LeaseName, Instant>>>,
}

impl Barriers {
    /// Sets a barrier if no sharer has renewed within its ttl, and the term has no barrier yet. Only logs a
    /// warning if the ttl exceeds [`MAX_TERM_TTL`].
    pub(super) async fn set_if_overdue(
        &self,
        store: &StoreHandle,
        name: &LeaseName,
        sharers: &Sharers,
    ) -> Result<(), StoreError> {
        let Some(barrier) = sharers.overdue else { return Ok(()) };
        if sharers.ttl > MAX_TERM_TTL {
            self.warn_of_long_ttl(name, sharers);
            return Ok(());
        }

        let last_barrier = Barrier::latest_in(&store.candidates(name).await?);
        if last_barrier.is_some_and(|last_barrier| last_barrier.has_term_of(barrier)) {
            return Ok(());
        }

        let limits = store.capabilities();
        let ttl = sharers.ttl.saturating_mul(LIFETIME_IN_TTLS).clamp(limits.min_ttl, limits.max_ttl);
        store.announce(&[(barrier.entry(name), ttl)]).await?;
        tracing::warn!(
            target: "leasehold::client::messenger::barrier",
            lease = %name, fence = %sharers.fence, ttl = ?sharers.ttl, seats = %list_seats(sharers),
            "no sharer has renewed the lease within its ttl, so new sharers wait until it is renewed or expires"
        );
        Ok(())
    }

    fn warn_of_long_ttl(&self, name: &LeaseName, sharers: &Sharers) {
        let mut warned_at = lock(&self.warned_at);
        warned_at.retain(|_, at| at.elapsed() < WARN_EVERY);
        if warned_at.contains_key(name) {
            return;
        }
        warned_at.insert(name.clone(), Instant::now());
        drop(warned_at);
        tracing::warn!(
            target: "leasehold::client::messenger::barrier",
            lease = %name, fence = %sharers.fence, ttl = ?sharers.ttl, seats = %list_seats(sharers),
            "no sharer has renewed the lease within its ttl, as far as its seats show, but new sharers keep it \
             from expiring; let a writer wait for longer than the ttl, or if no sharer runs, end the term with \
             `leasehold release NAME --force --reason TEXT`"
        );
    }
}

/// Lists the replicas that have a *seat*, an entry in the record of the shared lease.
fn list_seats(sharers: &Sharers) -> String {
    let mut replicas: Vec<_> = sharers.seats.iter().map(ReplicaId::as_str).collect();
    replicas.dedup();
    replicas.join(", ")
}
