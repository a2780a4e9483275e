//! Commits the changes of all terms of a process, with one batch in flight and no timer.
//!
//! A batch has one part for each term. After an unknown outcome, the identical part is sent again. Its sequence number keeps an
//! attempt that arrives late from overwriting later commits, which the fence token alone would allow.

use crate::{
    Storage, StorageError, TARGET,
    database::{
        Alarm, Database, Fault, FaultKind, OwnerRow, PROCESS, Part, Read, Receipt, Record, State, Table,
    },
    health::{Connection, Health},
    storage::retry_pauses,
};
use leasehold::{Fence, Term, extension::Instruments, store::Stale};
use leasehold_service::extension::Outlet;
use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep},
};
use tracing::{Instrument, Span, field::Empty};

const BATCH_CHANGES: usize = 1024;
const BATCH_BYTES: usize = 4 << 20;
/// New turns wait while this much is uncommitted.
const MAX_UNCOMMITTED_BYTES: usize = 64 << 20;
/// What a change counts as at least, so that at most 8,192 wait for a slow database.
const LEAST_BYTES: usize = 8 << 10;
/// How long the changes of a key whose row was found locked are rejected unsent. Each attempt delays all other keys.
const AVOID_LOCKED_FOR: Duration = Duration::from_secs(3);
/// How long a shard that is being handed over waits for a database that fails.
const LEAVE_AFTER: Duration = Duration::from_secs(2);

/// Unique and ascending in this process, so that a later claim of a term voids its earlier one.
fn new_sequence() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    NEXT.fetch_add(1, SeqCst)
}

/// One term's claim on the rows of a shard, or on a checkpoint.
pub(crate) struct Owner {
    pub(crate) storage: Storage,
    pub(crate) kind: Arc<str>,
    pub(crate) term: Term,
    /// Unique and ascending in this process.
    pub(crate) number: u64,
    /// Set for a shard.
    served: Option<(Outlet, Instruments)>,
    /// The sequence numbers of its last part that wrote, and of the one that is being sent. 0 if there is none.
    last: AtomicI64,
    next: AtomicI64,
    /// Why it can commit no more.
    end: OnceLock<StorageError>,
    /// Whether its owner row is gone.
    lacks_row: AtomicBool,
}

/// The changes of one key that build on each other. If one is rejected, so are all later ones.
pub(crate) struct Lineage {
    pub(crate) key: Arc<str>,
    pub(crate) rejection: OnceLock<String>,
}

impl Lineage {
    pub(crate) fn new(key: Arc<str>) -> Arc<Self> {
        Arc::new(Self { key, rejection: OnceLock::new() })
    }
}

/// What one turn writes. If that is nothing, its commit only confirms that the term still owns the rows.
#[derive(Default)]
pub(crate) struct Writes {
    /// `Some(None)` deletes.
    pub(crate) state: Option<Option<State>>,
    pub(crate) alarm: Option<Option<Alarm>>,
    pub(crate) receipt: Option<Receipt>,
    /// The size of what else waits for the commit.
    pub(crate) held_bytes: usize,
}

struct Change {
    owner: Arc<Owner>,
    lineage: Arc<Lineage>,
    writes: Writes,
    span: Span,
    done: Box<dyn FnOnce(Result<(), StorageError>) + Send + Sync>,
}

impl Owner {
    pub(crate) fn new(
        storage: &Storage,
        kind: Arc<str>,
        term: Term,
        served: Option<(Outlet, Instruments)>,
    ) -> Arc<Self> {
        let (last, next) = (AtomicI64::new(0), AtomicI64::new(0));
        let (end, lacks_row) = (OnceLock::new(), AtomicBool::new(false));
        let number = new_sequence().unsigned_abs();
        Arc::new(Self { storage: storage.clone(), kind, term, number, served, last, next, end, lacks_row })
    }

    /// Waits until another turn may begin.
    pub(crate) async fn room(&self) {
        self.storage.0.committer.room().await;
    }

    /// Must succeed before the first read. A write of a former owner is then either seen by that read, or refused.
    pub(crate) async fn claim(self: &Arc<Self>) -> Result<(), StorageError> {
        // The first part of an owner is its claim.
        self.confirm(&Lineage::new(self.term.name().as_str().into())).await
    }

    /// Waits until all earlier changes are committed, and the term is found to own its rows still.
    pub(crate) async fn confirm(self: &Arc<Self>, lineage: &Arc<Lineage>) -> Result<(), StorageError> {
        self.commit(lineage, Writes::default()).await
    }

