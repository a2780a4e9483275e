//! Reads the rows of many keys in one request.

use super::{
    Backend, Lineage, Sort,
    health::Health,
    queue::{Cause, Item, Queue},
};
use crate::{
    database::{Database, Read, Record, retry_pauses},
    lock,
};
use std::sync::Arc;
use tokio::{
    sync::{Mutex, mpsc, oneshot},
    time::{Instant, sleep},
};

/// For how many keys one request reads.
const READ_KEYS: usize = 256;

/// The rows of one key, and then the owner row of its lease.
pub(super) struct Reading(Vec<Read>, oneshot::Sender<Vec<Option<Record>>>, Arc<Lineage>);

pub(super) fn start(database: Arc<dyn Database>, health: &Arc<Health>) -> mpsc::UnboundedSender<Reading> {
    let (sender, readings) = mpsc::unbounded_channel();
    let readings = Arc::new(Mutex::new(readings));
    health.supervise("reads", move |check| {
        let (database, readings) = (database.clone(), readings.clone());
        async move { read_all(&*database, Queue::new(&mut *readings.lock().await, check, READ_KEYS)).await }
    });
    sender
}

impl Backend {
    /// Reads together with the other keys that wait. It tries until it succeeds, or is dropped.
    pub(crate) async fn read(&self, lineage: &Arc<Lineage>, reads: Vec<Read>) -> Vec<Option<Record>> {
        if reads.is_empty() {
            return Vec::new();
        }
        let mut pauses = None;
        loop {
            let (sender, found) = oneshot::channel();
            let _ = self.readings.send(Reading(reads.clone(), sender, lineage.clone()));
            match found.await {
                Ok(found) => return found,
                Err(_) => sleep(pauses.get_or_insert_with(retry_pauses).next_delay()).await,
            }
        }
    }
}

impl Item for Reading {
    fn kind(&self) -> &Arc<str> {
        &self.0[0].kind
    }

    fn lease(&self) -> &str {
        &self.0[self.0.len() - 1].key
    }

    fn key(&self) -> &Arc<str> {
        &self.0[0].key
    }

    fn sort(&self) -> Sort {
        self.2.sort
    }

    fn size(&self) -> usize {
        usize::from(self.0.len() > 1)
    }
}

async fn read_all(database: &dyn Database, mut queue: Queue<'_, Reading>) {
    let is_dropped = |reading: &Reading| reading.1.is_closed();
    loop {
        if queue.has_suspects() {
            queue.extract(is_dropped);
        }
        let mut batch = queue.next();
        if batch.is_empty() && !queue.wait(None).await {
            return;
        }
        batch.retain(|reading| !is_dropped(reading));
        if batch.is_empty() {
            continue;
        }
        let (all, sent) = (batch.iter().flat_map(|reading| &reading.0).cloned().collect(), Instant::now());
        let (found, took) = (queue.check.wait(database.read(all)).await, sent.elapsed());
        match found.map(Vec::into_iter) {
            Ok(mut found) => {
                queue.succeeded(&batch, took);
                for Reading(reads, reader, lineage) in batch {
                    *lock(&lineage.read_error) = None;
                    let _ = reader.send(found.by_ref().take(reads.len()).collect());
                }
            }
            Err(fault) => {
                for Reading(.., lineage) in &batch {
                    *lock(&lineage.read_error) = Some(fault.why.clone());
                }
                let is_down = queue.check.wait(database.read(Vec::new())).await.is_err();
                queue.failed(batch, took, if is_down { Cause::Outage } else { Cause::Unknown }, &fault.why);
                // An outage shrinks no batches, and a replica without shards knows that it lasts.
                let mut pauses = retry_pauses();
                while is_down
                    && !queue.is_closed()
                    && queue.check.run(database.read(Vec::new())).await.is_err()
                {
                    queue.extract(is_dropped);
                    sleep(pauses.next_delay()).await;
                }
            }
        }
    }
}
