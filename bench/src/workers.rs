//! The usual shapes of a worker, beside the same code in a plain task.

pub(crate) mod log;
mod shapes;

use crate::table::{Figure::Rate, Table, median};
use anyhow::{Context, Result, ensure};
use futures_util::FutureExt;
use leasehold::{
    BoxError, Node,
    store::{BootClock, Clock},
};
use shapes::Shape;
use std::{sync::Mutex, time::Duration};
use tokio::{sync::oneshot, task::yield_now};

/// Runs of each side, in turn.
const ROUNDS: usize = 5;
const TTL: Duration = Duration::from_secs(120);

/// Each run takes long enough for several pauses of the work, where it has any.
const CASES: [(&str, Shape, u32); 8] = [
    ("a stream, 16 records at once", Shape::Stream, 500_000),
    ("a sink whose flush blocks for 6 ms", Shape::Sink, 20_000),
    ("batches whose commit blocks for 30 ms", Shape::BlockingBatches, 8_000),
    ("batches of slow records, with an awaited write", Shape::AwaitedBatches, 5_000),
    ("a channel, drained by `now_or_never`", Shape::Drain, 6_000),
    ("round trips through two channels", Shape::RoundTrips, 200_000),
    ("records that block for 1 ms", Shape::BlockingRecords, 2_000),
    ("`spawn_blocking` for each record", Shape::SpawnBlocking, 20_000),
];

/// Where work runs.
#[derive(Debug, Clone, Copy)]
enum Host {
    PlainTask,
    ElectedWorker,
    #[cfg(test)]
    TaskOfTerm,
    #[cfg(test)]
    Hold,
    #[cfg(test)]
    ScopedHold,
}

impl Host {
    /// Returns the output of `work`, and the time that it took.
    async fn run<T: Send + 'static>(
        self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<(T, Duration)> {
        let (done_tx, done_rx) = oneshot::channel();
        let timed = async move {
            // The host may have spent some of the budget of the first poll.
            yield_now().await;
            let begun = BootClock.now();
            let output = work.await;
            let _ = done_tx.send(output.map(|output| (output, BootClock.now().since(begun))));
        }
        .boxed();

        let node = Node::connect("memory:").await?;
        let mut _election = None;
        match self {
            Self::PlainTask => tokio::spawn(timed).await?,
            Self::ElectedWorker => {
                let timed = Mutex::new(Some(timed));
                let election = node.election("work").ttl(TTL).lead(move |term| {
                    let timed = crate::sync::lock(&timed).take();
                    async move {
                        timed.ok_or("the first term was lost")?.await;
                        term.quiescing().await;
                        Ok::<_, BoxError>(())
                    }
                });
                _election = Some(election.await?);
            }
            #[cfg(test)]
            Self::TaskOfTerm => {
                tokio::spawn(node.lease("work").ttl(TTL).hold(|term| async move {
                    term.spawn(timed);
                    term.quiescing().await;
                }));
            }
            #[cfg(test)]
            Self::Hold => _ = node.lease("work").ttl(TTL).hold(|_| timed).await?,
            #[cfg(test)]
            Self::ScopedHold => _ = node.lease("work").ttl(TTL).hold_scoped(|_| timed.unit_error()).await?,
        }
        let result = done_rx.await.context("the work was dropped")?;
        let _ = node.shutdown(TTL).await;
        result
    }
}

pub(crate) fn run(table: &mut Table) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    for (what, shape, records) in CASES {
        let mut ours = Vec::new();
        let mut plain = Vec::new();
        for _ in 0..ROUNDS {
            let (expected, time) = runtime.block_on(Host::PlainTask.run(shape.consume(records)))?;
            plain.push(time);
            let (batches, time) = runtime.block_on(Host::ElectedWorker.run(shape.consume(records)))?;
            ours.push(time);
            ensure!(batches == expected, "{what}: {} batches differ from {}", batches.len(), expected.len());
        }
        let rate = |times: &mut [Duration]| Rate(f64::from(records) / median(times).as_secs_f64());
        table.compare(what, rate(&mut ours), "a plain task", rate(&mut plain));
    }
    log::run(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Enough for several polls that use up tokio's budget.
    const RECORDS: u32 = 300;

    #[tokio::main(worker_threads = 2)]
    async fn assert_runs_as_in_a_plain_task(shape: Shape) {
        let (expected, _) = Host::PlainTask.run(shape.consume(RECORDS)).await.unwrap();
        assert_eq!(expected.concat(), Vec::from_iter(0..RECORDS));
        for host in [Host::ElectedWorker, Host::TaskOfTerm, Host::Hold, Host::ScopedHold] {
            let (batches, _) = host.run(shape.consume(RECORDS)).await.unwrap();
            assert_eq!(batches, expected, "{host:?}");
        }
    }

    #[test]
    fn a_stream_runs_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::Stream);
    }

    #[test]
    fn a_sink_is_flushed_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::Sink);
    }

    #[test]
    fn blocking_batches_end_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::BlockingBatches);
    }

    #[test]
    fn awaited_batches_end_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::AwaitedBatches);
    }

    #[test]
    fn a_channel_is_drained_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::Drain);
    }

    #[test]
    fn round_trips_run_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::RoundTrips);
    }

    #[test]
    fn blocking_records_run_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::BlockingRecords);
    }

    #[test]
    fn blocking_tasks_run_as_in_a_plain_task() {
        assert_runs_as_in_a_plain_task(Shape::SpawnBlocking);
    }
}
