//! Sends the batches of changes, one at a time, and finds out what became of those that failed.
//!
//! A batch has one *part* for each [`Owner`], which is the holder of one shard or checkpoint. Each owner has
//! an *owner row* in the database with the sequence number of its last write. The database writes a part only
//! if that row still has the part's previous sequence number, and then gives the row the part's own number.
//! The exception is an owner's first part, its *claim*, which takes the row over from an earlier owner.
//!
//! After an unknown outcome, a part is *in doubt*: it may have been written, or may still be. Its owner then
//! sends nothing but an empty part with the same previous number, which *settles* the doubt:
//!
//! * If the empty part is accepted, the part in doubt can never be written. Its changes are sent again.
//! * If the owner row has the number of the part in doubt, that part was written. Its changes are confirmed
//!   after one more empty part, which waits for the database's standbys. If the row has the previous number
//!   again by then, a failover has undone the part, and the first case applies.
//!
//! The [`Queue`] isolates the keys of a failed batch. This file decides when a change that keeps failing is
//! rejected, together with its *lineage*: the later changes of the same key that build on it.
//!
//! An owner *ends* when it can commit no more, for example because it has lost its lease. A change is
//! *aborted* if its owner has ended or its lineage is rejected. The batcher then *gives it up*, which
//! completes it with an error.

use super::{
    Owner,
    change::{Change, Rejection},
    health::Health,
    new_sequence,
    queue::{Cause, IsolatedKey, Item, Queue},
};
use crate::{
    StorageError, TARGET,
    database::{Database, Fault, FaultKind, Part, UnwrittenPart, retry_pauses},
};
use leasehold_core::backoff::Backoff;
use leasehold_runtime::extension::Instruments;
use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::{
    sync::{Mutex, mpsc},
    time::{Instant, sleep},
};
use tracing::{Instrument, field::Empty};

/// The maximum number of small writing changes in a batch. A large change counts as several, so this bounds a
/// batch to about 4 MiB.
const MAX_BATCH_CHANGES: usize = 1024;
/// How long a shard that is being handed over waits for a change that fails. A longer wait would hold up a
/// successor that may be able to commit.
const HANDOFF_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times a change must fail in a batch without other keys before it is rejected. Fewer failures
/// could be a coincidence. This does not apply if the database has explicitly refused the change's row.
const REJECT_AFTER_FAILURES: u32 = 5;
/// How long a change must fail while other keys succeed, before it is rejected. A count alone is not enough,
/// because one brief outage can cause several failures in a row.
const REJECT_CULPRIT_AFTER: Duration = Duration::from_secs(5);
/// How long a change must fail before it is rejected, when no other key has succeeded in the meantime to show
/// that this change is at fault.
const REJECT_ANYWAY_AFTER: Duration = Duration::from_mins(1);
/// The pause between attempts while all keys fail. Each key backs off on its own, so without this pause, many
/// keys together would retry continuously.
const WIDESPREAD_PAUSE: Duration = Duration::from_millis(250);

/// Spawns the batcher under supervision, and returns the channel on which it receives changes.
pub(super) fn start(database: Arc<dyn Database>, health: &Arc<Health>) -> mpsc::UnboundedSender<Change> {
    let (changes_tx, changes_rx) = mpsc::unbounded_channel();
    // After a panic, the next batcher takes the channel over.
    let changes_rx = Arc::new(Mutex::new(changes_rx));
    health.supervise("commits", move |check| {
        let database = database.clone();
        let changes_rx = changes_rx.clone();
        async move {
            let mut changes_rx = changes_rx.lock().await;
            let queue = Queue::new(&mut changes_rx, check, MAX_BATCH_CHANGES);
            Batcher::new(database, queue).run().await;
        }
    });
    changes_tx
}

/// The state of the one task that commits for a `Storage`.
struct Batcher<'a> {
    database: Arc<dyn Database>,
    queue: Queue<'a, Change>,
    /// The latest batch that the database has answered without an error. Its callbacks run while the database
    /// works on the next one.
    written_batch: Vec<Change>,
    /// The parts in doubt, in the order in which they are to be settled.
    in_doubt_parts: Vec<InDoubtPart>,
    /// How many parts in doubt the next request settles. A failure halves this, because the row of one owner
    /// may be locked for long.
    settle_count: usize,
    /// When the next settling request may be sent.
    settle_at: Instant,
    settle_pauses: Backoff,
    /// The error of the latest request that has failed.
    last_error: String,
    /// The instruments of the latest batch that has failed. Probes and empty parts have none, so their
    /// failures are counted here.
    failure_instruments: Option<Instruments>,
}

