//! Checkpoints: a value that a worker saves in the database during its *term*, the time for which it holds a
//! lease, and that the next term loads.
//!
//! A term *claims* a checkpoint by writing its fencing token to the checkpoint's *owner row*. Each save
//! checks that row, so a former term cannot overwrite the value. Saves are committed in the same batches as
//! the changes of entities.

use super::{
    json::round_trip,
    mismatch::{Comparison, Mismatches},
    outbox::{Outbox, message_body},
    reading::dropped_of_checkpoint,
    refused::{ParsedRow, read_row},
    writing::{NewRow, PreviousRow, new_row},
};
use crate::{
    Entity, MAX_JSON_BYTES, Storage, StorageError, TARGET, check_name,
    commit::{Lineage, Owner, RowChange, WorkClass, Writes},
    database::{CHECKPOINT, Read, Record, State, Table, retry_pauses},
    shard::lease_store::{LeaseStore, Scope},
};
use leasehold_runtime::{
    Semaphore, Term,
    extension::{self, StopRequest, json},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fmt,
    sync::{Arc, Once, Weak},
    time::Duration,
};
use tokio::time::sleep;

/// The character between the lease and the name in the key of a named checkpoint. Lease names cannot contain
/// it.
pub(crate) const SEPARATOR: char = '\t';
/// How often a checkpoint checks its owner row. [`Storage::checkpoint`] promises that a reset ends the term
/// within this time.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);
/// How long a claim may wait regardless of the worker's stop deadline, so that a worker can still claim a
/// checkpoint late in its shutdown.
const MIN_CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// How often to check whether a full receiver accepts messages again, or an ended term has lost its lease.
/// Both checks only read memory, so they can be frequent.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A durable value attached to a lease, such as how far a job has got. Unlike the note left on a release, it
/// survives a crash. Only the term that has claimed it last can save it. Created by [`Storage::checkpoint`].
///
/// A save is a commit of its own, so the work since the last one is done again after a crash. To read a feed into
/// your own tables, use a [`Consumer`](leasehold_runtime::feed::Consumer) instead, which commits each batch together with
/// its offset.
///
/// ```
/// use leasehold::{BoxError, Term};
/// use leasehold::entity::Storage;
///
/// # async fn upload_page(after: Option<&str>) -> Result<Option<String>, BoxError> { Ok(None) }
/// async fn export(storage: Storage, term: Term) -> Result<(), BoxError> {
///     const VERSION: u32 = 1;
///     let mut checkpoint = storage.checkpoint(&term).await?;
///     let mut last_key: Option<String> = checkpoint.load(VERSION)?;
///     // After a crash before the save, this page is uploaded again.
///     while let Some(key) = upload_page(last_key.as_deref()).await? {
///         checkpoint.save(VERSION, &key).await?;
///         last_key = Some(key);
///     }
///     Ok(())
/// }
/// ```
pub struct Checkpoint {
    storage: Storage,
    /// This handle's claim of the owner row, through which it reads and commits.
    owner: Arc<Owner>,
    /// The value that was committed last, by this term or an earlier one.
    saved: Option<State>,
    /// Whether the next save need not search `saved` for unknown fields, because this handle wrote it and
    /// carried none over.
    can_skip_comparison: bool,
    /// Whether a save waits while a receiver is full. A bulk send paces itself instead.
    pub(super) waits_for_full_receivers: bool,
    /// Logs stored fields that a save would drop, or refuses the save in strict mode.
    mismatches: Mismatches,
    /// The messages to commit with the next save.
    outbox: Outbox,
    /// Chains all saves from the first message on, so that the rejection of one also rejects the later ones.
    /// Otherwise the value could advance past messages that were never sent.
    lineage: Option<Arc<Lineage>>,
    /// Keeps another store of leases from taking the checkpoint over while this handle lives. `None` under a
    /// session lock.
    _lease_store: Option<Arc<LeaseStore>>,
}

