//! One term's claim on the rows of a shard, or on a checkpoint.
//!
//! A batch has one part for each owner. Its sequence number keeps an attempt that arrives late from overwriting later commits,
//! which the fence token alone would allow.

use super::{
    Backend, Lineage, Sort, Writes,
    change::{CHANGE_BYTES, Change},
    health::RUNTIME_ENDED,
    queue::Item,
    room::{Party, Share},
};
use crate::{
    StorageError, TARGET,
    database::{CHECKPOINT, OwnerRow, Part, Read, Record, Table},
};
use leasehold::{Fence, Term, extension::Instruments, store::Stale};
use leasehold_service::extension::Outlet;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
};
use tokio::sync::{SetOnce, oneshot};
use tracing::Span;

/// Unique and ascending in this process, so that a later claim of a term voids its earlier one.
pub(crate) fn new_sequence() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    NEXT.fetch_add(1, SeqCst)
}

pub(crate) struct Owner {
    pub(crate) backend: Arc<Backend>,
    pub(crate) kind: Arc<str>,
    pub(crate) term: Term,
    /// The name of its owner row: that of the lease, unless it is a named checkpoint.
    pub(crate) row: Arc<str>,
    /// Unique and ascending in this process.
    pub(crate) number: u64,
    /// Set for a shard.
    pub(super) served: Option<(Outlet, Instruments)>,
    /// The sequence number of its last part that wrote. 0 if there is none.
    pub(super) last: AtomicI64,
    /// Whether a later part may have been written, or may still be.
    pub(super) is_in_doubt: AtomicBool,
    /// Why it can commit no more.
    error: SetOnce<StorageError>,
    /// Whether its owner row is gone.
    lacks_row: AtomicBool,
}

impl Owner {
    pub(crate) fn new(
        backend: &Arc<Backend>,
        kind: Arc<str>,
        term: Term,
        row: Arc<str>,
        served: Option<(Outlet, Instruments)>,
    ) -> Arc<Self> {
        let (last, is_in_doubt, error, lacks_row) = Default::default();
        let (backend, number) = (backend.clone(), new_sequence().unsigned_abs());
        Arc::new(Self { backend, kind, term, row, number, served, last, is_in_doubt, error, lacks_row })
    }

    /// A lineage for what concerns only the owner row, or a checkpoint.
    pub(crate) fn lineage(&self) -> Arc<Lineage> {
        Lineage::new(self.row.clone(), Sort::Call)
    }

    /// Waits for room for a change of about so many bytes.
    pub(crate) async fn room(&self, sort: Sort, bytes: usize) -> Share {
        self.backend.uncommitted.take(Party::new(self.number, sort, bytes), bytes.max(CHANGE_BYTES)).await
    }

    /// Must succeed before the first read. A write of a former owner is then either seen by that read, or refused.
    pub(crate) async fn claim(self: &Arc<Self>) -> Result<(), StorageError> {
        // The first part of an owner is its claim.
        self.confirm(&self.lineage()).await
    }

    /// Waits until all earlier changes of the lineage are committed, and the term is found to own its rows still.
    pub(crate) async fn confirm(self: &Arc<Self>, lineage: &Arc<Lineage>) -> Result<(), StorageError> {
        self.commit(lineage, Writes::default()).await
    }

