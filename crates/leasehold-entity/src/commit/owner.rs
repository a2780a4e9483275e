//! Commits the changes of all terms of a process, with one batch in flight and no timer.
//!
//! A batch has one part for each term. Its sequence number keeps an attempt that arrives late from overwriting later commits,
//! which the fence token alone would allow.

mod batcher;

use crate::{
    Storage, StorageError, TARGET,
    database::{
        Alarm, CHECKPOINT, Database, OwnerRow, Part, Read, Receipt, Record, State, Table, messages::Mail,
    },
    health::{Health, RUNTIME_ENDED},
    queue::{Item, Queue},
};
use batcher::Batcher;
use futures_util::future::select;
use leasehold::{Fence, Term, extension::Instruments, store::Stale};
use leasehold_service::extension::Outlet;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::SeqCst},
};
use tokio::{
    sync::{Mutex, Notify, mpsc, oneshot},
    time::Instant,
};
use tracing::Span;

/// A batch has up to 1,024 changes that write. One that is larger than this counts as several.
const BATCH_CHANGES: usize = 1024;
const CHANGE_BYTES: usize = 4 << 10;
/// New turns wait while this much is uncommitted.
const MAX_UNCOMMITTED_BYTES: usize = 64 << 20;
/// What a change counts as at least, so that at most 8,192 wait for a slow database.
const LEAST_BYTES: usize = 8 << 10;
/// An owner with less than this never waits for room, so that others cannot take it all.
const RESERVED_BYTES: usize = 16 * LEAST_BYTES;

/// Unique and ascending in this process, so that a later claim of a term voids its earlier one.
pub(crate) fn new_sequence() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    NEXT.fetch_add(1, SeqCst)
}

/// One term's claim on the rows of a shard, or on a checkpoint.
pub(crate) struct Owner {
    pub(crate) storage: Storage,
    pub(crate) kind: Arc<str>,
    pub(crate) term: Term,
    /// The name of its owner row: that of the lease, unless it is a named checkpoint.
    pub(crate) row: Arc<str>,
    /// Unique and ascending in this process.
    pub(crate) number: u64,
    /// Set for a shard.
    served: Option<(Outlet, Instruments)>,
    /// The sequence number of its last part that wrote. 0 if there is none.
    last: AtomicI64,
    /// Whether a later part may have been written, or may still be.
    is_in_doubt: AtomicBool,
    uncommitted: Budget<RESERVED_BYTES>,
    /// Why it can commit no more.
    end: OnceLock<StorageError>,
    /// Whether its owner row is gone.
    lacks_row: AtomicBool,
}

/// The changes of one key that build on each other. If one is rejected, so are all later ones.
pub(crate) struct Lineage {
    pub(crate) key: Arc<str>,
    pub(crate) rejection: OnceLock<String>,
    /// Set once the change that has caused the rejection has ended.
    pub(crate) is_blamed: AtomicBool,
    /// Why the latest read of its rows has failed.
    pub(crate) read_error: std::sync::Mutex<Option<String>>,
}

impl Lineage {
    pub(crate) fn new(key: Arc<str>) -> Arc<Self> {
        Arc::new(Self { key, rejection: OnceLock::new(), is_blamed: false.into(), read_error: None.into() })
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
    /// The size of what else waits for the commit.
    pub(crate) held_bytes: usize,
}

struct Change {
    owner: Arc<Owner>,
    lineage: Arc<Lineage>,
    writes: Writes,
    span: Span,
    /// `None` when it has ended.
    done: Option<Done>,
    /// The sequence number of the latest part with which it has failed.
    sent_as: i64,
    fails_since: Option<Instant>,
    /// Why it is to be rejected, unless a part in doubt turns out to be written.
    rejection: Option<String>,
}

type Done = Box<dyn FnOnce(Result<(), StorageError>) + Send + Sync>;

impl Owner {
    pub(crate) fn new(
        storage: &Storage,
        kind: Arc<str>,
        term: Term,
        row: Arc<str>,
        served: Option<(Outlet, Instruments)>,
    ) -> Arc<Self> {
        let (last, is_in_doubt, uncommitted, end, lacks_row) = Default::default();
        let (storage, number) = (storage.clone(), new_sequence().unsigned_abs());
        Arc::new(Self {
            storage,
            kind,
            term,
            row,
            number,
            served,
            last,
            is_in_doubt,
            uncommitted,
            end,
            lacks_row,
        })
    }

