//! Reads and changes checkpoints from outside of their workers.
//!
//! A worker's saves are fenced by the checkpoint's *owner row*, which has the fencing token of its *term*
//! (its tenure of the lease). A change from outside raises that token, so a running worker cannot overwrite
//! it.

use super::{
    checkpoint::{SEPARATOR, key_of, parse_saved},
    json::to_json,
};
use crate::{
    Storage, StorageError,
    commit::new_sequence,
    database::{CHECKPOINT, Database, Fault, FaultKind, Part, Read, Record, State, Table, checkpoints},
};
use leasehold_runtime::LeaseName;
use serde::{Serialize, de::DeserializeOwned};
use std::sync::Arc;

/// How many times a write is attempted if new terms keep claiming the owner row first. The limit keeps a row
/// that stays unwritable from blocking the caller for ever.
const MAX_ATTEMPTS: usize = 10;

/// Reads, resets or deletes a [`Checkpoint`](crate::Checkpoint) without holding its lease. Created by
/// [`Storage::stored_checkpoint`]. Its methods return database errors immediately instead of retrying.
///
/// # Example
/// ```
/// # use leasehold::entity::prelude::*;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), BoxError> {
/// const VERSION: u32 = 1;
/// let storage = Storage::connect("memory:").await?;
/// let offset = storage.stored_checkpoint("feed");
///
/// offset.reset(VERSION, &100_u64).await?;
/// assert_eq!(offset.load::<u64>(VERSION).await?, Some(100));
/// offset.delete().await?;
/// assert_eq!(offset.load::<u64>(VERSION).await?, None);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct StoredCheckpoint {
    storage: Storage,
    lease: String,
    name: Option<String>,
}

impl Storage {
    /// Returns a handle to the checkpoint of a lease, which need not exist. This does not ask the database.
    #[must_use]
    pub fn stored_checkpoint(&self, lease: impl AsRef<str>) -> StoredCheckpoint {
        StoredCheckpoint { storage: self.clone(), lease: lease.as_ref().into(), name: None }
    }

    /// Lists the checkpoints of all leases whose names start with `prefix`, ordered by lease name. A
    /// checkpoint is listed from its first claim until it is deleted.
    ///
    /// # Errors
    /// [`StorageError::Database`] if the database fails.
    pub async fn checkpoints(&self, prefix: &str) -> Result<Vec<StoredCheckpoint>, StorageError> {
        let keys = checkpoints::list(&**self.database(), prefix).await?;
        let to_handle = |key: String| match key.split_once(SEPARATOR) {
            Some((lease, name)) => self.stored_checkpoint(lease).named(name),
            None => self.stored_checkpoint(key),
        };
        Ok(keys.into_iter().map(to_handle).collect())
    }

    /// Removes the bookkeeping rows of a checkpoint whose value was deleted under `fence`, unless another
    /// term has claimed it since.
    pub(crate) async fn forget_checkpoint(&self, key: &str, fence: i64) -> Result<(), StorageError> {
        let lease = key.split(SEPARATOR).next().unwrap_or(key);
        Ok(checkpoints::forget(&**self.database(), lease, key, fence).await?)
    }
}

impl StoredCheckpoint {
    /// Selects the checkpoint of the same lease that has this [name](Storage::named_checkpoint).
    #[must_use]
    pub fn named(self, name: impl AsRef<str>) -> Self {
        Self { name: Some(name.as_ref().into()), ..self }
    }

    /// The name of the checkpoint's lease.
    #[must_use]
    pub fn lease(&self) -> &str {
        &self.lease
    }

    /// The name of the checkpoint, if it is a named one.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Reads the value that was saved last, or `None` if there is none. A running worker is not disturbed.
    ///
    /// # Errors
    /// [`StorageError::Unreadable`] if it was saved with another `version`, or does not fit `T`.
    /// [`StorageError::Config`] for an invalid lease or name, and [`StorageError::Database`] if the database
    /// fails.
    pub async fn load<T: DeserializeOwned>(&self, version: u32) -> Result<Option<T>, StorageError> {
        let read = Read::whole(CHECKPOINT.into(), self.key()?, Table::State);
        match self.storage.database().read(vec![read]).await?.pop().flatten() {
            Some(Record::State(saved)) => parse_saved(&self.lease, &saved, version).map(Some),
            _ => Ok(None),
        }
    }

    /// Replaces the value, and tags it with the format `version` that readers must ask for. This fences off a
    /// running worker: its saves fail, its term ends as outranked, and the next term loads this value.
    /// Messages that the worker has already sent still arrive.
    ///
    /// # Errors
    /// * [`StorageError::Invalid`] if the value is too large, or cannot be read back from its JSON.
    /// * [`StorageError::Config`] for an invalid lease or name, or a read-only storage.
    /// * [`StorageError::Database`] if the database fails. The reset may or may not have taken effect.
    pub async fn reset<T: Serialize + DeserializeOwned>(
        &self,
        version: u32,
        value: &T,
    ) -> Result<(), StorageError> {
        let json = to_json("checkpoint", value).map_err(StorageError::Invalid)?;
        self.replace(Some(State { version: version.into(), json })).await.map(drop)
    }

    /// Removes the checkpoint, if it exists. Like [`reset`](Self::reset), this fences off a running worker.
    ///
    /// # Errors
    /// Like [`reset`](Self::reset).
    pub async fn delete(&self) -> Result<(), StorageError> {
        let fence = self.replace(None).await?;
        self.storage.forget_checkpoint(&self.key()?, fence).await
    }

    /// Validates the lease and the name, and returns the key of the checkpoint's row.
    fn key(&self) -> Result<Arc<str>, StorageError> {
        let lease = LeaseName::new(&*self.lease).map_err(|error| StorageError::Config(error.to_string()))?;
        key_of(lease.as_str(), self.name())
    }

    /// Stores `state`, or deletes the value for `None`. Returns the fencing token of the write.
    async fn replace(&self, state: Option<State>) -> Result<i64, StorageError> {
        self.storage.require_writable()?;
        let key = self.key()?;
        let writes = || Part { states: vec![(key.clone(), state.clone())], ..Part::default() };
        Ok(write_as_next_term(&**self.storage.database(), CHECKPOINT, &key, writes).await?)
    }
}

/// Claims the owner row named `row` as the next term would, and applies the result of `writes` in the same
/// commit. Returns the fencing token that it has used.
///
/// This fences off the current holder: it can no longer commit or reply, and its term ends as outranked. The
/// next term cannot reuse its cache.
pub(crate) async fn write_as_next_term(
    database: &dyn Database,
    kind: &str,
    row: &str,
    writes: impl Fn() -> Part,
) -> Result<i64, Fault> {
    for _ in 0..MAX_ATTEMPTS {
        let result = database.read(vec![Read::whole(kind.into(), row.into(), Table::Owner)]).await;
        // Nothing has been written yet, so a failure must not be reported as an unknown outcome.
        let records = result.map_err(|fault| Fault { kind: FaultKind::Unavailable, ..fault })?;
        let fence = match records.first() {
            Some(Some(Record::Owner { fence, .. })) => fence.saturating_add(1),
            // The row has no owner, so the lowest token claims it.
            _ => 1,
        };
        let part = Part { kind: kind.into(), lease: row.into(), fence, sequence: new_sequence(), ..writes() };
        let rejected_parts = database.commit([part].into()).await?;
        if rejected_parts.is_empty() {
            return Ok(fence);
        }
    }
    Err(Fault {
        kind: FaultKind::Unavailable,
        why: format!("the owner row of {row} keeps changing, or is gone"),
    })
}
