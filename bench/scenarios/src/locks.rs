//! The grid of holds: readers and a writer beside the seat of a sharer that has crashed.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use anyhow::Result;
use leasehold::{BoxError, Lease, MemoryStore};
use tokio::time::{Instant, sleep};

use crate::process::Process;
use crate::report::Figure;
use crate::scenario::{MS, SECOND, Scenario};

const LEASE: &str = "index";
const TRIES: u32 = 2;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let scenario =
        |ttl| Scenario::new(format!("locks/dead-sharer/ttl={ttl:?}"), move |phase| dead_sharer(ttl, phase));
    [10, 30, 60, 300].map(|seconds| scenario(seconds * SECOND)).into()
}

/// Holds the lease briefly, and returns whether that has succeeded.
async fn hold(lease: Lease) -> bool {
    let work = async |_| {
        sleep(10 * MS).await;
        Ok::<_, BoxError>(())
    };
    lease.hold_scoped(work).await.is_ok()
}

/// A reader comes every 2 s, and so keeps the term of the dead sharer alive. A writer tries now and then.
async fn dead_sharer(ttl: Duration, phase: Duration) -> Result<Vec<Figure>> {
    let store = MemoryStore::default();
    let sharer = Process::start(&store, "sharer").await?;
    let reader = Process::start(&store, "reader").await?;
    let writer = Process::start(&store, "writer").await?;
    tokio::spawn(sharer.node.lease(LEASE).shared().ttl(ttl).hold(|_| pending::<()>()));
    sleep(SECOND).await;
    sharer.kill();

    let is_over = Cell::new(false);
    let mut longest_read = Duration::ZERO;
    let mut failed_reads = 0;
    let read = async {
        while !is_over.get() {
            let began = Instant::now();
            failed_reads += u32::from(!hold(reader.node.lease(LEASE).shared()).await);
            longest_read = longest_read.max(began.elapsed());
            sleep(2 * SECOND).await;
        }
    };
    let mut failed_tries = 0;
    let write = async {
        sleep(3 * ttl + phase).await;
        for _ in 0..TRIES {
            failed_tries += u32::from(!hold(writer.node.lease(LEASE).try_once()).await);
            sleep(ttl + 5 * SECOND).await;
        }
        is_over.set(true);
    };
    tokio::join!(read, write);
    Ok(vec![
        Figure::time("longest read", longest_read),
        Figure::count("failed reads", failed_reads, 0),
        Figure::count("failed tries", failed_tries, 0),
    ])
}
