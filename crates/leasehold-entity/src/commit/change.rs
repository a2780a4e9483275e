//! A *change* is what one turn (a run of an entity's handler) or one save of a checkpoint submits to the
//! batcher. It *completes* when its callback runs, after a commit or because it can never be committed.
//!
//! Each change belongs to an [`Owner`], the holder of its shard or checkpoint. A batch merges the changes of
//! one owner into a *part*. A part is *in doubt* while it is unknown whether the database has written it.
//! An owner *ends* when it can commit no more, for example because it has lost its lease.

use super::{Owner, WorkClass, budget::Reservation, queue::Item};
use crate::{
    StorageError,
    database::{Alarm, FaultKind, Receipt, State, history::NewEntry, messages::Mail},
    error::{truncate_error, turn_error},
};
use leasehold_service::Reason;
use std::sync::{
    Arc, Mutex, OnceLock,
    atomic::{AtomicU32, Ordering::SeqCst},
};
use tokio::time::Instant;
use tracing::Span;

/// A change counts as at least this many bytes, so that a limit of bytes also bounds the number of small
/// changes. This is also the unit of size in a batch, where a larger change counts as several.
pub(super) const CHANGE_BYTES: usize = 4 << 10;

/// The changes of one key that build on each other. They complete in order, and if one is rejected, so are
/// all later ones.
pub(crate) struct Lineage {
    pub(crate) key: Arc<str>,
    /// The class under which all requests of the lineage are queued. A single class keeps them in order.
    pub(crate) class: WorkClass,
    /// Set once a change of the lineage is rejected.
    pub(crate) rejection: OnceLock<Rejection>,
    /// Why the latest read of the key's rows has failed.
    pub(crate) read_error: Mutex<Option<String>>,
    /// How many calls of `Turn::committed` are waiting for these changes.
    pub(crate) awaited_by: AtomicU32,
}

/// Why a change was rejected, and with it the rest of its lineage.
#[derive(Clone)]
pub(crate) struct Rejection {
    pub(crate) why: String,
    pub(crate) fault: FaultKind,
    /// Whether calls that are rejected along with this change should be retried instead of failed. Set if the
    /// refused turn was not itself a call, since they may well succeed without it.
    pub(crate) spares_calls: bool,
}

impl Rejection {
    /// Whether the database has refused what was written. Another transaction's lock or a full disk is not
    /// the handler's failure.
    pub(crate) fn is_caused_by_content(&self) -> bool {
        self.fault == FaultKind::Rejected
    }

    /// The reason that is reported to callers. [`Reason::NotReady`] makes their proxies retry.
    pub(crate) fn reason(&self) -> Reason {
        if self.fault == FaultKind::Full {
            Reason::Database(truncate_error(self.why.clone()))
        } else if self.spares_calls {
            Reason::NotReady
        } else {
            turn_error(&self.why)
        }
    }
}

impl Lineage {
    pub(crate) fn new(key: Arc<str>, class: WorkClass) -> Arc<Self> {
        Arc::new(Self {
            key,
            class,
            rejection: OnceLock::new(),
            read_error: Mutex::default(),
            awaited_by: AtomicU32::new(0),
        })
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.awaited_by.load(SeqCst) > 0
    }
}

/// What a change does to one row.
#[derive(Default)]
pub(crate) enum RowChange<T> {
    #[default]
    Keep,
    Set(T),
    Delete,
}

impl<T> RowChange<T> {
    /// Whether the row is set or deleted.
    pub(crate) const fn is_write(&self) -> bool {
        !matches!(self, Self::Keep)
    }

    pub(crate) const fn new_value(&self) -> Option<&T> {
        match self {
            Self::Set(value) => Some(value),
            Self::Keep | Self::Delete => None,
        }
    }
}

/// What one turn writes. If that is nothing, its commit only confirms that the owner still holds its rows.
#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) state: RowChange<State>,
    pub(crate) alarm: RowChange<Alarm>,
    /// The reply to store, so that a repeated call does not run again.
    pub(crate) receipt: Option<Receipt>,
    /// The changes to messages, timers and tasks.
    pub(crate) mail: Option<Arc<Mail>>,
    /// The entry to append to the key's history.
    pub(crate) entry: Option<Arc<NewEntry>>,
    /// The bytes of other data that stays in memory until the commit.
    pub(crate) held_bytes: usize,
}

