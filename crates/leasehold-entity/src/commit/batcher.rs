//! Sends the batches, one at a time, and finds out what became of those that failed.
//!
//! After an unknown outcome, a part is *in doubt*, and its owner sends nothing but an empty part with the same previous number.
//! If that is accepted, the part can never be written. Otherwise the owner row shows that it was.

use super::{
    Owner,
    change::{Change, Rejection},
    health::Health,
    new_sequence,
    queue::{Cause, Item, Queue},
};
use crate::{
    StorageError, TARGET,
    database::{Database, Fault, FaultKind, OwnerRow, Part, retry_pauses},
};
use leasehold::{extension::Instruments, store::backoff::Backoff};
use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::{
    sync::{Mutex, mpsc},
    time::{Instant, sleep},
};
use tracing::{Instrument, field::Empty};

/// A batch has up to so many changes that write.
const BATCH_CHANGES: usize = 1024;
/// How long a shard that is being handed over waits for a change that fails.
const LEAVE_AFTER: Duration = Duration::from_secs(2);
/// A change that fails alone is rejected after so many failures and this time, if other keys succeed.
const REJECT_AFTER: (u32, Duration) = (5, Duration::from_secs(5));
/// The same, if no other key is written.
const REJECT_ANYWAY_AFTER: Duration = Duration::from_mins(1);
/// The pause between attempts while all keys fail.
const WIDESPREAD_PAUSE: Duration = Duration::from_millis(250);

pub(super) fn start(database: Arc<dyn Database>, health: &Arc<Health>) -> mpsc::UnboundedSender<Change> {
    let (sender, changes) = mpsc::unbounded_channel();
    let changes = Arc::new(Mutex::new(changes));
    health.supervise("commits", move |check| {
        let (database, changes) = (database.clone(), changes.clone());
        async move {
            Batcher::new(database, Queue::new(&mut *changes.lock().await, check, BATCH_CHANGES)).run().await;
        }
    });
    sender
}

struct Batcher<'a> {
    database: Arc<dyn Database>,
    queue: Queue<'a, Change>,
    /// The latest batch. Its senders are told while the database works on the next one.
    written: Vec<Change>,
    doubts: Vec<Doubt>,
    /// How many doubts one request settles, and when. The row of one owner may be locked for long.
    settle_next: (usize, Instant),
    pauses: Backoff,
    /// The latest failure, and where its repetitions are counted.
    failure: (String, Option<Instruments>),
}

struct Doubt {
    owner: Arc<Owner>,
    /// The numbers of the part in doubt, and of the empty one.
    sequence: i64,
    settling: i64,
    is_written: bool,
    is_logged: bool,
}

impl<'a> Batcher<'a> {
    fn new(database: Arc<dyn Database>, queue: Queue<'a, Change>) -> Self {
        let (doubts, settle_next, failure) = (Vec::new(), (1, Instant::now()), Default::default());
        Self { database, queue, written: Vec::new(), doubts, settle_next, pauses: retry_pauses(), failure }
    }

    async fn run(mut self) {
        loop {
            if !self.doubts.is_empty() || self.queue.has_suspects() {
                self.confirm_written();
            }
            self.doubts.retain(|doubt| doubt.owner.error().is_none());
            if !self.doubts.is_empty() && self.settle_next.1 <= Instant::now() && !self.settle().await {
                self.await_database().await;
            }
            if self.queue.has_suspects() {
                self.end_hopeless(None);
            }
            let changes = self.queue.next_beside(self.written.len());
            if !changes.is_empty() {
                self.commit(changes).await;
            } else if !self.written.is_empty() {
                self.confirm_written();
            } else if self.queue.wait(self.doubts.first().map(|_| self.settle_next.1)).await {
                // The first change of a burst must not take a commit for itself while the other turns are ready to run.
                tokio::task::yield_now().await;
            } else {
                return;
            }
        }
    }

    /// Must come before any other change ends, since those of one key end in their order.
    fn confirm_written(&mut self) {
        self.written.drain(..).for_each(Change::confirm);
    }

