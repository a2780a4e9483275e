//! What one turn or save submits, from then until it is committed, rejected or given up.

use super::{Owner, Sort, queue::Item, room::Share};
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

/// A change counts as at least so many bytes. In a batch, a larger one counts as several.
pub(super) const CHANGE_BYTES: usize = 4 << 10;

/// The changes of one key that build on each other. They end in their order, and if one is rejected, so are all later ones.
pub(crate) struct Lineage {
    pub(crate) key: Arc<str>,
    /// All its requests wait in the line of this sort, so that they keep their order.
    pub(crate) sort: Sort,
    pub(crate) rejection: OnceLock<Rejection>,
    /// Why the latest read of its rows has failed.
    pub(crate) read_error: Mutex<Option<String>>,
    /// How many waits of a handler there are for these changes.
    pub(crate) awaited_by: AtomicU32,
}

#[derive(Clone)]
pub(crate) struct Rejection {
    pub(crate) why: String,
    pub(crate) fault: FaultKind,
    /// Whether the database has refused a turn that is no call. The calls behind it may well succeed without it.
    pub(crate) spares_calls: bool,
}

impl Rejection {
    /// Whether the database has refused what was written. A lock of a stranger or a full disk is not the handler's failure.
    pub(crate) fn is_of_content(&self) -> bool {
        self.fault == FaultKind::Rejected
    }

    /// What callers are told. A proxy repeats a call that was not ready.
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
    pub(crate) fn new(key: Arc<str>, sort: Sort) -> Arc<Self> {
        let (rejection, read_error, awaited_by) = Default::default();
        Arc::new(Self { key, sort, rejection, read_error, awaited_by })
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.awaited_by.load(SeqCst) > 0
    }
}

/// What one turn writes. If that is nothing, its commit only confirms that the term still owns the rows.
#[derive(Default)]
pub(crate) struct Writes {
    /// `Some(None)` deletes.
    pub(crate) state: Option<Option<State>>,
    pub(crate) alarm: Option<Option<Alarm>>,
    pub(crate) receipt: Option<Receipt>,
    pub(crate) mail: Option<Arc<Mail>>,
    pub(crate) entry: Option<Arc<NewEntry>>,
    /// The size of what else waits for the commit.
    pub(crate) held_bytes: usize,
}

impl Writes {
    pub(super) fn bytes(&self) -> usize {
        let state = self.state.iter().flatten().map(|state| state.json.len()).sum::<usize>();
        let rows =
            self.mail.as_deref().map_or(0, Mail::bytes) + self.entry.as_deref().map_or(0, NewEntry::bytes);
        (state + rows + self.held_bytes).max(CHANGE_BYTES)
    }
}

pub(super) struct Change {
    pub(super) owner: Arc<Owner>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) writes: Writes,
    pub(super) span: Span,
    /// `None` when it has ended.
    pending: Option<(Done, Share)>,
    /// The sequence number of the latest part with which it has failed.
    pub(super) sent_as: i64,
    pub(super) fails_since: Option<Instant>,
    /// It is to be rejected, unless a part in doubt turns out to be written.
    pub(super) rejection: Option<Rejection>,
}

pub(super) type Done = Box<dyn FnOnce(Result<(), StorageError>) + Send + Sync>;

impl Change {
    pub(super) fn new(
        owner: Arc<Owner>,
        lineage: Arc<Lineage>,
        writes: Writes,
        span: Span,
        pending: (Done, Share),
    ) -> Self {
        Self {
            owner,
            lineage,
            writes,
            span,
            pending: Some(pending),
            sent_as: 0,
            fails_since: None,
            rejection: None,
        }
    }

    pub(super) fn has_same_owner(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.owner, &other.owner)
    }

    pub(super) fn is_hopeless(&self) -> bool {
        self.owner.error().is_some() || self.lineage.rejection.get().is_some()
    }

    /// Ends a change that is hopeless.
    pub(super) fn give_up(self) {
        let why = || self.lineage.rejection.get().map(|rejection| rejection.why.clone()).unwrap_or_default();
        let error = self.owner.error().cloned().unwrap_or_else(|| StorageError::Invalid(why()));
        self.finish(Err(error));
    }

    /// Ends a change whose part the database has answered.
    pub(super) fn confirm(self) {
        let result = self.owner.error().cloned().map_or(Ok(()), Err);
        self.finish(result);
    }

    fn finish(mut self, result: Result<(), StorageError>) {
        if let Some((done, _room)) = self.pending.take() {
            let committed = self.writes.mail.as_ref().filter(|_| result.is_ok());
            // The exporter takes the last exit from a span as its end.
            self.span.in_scope(|| done(result));
            if let Some(mail) = committed {
                self.owner.backend.destinations.wake(&mail.sent);
            }
        }
    }
}

impl Drop for Change {
    /// Later changes must not build on one that a panic has lost. The next batcher tells its sender.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some((done, room)) = self.pending.take()
        {
            self.owner.end(StorageError::Database("the task that commits has panicked".into()));
            self.owner.submit(&self.lineage, Writes::default(), Some(room), Span::none(), done);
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

    fn sort(&self) -> Sort {
        self.lineage.sort
    }

    fn size(&self) -> usize {
        match self.writes {
            Writes { state: None, alarm: None, receipt: None, mail: None, entry: None, .. } => 0,
            _ => self.writes.bytes().div_ceil(CHANGE_BYTES),
        }
    }

    fn is_blocked(&self) -> bool {
        self.owner.is_in_doubt.load(SeqCst)
    }
}