    pub(crate) async fn commit(
        self: &Arc<Self>,
        lineage: &Arc<Lineage>,
        writes: Writes,
    ) -> Result<(), StorageError> {
        self.room().await;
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
        let change =
            Change { owner: self.clone(), lineage: lineage.clone(), writes, span, done: Box::new(done) };
        let committer = &self.storage.0.committer;
        committer.uncommitted.fetch_add(change.bytes().max(LEAST_BYTES), SeqCst);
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

    /// `changes` are this owner's, sorted by key.
    fn part(&self, changes: &[Change]) -> Part {
        let (mut states, mut alarms, mut receipts) = (Vec::new(), Vec::new(), Vec::new());
        for of_key in changes.chunk_by(Change::has_same_key) {
            let (key, writes) = (&of_key[0].lineage.key, of_key.iter().map(|change| &change.writes));
            states.extend(writes.clone().rev().find_map(|last| Some((key.clone(), last.state.clone()?))));
            alarms.extend(writes.clone().rev().find_map(|last| Some((key.clone(), last.alarm?))));
            receipts.extend(writes.filter_map(|each| Some((key.clone(), each.receipt.clone()?))));
        }
        let previous = Some(self.last.load(SeqCst)).filter(|last| *last > 0);
        let only_reads = states.is_empty() && alarms.is_empty() && receipts.is_empty();
        let sequence = previous.filter(|_| only_reads).unwrap_or_else(|| {
            let _ = self.next.compare_exchange(0, new_sequence(), SeqCst, SeqCst);
            self.next.load(SeqCst)
        });
        let (kind, lease, fence) =
            (self.kind.clone(), self.term.name().clone(), self.term.fence().get().cast_signed());
        Part { kind, lease, fence, previous, sequence, states, alarms, receipts }
    }

    /// Decides on a part that the latest attempt has not written.
    fn check_unwritten(&self, part: &Part, row: Option<OwnerRow>) -> Result<(), StorageError> {
        let lease = &part.lease;
        let Some(row) = row else {
            self.lacks_row.store(true, SeqCst);
            return Err(StorageError::Unclaimed(format!(
                "the owner row of {lease} for the kind `{}` is gone. If a restore has not brought it back, restart a replica",
                part.kind
            )));
        };
        let is_own = row.fence == part.fence && row.process == *PROCESS;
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
        key: &Arc<str>,
        tables: Vec<Table>,
    ) -> Result<Vec<Option<Record>>, StorageError> {
        // Reads have a connection of their own. After a failover, it may still lead to the former server.
        let committed = (self.term.fence().get().cast_signed(), self.last.load(SeqCst));
        let rows = tables
            .into_iter()
            .map(|of| (key.clone(), of))
            .chain([(self.term.name().as_str().into(), Table::Owner)]);
        let mut found = self
            .storage
            .read(rows.map(|(key, of)| Read { kind: self.kind.clone(), key, of }).collect())
            .await;
        match found.pop().flatten() {
            Some(Record::Owner { fence, sequence }) if (fence, sequence) >= committed => return Ok(found),
            // A commit finds out whether the row is gone, or only this connection lacks it.
            None => self.confirm(&Lineage::new(key.clone())).await?,
            Some(_) => {}
        }
        self.storage.0.database.reconnect_reads();
        Err(self.end.get_or_init(|| self.lost_commits()).clone())
    }
}

fn runtime_ended() -> StorageError {
    StorageError::Database("the runtime on which the `Storage` was made has ended".into())
}

impl Change {
    fn bytes(&self) -> usize {
        let state = self.writes.state.iter().flatten().map(|state| state.json.len()).sum::<usize>();
        state + self.writes.held_bytes
    }

    fn has_same_owner(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.owner, &other.owner)
    }

    fn has_same_key(&self, other: &Self) -> bool {
        self.has_same_owner(other) && self.lineage.key == other.lineage.key
    }

    fn finish(self, result: Result<(), StorageError>) {
        let (bytes, committer) = (self.bytes().max(LEAST_BYTES), &self.owner.storage.0.committer);
        let before = committer.uncommitted.fetch_sub(bytes, SeqCst);
        if before >= MAX_UNCOMMITTED_BYTES && before - bytes < MAX_UNCOMMITTED_BYTES {
            committer.has_room.notify_waiters();
        }
        // An exported span ends when it was last left.
        self.span.in_scope(|| (self.done)(result));
    }