impl Storage {
    /// Claims the checkpoint of the term's lease, and reads it. From then on, no former term can save it, and
    /// neither can an earlier [`Checkpoint`] of this term. Waits while the database is unavailable. If the
    /// worker is asked to stop, this gives up halfway to the stop deadline, but always waits at least 2 s.
    ///
    /// If somebody [resets](crate::StoredCheckpoint::reset) the checkpoint, the term ends within 2 s.
    ///
    /// This call also makes the term's election or group depend on the database. If this replica can no
    /// longer use the database, the lease is handed over to a replica that can, and the worker gets 5 s to
    /// stop.
    ///
    /// # Errors
    /// * [`StorageError::Lost`] if the term is over.
    /// * [`StorageError::Stale`] if a term with a higher fencing token has claimed the checkpoint. This also
    ///   [ends](Term::outranked) `term`.
    /// * [`StorageError::Config`] if the storage is [read-only](Self::connect_read_only).
    /// * [`StorageError::Config`] if the checkpoint belongs to a lease of the same name in another store.
    /// * [`StorageError::Config`] if the term is [shared](Term::is_shared), or is a semaphore permit, which
    ///   passes between unrelated callers. A semaphore that already has a checkpoint only causes a warning.
    /// * [`StorageError::Database`] if the worker was asked to stop and the claim did not finish in time.
    pub async fn checkpoint(&self, term: &Term) -> Result<Checkpoint, StorageError> {
        self.claim_checkpoint(term, term.name().as_str().into()).await
    }

    /// Like [`checkpoint`](Self::checkpoint), for one of several checkpoints of the same lease. Each is
    /// claimed and saved on its own. A name has 1 to 200 bytes, and no NUL.
    ///
    /// # Errors
    /// Like [`checkpoint`](Self::checkpoint); [`StorageError::Config`] for an invalid name.
    pub async fn named_checkpoint(
        &self,
        term: &Term,
        name: impl AsRef<str>,
    ) -> Result<Checkpoint, StorageError> {
        self.claim_checkpoint(term, key_of(term.name().as_str(), Some(name.as_ref()))?).await
    }

    /// Claims and reads the checkpoint with this [key](key_of), and spawns a task that watches for a reset.
    async fn claim_checkpoint(&self, term: &Term, key: Arc<str>) -> Result<Checkpoint, StorageError> {
        self.require_writable()?;
        if term.is_shared() {
            return Err(StorageError::Config(format!(
                "a checkpoint has one holder, but lease {} is held shared: use the term of an exclusive \
                 lease",
                term.name()
            )));
        }
        // From now on, the election prefers other replicas while this one cannot use the database.
        extension::needs(term, self.backend.health.unfit.subscribe());
        let lease_store = extension::store_of(term).map(|store| self.lease_store(&store));
        let claim = async {
            self.refuse_semaphore(term).await?;
            if let Some(lease_store) = &lease_store {
                bind_to_store(lease_store, term).await?;
            }
            term.check()?;
            let owner = Owner::new(&self.backend, CHECKPOINT.into(), term.clone(), key, None);
            owner.claim().await?;
            let saved = read_saved(&owner).await?;
            Ok((owner, saved))
        };
        let stop = StopRequest::of(term);
        let out_of_time = async {
            sleep(MIN_CLAIM_TIMEOUT).await;
            stop.halfway().await;
        };
        let (owner, saved) = tokio::select! {
            biased;
            result = while_held(term, Box::pin(claim)) => result?,
            () = out_of_time => {
                let why = format!(
                    "the checkpoint of {} was not claimed: its database or store has not answered, and the \
                     term must stop",
                    term.name()
                );
                return Err(StorageError::Database(why));
            }
        };
        term.spawn(keep_confirming(Arc::downgrade(&owner)));
        Ok(Checkpoint {
            storage: self.clone(),
            owner,
            saved,
            can_skip_comparison: false,
            waits_for_full_receivers: true,
            mismatches: Mismatches::new(CHECKPOINT),
            outbox: Outbox::default(),
            lineage: None,
            _lease_store: lease_store,
        })
    }

