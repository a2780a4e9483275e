//! The stored form of a lease: JSON, so that operators can read it with the store's own tools.

use super::{Forget, Holder, Lease, Owner, Semaphore, sharing::SharedTerm};
use crate::{AttemptId, Fence, Predecessor, ReplicaId, TraceContext, format::Format};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

impl Lease {
    /// Serializes the lease as the value of its entry.
    #[must_use]
    pub fn to_text(&self) -> Arc<str> {
        self.format.write(self).into()
    }

    /// Parses the value of an entry. Fields of newer versions are kept for [`to_text`](Self::to_text).
    ///
    /// # Errors
    /// A short description of why the text is invalid.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let (lease, format) = Format::read::<Self>(text)?;
        Self { format, ..lease }.validate()
    }

    /// Like [`from_text`](Self::from_text), for a lease that is not written back. Unknown fields are
    /// discarded.
    pub(crate) fn read_only(text: &str) -> Result<Self, String> {
        Format::read_only::<Self>(text)?.validate()
    }

    /// Rejects a record without a fencing token. A lease is first stored when it is granted, so it must have
    /// one.
    fn validate(self) -> Result<Self, String> {
        if self.fence.is_some() { Ok(self) } else { Err("it has no fence token".to_owned()) }
    }
}

/// The serialized form of a [`Lease`].
///
/// The field `shared`, which lists those who hold the lease together, is nested in the holder, although the
/// public [`Holder`] has no such field. The nesting makes a writer that does not know `shared` drop it with
/// the holder. So no stored lease has it beside a later, exclusive holder, whom a sharer would then join.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Lease", expecting = "struct Lease")]
pub(super) struct StoredLease {
    v: Format,
    fence: Option<Fence>,
    #[serde(default, skip_serializing_if = "is_default")]
    owner: StoredOwner,
    #[serde(default, skip_serializing_if = "is_default")]
    predecessor: Predecessor,
    #[serde(default, skip_serializing_if = "is_default")]
    spent: Vec<AttemptId>,
    #[serde(default, skip_serializing_if = "is_default")]
    note: Option<Fence>,
    #[serde(default, skip_serializing_if = "is_default")]
    forget: Option<Forget>,
    #[serde(default, skip_serializing_if = "is_default")]
    semaphore: Option<Semaphore>,
}

/// The serialized form of an [`Owner`], with the sharers added to the holder.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum StoredOwner {
    #[default]
    Nobody,
    Successor(ReplicaId),
    Holder {
        replica: ReplicaId,
        attempt: AttemptId,
        #[serde(default, skip_serializing_if = "is_default")]
        since: Option<u64>,
        #[serde(default, skip_serializing_if = "is_default")]
        crash_witness: bool,
        #[serde(default, skip_serializing_if = "TraceContext::is_none")]
        trace: TraceContext,
        #[serde(default, skip_serializing_if = "is_default")]
        inherited: Option<Fence>,
        #[serde(default, skip_serializing_if = "is_default")]
        shared: Option<Arc<SharedTerm>>,
    },
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<Lease> for StoredLease {
    fn from(
        Lease { format, fence, owner, predecessor, spent, note, shared, forget, semaphore, floor: _ }: Lease,
    ) -> Self {
        let owner = match owner {
            Owner::Nobody => StoredOwner::Nobody,
            Owner::Successor(successor) => StoredOwner::Successor(successor),
            Owner::Holder(Holder { replica, attempt, since, crash_witness, trace, inherited }) => {
                StoredOwner::Holder { replica, attempt, since, crash_witness, trace, inherited, shared }
            }
        };
        Self { v: format, fence, owner, predecessor, spent, note, forget, semaphore }
    }
}

impl From<StoredLease> for Lease {
    fn from(
        StoredLease { v, fence, owner, predecessor, spent, note, forget, semaphore }: StoredLease,
    ) -> Self {
        let vacant = Self {
            format: v,
            fence,
            owner: Owner::Nobody,
            predecessor,
            spent,
            note,
            shared: None,
            forget,
            semaphore,
            floor: None,
        };
        match owner {
            StoredOwner::Nobody => vacant,
            StoredOwner::Successor(successor) => Self { owner: Owner::Successor(successor), ..vacant },
            StoredOwner::Holder { replica, attempt, since, crash_witness, trace, inherited, shared } => {
                let holder = Holder { replica, attempt, since, crash_witness, trace, inherited };
                Self { owner: Owner::Holder(holder), shared, ..vacant }
            }
        }
    }
}