    async fn commit(&mut self, mut changes: Vec<Change>) {
        changes.sort_by(|a, b| (a.owner.order(), a.key()).cmp(&(b.owner.order(), b.key())));
        for of_owner in changes.chunk_by(Change::has_same_owner) {
            of_owner[0].owner.end_if_lost();
        }
        for change in changes.extract_if(.., |change| change.is_hopeless()) {
            self.confirm_written();
            change.give_up();
        }
        // One statement cannot change an owner row twice, so a later owner of the same lease goes after the earlier one.
        let is_successor = |pair: &[Change]| {
            !pair[0].has_same_owner(&pair[1])
                && pair[0].lease() == pair[1].lease()
                && pair[0].kind() == pair[1].kind()
        };
        if let Some(at) = changes.windows(2).position(is_successor) {
            self.queue.put_back(changes.split_off(at + 1));
        }
        if changes.is_empty() {
            return;
        }
        let (owners, parts): (Vec<_>, Vec<_>) = changes
            .chunk_by(Change::has_same_owner)
            .map(|of_owner| (of_owner[0].owner.clone(), of_owner[0].owner.part(of_owner)))
            .unzip();
        let instruments = owners.iter().find_map(|owner| Some(&owner.served.as_ref()?.1));
        let (parts, sent): (Arc<[Part]>, _) = (parts.into(), Instant::now());
        let written = std::mem::take(&mut self.written);
        let confirm = async {
            if !written.is_empty() {
                // The task of the connection sends the batch first.
                tokio::task::yield_now().await;
                written.into_iter().for_each(Change::confirm);
            }
        };
        let unwritten = match tokio::join!(biased; self.send(parts.clone(), &changes, instruments), confirm).0
        {
            Ok(unwritten) => unwritten,
            Err(fault) => {
                self.failure = (fault.why, instruments.cloned());
                return Box::pin(self.recover(changes, &parts, sent, fault.kind)).await;
            }
        };
        self.queue.succeeded(&changes, sent.elapsed());
        for (index, row) in unwritten {
            owners[index].end_unless_written(&parts[index], row);
        }
        for (owner, part) in owners.iter().zip(&*parts) {
            owner.last.store(part.sequence, SeqCst);
        }
        self.written = changes;
    }

    async fn send(
        &self,
        parts: Arc<[Part]>,
        changes: &[Change],
        instruments: Option<&Instruments>,
    ) -> Result<Vec<(usize, Option<OwnerRow>)>, Fault> {
        let turns = changes.len() - parts.iter().filter(|part| part.previous.is_none()).count();
        let span = tracing::info_span!(
            target: TARGET, parent: None, "entity.commit",
            turns = turns as i64, shards = parts.len() as i64,
            otel.kind = "client", otel.status_code = Empty, otel.status_description = Empty,
        );
        let sent = Instant::now();
        let answer = self.queue.check.wait(self.database.commit(parts)).instrument(span.clone()).await;
        changes.iter().for_each(|change| _ = change.span.follows_from(&span));
        if let Err(fault) = &answer {
            span.record("otel.status_code", "ERROR").record("otel.status_description", &fault.why);
        }
        // An empty request can succeed while all real ones fail.
        if let Some(instruments) = instruments.filter(|_| answer.is_err() || !changes.is_empty()) {
            instruments.entity_commit(turns, if answer.is_err() { "error" } else { "ok" }, sent.elapsed());
            if answer.as_ref().is_err_and(|fault| fault.kind == FaultKind::Full) {
                instruments.entity_disk_full();
            }
        }
        answer
    }