    /// Refuses the term of a semaphore. Release 0.1.4 allowed a checkpoint for each *place* (permit), so a
    /// semaphore that already has one is accepted, with one warning per process.
    async fn refuse_semaphore(&self, term: &Term) -> Result<(), StorageError> {
        static WARNING: Once = Once::new();
        let Some(semaphore) = extension::semaphore_of(term) else { return Ok(()) };
        let owner_row =
            |place| Read::whole(CHECKPOINT.into(), format!("{semaphore}/place/{place}").into(), Table::Owner);
        let why = format!(
            "a place of the semaphore {semaphore} goes to any caller, which would load another's checkpoint: \
             hold a lease with the name of the work, and use its term"
        );
        let rows = (0..Semaphore::MAX_LIMIT).map(owner_row).collect();
        let results = self.backend.read(&Lineage::new(semaphore.into(), WorkClass::Call), rows).await;
        if results.iter().all(Option::is_none) {
            return Err(StorageError::Config(why));
        }
        WARNING.call_once(|| tracing::warn!(target: TARGET, "{why}"));
        Ok(())
    }
}

/// Reads the stored value of a claimed checkpoint, without a limit on its size.
async fn read_saved(owner: &Arc<Owner>) -> Result<Option<State>, StorageError> {
    let mut rows = owner.read(&owner.lineage(), vec![(Table::State, usize::MAX)]).await?;
    match rows.pop().flatten() {
        Some(Record::State(state)) => Ok(Some(state)),
        _ => Ok(None),
    }
}

/// Binds the checkpoints of a lease to its store. While the database or the store fails, this waits.
async fn bind_to_store(lease_store: &LeaseStore, term: &Term) -> Result<(), StorageError> {
    let mut backoff = None;
    loop {
        let error = match lease_store.bind(Scope::Checkpoint(term.name())).await {
            Err(StorageError::Database(error)) => error,
            bound => return bound,
        };
        let is_first_failure = backoff.is_none();
        if is_first_failure {
            tracing::warn!(
                target: TARGET,
                lease = %term.name(),
                error,
                "a checkpoint waits for its database or store"
            );
        }
        let pause = backoff.get_or_insert_with(retry_pauses).next_delay();
        sleep(pause).await;
    }
}

