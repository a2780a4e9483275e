//! Keeps a semaphore and a lock of one name from working at the same time. A *lock* here is any term of the lease
//! `NAME`, and a *place* is one of the semaphore's leases `NAME/place/I`.
//!
//! A store changes only one entry atomically. The obvious solution, that the holders of places share the lease
//! `NAME`, makes all of them renew one entry, and over a slow network they then lose their leases to each other. And
//! if each lock read the places, all locks would pay for a case that few have. So the entry of `NAME` records that a
//! semaphore uses the name, and that record is *open* or *closed*:
//!
//! * A caller of the semaphore first acquires its place, and then reads `NAME`. If that lease is live, the caller
//!   releases the place. If the record is open, the caller begins. Otherwise it first opens the record by a swap.
//! * A lock that finds the record first closes it, and then reads the places. If none is held, the lock begins its
//!   term by a swap that expects the closed entry, and that removes the record.
//!
//! A caller that has read `NAME` before the record was closed had its place by then, so the lock sees that place. A
//! later caller must swap the closed entry, as the lock must, and only one of the two swaps succeeds. A place that
//! passes from one holder to the next in a single swap is never vacant, so its new holder need not read `NAME`.
//!
//! A lock closes the record only when it has found all places vacant, so a waiting lock writes nothing. The two forms
//! have no common queue: each waits until the other leaves the name free. The entry of `NAME` is removed, by a sweep
//! or by pruning, only under the same condition under which a lock begins.