fn log_rejection(change: &Change, error: &str) {
    let lease = change.lease();
    if let Some(instruments) = change.owner.instruments() {
        leasehold_runtime::log_or_count!(
            warn, target: TARGET, instruments.incidents(), lease, cause: error,
            "the database has rejected a change", error
        );
    } else {
        tracing::warn!(target: TARGET, %lease, error, "the database has rejected a change of a checkpoint");
    }
}

/// A part whose outcome is unknown.
struct InDoubtPart {
    owner: Arc<Owner>,
    /// The sequence number of the part in doubt.
    sequence: i64,
    /// The sequence number of the empty part that settles it.
    settling_sequence: i64,
    /// Whether the owner row had the part when it was last seen. A failover can still undo that.
    is_written: bool,
    /// Whether the warning about the unknown outcome has been logged.
    is_logged: bool,
}

impl InDoubtPart {
    /// Returns the empty part that settles this one.
    fn settling_part(&self) -> Part {
        let part = self.owner.part(&[]);
        let previous = if self.is_written { Some(self.sequence) } else { part.previous };
        Part { previous, sequence: self.settling_sequence, ..part }
    }

    /// Returns the sequence number by which the owner row would show that `is_written` is wrong.
    fn contrary_sequence(&self) -> i64 {
        if self.is_written { self.owner.last_sequence.load(SeqCst) } else { self.sequence }
    }
}

impl<'a> Batcher<'a> {
    fn new(database: Arc<dyn Database>, queue: Queue<'a, Change>) -> Self {
        Self {
            database,
            queue,
            written_batch: Vec::new(),
            in_doubt_parts: Vec::new(),
            settle_count: 1,
            settle_at: Instant::now(),
            settle_pauses: retry_pauses(),
            last_error: String::new(),
            failure_instruments: None,
        }
    }