    /// Waits until another turn may begin.
    pub(crate) async fn room(&self) {
        let (all, own) = (&self.storage.0.committer.uncommitted, &self.uncommitted);
        while self.is_full() {
            // Boxed, because it is rare, and each active key has this future.
            let has_room = select(Box::pin(all.has_room.notified()), Box::pin(own.has_room.notified()));
            if self.is_full() {
                has_room.await;
            }
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.storage.0.committer.uncommitted.is_full() && self.uncommitted.is_full()
    }

    /// Must succeed before the first read. A write of a former owner is then either seen by that read, or refused.
    pub(crate) async fn claim(self: &Arc<Self>) -> Result<(), StorageError> {
        // The first part of an owner is its claim.
        self.confirm(&Lineage::new(self.row.clone())).await
    }

    /// Waits until all earlier changes of the key are committed, and the term is found to own its rows still.
    pub(crate) async fn confirm(self: &Arc<Self>, lineage: &Arc<Lineage>) -> Result<(), StorageError> {
        self.commit(lineage, Writes::default()).await
    }

    pub(crate) async fn commit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        self.room().await;
        self.commit_now(lineage, writes).await
    }

    /// Like [`commit`](Self::commit), for a caller that has waited for [room](Self::room). Its first poll submits the change.
    pub(crate) async fn commit_now(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        let (sender, result) = oneshot::channel();
        self.submit(lineage, writes, Span::current(), |result| drop(sender.send(result)));
        result.await.unwrap_or_else(|_| Err(runtime_ended()))
    }

    /// Changes of one key end in their order. An error is [`StorageError::Invalid`] if the change was rejected; after any other,
    /// its outcome is unknown, and the owner has ended.
    pub(crate) fn submit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
        span: Span,
        done: impl FnOnce(Result<(), StorageError>) + Send + Sync + 'static,
    ) {
        self.queue(lineage, writes, span, Box::new(done));
    }

    fn queue(self: &Arc<Self>, lineage: &Arc<Lineage>, writes: Writes, span: Span, done: Done) {
        let (owner, lineage, done) = (self.clone(), lineage.clone(), Some(done));
        let change =
            Change { owner, lineage, writes, span, done, sent_as: 0, fails_since: None, rejection: None };
        let (bytes, committer) = (change.bytes().max(LEAST_BYTES), &self.storage.0.committer);
        committer.uncommitted.take(bytes);
        self.uncommitted.take(bytes);
        if let Err(unsent) = committer.queue.send(change) {
            unsent.0.finish(Err(self.end.get_or_init(runtime_ended).clone()));
        }
    }

    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.end.get().map_or(Ok(()), |error| Err(error.clone()))?;
        Ok(self.term.check().map(drop)?)
    }

    pub(crate) fn lacks_row(&self) -> bool {
        self.lacks_row.load(SeqCst)
    }

    fn is_leaving(&self) -> bool {
        self.served.as_ref().is_some_and(|(outlet, _)| outlet.is_closed())
    }

    fn end_if_lost(&self) {
        if let Err(lost) = self.term.check() {
            self.end.get_or_init(|| lost.into());
        }
    }

    /// The order of the leases in a batch keeps processes from a deadlock.
    fn order(&self) -> (&str, &str, u64) {
        (&self.row, &self.kind, self.number)
    }

    /// `changes` are this owner's, sorted by key.
    fn part(&self, changes: &[Change]) -> Part {
        let (mut states, mut alarms, mut receipts, mut mail) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for of_key in changes.chunk_by(|a, b| a.key() == b.key()) {
            let (key, writes) = (&of_key[0].lineage.key, of_key.iter().map(|change| &change.writes));
            states.extend(writes.clone().rev().find_map(|last| Some((key.clone(), last.state.clone()?))));
            alarms.extend(writes.clone().rev().find_map(|last| Some((key.clone(), last.alarm?))));
            mail.extend(writes.clone().filter_map(|each| Some((key.clone(), each.mail.clone()?))));
            receipts.extend(writes.filter_map(|each| Some((key.clone(), each.receipt.clone()?))));
        }
        let previous = Some(self.last.load(SeqCst)).filter(|last| *last > 0);
        let only_reads = states.is_empty() && alarms.is_empty() && receipts.is_empty() && mail.is_empty();
        let sequence = previous.filter(|_| only_reads).unwrap_or_else(new_sequence);
        let (kind, lease, fence) =
            (self.kind.clone(), self.row.clone(), self.term.fence().get().cast_signed());
        Part { kind, lease, fence, previous, sequence, states, alarms, receipts, mail }
    }

    /// Decides on a part that the latest attempt has not written.
    fn end_unless_written(&self, part: &Part, row: Option<OwnerRow>) {
        if let Err(error) = self.check_unwritten(part, row) {
            self.end.get_or_init(|| error);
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

    /// Reads rows of one key. While the database fails, this waits. An error ends the owner.
    pub(crate) async fn read(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        tables: Vec<Table>,
    ) -> Result<Vec<Option<Record>>, StorageError> {
        // Reads have a connection of their own. After a failover, it may still lead to the former server.
        let committed = (self.term.fence().get().cast_signed(), self.last.load(SeqCst));
        let rows =
            tables.into_iter().map(|of| (lineage.key.clone(), of)).chain([(self.row.clone(), Table::Owner)]);
        let mut found = self
            .storage
            .read(lineage, rows.map(|(key, of)| Read { kind: self.kind.clone(), key, of }).collect())
            .await;
        match found.pop().flatten() {
            Some(Record::Owner { fence, sequence }) if (fence, sequence) >= committed => return Ok(found),
            // A commit finds out whether the row is gone, or only this connection lacks it.
            None => self.confirm(&Lineage::new(lineage.key.clone())).await?,
            Some(_) => {}
        }
        self.storage.0.database.reconnect_reads();
        Err(self.end.get_or_init(|| self.lost_commits()).clone())
    }
}

fn runtime_ended() -> StorageError {
    StorageError::Database(RUNTIME_ENDED.into())
}

impl Change {
    fn bytes(&self) -> usize {
        let state = self.writes.state.iter().flatten().map(|state| state.json.len()).sum::<usize>();
        state + self.writes.mail.as_deref().map_or(0, Mail::bytes) + self.writes.held_bytes
    }

    fn has_same_owner(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.owner, &other.owner)
    }

    fn is_hopeless(&self) -> bool {
        self.owner.end.get().is_some() || self.lineage.rejection.get().is_some()
    }

    /// Ends a change that is hopeless.
    fn give_up(self) {
        let rejected = || StorageError::Invalid(self.lineage.rejection.get().cloned().unwrap_or_default());
        let error = self.owner.end.get().cloned().unwrap_or_else(rejected);
        self.finish(Err(error));
    }

    /// Ends a change whose part the database has answered.
    fn confirm(self) {
        let result = self.owner.end.get().cloned().map_or(Ok(()), Err);
        self.finish(result);
    }

    fn finish(mut self, result: Result<(), StorageError>) {
        if let Some(done) = self.release() {
            let committed = self.writes.mail.as_ref().filter(|_| result.is_ok());
            // The exporter takes the last exit from a span as its end.
            self.span.in_scope(|| done(result));
            if let Some(mail) = committed {
                self.owner.storage.0.destinations.wake(&mail.sent);
            }
        }
    }

    fn release(&mut self) -> Option<Done> {
        let (done, bytes) = (self.done.take()?, self.bytes().max(LEAST_BYTES));
        self.owner.storage.0.committer.uncommitted.give_back(bytes);
        self.owner.uncommitted.give_back(bytes);
        Some(done)
    }
}