use super::{Shared, cache::Snapshot, leases::MAX_ATTEMPTS};
use crate::{
    Acquire, AcquireRequest, Fence, Held, LeaseName, ReleaseOptions, ReplicaId, StoreErrorKind, Verb,
    driver::{DriverError, Key, Liveness, Swap, Swapped},
    forget,
    lease::{Lease, Next},
    semaphore,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::{num::NonZeroU16, sync::Arc, time::Duration};

/// How many semaphores a sweep or a pruning closes at once.
const CONCURRENT_CLOSINGS: usize = 32;

impl Shared {
    /// Acquires a place of a semaphore with `limit` places, unless a lock has the semaphore's name.
    pub(super) async fn acquire_place(
        &self,
        request: &AcquireRequest,
        limit: NonZeroU16,
    ) -> Result<Acquire, DriverError> {
        let Some((name, _)) = semaphore::split(request.name.as_str()) else {
            return self.acquire_lease(request).await;
        };
        // A waiter must not take and release a place at each try, because that would wake all other waiters.
        if self.cache.was_live(&name)
            && let Liveness::Live(left) = self.fetch_lease(&name, &Key::lease(&name)).await?.liveness
        {
            let place = self.fetch_lease(&request.name, &Key::lease(&request.name)).await?.lease;
            // An earlier request of this attempt may have been granted. Its claim is released below.
            if place.holder().is_none_or(|holder| holder.attempt != request.attempt) {
                return Ok(held_by_lock(place.fence.unwrap_or(Fence::FIRST), left));
            }
        }

        let answer = self.acquire_lease(request).await?;
        let Acquire::Granted(granted) = &answer else { return Ok(answer) };
        // The claim exists, so after a failure the caller must undo it or repeat the request.
        let unknown = |error: DriverError| error.with_unknown(true);
        let refusal = match self.open_semaphore(&name, limit.get()).await {
            Ok(None) => return Ok(answer),
            Ok(Some(left)) => Ok(held_by_lock(granted.claim.fence, left)),
            // A repetition would fail too, and keep the place from the callers that have the right.
            Err(error) if *error.kind() == StoreErrorKind::Denied => Err(error),
            Err(error) => return Err(unknown(error)),
        };
        let unused = ReleaseOptions { unused: true, ..ReleaseOptions::default() };
        let release = |lease: &Lease, liveness| lease.release(liveness, &granted.claim, &unused);
        let _ = self.try_to_change(&request.name, Verb::Release, release).await.map_err(unknown)?;
        refusal
    }

    /// Makes sure that the record of the semaphore `name` is open for `limit` places. If a lock has the name, returns
    /// its remaining time instead.
    async fn open_semaphore(&self, name: &LeaseName, limit: u16) -> Result<Option<Duration>, DriverError> {
        let key = Key::lease(name);
        for _ in 0..MAX_ATTEMPTS {
            let mut snapshot = self.fetch_lease(name, &key).await?;
            if let Liveness::Live(left) = snapshot.liveness {
                return Ok(Some(left));
            }
            if snapshot.lease.is_open_semaphore() && snapshot.lease.places() >= limit {
                return Ok(None);
            }

            self.recover_counter(name, Verb::Acquire, &mut snapshot).await?;
            let mut next = snapshot.lease.open_semaphore(
                snapshot.liveness,
                limit,
                snapshot.version.is_none(),
                self.token_floor(),
            );
            // If the name has had a term, that term has decided whether it is forgotten.
            let is_only_semaphore = next.lease.is_only_semaphore();
            let forget_after = if is_only_semaphore { forget::time() } else { snapshot.lease.forget_after() };
            next.lease.set_forget_after(forget_after, || self.change_time().stamp);
            match self.swap(Swap { confirmed: true, ..snapshot.swap_to(&key, &next) }).await? {
                Swapped::Done(version) => {
                    self.cache_write(name, Arc::new(next.lease), version, None);
                    return Ok(None);
                }
                Swapped::Unconfirmed(_, kind) => return Err(kind.into()),
                Swapped::Conflict(_) => {}
            }
        }
        Err(DriverError::refused(StoreErrorKind::Locked(Duration::ZERO)))
    }

    /// Reads a lease that a lock wants and a semaphore has used. If no place is held, the state that is returned has
    /// no record of the semaphore, so that a term can begin on it.
    pub(super) async fn fetch_for_lock(&self, name: &LeaseName) -> Result<Snapshot, DriverError> {
        for _ in 0..MAX_ATTEMPTS {
            let snapshot = self.fetch_lease(name, &Key::lease(name)).await?;
            if let Some(snapshot) = self.close_semaphore(name, snapshot).await? {
                return Ok(snapshot);
            }
        }
        Err(DriverError::refused(StoreErrorKind::Locked(Duration::ZERO)))
    }

    /// Returns the removals of those of these vacant leases whose semaphore has no holder.
    pub(super) async fn removals_of_semaphores(
        &self,
        leases: Vec<(LeaseName, Snapshot)>,
    ) -> Result<Vec<Swap>, DriverError> {
        let closings = stream::iter(leases).map(|(name, snapshot)| async move {
            let closed = match self.close_semaphore(&name, snapshot).await {
                // A damaged place may be held, and must not keep other names from being removed.
                Err(error) if error.is_unreadable() => None,
                result => result?.filter(|closed| closed.lease.places() == 0),
            };
            Ok::<_, DriverError>(closed.map(|closed| Swap::delete(Key::lease(&name), closed.condition())))
        });
        let removals: Vec<_> = closings.buffered(CONCURRENT_CLOSINGS).try_collect().await?;
        Ok(removals.into_iter().flatten().collect())
    }

    /// Closes the record in `snapshot` unless a place is held, and returns the lease with what is known of its places.
    /// Returns `None` if the entry has changed since `snapshot`.
    async fn close_semaphore(
        &self,
        name: &LeaseName,
        mut snapshot: Snapshot,
    ) -> Result<Option<Snapshot>, DriverError> {
        let limit = snapshot.lease.places();
        // The successor for whom version 0.2.0 has reserved the lease needs the places too. That term has closed the record.
        if limit == 0 || (snapshot.liveness.is_live() && snapshot.lease.holder().is_some()) {
            return Ok(Some(snapshot));
        }
        let mut held_for = self.end_dead_places(name, limit).await?;
        if held_for.is_none() && snapshot.lease.is_open_semaphore() {
            let next = snapshot.lease.close_semaphore(snapshot.liveness);
            let Some(closed) = self.write_vacant(name, &snapshot, next).await? else { return Ok(None) };
            snapshot = closed;
            held_for = self.end_dead_places(name, limit).await?;
        }
        Arc::make_mut(&mut snapshot.lease).on_places_read(held_for);
        Ok(Some(snapshot))
    }

    /// Returns the time until the last held place expires, or `None` if all are vacant. In that case, it first ends
    /// the claims that are no longer live, as a successor would. An orphaned claim could otherwise be renewed.
    async fn end_dead_places(&self, name: &LeaseName, limit: u16) -> Result<Option<Duration>, DriverError> {
        let places = self.read_places(name, limit).await?;
        if let Some(held_for) = held_for(&places) {
            return Ok(Some(held_for));
        }
        for (place, snapshot) in places.iter().filter(|(_, snapshot)| snapshot.lease.holder().is_some()) {
            let next = snapshot.lease.end_dead_claim(snapshot.liveness);
            if self.write_vacant(place, snapshot, next).await?.is_none() {
                return Ok(Some(Duration::ZERO));
            }
        }
        Ok(None)
    }

    /// Returns whether a place of the semaphore `name` is held. This writes nothing.
    pub(super) async fn has_held_place(&self, name: &LeaseName, limit: u16) -> Result<bool, DriverError> {
        Ok(held_for(&self.read_places(name, limit).await?).is_some())
    }

    async fn read_places(
        &self,
        name: &LeaseName,
        limit: u16,
    ) -> Result<Vec<(LeaseName, Snapshot)>, DriverError> {
        let keys: Vec<_> = places(name, limit).map(|place| Key::lease(&place)).collect();
        let entries = keys.iter().zip(self.driver.get(&keys).await);
        let snapshots = entries.map(|(key, entry)| self.parse_lease(key, entry?.as_ref()));
        places(name, limit).zip(snapshots).map(|(place, snapshot)| Ok((place, snapshot?))).collect()
    }

    /// Writes a vacant lease, and returns its state. Returns `None` if the entry has changed since `before`.
    async fn write_vacant(
        &self,
        name: &LeaseName,
        before: &Snapshot,
        next: Next,
    ) -> Result<Option<Snapshot>, DriverError> {
        // This write grants nothing, so the request that needs it has certainly failed with it.
        let answer = self.swap(before.swap_to(&Key::lease(name), &next)).await;
        Ok(match answer.map_err(|error| error.with_unknown(false))? {
            Swapped::Done(version) | Swapped::Unconfirmed(version, _) => {
                Some(Snapshot::new(Arc::new(next.lease), Some(version), Liveness::Expired))
            }
            Swapped::Conflict(_) => None,
        })
    }

    /// Returns whether the holder of a lease, or a holder of the other form of its name, seems to have missed its
    /// renewal. This is only a hint, so the name alone shows whether the lease is a place.
    pub(super) async fn is_overdue(&self, name: &LeaseName) -> bool {
        let lock = semaphore::split(name.as_str()).map(|(semaphore, _)| semaphore);
        let limit = self.cache.recall(name).lease.places();
        for lease in [name.clone()].into_iter().chain(lock).chain(places(name, limit)) {
            if self.driver.is_overdue(&Key::lease(&lease)).await {
                return true;
            }
        }
        false
    }
}

/// Returns the leases of a semaphore's places. One whose name would be too long cannot be held.
fn places(name: &LeaseName, limit: u16) -> impl Iterator<Item = LeaseName> + Send {
    (0..limit).filter_map(|index| semaphore::place(name, index.into()).ok())
}

fn held_for(places: &[(LeaseName, Snapshot)]) -> Option<Duration> {
    let live = places.iter().map(|(_, place)| place.liveness).filter(|liveness| liveness.is_live());
    live.map(Liveness::left).max()
}

/// Returns the answer to a request for a place whose counter is `fence`, while a lock is held for `remaining`.
fn held_by_lock(fence: Fence, remaining: Duration) -> Acquire {
    Acquire::Held(Held { by: ReplicaId::lock(), fence, remaining, reserved: false })
}