    pub(crate) async fn commit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        let room = self.room(lineage.sort, writes.bytes()).await;
        self.commit_in(room, lineage, writes).await
    }

    /// Like [`commit`](Self::commit), for a caller that has its room. Its first poll submits the change.
    pub(crate) async fn commit_in(
        self: &Arc<Self>,
        room: Share,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        let (sender, result) = oneshot::channel();
        self.submit(lineage, writes, Some(room), Span::current(), |result| drop(sender.send(result)));
        result.await.unwrap_or_else(|_| Err(runtime_ended()))
    }

    /// An error is [`StorageError::Invalid`] if the change was rejected. After any other, its outcome is unknown, and the owner has
    /// [ended](Self::ended). A change without `room` is let in beyond the limit.
    pub(crate) fn submit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
        room: Option<Share>,
        span: Span,
        done: impl FnOnce(Result<(), StorageError>) + Send + Sync + 'static,
    ) {
        let bytes = writes.bytes();
        let charge = || self.backend.uncommitted.charge(Party::new(self.number, lineage.sort, bytes), bytes);
        let mut room = room.unwrap_or_else(charge);
        room.resize(bytes);
        let change = Change::new(self.clone(), lineage.clone(), writes, span, (Box::new(done), room));
        if let Err(unsent) = self.backend.changes.send(change) {
            self.end(runtime_ended());
            unsent.0.give_up();
        }
    }

    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.error().map_or(Ok(()), |error| Err(error.clone()))?;
        Ok(self.term.check().map(drop)?)
    }

    pub(super) fn error(&self) -> Option<&StorageError> {
        self.error.get()
    }

    /// The first error counts.
    pub(super) fn end(&self, error: StorageError) {
        let _ = self.error.set(error);
    }

    /// Waits for the error after which it can commit no more. All errors but rejections come here, so no caller has to pass one on.
    pub(crate) async fn ended(&self) -> StorageError {
        self.error.wait().await.clone()
    }

    pub(crate) fn lacks_row(&self) -> bool {
        self.lacks_row.load(SeqCst)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.served.as_ref().is_some_and(|(outlet, _)| outlet.is_closed())
    }

    pub(super) fn end_if_lost(&self) {
        if let Err(lost) = self.term.check() {
            self.end(lost.into());
        }
    }

    /// The order of the leases in a batch keeps processes from a deadlock.
    pub(super) fn order(&self) -> (&str, &str, u64) {
        (&self.row, &self.kind, self.number)
    }

    /// `changes` are this owner's, sorted by key.
    pub(super) fn part(&self, changes: &[Change]) -> Part {
        let (mut states, mut alarms, mut receipts, mut mail) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut entries = Vec::new();
        for of_key in changes.chunk_by(|a, b| a.key() == b.key()) {
            let (key, writes) = (&of_key[0].lineage.key, of_key.iter().map(|change| &change.writes));
            states.extend(writes.clone().rev().find_map(|last| Some((key.clone(), last.state.clone()?))));
            alarms.extend(writes.clone().rev().find_map(|last| Some((key.clone(), last.alarm?))));
            mail.extend(writes.clone().filter_map(|each| Some((key.clone(), each.mail.clone()?))));
            let erases = |each: &Writes| each.mail.as_ref().is_some_and(|mail| mail.erasure.is_some());
            let erased = writes.clone().rposition(erases).unwrap_or(0);
            entries.extend(
                writes.clone().skip(erased).filter_map(|each| Some((key.clone(), each.entry.clone()?))),
            );
            receipts.extend(writes.filter_map(|each| Some((key.clone(), each.receipt.clone()?))));
        }
        let previous = Some(self.last.load(SeqCst)).filter(|last| *last > 0);
        let only_reads = states.is_empty()
            && alarms.is_empty()
            && receipts.is_empty()
            && mail.is_empty()
            && entries.is_empty();
        let sequence = previous.filter(|_| only_reads).unwrap_or_else(new_sequence);
        let (kind, lease, fence) =
            (self.kind.clone(), self.row.clone(), self.term.fence().get().cast_signed());
        Part { kind, lease, fence, previous, sequence, states, alarms, receipts, mail, entries }
    }

    /// Decides on a part that the latest attempt has not written.
    pub(super) fn end_unless_written(&self, part: &Part, row: Option<OwnerRow>) {
        if let Err(error) = self.check_unwritten(part, row) {
            self.end(error);
        }
    }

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
                "the owner row of {lease} for the kind `{}` is gone. If a restore has not brought it back, restart a replica",
                part.kind
            )));
        };
        let is_own = row.is_of(part);
        if is_own && row.sequence == part.sequence {
            Ok(())
        } else if is_own && row.sequence > part.previous.unwrap_or(part.sequence) {
            Err(StorageError::Unclaimed(format!(
                "this term of {lease} has claimed its rows again; use the later claim"
            )))
        } else if !is_own && row.fence >= part.fence {
            let highest = Fence::new(row.fence.unsigned_abs()).unwrap_or(Fence::MAX);
            let stale = Stale { presented: self.term.fence(), highest }.logged(&part.kind);
            self.term.outranked(stale);
            Err(stale.into())
        } else {
            Err(self.lost_commits())
        }
    }

    fn lost_commits(&self) -> StorageError {
        let why = "the database has lost commits that it had confirmed, as after a restore or a failover to a lagging server";
        tracing::error!(target: TARGET, lease = %self.term.name(), "{why}");
        StorageError::Unclaimed(why.into())
    }

    /// Reads rows of one key, each with its allowance. While the database fails, this waits. An error ends the owner.
    pub(crate) async fn read(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        tables: Vec<(Table, usize)>,
    ) -> Result<Vec<Option<Record>>, StorageError> {
        // Reads have a connection of their own. After a failover, it may still lead to the former server.
        let committed = (self.term.fence().get().cast_signed(), self.last.load(SeqCst));
        let read =
            |(of, allowance)| Read { kind: self.kind.clone(), key: lineage.key.clone(), of, allowance };
        let owner_row = Read::whole(self.kind.clone(), self.row.clone(), Table::Owner);
        let mut found =
            self.backend.read(lineage, tables.into_iter().map(read).chain([owner_row]).collect()).await;
        match found.pop().flatten() {
            Some(Record::Owner { fence, sequence }) if (fence, sequence) >= committed => return Ok(found),
            // A commit finds out whether the row is gone, or only this connection lacks it.
            None => self.claim().await?,
            Some(_) => {}
        }
        self.backend.database.reconnect_reads();
        let error = self.error().cloned().unwrap_or_else(|| self.lost_commits());
        self.end(error.clone());
        Err(error)
    }
}

fn runtime_ended() -> StorageError {
    StorageError::Database(RUNTIME_ENDED.into())
}