impl Drop for Change {
    /// Later changes must not build on one that a panic has lost. The next batcher tells its sender.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(done) = self.release()
        {
            self.owner
                .end
                .get_or_init(|| StorageError::Database("the task that commits has panicked".into()));
            self.owner.queue(&self.lineage, Writes::default(), Span::none(), done);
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

    fn size(&self) -> usize {
        match self.writes {
            Writes { state: None, alarm: None, receipt: None, mail: None, .. } => 0,
            _ => self.bytes().div_ceil(CHANGE_BYTES).max(1),
        }
    }

    fn is_blocked(&self) -> bool {
        self.owner.is_in_doubt.load(SeqCst)
    }
}

/// Counts uncommitted bytes.
#[derive(Default)]
struct Budget<const MAX: usize> {
    bytes: AtomicUsize,
    has_room: Notify,
}

impl<const MAX: usize> Budget<MAX> {
    fn is_full(&self) -> bool {
        self.bytes.load(SeqCst) >= MAX
    }

    fn take(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, SeqCst);
    }

    fn give_back(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, SeqCst);
        if before >= MAX && before - bytes < MAX {
            self.has_room.notify_waiters();
        }
    }
}

pub(crate) struct Committer {
    queue: mpsc::UnboundedSender<Change>,
    uncommitted: Budget<MAX_UNCOMMITTED_BYTES>,
}

impl Committer {
    pub(crate) fn start(database: Arc<dyn Database>, health: &Arc<Health>) -> Self {
        let (queue, changes) = mpsc::unbounded_channel();
        let changes = Arc::new(Mutex::new(changes));
        health.supervise("commits", move |check| {
            let (database, changes) = (database.clone(), changes.clone());
            async move {
                Batcher::new(database, Queue::new(&mut *changes.lock().await, check, BATCH_CHANGES))
                    .run()
                    .await;
            }
        });
        Self { queue, uncommitted: Budget::default() }
    }
}
