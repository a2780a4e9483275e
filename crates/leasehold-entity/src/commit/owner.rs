//! The right of one *term*, an unbroken period of holding a lease, to write the rows of a shard or a
//! checkpoint.
//!
//! The *owner row* in the database has the fencing token of the term, and the sequence number of its last
//! write. A batch has one part for each owner, which is written only if that row is as the owner has left it.
//! The first part is the *claim*, which takes the row from an earlier term.
//!
//! The sequence number keeps an attempt that arrives late from overwriting later commits, which the fencing
//! token alone would allow.
//!
//! An [`Owner`] *ends* with the first error after which it can commit no more. A rejected change does not end
//! it, and fails only its [`Lineage`]: the changes of one key that build on each other.

use super::{
    Backend, Lineage, WorkClass, Writes,
    budget::{Party, Reservation},
    change::{CHANGE_BYTES, Change, Completion},
    health::RUNTIME_ENDED,
    queue::Item,
};
use crate::{
    StorageError, TARGET,
    database::{CHECKPOINT, OwnerRow, Part, Read, Record, Table},
};
use leasehold_core::Stale;
use leasehold_runtime::{Fence, Term, extension::Instruments};
use leasehold_service::extension::Outlet;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
};
use tokio::sync::{SetOnce, mpsc::error::SendError, oneshot};
use tracing::Span;

/// Returns a sequence number. They are unique and ascending in this process, so that a later claim of a term
/// voids its earlier one.
pub(crate) fn new_sequence() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    NEXT.fetch_add(1, SeqCst)
}

/// The handle through which one term reads and commits.
pub(crate) struct Owner {
    pub(crate) backend: Arc<Backend>,
    pub(crate) kind: Arc<str>,
    pub(crate) term: Term,
    /// The name of the owner row: that of the lease, unless it is a named checkpoint.
    pub(crate) row: Arc<str>,
    /// Tells the owners of this process apart. A later owner has a higher number.
    pub(crate) number: u64,
    /// The events and metrics of a shard. `None` for a checkpoint.
    handles: Option<ShardHandles>,
    /// The sequence number of the owner's last write that the database has confirmed. 0 if there is none.
    pub(super) last_sequence: AtomicI64,
    /// Whether a part after `last_sequence` has an unknown outcome: it may have been written, or may still
    /// be.
    pub(super) is_in_doubt: AtomicBool,
    /// Why the owner can commit no more.
    error: SetOnce<StorageError>,
    /// Whether its owner row is gone.
    lacks_row: AtomicBool,
}

/// The handles that only the owner of a shard has, and not that of a checkpoint.
pub(crate) struct ShardHandles {
    pub(crate) outlet: Outlet,
    pub(crate) instruments: Instruments,
}

impl Owner {
    pub(crate) fn new(
        backend: &Arc<Backend>,
        kind: Arc<str>,
        term: Term,
        row: Arc<str>,
        handles: Option<ShardHandles>,
    ) -> Arc<Self> {
        Arc::new(Self {
            backend: backend.clone(),
            kind,
            term,
            row,
            number: new_sequence().unsigned_abs(),
            handles,
            last_sequence: AtomicI64::new(0),
            is_in_doubt: AtomicBool::new(false),
            error: SetOnce::new(),
            lacks_row: AtomicBool::new(false),
        })
    }

    /// Creates a lineage for changes that concern only the owner row, or a checkpoint.
    pub(crate) fn lineage(&self) -> Arc<Lineage> {
        Lineage::new(self.row.clone(), WorkClass::Call)
    }

    /// Waits until memory is reserved for a change of about this size.
    pub(crate) async fn reserve(&self, class: WorkClass, bytes: usize) -> Reservation {
        let party = Party::new(self.number, class, bytes);
        self.backend.uncommitted.take(party, bytes.max(CHANGE_BYTES)).await
    }

    /// Claims the owner row. This must succeed before the first read. A write of a former owner is then
    /// either seen by that read, or refused.
    pub(crate) async fn claim(self: &Arc<Self>) -> Result<(), StorageError> {
        // The first part of an owner is its claim.
        self.confirm(&self.lineage()).await
    }

    /// Waits until all earlier changes of the lineage are committed, and the database has confirmed that the
    /// term still owns its rows.
    pub(crate) async fn confirm(self: &Arc<Self>, lineage: &Arc<Lineage>) -> Result<(), StorageError> {
        self.commit(lineage, Writes::default()).await
    }

