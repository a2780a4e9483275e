//! Reads the rows of many keys in one request.
//!
//! A [`Queue`] chooses the batches, and isolates a key whose read fails. A read changes nothing, so it is
//! simply repeated until it succeeds, or nobody waits for it any more.

use super::{
    Backend, Lineage, WorkClass,
    health::Health,
    queue::{Cause, Item, Queue},
};
use crate::{
    database::{Database, Read, Record, retry_pauses},
    lock,
};
use leasehold_core::backoff::Backoff;
use std::sync::Arc;
use tokio::{
    sync::{Mutex, mpsc, oneshot},
    time::{Instant, sleep},
};

/// The maximum number of keys in one request. All of them wait for the whole answer.
const MAX_BATCH_KEYS: usize = 256;

/// The reads of one key, while they wait for a batch.
pub(super) struct ReadRequest {
    /// The rows to read, at least one. The queue files the request under the key of the first, and the lease
    /// of the last. For an entity, the last is its shard's *owner row*, which shows who may write the shard.
    reads: Vec<Read>,
    /// Receives one answer for each element of `reads`.
    reply: oneshot::Sender<Vec<Option<Record>>>,
    /// Supplies the scheduling class, and receives the error while the read fails.
    lineage: Arc<Lineage>,
}

impl ReadRequest {
    fn is_abandoned(&self) -> bool {
        self.reply.is_closed()
    }
}

/// Spawns the reader under supervision, and returns the channel on which it receives requests.
pub(super) fn start(database: Arc<dyn Database>, health: &Arc<Health>) -> mpsc::UnboundedSender<ReadRequest> {
    let (requests_tx, requests_rx) = mpsc::unbounded_channel();
    // The receiver is shared, so that a restarted reader can take it over after a panic.
    let requests_rx = Arc::new(Mutex::new(requests_rx));
    health.supervise("reads", move |check| {
        let database = database.clone();
        let requests_rx = requests_rx.clone();
        async move {
            let mut requests_rx = requests_rx.lock().await;
            let queue = Queue::new(&mut requests_rx, check, MAX_BATCH_KEYS);
            run_reader(&*database, queue).await;
        }
    });
    requests_tx
}

impl Backend {
    /// Queues `reads` for the next batch, and returns one result for each. Retries until it succeeds or is
    /// dropped.
    pub(crate) async fn read(&self, lineage: &Arc<Lineage>, reads: Vec<Read>) -> Vec<Option<Record>> {
        if reads.is_empty() {
            return Vec::new();
        }
        let mut pauses = None;
        loop {
            let (reply, reply_rx) = oneshot::channel();
            // A failed send drops `reply`, so the `Err` arm below handles it.
            let _ = self.read_requests.send(ReadRequest {
                reads: reads.clone(),
                reply,
                lineage: lineage.clone(),
            });
            match reply_rx.await {
                Ok(results) => return results,
                // The reader has panicked or ended. Send the request again, in case it is restarted.
                Err(_) => sleep(pauses.get_or_insert_with(retry_pauses).next_delay()).await,
            }
        }
    }
}

impl Item for ReadRequest {
    fn kind(&self) -> &Arc<str> {
        &self.reads[0].kind
    }

    fn lease(&self) -> &str {
        // An owner reads its owner row last, and the key of that row is the name of the lease.
        &self.reads[self.reads.len() - 1].key
    }

    fn key(&self) -> &Arc<str> {
        &self.reads[0].key
    }

    fn class(&self) -> WorkClass {
        self.lineage.class
    }

    fn size(&self) -> usize {
        // Batches are limited by their number of entity keys, and an owner row is not one.
        let reads_only_owner_row = self.reads.len() <= 1;
        if reads_only_owner_row { 0 } else { 1 }
    }
}

/// Sends batches of reads, one at a time, until the channel is closed.
async fn run_reader(database: &dyn Database, mut queue: Queue<'_, ReadRequest>) {
    loop {
        if queue.has_isolated_items() {
            // Drop abandoned requests now, so that they do not stay queued throughout their keys' pauses.
            queue.extract(ReadRequest::is_abandoned);
        }
        let mut batch = queue.next();
        if batch.is_empty() {
            let is_open = queue.wait(None).await;
            if !is_open {
                return;
            }
            continue;
        }
        batch.retain(|request| !request.is_abandoned());
        if !batch.is_empty() {
            read_batch(database, &mut queue, batch).await;
        }
    }
}

/// Sends one batch and delivers its results. A failed batch goes back to the queue. In an outage, this then
/// waits until the database is back.
async fn read_batch(database: &dyn Database, queue: &mut Queue<'_, ReadRequest>, batch: Vec<ReadRequest>) {
    let reads = batch.iter().flat_map(|request| &request.reads).cloned().collect();
    let sent_at = Instant::now();
    let answer = queue.check.wait(database.read(reads)).await;
    let took = sent_at.elapsed();
    match answer {
        Ok(records) => {
            queue.succeeded(&batch, took);
            let mut records = records.into_iter();
            for ReadRequest { reads, reply, lineage } in batch {
                *lock(&lineage.read_error) = None;
                let key_records = records.by_ref().take(reads.len()).collect();
                let _ = reply.send(key_records);
            }
        }
        Err(fault) => {
            for request in &batch {
                *lock(&request.lineage.read_error) = Some(fault.why.clone());
            }
            // An empty read tells an outage from a problem with this batch.
            let is_down = queue.check.wait(database.read(Vec::new())).await.is_err();
            let cause = if is_down { Cause::Outage } else { Cause::Unknown };
            queue.failed(batch, took, cause, &fault.why);
            let pauses = retry_pauses();
            if is_down {
                await_database(database, queue, pauses).await;
            }
        }
    }
}

/// Sends empty reads until one succeeds. Retrying real batches instead would shrink the batch limit, and a
/// replica without shards would have nothing to send that shows whether the outage continues.
///
/// Meanwhile, this drops abandoned requests. It returns early if the channel is closed.
async fn await_database(database: &dyn Database, queue: &mut Queue<'_, ReadRequest>, mut pauses: Backoff) {
    while !queue.is_closed() {
        let has_answered = queue.check.run(database.read(Vec::new())).await.is_ok();
        if has_answered {
            return;
        }
        queue.extract(ReadRequest::is_abandoned);
        sleep(pauses.next_delay()).await;
    }
}
