//! Implements [`FenceChecks`], for resources that cannot compare fencing tokens themselves.
//!
//! For each resource and lease, the store keeps a *mark*, the highest accepted token, and a *gate*, a lock
//! for the current writer. A writer *closes* the gate to lock it, and *opens* it to unlock it. To *admit* a
//! token is to check that it is not below the mark, and to raise the mark to it.

use super::{
    ErasedStore, Shared,
    cache::Snapshot,
    floor::ReadTime,
    gate::{self, CloseError, IfHeld, Mode},
};
use crate::{
    Admit, BoxFuture, Fence, FenceChecks, GateGuard, LeaseName, ResourceName, Stale, StoreErrorKind, Verb,
    driver::{Collection, Condition, DriverError, Entry, Key, Listed, Liveness, Swap, Swapped},
};
use std::sync::Arc;

/// The error for a caller with [`IfHeld::GiveUp`] that finds the gate held. `Accepted` is free for this use,
/// because success is `Ok`. [`Shared::try_gate`] turns it into `Ok(None)`, so users never see it.
const GATE_HELD: Admit = Admit::Accepted;

/// A fencing token that a caller presents to a resource.
struct FenceRequest<'a> {
    resource: &'a ResourceName,
    lease: &'a LeaseName,
    fence: Fence,
}

impl FenceRequest<'_> {
    fn mark_key(&self) -> Key {
        Key::new(Collection::FenceMark, self.lease.as_str(), self.resource.as_str())
    }
}

/// Parses the value of a mark. The error says what is wrong with it.
fn parse_mark(value: &str) -> Result<Fence, String> {
    crate::format::check(value.as_bytes())?;
    let number = value.parse::<u64>().map_err(|error| error.to_string())?;
    Fence::new(number).map_err(|error| error.to_string())
}

impl Shared {
    /// Parses a mark: the highest fencing token that a resource has accepted.
    pub(super) fn accepted_fence(
        &self,
        mark: Option<&Entry>,
        key: &Key,
    ) -> Result<Option<Fence>, DriverError> {
        let Some(mark) = mark else { return Ok(None) };
        match parse_mark(&mark.value) {
            Ok(fence) => Ok(Some(fence)),
            Err(problem) => Err(DriverError::corrupt(self.driver.name(key), problem)),
        }
    }

    /// Returns `Some`, and logs the refusal, if the resource has accepted a higher fencing token before.
    fn check_stale(
        &self,
        request: &FenceRequest<'_>,
        mark: Option<&Entry>,
    ) -> Result<Option<Stale>, DriverError> {
        match self.accepted_fence(mark, &request.mark_key())? {
            Some(highest) if highest > request.fence => {
                Ok(Some(Stale { presented: request.fence, highest }.logged(request.resource)))
            }
            _ => Ok(None),
        }
    }

    /// Reads the mark, and checks that the lease has issued this fencing token. The lease's counter only
    /// grows, so the check stays valid.
    ///
    /// The marks of a forgotten lease are gone. So a token that is as old as those is stale as soon as the
    /// lease has issued a higher one. An expired entry that a late request may have created proves no more
    /// than a missing one.
    async fn read_mark(
        &self,
        request: &FenceRequest<'_>,
    ) -> Result<Result<Option<Entry>, Stale>, DriverError> {
        let keys = [Key::lease(request.lease), request.mark_key()];
        let [lease_key, mark_key] = &keys;
        let mut entries = self.driver.get(&keys).await;
        let mark = entries.pop().transpose()?.flatten();
        let lease_entry = entries.pop().transpose()?.flatten();

        // An accepted fencing token was also issued, even if the store has lost the lease since.
        let accepted = self.accepted_fence(mark.as_ref(), mark_key)?;
        let Snapshot { lease, liveness, .. } = self.parse_lease(lease_key, lease_entry.as_ref())?;
        let fence = request.fence;
        let never_issued = |highest| {
            StoreErrorKind::NeverIssued { fence, highest, resource: request.resource.clone() }.into()
        };
        let counter = lease.issued_counter();
        let highest = counter.max(accepted);
        if highest < Some(fence) {
            return Err(never_issued(highest));
        }

        let later_fence = counter.filter(|issued| *issued > fence);
        let is_past = later_fence.is_some() || (lease.is_young() && liveness == Liveness::Expired);
        if is_past && accepted <= Some(fence) && self.may_be_forgotten(fence).await? {
            let Some(highest) = later_fence else { return Err(never_issued(None)) };
            return Ok(Err(Stale { presented: fence, highest }.logged(request.resource)));
        }
        if lease.forget_after().is_some() {
            Box::pin(self.announce_marks()).await?;
        }
        Ok(Ok(mark))
    }

    /// Raises the mark to the request's token, unless that is stale. Retries after each conflict.
    async fn admit(&self, request: &FenceRequest<'_>) -> Result<Admit, DriverError> {
        let read_time = ReadTime::now();
        let mut mark = match self.read_mark(request).await? {
            Ok(mark) => mark,
            Err(stale) => return Ok(Admit::Stale(stale)),
        };
        loop {
            if let Some(stale) = self.check_stale(request, mark.as_ref())? {
                return Ok(Admit::Stale(stale));
            }

            // Write the mark even if it is equal: a replica of the store that cannot write must not accept a
            // fencing token.
            let condition = mark.map_or(Condition::Absent, |mark| Condition::Unchanged {
                live: mark.liveness.is_live(),
                version: mark.version,
            });
            let raise = Swap::put(request.mark_key(), condition, request.fence.to_string(), None);
            match self.swap(Swap { confirmed: true, ..raise }).await? {
                Swapped::Done(_) if read_time.is_recent() => return Ok(Admit::Accepted),
                // A higher mark may have been set and forgotten before the write arrived.
                Swapped::Done(_) => {
                    let mark = Box::pin(self.read_mark(request)).await?;
                    return Ok(mark.map_or_else(Admit::Stale, |_| Admit::Accepted));
                }
                // Too few replicas of the store have the mark, and a failover could lower it again, so the
                // token does not count as accepted.
                Swapped::Unconfirmed(_, kind) => return Err(DriverError::unknown(kind)),
                Swapped::Conflict(other) => mark = other,
            }
        }
    }

