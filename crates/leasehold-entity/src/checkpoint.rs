//! A stored value for any elected worker or shard.

use crate::{
    Storage, StorageError, TARGET,
    committer::{Lineage, Owner, Writes},
    database::{CHECKPOINT, Read, Record, State, Table},
    lease_store::{LeaseStore, Rows},
    storage::retry_pauses,
    turn::{encode, parse},
};
use leasehold::{Semaphore, Term, extension};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fmt,
    sync::{Arc, Once},
};
use tokio::time::sleep;

/// One value for each lease, such as the offset of a consumer. Unlike a note, it survives a crash. Only the term that has
/// claimed it last can save it. Created by [`Storage::checkpoint`].
///
/// ```
/// use leasehold::{BoxError, Term};
/// use leasehold_entity::Storage;
///
/// async fn consume(storage: Storage, term: Term) -> Result<(), BoxError> {
///     const VERSION: u32 = 1;
///     let mut checkpoint = storage.checkpoint(&term).await?;
///     let mut offset: u64 = checkpoint.load(VERSION)?.unwrap_or(0);
///     while !term.is_quiescing() {
///         // Handle the record at `offset`. After a crash, that is done again.
///         offset += 1;
///         checkpoint.save(VERSION, &offset).await?;
///     }
///     Ok(())
/// }
/// ```
pub struct Checkpoint {
    owner: Arc<Owner>,
    saved: Option<State>,
    /// `None` under a session lock.
    _lease_store: Option<Arc<LeaseStore>>,
}

impl Storage {
    /// Claims the checkpoint of the term's lease, and reads it. From then on, no former term can save it, and neither can an
    /// earlier [`Checkpoint`] of this term. While the database fails, this waits.
    ///
    /// From this call on, the term's election or group needs the database. If that fails for this replica, the lease is handed to
    /// one for which it works, and the worker has 5 s to end.
    ///
    /// # Errors
    /// [`StorageError::Lost`] if the term is over. [`StorageError::Stale`] if a term with a higher fence token has claimed the
    /// checkpoint; this term is then [ended](Term::outranked). [`StorageError::Config`] if the checkpoint belongs to a lease of
    /// this name in another store, or if the term is a place of a semaphore, which unrelated work gets in turn.
    pub async fn checkpoint(&self, term: &Term) -> Result<Checkpoint, StorageError> {
        extension::needs(term, self.0.health.unfit.subscribe());
        let lease_store = extension::store_of(term).map(|store| self.lease_store(&store));
        let allowed = async {
            self.refuse_place(term).await?;
            let mut pauses = None;
            while let Some(lease_store) = &lease_store {
                match lease_store.bind(Rows::Checkpoint(term.name())).await {
                    Err(StorageError::Database(error)) => {
                        if pauses.is_none() {
                            tracing::warn!(target: TARGET, lease = %term.name(), error, "a checkpoint waits for its database or store");
                        }
                        sleep(pauses.get_or_insert_with(retry_pauses).next_delay()).await;
                    }
                    bound => return bound,
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            () = term.ended() => {}
            allowed = Box::pin(allowed) => allowed?,
        }
        term.check()?;
        let owner = Owner::new(self, CHECKPOINT.into(), term.clone(), None);
        owner.claim().await?;
        let saved = match owner
            .read(&Lineage::new(term.name().as_str().into()), vec![Table::State])
            .await?
            .pop()
            .flatten()
        {
            Some(Record::State(state)) => Some(state),
            _ => None,
        };
        Ok(Checkpoint { owner, saved, _lease_store: lease_store })
    }

    /// Release 0.1.4 gave each place a checkpoint. The semaphores that have used this keep it.
    async fn refuse_place(&self, term: &Term) -> Result<(), StorageError> {
        static WARNING: Once = Once::new();
        let Some(semaphore) = extension::semaphore_of(term) else { return Ok(()) };
        let owner_row = |place| Read {
            kind: CHECKPOINT.into(),
            key: format!("{semaphore}/place/{place}").into(),
            of: Table::Owner,
        };
        let why = format!(
            "a place of the semaphore {semaphore} goes to any caller, which would load another's checkpoint: hold a lease with \
             the name of the work, and use its term"
        );
        let rows = (0..Semaphore::MAX_LIMIT).map(owner_row).collect();
        if self.read(&Lineage::new(semaphore.into()), rows).await.iter().all(Option::is_none) {
            return Err(StorageError::Config(why));
        }
        WARNING.call_once(|| tracing::warn!(target: TARGET, "{why}"));
        Ok(())
    }
}

impl Checkpoint {
    /// The version of the saved value, if there is one. With it, you can load an older value as its own type.
    #[must_use]
    pub fn version(&self) -> Option<u32> {
        self.saved.as_ref().map(|saved| saved.version.try_into().unwrap_or(u32::MAX))
    }

    /// The value that was saved last, by any term; `None` if there has been none. This does not ask the database.
    ///
    /// # Errors
    /// [`StorageError::Unreadable`] if it was saved with another `version`, or does not fit `T`.
    pub fn load<T: DeserializeOwned>(&self, version: u32) -> Result<Option<T>, StorageError> {
        let read = |saved: &State| match saved.version {
            found if found == i64::from(version) => parse(&saved.json),
            found => Err(format!("it has version {found}, not {version}")),
        };
        self.saved.as_ref().map(read).transpose().map_err(|why| {
            StorageError::Unreadable(format!(
                "the checkpoint of {} cannot be read: {why}",
                self.owner.term.name()
            ))
        })
    }

    /// Saves a value, with the version of its type, and waits for the commit. While the database fails, this waits. If you drop
    /// the future, the value may be saved, but never after a later one.
    ///
    /// # Errors
    /// [`StorageError::Invalid`] for a value that has more than 256 KiB as JSON, or cannot be read again. After any other error,
    /// the value may have been saved, and the checkpoint is of no further use.
    pub async fn save<T: Serialize + DeserializeOwned>(
        &mut self,
        version: u32,
        value: &T,
    ) -> Result<(), StorageError> {
        let json = encode("checkpoint", value, None).map_err(StorageError::Invalid)?;
        let state = json.map(|json| State { version: version.into(), json });
        let lineage = Lineage::new(self.owner.term.name().as_str().into());
        self.owner.commit(&lineage, Writes { state: Some(state.clone()), ..Writes::default() }).await?;
        self.saved = state;
        Ok(())
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Checkpoint({}, fence {})", self.owner.term.name(), self.owner.term.fence())
    }
}
