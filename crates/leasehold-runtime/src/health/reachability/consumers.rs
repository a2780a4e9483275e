//! Passes the stalls of one consumer to its [`StallHistory`], and reads the rows that those ask for. It outlives the
//! terms, because a partition's next holder decides whose fault a stall was.

use super::{FORGET_AFTER_TICKS, PROBE_TIMEOUT, Reporter, ticks};
use crate::{
    health::fitness::{Stall, StallHistory, Verdict},
    observe::telemetry,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    BoxFuture, FencedError,
    internal::{
        feed::destination::{Destination, Key, Row},
        sync::lock,
    },
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use tokio::time::{Instant, timeout};

/// [`Destination::peek`] without its types.
pub(crate) trait Peek: Send + Sync {
    fn peek<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Row>, FencedError>>;
}

impl<D: Destination> Peek for D {
    fn peek<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Row>, FencedError>> {
        Box::pin(Destination::peek(self, key))
    }
}

/// Watches the consumer of one name. Its task and its partitions share it.
pub(crate) struct ConsumerMonitor {
    reporter: Reporter,
    /// Where each partition that has stalled keeps its row.
    databases: Mutex<BTreeMap<Key, Arc<dyn Peek>>>,
}

impl ConsumerMonitor {
    pub(super) fn new(reporter: Reporter) -> Self {
        Self { reporter, databases: Mutex::default() }
    }

    pub(crate) fn on_stall(&self, key: &Key, stall: Stall, database: &Arc<dyn Peek>) {
        let stall = Stall { error: self.reporter.storable(&stall.error), ..stall };
        self.observe(|stalls| stalls.on_stall(key, stall, Instant::now()));
        lock(&self.databases).insert(key.clone(), database.clone());
    }

    pub(crate) fn on_stall_ended(&self, key: &Key) {
        self.observe(|stalls| stalls.on_stall_ended(key));
    }

    pub(crate) fn on_commit(&self, key: &Key) {
        self.observe(|stalls| stalls.on_commit(key, Instant::now()));
    }

    fn observe<T>(&self, observation: impl FnOnce(&mut StallHistory) -> T) -> T {
        let Reporter { mark, shared, .. } = &self.reporter;
        observation(lock(&shared.fitness).consumers.entry(mark.resource.clone()).or_default())
    }

    /// Brings the findings up to date, and logs a penalty that has begun or changed.
    fn judge(&self, last_penalty: &mut Option<Verdict>) {
        if !self.observe(|stalls| stalls.on_tick(Instant::now())) {
            return;
        }
        let penalty = self.observe(|stalls| stalls.findings().find(Verdict::declines_shards));
        self.reporter.on_change(penalty.as_ref().is_some_and(Verdict::is_unfit));
        if penalty == *last_penalty {
            return;
        }
        let mark = &self.reporter.mark;
        match &penalty {
            Some(Verdict::Unfit(_, cause)) => {
                let message = "a consumer's handler fails here; this replica leads only if no other can";
                telemetry::resource_failed(mark, message, cause);
            }
            Some(Verdict::Quarantined(cause)) => {
                let message = "a partition fails only here; this replica takes no more for a while";
                telemetry::resource_failed(mark, message, cause);
            }
            _ => {}
        }
        *last_penalty = penalty;
    }

    fn next_read(&self) -> Option<(Key, Arc<dyn Peek>)> {
        let mut databases = lock(&self.databases);
        let key = self.observe(|stalls| {
            databases.retain(|key, _| stalls.follows(key));
            stalls.next_row_to_read(Instant::now())
        })?;
        let database = databases.get(&key)?.clone();
        Some((key, database))
    }

    pub(super) async fn run(self: Arc<Self>) {
        let mut ticks = ticks();
        let mut reads = FuturesUnordered::new();
        let mut last_penalty = None;
        let mut unused_ticks = 0;
        while unused_ticks < FORGET_AFTER_TICKS {
            tokio::select! {
                biased;
                Some(read) = reads.next() => {
                    if let Some((key, row)) = read {
                        self.observe(|stalls| stalls.on_row(&key, &row, Instant::now()));
                    }
                }
                _ = ticks.tick() => {
                    unused_ticks = if Arc::strong_count(&self) > 1 { 0 } else { unused_ticks + 1 };
                    if reads.is_empty() && let Some((key, database)) = self.next_read() {
                        reads.push(read_row(key, database));
                    }
                }
            }
            self.judge(&mut last_penalty);
        }
    }
}

async fn read_row(key: Key, database: Arc<dyn Peek>) -> Option<(Key, Row)> {
    let row = timeout(PROBE_TIMEOUT, database.peek(&key)).await.ok()?.ok()??;
    Some((key, row))
}

impl Drop for ConsumerMonitor {
    fn drop(&mut self) {
        lock(&self.reporter.shared.fitness).consumers.remove(&self.reporter.mark.resource);
        self.reporter.on_change(false);
    }
}