    fn reject(self, why: &str) {
        let why = self.lineage.rejection.get_or_init(|| why.to_owned()).clone();
        self.finish(Err(StorageError::Invalid(why)));
    }
}

pub(crate) struct Committer {
    queue: mpsc::UnboundedSender<Change>,
    uncommitted: AtomicUsize,
    has_room: Notify,
}

impl Committer {
    pub(crate) fn start(database: Arc<dyn Database>, health: Arc<Health>) -> Self {
        let (queue, changes) = mpsc::unbounded_channel();
        tokio::spawn(Batcher { database, health, locked: HashMap::new() }.run(changes));
        Self { queue, uncommitted: AtomicUsize::new(0), has_room: Notify::new() }
    }

    /// Waits until another turn may begin.
    pub(crate) async fn room(&self) {
        let is_full = || self.uncommitted.load(SeqCst) >= MAX_UNCOMMITTED_BYTES;
        while is_full() {
            let has_room = self.has_room.notified();
            if is_full() {
                has_room.await;
            }
        }
    }
}

struct Batch {
    /// Sorted by owner and key, and otherwise in their order.
    changes: Vec<Change>,
    /// Whether an attempt may still arrive. The parts must then stay as they are.
    is_in_doubt: bool,
}

impl Batch {
    fn split_off_later_owners(&mut self) -> Option<Self> {
        let is_successor = |pair: &[Change]| {
            let (a, b) = (&pair[0].owner, &pair[1].owner);
            !Arc::ptr_eq(a, b) && a.term.name() == b.term.name() && a.kind == b.kind
        };
        let at = self.changes.windows(2).position(is_successor)?;
        Some(Self { changes: self.changes.split_off(at + 1), is_in_doubt: false })
    }
}

struct Batcher {
    database: Arc<dyn Database>,
    health: Arc<Health>,
    /// By kind and key: until when, and the error.
    locked: HashMap<(Arc<str>, Arc<str>), (Instant, String)>,
}