    async fn recover(&mut self, mut changes: Vec<Change>, parts: &[Part], sent: Instant, fault: FaultKind) {
        let (took, why, mut doubts) = (sent.elapsed(), self.failure.0.clone(), Vec::new());
        if fault == FaultKind::Full {
            return self.reject_writes(changes, took, &why);
        }
        for (of_owner, part) in changes.chunk_by_mut(Change::has_same_owner).zip(parts) {
            for change in &mut *of_owner {
                change.sent_as = part.sequence;
                change.fails_since.get_or_insert(sent);
            }
            // A claim has no rows, and the next one voids it.
            if fault == FaultKind::Unknown && part.writes() && part.previous.is_some() {
                let owner = of_owner[0].owner.clone();
                owner.is_in_doubt.store(true, SeqCst);
                doubts.push(Doubt {
                    owner,
                    sequence: part.sequence,
                    settling: new_sequence(),
                    is_written: false,
                    is_logged: false,
                });
            }
        }
        let count = doubts.len();
        self.doubts.splice(..0, doubts);
        self.settle_next.0 = count.max(1);
        let cause = match fault {
            FaultKind::Rejected | FaultKind::Blocked => Cause::Row,
            _ if count > 0 && self.settle().await || self.probe().await.is_ok() => Cause::Unknown,
            _ => Cause::Outage,
        };
        let was_widespread = self.queue.is_widespread();
        if let Some(key) = self.queue.failed(changes, took, cause, &why) {
            let patience = if key.is_cause { REJECT_AFTER.1 } else { REJECT_ANYWAY_AFTER };
            let is_repeated = key.failed_alone >= REJECT_AFTER.0 && !was_widespread;
            let change = key.first();
            if cause == Cause::Outage {
                change.fails_since = None;
            }
            if cause == Cause::Row
                || is_repeated && change.fails_since.is_some_and(|since| since.elapsed() >= patience)
            {
                tracing::warn!(target: TARGET, lease = change.lease(), error = why, "the database has rejected a change");
                // Each call that writes has a receipt.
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

    /// No probe can show when a full disk has room again. So the callers are told at once, and the reads go on.
    fn reject_writes(&mut self, mut changes: Vec<Change>, took: Duration, why: &str) {
        for of_key in changes.chunk_by_mut(|a, b| a.has_same_owner(b) && a.key() == b.key()) {
            if of_key.iter().any(|change| change.size() > 0) {
                let rejection = Rejection { why: why.into(), fault: FaultKind::Full, spares_calls: false };
                of_key.iter_mut().for_each(|change| change.rejection = Some(rejection.clone()));
            }
        }
        self.queue.failed(changes, took, Cause::Full, why);
    }

    /// Sends the empty parts of some doubts. Returns whether the database has answered.
    async fn settle(&mut self) -> bool {
        let mut doubts: Vec<_> = self.doubts.drain(..self.settle_next.0.min(self.doubts.len())).collect();
        doubts.sort_by(|a, b| a.owner.order().cmp(&b.owner.order()));
        let part = |doubt: &Doubt| Part { sequence: doubt.settling, ..doubt.owner.part(&[]) };
        let parts: Arc<[Part]> = doubts.iter().map(part).collect();
        let mut unwritten = match self.send(parts.clone(), &[], self.failure.1.as_ref()).await {
            Ok(unwritten) => unwritten,
            Err(fault) => {
                if !std::mem::replace(&mut doubts[0].is_logged, true) {
                    tracing::warn!(target: TARGET, error = fault.why, "the outcome of a commit is still unknown; its shards wait");
                }
                self.settle_next = (doubts.len().div_ceil(2), Instant::now() + self.pauses.next_delay());
                self.failure.0 = fault.why;
                self.doubts.extend(doubts);
                return false;
            }
        };
        self.pauses.reset();
        self.settle_next = (2 * doubts.len(), Instant::now());
        let mut written = Vec::new();
        for (index, (doubt, part)) in doubts.into_iter().zip(&*parts).enumerate() {
            match unwritten.iter_mut().find(|(at, _)| *at == index).map(|(_, row)| row.take()) {
                // The standbys may still lack it. The next empty part is a write, and so waits for them.
                Some(Some(row)) if !doubt.is_written && row.is_of(part) && row.sequence == doubt.sequence => {
                    doubt.owner.last.store(doubt.sequence, SeqCst);
                    self.doubts.insert(0, Doubt { settling: new_sequence(), is_written: true, ..doubt });
                    continue;
                }
                Some(row) => doubt.owner.end_unless_written(part, row),
                None => {}
            }
            doubt.owner.last.store(doubt.settling, SeqCst);
            doubt.owner.is_in_doubt.store(false, SeqCst);
            written.extend(doubt.is_written.then_some(doubt.sequence));
        }
        self.queue.extract(|change| written.contains(&change.sent_as)).into_iter().for_each(Change::confirm);
        true
    }

    /// Tries to write an owner row that does not exist. That needs no shard, and waits for no row.
    async fn probe(&self) -> Result<(), Fault> {
        let part =
            Part { lease: "probe".into(), fence: 1, previous: Some(1), sequence: 2, ..Part::default() };
        self.send([part].into(), &[], self.failure.1.as_ref()).await.map(drop)
    }

    /// Sends only probes, until one succeeds. So an outage shrinks no batches, and a replica without shards knows that it lasts.
    async fn await_database(&mut self) {
        let (began, mut pauses, mut down) = (Instant::now(), retry_pauses(), None);
        while !self.queue.is_closed()
            && let Err(fault) = self.probe().await
        {
            self.queue.check.record(Some(&fault.why));
            down.get_or_insert_with(|| self.queue.check.down());
            self.failure.0 = fault.why;
            self.end_hopeless(Some(began));
            sleep(pauses.next_delay()).await;
        }
        self.queue.check.record(None);
    }

    fn end_hopeless(&mut self, outage: Option<Instant>) {
        let is_hopeless = |change: &Change| {
            let has_waited =
                change.fails_since.or(outage).is_some_and(|since| since.elapsed() >= LEAVE_AFTER);
            if let Some(rejection) = change.rejection.as_ref().filter(|_| !change.is_blocked()) {
                change.lineage.rejection.get_or_init(|| rejection.clone());
            } else if has_waited && change.owner.is_leaving() {
                change.owner.end(StorageError::Database(self.failure.0.clone()));
            }
            change.owner.end_if_lost();
            change.is_hopeless()
        };
        self.queue.extract(is_hopeless).into_iter().for_each(Change::give_up);
    }
}
