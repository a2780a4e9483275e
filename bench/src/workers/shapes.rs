//! Ways to consume a backlog. They know nothing of leasehold, and their batches do not depend on timing.

use anyhow::{Context as _, Result};
use futures_util::{FutureExt, Sink, Stream, StreamExt, stream};
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
    thread,
    time::Duration,
};
use tokio::{sync::mpsc, task::spawn_blocking, time::sleep};

const MS: Duration = Duration::from_millis(1);
/// This is more than tokio's budget, which therefore ends the batches.
const MAX_BATCH: usize = 500;

type Batches = Vec<Vec<u32>>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    Stream,
    Sink,
    BlockingBatches,
    AwaitedBatches,
    /// `now_or_never` finds nothing exactly where the `block_on` of another executor would hang.
    Drain,
    RoundTrips,
    BlockingRecords,
    SpawnBlocking,
}

impl Shape {
    /// Fills a channel with the numbers below `count`, and returns the work that consumes them. A shape
    /// without batches returns all as one.
    pub(super) fn consume(self, count: u32) -> impl Future<Output = Result<Batches>> + Send {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        for record in 0..count {
            let _ = sender.send(record);
        }
        self.read(stream::poll_fn(move |context| receiver.poll_recv(context)))
    }

    async fn read(self, mut records: impl Stream<Item = u32> + Unpin) -> Result<Batches> {
        let mut batches = Vec::new();
        match self {
            Self::Stream => batches.push(records.map(std::future::ready).buffered(16).collect().await),
            Self::Sink => {
                records.map(Ok).forward(Journal { open: Vec::new(), flushed: &mut batches }).await?;
            }
            Self::BlockingBatches => {
                let mut chunks = records.ready_chunks(MAX_BATCH);
                while let Some(batch) = chunks.next().await {
                    thread::sleep(30 * MS);
                    batches.push(batch);
                }
            }
            Self::AwaitedBatches => {
                let mut chunks = records.ready_chunks(MAX_BATCH);
                while let Some(batch) = chunks.next().await {
                    thread::sleep(MS / 4 * u32::try_from(batch.len())?);
                    sleep(20 * MS).await;
                    batches.push(batch);
                }
            }
            Self::Drain => {
                while let Some(first) = records.next().await {
                    let mut batch = vec![first];
                    while let Some(Some(record)) = records.next().now_or_never() {
                        batch.push(record);
                    }
                    thread::sleep(30 * MS);
                    batches.push(batch);
                }
            }
            Self::RoundTrips => batches.push(echo(records).await?),
            Self::BlockingRecords => batches.push(records.inspect(|_| thread::sleep(MS)).collect().await),
            Self::SpawnBlocking => {
                let mut all = Vec::new();
                while let Some(record) = records.next().await {
                    all.push(spawn_blocking(move || record).await?);
                }
                batches.push(all);
            }
        }
        Ok(batches)
    }
}

/// Sends each record to another task, and waits for it to come back. That is one poll for each record.
async fn echo(mut records: impl Stream<Item = u32> + Unpin) -> Result<Vec<u32>> {
    let (request_tx, mut request_rx) = mpsc::channel(1);
    let (reply_tx, mut reply_rx) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(record) = request_rx.recv().await {
            let _ = reply_tx.send(record).await;
        }
    });
    let mut replies = Vec::new();
    while let Some(record) = records.next().await {
        request_tx.send(record).await?;
        replies.push(reply_rx.recv().await.context("the echo has ended")?);
    }
    Ok(replies)
}

/// A sink whose flush blocks, and its first flush for longer.
struct Journal<'a> {
    open: Vec<u32>,
    flushed: &'a mut Batches,
}

impl Sink<u32> for Journal<'_> {
    type Error = Infallible;

    fn poll_ready(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn start_send(mut self: Pin<&mut Self>, record: u32) -> Result<(), Infallible> {
        self.open.push(record);
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        if !self.open.is_empty() {
            thread::sleep(if self.flushed.is_empty() { 30 * MS } else { 6 * MS });
            let batch = std::mem::take(&mut self.open);
            self.flushed.push(batch);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.poll_flush(context)
    }
}