    /// Checks the token, and then [closes the gate](Self::close_gate), or joins the callers in this process
    /// that share it. Fails with [`GATE_HELD`] if the gate is held and the caller chose not to wait.
    async fn check_and_close_gate(
        self: &Arc<Self>,
        request: &FenceRequest<'_>,
        mode: Mode,
        if_held: IfHeld,
    ) -> Result<GateGuard, Admit> {
        let to_outcome = |error| self.failure_outcome::<Admit>(error, Verb::CheckFence, request.lease);
        // Check before waiting: a fencing token that is stale now stays stale.
        let mark = self.read_mark(request).await.map_err(to_outcome)?.map_err(Admit::Stale)?;
        if let Some(stale) = self.check_stale(request, mark.as_ref()).map_err(to_outcome)? {
            return Err(Admit::Stale(stale));
        }

        let close = self.close_gate(request, mark.as_ref(), mode, if_held);
        if mode == Mode::Shared && if_held == IfHeld::Wait {
            // Callers in this process share one guard, so only the first of them runs `close`.
            self.gates.join(request.mark_key(), request.fence, close).await
        } else {
            close.await
        }
    }

    /// Closes the gate in the store, and admits the token. `mark` is the mark as it was read before. Errors
    /// are as for [`check_and_close_gate`](Self::check_and_close_gate).
    async fn close_gate(
        self: &Arc<Self>,
        request: &FenceRequest<'_>,
        mark: Option<&Entry>,
        mode: Mode,
        if_held: IfHeld,
    ) -> Result<GateGuard, Admit> {
        let to_outcome = |error| self.failure_outcome::<Admit>(error, Verb::CheckFence, request.lease);
        let key = request.mark_key();
        // Raise the mark before waiting, so that sharers with a lower token cannot keep the gate closed.
        if mode == Mode::Shared {
            let accepted = self.accepted_fence(mark, &key).map_err(to_outcome)?;
            if accepted.is_none_or(|accepted| accepted < request.fence) {
                self.require_admission(request).await?;
            }
        }

        let close_result = gate::close(self.clone(), key, request.fence, mode, if_held).await;
        let guard = close_result.map_err(|error| match error {
            CloseError::Stale(stale) => Admit::Stale(stale.logged(request.resource)),
            CloseError::Held => GATE_HELD,
            CloseError::Driver(error) => to_outcome(error),
        })?;

        // Check again: a higher fencing token may have been accepted in the meantime.
        if let Err(outcome) = self.require_admission(request).await {
            // Open the gate before returning, because the caller's process may exit right after the error.
            guard.open().await;
            return Err(outcome);
        }
        Ok(guard)
    }

    /// Like [`admit`](Self::admit), but every answer other than `Accepted` is an error.
    async fn require_admission(&self, request: &FenceRequest<'_>) -> Result<(), Admit> {
        match self.admit(request).await {
            Ok(Admit::Accepted) => Ok(()),
            Ok(outcome) => Err(outcome),
            Err(error) => Err(self.failure_outcome(error, Verb::CheckFence, request.lease)),
        }
    }

    /// Closes the gate without waiting. Returns `None` if it has holders that the caller cannot join.
    async fn try_gate(
        self: &Arc<Self>,
        request: FenceRequest<'_>,
        mode: Mode,
    ) -> Result<Option<GateGuard>, Admit> {
        match self.check_and_close_gate(&request, mode, IfHeld::GiveUp).await {
            // This is `GATE_HELD`.
            Err(Admit::Accepted) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns the highest fencing token that any of these marks has accepted. Damaged marks do not count.
    pub(super) fn highest_mark(&self, marks: &Listed) -> Option<Fence> {
        marks.iter().filter_map(|(key, mark)| self.accepted_fence(mark.as_ref().ok(), key).ok()?).max()
    }
}

impl FenceChecks for ErasedStore {
    fn admit<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Admit> {
        Box::pin(async move {
            let answer = self.shared.admit(&FenceRequest { resource, lease, fence }).await;
            answer.unwrap_or_else(|error| self.shared.failure_outcome(error, Verb::CheckFence, lease))
        })
    }

    fn hold_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        Box::pin(async move {
            self.shared
                .check_and_close_gate(&FenceRequest { resource, lease, fence }, Mode::Exclusive, IfHeld::Wait)
                .await
        })
    }

    fn try_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<Option<GateGuard>, Admit>> {
        Box::pin(self.shared.try_gate(FenceRequest { resource, lease, fence }, Mode::Exclusive))
    }

    fn try_share_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<Option<GateGuard>, Admit>> {
        Box::pin(self.shared.try_gate(FenceRequest { resource, lease, fence }, Mode::Shared))
    }

    fn share_gate<'a>(
        &'a self,
        resource: &'a ResourceName,
        lease: &'a LeaseName,
        fence: Fence,
    ) -> BoxFuture<'a, Result<GateGuard, Admit>> {
        Box::pin(async move {
            self.shared
                .check_and_close_gate(&FenceRequest { resource, lease, fence }, Mode::Shared, IfHeld::Wait)
                .await
        })
    }
}