    /// Commits batches until the channel of changes is closed.
    async fn run(mut self) {
        loop {
            // Settling and aborting can complete changes. The changes of a key must complete in order, so
            // confirm the previous batch first.
            if !self.in_doubt_parts.is_empty() || self.queue.has_isolated_items() {
                self.confirm_written();
            }

            self.in_doubt_parts.retain(|in_doubt| in_doubt.owner.error().is_none());
            if !self.in_doubt_parts.is_empty() && self.settle_at <= Instant::now() {
                let has_answered = self.settle().await;
                if !has_answered {
                    self.await_database().await;
                }
            }
            if self.queue.has_isolated_items() {
                self.give_up_aborted(None);
            }

            let changes = self.queue.next_pipelined(self.written_batch.len());
            if !changes.is_empty() {
                self.commit(changes).await;
            } else if !self.written_batch.is_empty() {
                self.confirm_written();
            } else {
                let until = if self.in_doubt_parts.is_empty() { None } else { Some(self.settle_at) };
                let is_open = self.queue.wait(until).await;
                if !is_open {
                    return;
                }
                // Let the other ready tasks submit their changes, so that the first change of a burst does
                // not get a batch to itself.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Runs the callbacks of the latest successful batch. Call this before completing any other change,
    /// because the changes of a key must complete in order.
    fn confirm_written(&mut self) {
        for change in self.written_batch.drain(..) {
            change.confirm();
        }
    }

    /// Sends `changes` as one batch, and confirms the previous batch while the database works on it. Ends the
    /// owners that have lost their rows. After a failure, this [recovers](Self::recover) before it returns.
    async fn commit(&mut self, mut changes: Vec<Change>) {
        // The sort is stable, so the changes of one key keep their order.
        changes.sort_by(|a, b| (a.owner.order(), a.key()).cmp(&(b.owner.order(), b.key())));
        self.remove_aborted(&mut changes);
        self.defer_successor(&mut changes);
        if changes.is_empty() {
            return;
        }

        // `owners` and `parts` have the same order.
        let by_owner = || changes.chunk_by(Change::has_same_owner);
        let owners: Vec<_> = by_owner().map(|group| group[0].owner.clone()).collect();
        let instruments = owners.iter().find_map(|owner| owner.instruments());
        let parts: Arc<[Part]> = by_owner().map(|group| group[0].owner.part(group)).collect();

        let sent_at = Instant::now();
        let previous_batch = std::mem::take(&mut self.written_batch);
        let confirm_previous = async {
            if !previous_batch.is_empty() {
                // Yield, so that the connection's task sends the new batch before the callbacks run.
                tokio::task::yield_now().await;
                for change in previous_batch {
                    change.confirm();
                }
            }
        };
        let (answer, ()) =
            tokio::join!(biased; self.send(parts.clone(), &changes, instruments), confirm_previous);
        let unwritten_parts = match answer {
            Ok(unwritten_parts) => unwritten_parts,
            Err(fault) => {
                self.last_error = fault.why;
                self.failure_instruments = instruments.cloned();
                return Box::pin(self.recover(changes, &parts, sent_at, fault.kind)).await;
            }
        };

        self.queue.succeeded(&changes, sent_at.elapsed());
        for UnwrittenPart { index, owner_row } in unwritten_parts {
            owners[index].end_unless_written(&parts[index], owner_row);
        }
        for (owner, part) in owners.iter().zip(&*parts) {
            owner.last_sequence.store(part.sequence, SeqCst);
        }
        self.written_batch = changes;
    }

    /// Removes and fails the changes whose owner has ended, or whose lineage is rejected. `changes` must be
    /// sorted. Owners that have lost their lease are ended first. The previous batch is confirmed before any
    /// change fails, to keep the callbacks in order.
    fn remove_aborted(&mut self, changes: &mut Vec<Change>) {
        for group in changes.chunk_by(Change::has_same_owner) {
            group[0].owner.end_if_lost();
        }
        for change in changes.extract_if(.., |change| change.is_aborted()) {
            self.confirm_written();
            change.give_up();
        }
    }

    /// Truncates a sorted batch before the second owner of the same row, and returns the rest to the queue.
    /// One statement cannot change an owner row twice.
    fn defer_successor(&mut self, changes: &mut Vec<Change>) {
        let is_successor = |pair: &[Change]| {
            !pair[0].has_same_owner(&pair[1])
                && pair[0].lease() == pair[1].lease()
                && pair[0].kind() == pair[1].kind()
        };
        if let Some(at) = changes.windows(2).position(is_successor) {
            self.queue.put_back(changes.split_off(at + 1));
        }
    }

    /// Sends one request, with its span and its metrics. Returns the index and the owner row of each part
    /// that it has not written.
    async fn send(
        &self,
        parts: Arc<[Part]>,
        changes: &[Change],
        instruments: Option<&Instruments>,
    ) -> Result<Vec<UnwrittenPart>, Fault> {
        let claims = parts.iter().filter(|part| part.is_claim()).count();
        let turns = changes.len() - claims;
        let span = tracing::info_span!(
            target: TARGET, parent: None, "entity.commit",
            turns = turns as i64, shards = parts.len() as i64,
            otel.kind = "client", otel.status_code = Empty, otel.status_description = Empty,
            "error.type" = Empty,
        );

        let sent_at = Instant::now();
        let answer = self.queue.check.wait(self.database.commit(parts)).instrument(span.clone()).await;
        for change in changes {
            change.span.follows_from(&span);
        }
        if let Err(fault) = &answer {
            leasehold_runtime::extension::record_error(&span, "database", &fault.why);
        }

        // The success of an empty request is not counted, because it can succeed while all real ones fail.
        let is_counted = answer.is_err() || !changes.is_empty();
        if is_counted && let Some(instruments) = instruments {
            let outcome = if answer.is_err() { "error" } else { "ok" };
            instruments.entity_commit(turns, outcome, sent_at.elapsed());
            if answer.as_ref().is_err_and(|fault| fault.kind == FaultKind::Full) {
                instruments.entity_disk_full();
            }
        }
        answer
    }

    /// Finds out why a batch has failed, and returns it to the queue. A change that was refused or keeps
    /// failing on its own is marked for rejection. In an outage, this waits until the database is back.
    async fn recover(
        &mut self,
        mut changes: Vec<Change>,
        parts: &[Part],
        sent_at: Instant,
        fault: FaultKind,
    ) {
        let took = sent_at.elapsed();
        let why = self.last_error.clone();
        if fault == FaultKind::Full {
            return self.reject_writes(changes, took, &why);
        }

        let newly_in_doubt = self.record_failed_attempt(&mut changes, parts, sent_at, fault);
        self.settle_count = newly_in_doubt.max(1);
        let cause = self.find_cause(fault, newly_in_doubt).await;

        let was_widespread = self.queue.is_widespread();
        if let Some(lone_key) = self.queue.failed(changes, took, cause, &why) {
            if cause == Cause::Outage {
                // The time of an outage does not count against the change.
                lone_key.first().failing_since = None;
            }
            let keeps_failing = !was_widespread && has_exhausted_retries(lone_key);
            if cause == Cause::Row || keeps_failing {
                let change = lone_key.first();
                log_rejection(change, &why);
                // If the refused change is not a call, the calls behind it may succeed without it, and should
                // be retried. Each call that writes has a receipt (its stored reply).
                let spares_calls = cause == Cause::Row && change.writes.receipt.is_none();
                change.rejection = Some(Rejection { why, fault, spares_calls });
            }
        }

        if cause == Cause::Outage {
            self.await_database().await;
        } else if cause == Cause::Unknown && was_widespread {
            sleep(WIDESPREAD_PAUSE).await;
        }
    }

    /// Records the failed attempt on each change, and marks the parts that may have been written as in doubt.
    /// Returns the number of such parts. They are queued to be settled before older ones.
    fn record_failed_attempt(
        &mut self,
        changes: &mut [Change],
        parts: &[Part],
        sent_at: Instant,
        fault: FaultKind,
    ) -> usize {
        let mut in_doubt_parts = Vec::new();
        for (owner_changes, part) in changes.chunk_by_mut(Change::has_same_owner).zip(parts) {
            for change in &mut *owner_changes {
                change.failed_sequence = Some(part.sequence);
                change.failing_since.get_or_insert(sent_at);
            }
            // A claim is never in doubt: it has no rows, and the next claim voids it.
            if fault == FaultKind::Unknown && part.writes() && !part.is_claim() {
                let owner = owner_changes[0].owner.clone();
                owner.is_in_doubt.store(true, SeqCst);
                in_doubt_parts.push(InDoubtPart {
                    owner,
                    sequence: part.sequence,
                    settling_sequence: new_sequence(),
                    is_written: false,
                    is_logged: false,
                });
            }
        }
        let count = in_doubt_parts.len();
        self.in_doubt_parts.splice(..0, in_doubt_parts);
        count
    }

    /// Distinguishes an outage from trouble with the batch, by a request without rows. If the batch has left
    /// parts in doubt, that request settles them.
    async fn find_cause(&mut self, fault: FaultKind, newly_in_doubt: usize) -> Cause {
        if matches!(fault, FaultKind::Rejected | FaultKind::Blocked) {
            return Cause::Row;
        }
        if newly_in_doubt > 0 {
            let has_answered = self.settle().await;
            if has_answered {
                return Cause::Unknown;
            }
        }
        match self.probe().await {
            Ok(()) => Cause::Unknown,
            Err(_) => Cause::Outage,
        }
    }

    /// Handles a full disk: marks the changes of each key that writes for rejection, and returns the batch to
    /// the queue. No probe can show when the disk has space again, so writes fail fast, and reads go on.
    fn reject_writes(&mut self, mut changes: Vec<Change>, took: Duration, why: &str) {
        for key_changes in changes.chunk_by_mut(|a, b| a.has_same_owner(b) && a.key() == b.key()) {
            if key_changes.iter().any(|change| change.size() > 0) {
                let rejection = Rejection { why: why.into(), fault: FaultKind::Full, spares_calls: false };
                for change in key_changes {
                    change.rejection = Some(rejection.clone());
                }
            }
        }
        self.queue.failed(changes, took, Cause::Full, why);
    }

    /// Sends empty parts to settle the first `settle_count` parts in doubt. Returns whether the database has
    /// answered.
    async fn settle(&mut self) -> bool {
        let count = self.settle_count.min(self.in_doubt_parts.len());
        let mut in_doubt_parts: Vec<_> = self.in_doubt_parts.drain(..count).collect();
        in_doubt_parts.sort_by(|a, b| a.owner.order().cmp(&b.owner.order()));
        let parts: Arc<[Part]> = in_doubt_parts.iter().map(InDoubtPart::settling_part).collect();
        let unwritten_parts = match self.send(parts.clone(), &[], self.failure_instruments.as_ref()).await {
            Ok(unwritten_parts) => unwritten_parts,
            Err(fault) => {
                if !in_doubt_parts[0].is_logged {
                    in_doubt_parts[0].is_logged = true;
                    tracing::warn!(
                        target: TARGET, error = fault.why,
                        "the outcome of a commit is still unknown; its shards wait"
                    );
                }
                self.settle_count = in_doubt_parts.len().div_ceil(2);
                self.settle_at = Instant::now() + self.settle_pauses.next_delay();
                self.last_error = fault.why;
                self.in_doubt_parts.extend(in_doubt_parts);
                return false;
            }
        };

        self.settle_pauses.reset();
        self.settle_count = 2 * in_doubt_parts.len();
        self.settle_at = Instant::now();

        self.apply_settlement(in_doubt_parts, &parts, unwritten_parts);
        true
    }

    /// Evaluates the answer to a settling request, and confirms the changes that are now known to be durable.
    /// `empty_parts` has the part that was sent for each element of `in_doubt_parts`.
    fn apply_settlement(
        &mut self,
        in_doubt_parts: Vec<InDoubtPart>,
        empty_parts: &[Part],
        mut unwritten_parts: Vec<UnwrittenPart>,
    ) {
        let mut written_sequences = Vec::new();
        for (index, (in_doubt, part)) in in_doubt_parts.into_iter().zip(empty_parts).enumerate() {
            if let Some(unwritten) = unwritten_parts.iter_mut().find(|unwritten| unwritten.index == index) {
                // The empty part was not written, and the owner row shows why.
                let row = unwritten.owner_row.take();
                let is_contrary = row.as_ref().is_some_and(|row| {
                    row.is_claimed_by(part) && row.sequence == in_doubt.contrary_sequence()
                });
                if is_contrary {
                    // The part in doubt was written after all, or a failover has undone it. Only a successful
                    // write waits for the standbys, so one more empty part must confirm that.
                    let is_written = !in_doubt.is_written;
                    self.in_doubt_parts
                        .insert(0, InDoubtPart { settling_sequence: new_sequence(), is_written, ..in_doubt });
                    continue;
                }
                in_doubt.owner.end_unless_written(part, row);
            }
            in_doubt.owner.last_sequence.store(in_doubt.settling_sequence, SeqCst);
            in_doubt.owner.is_in_doubt.store(false, SeqCst);
            if in_doubt.is_written {
                written_sequences.push(in_doubt.sequence);
            }
        }

        let written_changes = self.queue.extract(|change| {
            change.failed_sequence.is_some_and(|sequence| written_sequences.contains(&sequence))
        });
        for change in written_changes {
            change.confirm();
        }
    }

    /// Tests whether the database accepts commits.
    async fn probe(&self) -> Result<(), Fault> {
        self.send([Part::probe()].into(), &[], self.failure_instruments.as_ref()).await.map(drop)
    }

    /// Sends probes until one succeeds. Retrying real batches instead would shrink the batch limit, and a
    /// replica without shards would have nothing to send that shows whether the outage continues.
    ///
    /// While the probes fail, this holds back new calls, and gives up aborted changes. It returns early if
    /// the channel of changes is closed.
    async fn await_database(&mut self) {
        let began = Instant::now();
        let mut pauses = retry_pauses();
        // This guard holds back new calls, from the first failed probe until the outage ends.
        let mut outage_guard = None;
        while !self.queue.is_closed() {
            let Err(fault) = self.probe().await else { break };
            self.queue.check.record_failure(&fault.why);
            if outage_guard.is_none() {
                outage_guard = Some(self.queue.check.mark_down());
            }
            self.last_error = fault.why;
            self.give_up_aborted(Some(began));
            sleep(pauses.next_delay()).await;
        }
        self.queue.check.record_success();
    }

    /// Applies [`abort_if_due`] to each queued change, and gives up those that are then aborted. In an
    /// outage, a change that was never sent counts as failing since `outage_began`.
    fn give_up_aborted(&mut self, outage_began: Option<Instant>) {
        // One pass does both, so that a rejection reaches the later changes of its lineage, and not the
        // earlier ones.
        let aborted_changes = self.queue.extract(|change| {
            abort_if_due(change, outage_began, &self.last_error);
            change.is_aborted()
        });
        for change in aborted_changes {
            change.give_up();
        }
    }
}

/// Whether the first change of a key has failed alone often enough, and for long enough, to be rejected.
fn has_exhausted_retries(key: &mut IsolatedKey<Change>) -> bool {
    let reject_after = if key.is_culprit { REJECT_CULPRIT_AFTER } else { REJECT_ANYWAY_AFTER };
    let failing_since = key.first().failing_since;
    key.failed_alone >= REJECT_AFTER_FAILURES
        && failing_since.is_some_and(|since| since.elapsed() >= reject_after)
}

/// Applies a change's pending rejection to its lineage. Also ends its owner if that has lost its lease, or if
/// the failing change has delayed a handoff for too long.
fn abort_if_due(change: &Change, outage_began: Option<Instant>, last_error: &str) {
    let failing_since = change.failing_since.or(outage_began);
    let is_past_handoff_timeout =
        failing_since.is_some_and(|since| since.elapsed() >= HANDOFF_COMMIT_TIMEOUT);
    // A change is blocked while its owner has a part in doubt. It is not rejected yet, because that part may
    // turn out to be written.
    if let Some(rejection) = &change.rejection
        && !change.is_blocked()
    {
        change.lineage.rejection.get_or_init(|| rejection.clone());
    } else if is_past_handoff_timeout && change.owner.is_leaving() {
        change.owner.end(StorageError::Database(last_error.to_owned()));
    }
    change.owner.end_if_lost();
}