    /// Reserves memory for `writes`, submits them, and waits for the outcome.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        let reservation = self.reserve(lineage.class, writes.bytes()).await;
        self.commit_reserved(reservation, lineage, writes).await
    }

    /// Like [`commit`](Self::commit), for a caller that has reserved its memory. Its first poll submits the
    /// change.
    pub(crate) async fn commit_reserved(
        self: &Arc<Self>,
        reservation: Reservation,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        let (result_tx, result_rx) = oneshot::channel();
        self.submit(lineage, writes, Some(reservation), Span::current(), |result| {
            drop(result_tx.send(result));
        });
        result_rx.await.unwrap_or_else(|_| Err(runtime_ended()))
    }

    /// Queues a change, and later calls `callback` with its outcome. `reservation` is resized to the change,
    /// or created if it is `None`, even if that exceeds the budget.
    ///
    /// The callback receives [`StorageError::Invalid`] if the change was rejected. After any other error, the
    /// change's outcome is unknown, and the owner has [ended](Self::ended).
    pub(crate) fn submit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
        reservation: Option<Reservation>,
        span: Span,
        callback: impl FnOnce(Result<(), StorageError>) + Send + Sync + 'static,
    ) {
        let bytes = writes.bytes();
        let charge = || self.backend.uncommitted.charge(Party::new(self.number, lineage.class, bytes), bytes);
        let mut reservation = reservation.unwrap_or_else(charge);
        reservation.resize(bytes);
        let completion = Completion { callback: Box::new(callback), reservation };
        let change = Change::new(self.clone(), lineage.clone(), writes, span, completion);
        if let Err(SendError(unsent)) = self.backend.changes.send(change) {
            self.end(runtime_ended());
            unsent.give_up();
        }
    }

    /// Fails if the owner has ended, or its term is over.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if let Some(error) = self.error() {
            return Err(error.clone());
        }
        self.term.check()?;
        Ok(())
    }

    pub(super) fn error(&self) -> Option<&StorageError> {
        self.error.get()
    }

    /// Ends the owner. Only the first error counts.
    pub(super) fn end(&self, error: StorageError) {
        let _ = self.error.set(error);
    }

    /// Waits for the error after which the owner can commit no more. Every error except a rejection is
    /// reported here, so submitters need not propagate it.
    pub(crate) async fn ended(&self) -> StorageError {
        self.error.wait().await.clone()
    }

    /// Whether a commit has found the owner row missing.
    pub(crate) fn lacks_row(&self) -> bool {
        self.lacks_row.load(SeqCst)
    }

    pub(super) fn instruments(&self) -> Option<&Instruments> {
        self.handles.as_ref().map(|handles| &handles.instruments)
    }

    /// Whether the owner's shard is being handed over or stopped.
    pub(super) fn is_leaving(&self) -> bool {
        self.handles.as_ref().is_some_and(|handles| handles.outlet.is_closed())
    }

    /// Ends the owner if its term is over.
    pub(super) fn end_if_lost(&self) {
        if let Err(lost) = self.term.check() {
            self.end(lost.into());
        }
    }

    /// The sort key of the owner in a batch. All processes lock owner rows in this order, which prevents
    /// deadlocks.
    pub(super) fn order(&self) -> (&str, &str, u64) {
        (&self.row, &self.kind, self.number)
    }

    /// Merges changes into the owner's next part. They must be this owner's, and sorted by key.
    pub(super) fn part(&self, changes: &[Change]) -> Part {
        let last_sequence = self.last_sequence.load(SeqCst);
        let mut part = Part {
            kind: self.kind.clone(),
            lease: self.row.clone(),
            fence: self.stored_fence(),
            previous: if last_sequence > 0 { Some(last_sequence) } else { None },
            sequence: last_sequence,
            states: Vec::new(),
            alarms: Vec::new(),
            receipts: Vec::new(),
            mail: Vec::new(),
            entries: Vec::new(),
        };
        for key_changes in changes.chunk_by(|a, b| a.key() == b.key()) {
            merge_key_changes(&mut part, key_changes);
        }
        // A part with nothing to write keeps the previous number. The database then only checks its owner
        // row.
        if part.is_claim() || part.has_rows() {
            part.sequence = new_sequence();
        }
        part
    }

    /// The fencing token of the term, as the owner row has it.
    pub(crate) fn stored_fence(&self) -> i64 {
        self.term.fence().get().cast_signed()
    }

    /// Handles a part that the latest attempt has not written. Ends the owner, unless `row` shows that an
    /// earlier attempt already wrote the part.
    pub(super) fn end_unless_written(&self, part: &Part, row: Option<OwnerRow>) {
        if let Err(error) = self.check_unwritten(part, row) {
            self.end(error);
        }
    }

    /// Works out from the owner row why `part` was not written. Succeeds only if an earlier attempt has
    /// written it. Otherwise, this also sets `lacks_row` if the row is gone, ends the term if another term
    /// has taken the row, or logs that the database has lost commits.
    fn check_unwritten(&self, part: &Part, row: Option<OwnerRow>) -> Result<(), StorageError> {
        let lease = &part.lease;
        let Some(row) = row else {
            self.lacks_row.store(true, SeqCst);
            if &*part.kind == CHECKPOINT {
                let why = format!(
                    "the checkpoint of {} was deleted, or a restore has removed it: claim it again",
                    self.term.name()
                );
                return Err(StorageError::Unclaimed(why));
            }
            return Err(StorageError::Unclaimed(format!(
                "the owner row of {lease} for the kind `{}` is gone. \
                 If a restore has not brought it back, restart a replica",
                part.kind
            )));
        };
        let is_same_term = row.is_claimed_by(part);
        if is_same_term && row.sequence == part.sequence {
            // An earlier attempt has written the part.
            Ok(())
        } else if is_same_term && row.sequence > part.previous.unwrap_or(part.sequence) {
            Err(StorageError::Unclaimed(format!(
                "this term of {lease} has claimed its rows again; use the later claim"
            )))
        } else if !is_same_term && row.fence >= part.fence {
            // Another term has claimed the row.
            let highest = Fence::new(row.fence.unsigned_abs()).unwrap_or(Fence::MAX);
            let stale = Stale { presented: self.term.fence(), highest }.logged(&part.kind);
            self.term.outranked(stale);
            Err(stale.into())
        } else {
            // The row is older than this owner's last commit.
            Err(self.report_lost_commits())
        }
    }

    /// Logs that the database has lost confirmed commits, and returns the error that should end the owner.
    fn report_lost_commits(&self) -> StorageError {
        let why = "the database has lost commits that it had confirmed, \
                   as after a restore or a failover to a lagging server";
        tracing::error!(target: TARGET, lease = %self.term.name(), "{why}");
        StorageError::Unclaimed(why.into())
    }

    /// Reads rows of one key. Each table comes with the maximum number of bytes to return from it. While the
    /// database fails, this waits. If the owner row is missing or older than the last commit, this fails and
    /// ends the owner.
    pub(crate) async fn read(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        tables: Vec<(Table, usize)>,
    ) -> Result<Vec<Option<Record>>, StorageError> {
        // Reads have a connection of their own. After a failover, it may still lead to the former server. So
        // the owner row is read too, and must be at least as new as the last commit.
        let committed = (self.stored_fence(), self.last_sequence.load(SeqCst));
        let read =
            |(table, allowance)| Read { kind: self.kind.clone(), key: lineage.key.clone(), table, allowance };
        let owner_row = Read::whole(self.kind.clone(), self.row.clone(), Table::Owner);
        let reads = tables.into_iter().map(read).chain([owner_row]).collect();
        let mut results = self.backend.read(lineage, reads).await;
        let found_owner_row = results.pop().flatten();
        match found_owner_row {
            Some(Record::Owner { fence, sequence }) if (fence, sequence) >= committed => return Ok(results),
            // A commit finds out whether the row is gone, or only this connection lacks it.
            None => self.claim().await?,
            // The owner row is older than the last commit.
            Some(_) => {}
        }
        // The read has missed a confirmed commit, so neither its results nor its connection can be trusted.
        self.backend.database.reconnect_reads();
        let error = self.error().cloned().unwrap_or_else(|| self.report_lost_commits());
        self.end(error.clone());
        Err(error)
    }
}