impl Batcher {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Change>) {
        while let Some(first) = queue.recv().await {
            let mut batches = vec![self.collect(first, &mut queue)];
            // One statement cannot change an owner row twice, so a later owner of the same lease goes after the earlier one.
            while let Some(later) = batches[0].split_off_later_owners() {
                batches.insert(0, later);
            }
            while let Some(mut batch) = batches.pop() {
                if let Err(fault) = self.commit(&mut batch).await {
                    batches.extend(self.isolate(batch, &fault).into_iter().flatten());
                }
            }
        }
    }

    fn collect(&mut self, first: Change, queue: &mut mpsc::UnboundedReceiver<Change>) -> Batch {
        self.locked.retain(|_, (until, _)| Instant::now() < *until);
        let (mut changes, mut bytes) = (Vec::with_capacity((queue.len() + 1).min(BATCH_CHANGES)), 0);
        for change in std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok())) {
            let is_suspect =
                !self.locked.is_empty() && (change.writes.state.is_some() || change.writes.alarm.is_some());
            let locked =
                is_suspect.then(|| self.locked.get(&(change.owner.kind.clone(), change.lineage.key.clone())));
            if let Some((_, why)) = locked.flatten() {
                change.lineage.rejection.get_or_init(|| why.clone());
                // The earlier changes of this key do not depend on this one, but all must end in their order.
                changes
                    .extract_if(.., |earlier| change.has_same_key(earlier))
                    .for_each(|earlier| earlier.reject(why));
            }
            if change.lineage.rejection.get().is_some() {
                change.reject("");
                continue;
            }
            bytes += change.bytes();
            changes.push(change);
            if changes.len() >= BATCH_CHANGES || bytes >= BATCH_BYTES {
                break;
            }
        }
        // The order of the leases keeps processes from a deadlock.
        fn order(change: &Change) -> (&str, &str, u64, &str) {
            (change.owner.term.name().as_str(), &change.owner.kind, change.owner.number, &change.lineage.key)
        }
        changes.sort_by(|a, b| order(a).cmp(&order(b)));
        Batch { changes, is_in_doubt: false }
    }

    /// Tries until all changes have ended, or the database refuses the batch for its content.
    async fn commit(&self, batch: &mut Batch) -> Result<(), Fault> {
        let (began, mut pauses) = (Instant::now(), None);
        loop {
            end_changes_of_ended_owners(&mut batch.changes);
            if batch.changes.is_empty() {
                return Ok(());
            }
            let fault = match self.attempt(&mut batch.changes).await {
                Ok(()) => return Ok(()),
                Err(fault) if matches!(fault.kind, FaultKind::Rejected | FaultKind::Locked) => {
                    return Err(fault);
                }
                Err(fault) => fault,
            };
            batch.is_in_doubt |= fault.kind == FaultKind::Unknown;
            if began.elapsed() >= LEAVE_AFTER {
                for change in batch.changes.iter().filter(|change| change.owner.is_leaving()) {
                    change.owner.end.get_or_init(|| StorageError::Database(fault.why.clone()));
                }
            }
            sleep(pauses.get_or_insert_with(retry_pauses).next_delay()).await;
        }
    }

    async fn attempt(&self, changes: &mut Vec<Change>) -> Result<(), Fault> {
        let (owners, parts): (Vec<_>, Vec<_>) = changes
            .chunk_by(Change::has_same_owner)
            .map(|of_owner| (of_owner[0].owner.clone(), of_owner[0].owner.part(of_owner)))
            .unzip();
        let turns = changes.len() - parts.iter().filter(|part| part.previous.is_none()).count();
        let span = tracing::info_span!(
            target: TARGET, parent: None, "entity.commit",
            turns = turns as i64, shards = parts.len() as i64,
            otel.kind = "client", otel.status_code = Empty, otel.status_description = Empty,
        );
        let (parts, sent): (Arc<[Part]>, _) = (parts.into(), Instant::now());
        let answer = self.database.commit(parts.clone()).instrument(span.clone()).await;

        changes.iter().for_each(|change| _ = change.span.follows_from(&span));
        let fault = answer.as_ref().err();
        if let Some(fault) = fault {
            span.record("otel.status_code", "ERROR").record("otel.status_description", &fault.why);
        }
        if let Some((_, instruments)) = owners.iter().find_map(|owner| owner.served.as_ref()) {
            instruments.entity_commit(turns, if fault.is_some() { "error" } else { "ok" }, sent.elapsed());
        }
        let outage = fault.filter(|fault| matches!(fault.kind, FaultKind::Unavailable | FaultKind::Unknown));
        self.health.record(Connection::Commits, sent, outage);

        for (index, row) in answer? {
            if let Err(error) = owners[index].check_unwritten(&parts[index], row) {
                owners[index].end.get_or_init(|| error);
            }
        }
        for (owner, part) in owners.iter().zip(&*parts).filter(|(_, part)| part.writes()) {
            owner.last.store(part.sequence, SeqCst);
            owner.next.store(0, SeqCst);
        }
        for change in changes.drain(..) {
            let result = change.owner.end.get().cloned().map_or(Ok(()), Err);
            change.finish(result);
        }
        Ok(())
    }

    /// Halves a refused batch, until the key that is the cause stands alone. In doubt, it can only find the owner.
    fn isolate(&mut self, Batch { mut changes, is_in_doubt }: Batch, fault: &Fault) -> Option<[Batch; 2]> {
        let belong_together = if is_in_doubt { Change::has_same_owner } else { Change::has_same_key };
        let units: Vec<_> = changes.chunk_by(belong_together).map(<[Change]>::len).collect();
        if units.len() > 1 {
            let second = changes.split_off(units[..units.len() / 2].iter().sum());
            return Some([second, changes].map(|changes| Batch { changes, is_in_doubt }));
        }
        let Change { owner, lineage, .. } = changes.first()?;
        tracing::warn!(target: TARGET, lease = %owner.term.name(), error = fault.why, "the database has rejected a change");
        if is_in_doubt {
            owner.end.get_or_init(|| StorageError::Database(fault.why.clone()));
            end_changes_of_ended_owners(&mut changes);
            return None;
        }
        if fault.kind == FaultKind::Locked {
            let avoided = (Instant::now() + AVOID_LOCKED_FOR, fault.why.clone());
            self.locked.insert((owner.kind.clone(), lineage.key.clone()), avoided);
        }
        changes.into_iter().for_each(|change| change.reject(&fault.why));
        None
    }
}

fn end_changes_of_ended_owners(changes: &mut Vec<Change>) {
    // Once for each owner, so that a part is never sent in part.
    for owner in changes.chunk_by(Change::has_same_owner).map(|of_owner| &of_owner[0].owner) {
        if let Err(error) = owner.check() {
            owner.end.get_or_init(|| error);
        }
    }
    for change in changes.extract_if(.., |change| change.owner.end.get().is_some()) {
        let result = change.owner.check();
        change.finish(result);
    }
}
