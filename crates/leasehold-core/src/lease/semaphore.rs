//! The part of a lease that says that its name is in use by a semaphore. `driver_store/semaphores.rs` has the
//! protocol.

use super::{Lease, change::Next};
use crate::{
    Fence, Held, ReplicaId,
    driver::{Attachment, Liveness},
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The record that places of this name may be held. The field names are part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Semaphore {
    /// The highest limit that a caller has passed.
    limit: u16,
    /// The lease's counter while the semaphore is open. A term that version 0.2.0 begins keeps this record, but
    /// raises the counter, and so closes the semaphore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    open_at: Option<Fence>,
    /// The lease's counter, if the semaphore has created the entry. A term or a raise changes that counter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created_at: Option<Fence>,
    /// The time until the places that were found held expire.
    #[serde(skip)]
    held_for: Duration,
}

impl Semaphore {
    /// Returns the answer to a request for the lease, whose counter is `fence`.
    pub(super) fn held(&self, fence: Fence) -> Held {
        Held { by: ReplicaId::semaphore(), fence, remaining: self.held_for, reserved: false }
    }
}

impl Lease {
    /// Returns how many places of this name may be held.
    pub(crate) fn places(&self) -> u16 {
        self.semaphore.map_or(0, |semaphore| semaphore.limit)
    }

    /// Returns whether the holder of a place may begin without a write of this lease.
    pub(crate) fn is_open_semaphore(&self) -> bool {
        self.semaphore.is_some_and(|semaphore| semaphore.open_at == self.fence)
    }

    /// Returns whether only a semaphore has used this name. Readers are told that there is no such lease.
    pub(crate) fn is_only_semaphore(&self) -> bool {
        self.semaphore.is_some_and(|semaphore| semaphore.created_at == self.fence)
    }

    /// Returns the counter, unless only a semaphore has used this name. That counter was never issued to anybody.
    pub(crate) fn issued_counter(&self) -> Option<Fence> {
        self.fence.filter(|_| !self.is_only_semaphore())
    }

    /// Returns the state in which `limit` places are open. The lease must not be live. An entry that `is_new` gets
    /// `floor` as its counter, because each stored lease has one.
    pub(crate) fn open_semaphore(
        &self,
        liveness: Liveness,
        limit: u16,
        is_new: bool,
        floor: Option<Fence>,
    ) -> Next {
        let mut next = self.settled(liveness);
        next.fence = next.fence.or_else(|| floor.max(self.floor)).or(Some(Fence::FIRST));
        next.floor = None;
        let limit = limit.max(self.places());
        let created_at =
            if is_new { next.fence } else { self.semaphore.and_then(|semaphore| semaphore.created_at) };
        next.semaphore = Some(Semaphore { limit, open_at: next.fence, created_at, held_for: Duration::ZERO });
        self.vacant(next)
    }

    /// Returns the state in which the holder of a new place must write this lease. The lease must not be live.
    pub(crate) fn close_semaphore(&self, liveness: Liveness) -> Next {
        let mut next = self.settled(liveness);
        next.semaphore = self.semaphore.map(|semaphore| Semaphore { open_at: None, ..semaphore });
        self.vacant(next)
    }

    /// Returns the state in which a claim that is no longer live has ended for good.
    pub(crate) fn end_dead_claim(&self, liveness: Liveness) -> Next {
        self.vacant(self.settled(liveness))
    }

    fn vacant(&self, next: Self) -> Next {
        self.next(next, None, Attachment::Keep)
    }

    /// Records the result of a read of all places: the time until the last one expires, or `None` if none is held.
    /// Only then can a term begin.
    pub(crate) fn on_places_read(&mut self, held_for: Option<Duration>) {
        self.semaphore =
            self.semaphore.zip(held_for).map(|(semaphore, held_for)| Semaphore { held_for, ..semaphore });
    }
}