impl Writes {
    const fn has_rows(&self) -> bool {
        self.state.is_write()
            || self.alarm.is_write()
            || self.receipt.is_some()
            || self.mail.is_some()
            || self.entry.is_some()
    }

    /// The memory that is charged for these writes, which is at least [`CHANGE_BYTES`].
    pub(super) fn bytes(&self) -> usize {
        let state = self.state.new_value().map_or(0, |state| state.json.len());
        let mail = self.mail.as_deref().map_or(0, Mail::bytes);
        let entry = self.entry.as_deref().map_or(0, NewEntry::bytes);
        (state + mail + entry + self.held_bytes).max(CHANGE_BYTES)
    }
}

/// The writes of one turn or save, while they wait for their commit.
pub(super) struct Change {
    pub(super) owner: Arc<Owner>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) writes: Writes,
    pub(super) span: Span,
    /// The callback and the reserved memory. `None` once the change has completed.
    completion: Option<Completion>,
    /// The sequence number of the latest part with which the change has failed, if any.
    pub(super) failed_sequence: Option<i64>,
    /// When the first of the failed attempts was sent.
    pub(super) failing_since: Option<Instant>,
    /// Set if the change is to be rejected, unless a part in doubt turns out to be written.
    pub(super) rejection: Option<Rejection>,
}

/// What a change holds until it completes.
pub(super) struct Completion {
    pub(super) callback: Callback,
    pub(super) reservation: Reservation,
}

/// Reports the outcome of a change to its submitter.
type Callback = Box<dyn FnOnce(Result<(), StorageError>) + Send + Sync>;

impl Change {
    pub(super) fn new(
        owner: Arc<Owner>,
        lineage: Arc<Lineage>,
        writes: Writes,
        span: Span,
        completion: Completion,
    ) -> Self {
        Self {
            owner,
            lineage,
            writes,
            span,
            completion: Some(completion),
            failed_sequence: None,
            failing_since: None,
            rejection: None,
        }
    }

    pub(super) fn has_same_owner(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.owner, &other.owner)
    }

    /// Whether the change can never be committed, because its owner has ended or its lineage is rejected.
    pub(super) fn is_aborted(&self) -> bool {
        self.owner.error().is_some() || self.lineage.rejection.get().is_some()
    }

    /// Fails a change that can never be committed.
    pub(super) fn give_up(self) {
        let error = match self.owner.error() {
            Some(error) => error.clone(),
            None => {
                let why = self.lineage.rejection.get().map(|rejection| rejection.why.clone());
                StorageError::Invalid(why.unwrap_or_default())
            }
        };
        self.finish(Err(error));
    }

    /// Completes a change whose batch the database has answered. Reports success unless the owner has ended.
    /// That check suffices, because the batcher first ends each owner whose part was not written.
    pub(super) fn confirm(self) {
        let result = match self.owner.error() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        };
        self.finish(result);
    }

    /// Runs the callback and releases the memory. After a commit, also wakes the receivers of its messages.
    fn finish(mut self, result: Result<(), StorageError>) {
        // Binding the reservation keeps the memory reserved until the end of this function.
        let Some(Completion { callback, reservation: _reservation }) = self.completion.take() else { return };
        let is_committed = result.is_ok();
        // Enter the span once more, because the trace exporter takes the last exit from a span as its end.
        self.span.in_scope(|| callback(result));
        if is_committed && let Some(mail) = &self.writes.mail {
            self.owner.backend.destinations.wake(&mail.sent);
        }
    }
}

impl Drop for Change {
    /// Ends the owner if a panic has lost this change, because later changes must not build on it. The
    /// callback is resubmitted with an empty change, so that the restarted batcher reports the error to the
    /// submitter.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(Completion { callback, reservation }) = self.completion.take()
        {
            self.owner.end(StorageError::Database("the task that commits has panicked".into()));
            self.owner.submit(&self.lineage, Writes::default(), Some(reservation), Span::none(), callback);
        }
    }
}

impl Item for Change {
    fn kind(&self) -> &Arc<str> {
        &self.owner.kind
    }

    fn lease(&self) -> &str {
        &self.owner.row
    }

    fn key(&self) -> &Arc<str> {
        &self.lineage.key
    }

    fn class(&self) -> WorkClass {
        self.lineage.class
    }

    fn size(&self) -> usize {
        if self.writes.has_rows() { self.writes.bytes().div_ceil(CHANGE_BYTES) } else { 0 }
    }

    fn is_blocked(&self) -> bool {
        self.owner.is_in_doubt.load(SeqCst)
    }
}