/// Adds the changes of one key to `part`. They must be in order, and there must be at least one.
fn merge_key_changes(part: &mut Part, changes: &[Change]) {
    let key = &changes[0].lineage.key;
    let writes = || changes.iter().map(|change| &change.writes);
    // Only the last state and the last alarm of a key are written.
    if let Some(turn) = writes().rfind(|turn| turn.state.is_write()) {
        part.states.push((key.clone(), turn.state.new_value().cloned()));
    }
    if let Some(turn) = writes().rfind(|turn| turn.alarm.is_write()) {
        part.alarms.push((key.clone(), turn.alarm.new_value().copied()));
    }

    // Leave out the history entries from before the last erasure. The database appends entries after it
    // erases, so they would survive.
    let erases = |turn: &Writes| turn.mail.as_ref().is_some_and(|mail| mail.erasure.is_some());
    let first_kept_entry = writes().rposition(erases).unwrap_or(0);
    for (index, turn) in writes().enumerate() {
        if let Some(mail) = &turn.mail {
            part.mail.push((key.clone(), mail.clone()));
        }
        if index >= first_kept_entry
            && let Some(entry) = &turn.entry
        {
            part.entries.push((key.clone(), entry.clone()));
        }
        if let Some(receipt) = &turn.receipt {
            part.receipts.push((key.clone(), receipt.clone()));
        }
    }
}

fn runtime_ended() -> StorageError {
    StorageError::Database(RUNTIME_ENDED.into())
}