/// Awaits `work` until the term ends. The work is polled first, so that its own error is returned if that has
/// ended the term.
pub(super) async fn while_held<T>(
    term: &Term,
    work: impl Future<Output = Result<T, StorageError>>,
) -> Result<T, StorageError> {
    let lost = async {
        term.ended().await;
        // The lease is given up a moment after the term's tasks end, so poll until `check` has the error.
        loop {
            term.check()?;
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        result = work => result,
        error = lost => error,
    }
}

/// Returns the key of a checkpoint's row: the lease, followed by the name if there is one.
pub(crate) fn key_of(lease: &str, name: Option<&str>) -> Result<Arc<str>, StorageError> {
    let Some(name) = name else { return Ok(lease.into()) };
    check_name("name of a checkpoint", name).map_err(StorageError::Config)?;
    Ok(format!("{lease}{SEPARATOR}{name}").into())
}

/// Parses a stored value, which must have exactly `version`. `lease` is only used in the error.
pub(crate) fn parse_saved<T: DeserializeOwned>(
    lease: &str,
    saved: &State,
    version: u32,
) -> Result<T, StorageError> {
    let read = match saved.version {
        found if found == i64::from(version) => read_row(&saved.json, json::parse::<T>)
            .map(|row| row.value)
            .map_err(|error| json::mismatch::<T>(&saved.json, &error)),
        found => Err(format!("it has version {found}, not {version}")),
    };
    read.map_err(|why| StorageError::Unreadable(format!("the checkpoint of {lease} cannot be read: {why}")))
}

/// Checks the owner row regularly, so that a worker which has nothing to save notices a reset too.
async fn keep_confirming(owner: Weak<Owner>) {
    loop {
        sleep(CONFIRM_EVERY).await;
        let Some(owner) = owner.upgrade() else { return };
        // After the first claim, another one writes nothing, and only checks the owner row.
        if owner.claim().await.is_err() {
            return;
        }
    }
}

impl Checkpoint {
    /// Sets whether [`save`](Self::save) fails instead of dropping a stored field. Default: it does. With
    /// `false`, it logs a warning and erases the field.
    ///
    /// This applies when an earlier term saved a value of the same version, with a field that your type
    /// lacks. To remove a field on purpose, save with another version. A [blank
    /// field](crate::Check#blank-fields) is kept in either case.
    #[must_use]
    pub const fn strict(mut self, is_strict: bool) -> Self {
        self.mismatches.is_strict = is_strict;
        self
    }

    /// The version of the saved value, if there is one. With it, you can load an older value as its own type.
    #[must_use]
    pub fn version(&self) -> Option<u32> {
        self.saved.as_ref().map(|saved| saved.version.try_into().unwrap_or(u32::MAX))
    }

    /// Returns the value that was saved last, by any term, or `None` if there has been none. This does not
    /// ask the database.
    ///
    /// # Errors
    /// [`StorageError::Unreadable`] if it was saved with another `version`, or does not fit `T`.
    pub fn load<T: DeserializeOwned>(&self, version: u32) -> Result<Option<T>, StorageError> {
        self.saved
            .as_ref()
            .map(|saved| parse_saved(self.owner.term.name().as_str(), saved, version))
            .transpose()
    }

    /// Sends a message to an entity with the next [`save`](Self::save), in the same commit. So a worker that
    /// saves its offset delivers each record exactly once. The guarantees and limits are those of
    /// [`Turn::send`](crate::Turn::send). Each message begins a trace of its own.
    pub fn send<To: Entity>(&mut self, key: impl AsRef<str>, message: To::Protocol) {
        if self.lineage.is_none() {
            self.lineage = Some(self.owner.lineage());
        }
        self.outbox.push::<To>(key.as_ref(), None, message_body::<To>(&{ message }, &self.mismatches));
    }

    /// Fails if one of the messages since the last save is invalid.
    pub(super) fn check_messages(&self) -> Result<(), String> {
        self.outbox.check().map(drop)
    }

    /// The key of the checkpoint's row, which its messages have as their sender.
    pub(super) fn key(&self) -> &str {
        &self.owner.row
    }

    /// Whether one more message fits into the next save, however large it is.
    pub(super) fn has_room_for_any_message(&self) -> bool {
        self.outbox.room_for(MAX_JSON_BYTES) > 0
    }

    /// Saves a value, with the version of its type, and waits for the commit.
    ///
    /// The call keeps waiting while the database is unavailable, or while a receiver of the pending
    /// [messages](Self::send) is full. Once the worker is asked to stop, messages are sent even to full
    /// receivers.
    ///
    /// If you drop the future, the value may still be saved, but it never overwrites a later value. A later
    /// save succeeds only if the messages of the cancelled save are sent too.
    ///
    /// # Errors
    /// * [`StorageError::Invalid`] if the value exceeds 256 KiB as JSON, or cannot be deserialized again.
    /// * [`StorageError::Invalid`] if the messages exceed their limits. All later saves then fail too.
    /// * [`StorageError::Config`] if a message is addressed to a kind that is unknown to the database.
    /// * [`StorageError::Unreadable`] if a stored field [would be dropped](Self::strict). Nothing is saved.
    ///
    /// After any other error, the value may or may not have been saved, and this handle is no longer usable.
    pub async fn save<T: Serialize + DeserializeOwned>(
        &mut self,
        version: u32,
        value: &T,
    ) -> Result<(), StorageError> {
        let NewRow { json, has_blanks, .. } = self.encode(version, value)?;
        self.commit(Some(State { version: version.into(), json })).await?;
        self.can_skip_comparison = !has_blanks;
        Ok(())
    }

    /// Serializes `value`, and carries over the [blank fields](crate::Check#blank-fields) of the saved value.
    fn encode<T: Serialize + DeserializeOwned>(
        &self,
        version: u32,
        value: &T,
    ) -> Result<NewRow, StorageError> {
        let previous = self.compare_saved::<T>(version)?;
        let (json, read_back) = round_trip("checkpoint", value).map_err(StorageError::Invalid)?;
        let compare = |json: &[u8], value: &T, _: &[u8]| dropped_of_checkpoint(json, value);
        new_row("checkpoint", json, &read_back, &previous, &self.mismatches, compare)
            .map_err(StorageError::Invalid)
    }

    /// Finds and logs the fields of the saved value that `T` would drop. In strict mode, they are an error.
    /// `load` cannot do this, because its type need not implement `Serialize`.
    fn compare_saved<T: Serialize + DeserializeOwned>(
        &self,
        version: u32,
    ) -> Result<PreviousRow, StorageError> {
        let Some(saved) = &self.saved else { return Ok(PreviousRow::default()) };
        if self.can_skip_comparison || saved.version != i64::from(version) {
            return Ok(PreviousRow::default());
        }
        // A value that is not a `T` is replaced on purpose.
        let Ok(ParsedRow { value, json, refused }) = read_row(&saved.json, json::parse::<T>) else {
            return Ok(PreviousRow::default());
        };
        self.mismatches.log_lost("checkpoint", &refused);
        let Comparison { mut findings, blanks, .. } = dropped_of_checkpoint(&json, &value);
        for finding in &mut findings {
            finding.description += &format!(" of {}", self.owner.term.name());
        }
        self.mismatches.admit(&findings).map_err(StorageError::Unreadable)?;
        let written = serde_json::to_vec(&value).unwrap_or_default().into();
        Ok(PreviousRow { stored: json, written, blanks })
    }

    /// Removes the checkpoint, as when its partition is gone for good. Pending messages are sent in the same
    /// commit.
    ///
    /// # Errors
    /// Like [`save`](Self::save).
    pub async fn delete(mut self) -> Result<(), StorageError> {
        self.commit(None).await?;
        self.storage.forget_checkpoint(&self.owner.row, self.owner.stored_fence()).await
    }

    /// Commits `state` together with the pending messages. `None` deletes the value.
    async fn commit(&mut self, state: Option<State>) -> Result<(), StorageError> {
        let Owner { backend, term, .. } = &*self.owner;
        let outgoing = self.outbox.check().map_err(StorageError::Invalid)?;
        let stop = StopRequest::of(term);
        let admission = async {
            if !outgoing.is_empty() {
                backend.check_destinations(outgoing).await?;
            }
            let bytes = state.as_ref().map_or(0, |state| state.json.len());
            loop {
                let reservation = self.owner.reserve(WorkClass::Call, bytes).await;
                let is_full = self.waits_for_full_receivers && backend.destinations.is_full(outgoing);
                // A stopping worker ignores full receivers: it has little left to send, and they may stay
                // full beyond its deadline.
                let must_wait = is_full && !stop.is_made() && self.owner.check().is_ok();
                if !must_wait {
                    return Ok(reservation);
                }
                drop(reservation);
                sleep(POLL_INTERVAL).await;
            }
        };
        let reservation = while_held(term, Box::pin(admission)).await?;
        // Nothing is awaited until the commit is queued, so a dropped future loses no message.
        let outbox = std::mem::take(&mut self.outbox);
        let mail = outbox.finish().map_err(StorageError::Invalid)?.map(Arc::from);
        let lineage = self.lineage.clone().unwrap_or_else(|| self.owner.lineage());
        let change = state.clone().map_or(RowChange::Delete, RowChange::Set);
        let writes = Writes { state: change, mail, ..Writes::default() };
        self.owner.commit_reserved(reservation, &lineage, writes).await?;
        self.saved = state;
        Ok(())
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Checkpoint({}, fence {})", self.owner.term.name(), self.owner.term.fence())
    }
}
