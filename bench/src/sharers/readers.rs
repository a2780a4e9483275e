//! Hundreds of short readers on a few nodes, beside a writer on another.

use super::{Stores, TTL, stop};
use crate::{
    resource::Resource,
    server::{KINDS, replica},
    table::{
        Figure::{Count, Rate, Time},
        Table,
    },
};
use anyhow::Result;
use futures_util::future::{try_join_all, try_join3};
use leasehold::Node;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

const NAME: &str = "catalog";
const NODES: usize = 3;
const READERS_OF_A_NODE: usize = 200;
const WORK: Duration = Duration::from_millis(20);
const WRITER_PAUSE: Duration = Duration::from_secs(1);
const PERIOD: Duration = Duration::from_secs(12);

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> Result<()> {
    for (store, kind) in KINDS {
        let stores = Stores::start(kind).await?;
        let mut nodes = Vec::new();
        for number in 0..=NODES {
            nodes.push(Node::builder(stores.open().await?).replica(replica(number).as_str()).start().await?);
        }
        let resource = Arc::new(Resource::default());
        let end = Instant::now() + PERIOD;
        let readers = (0..NODES * READERS_OF_A_NODE).map(|number| {
            let reader = tokio::spawn(read_until(nodes[number % NODES].clone(), resource.clone(), end));
            async { reader.await? }
        });
        let counting = async {
            sleep_until(end).await;
            Ok((resource.uses() as f64, stores.swaps.load(Relaxed) as f64))
        };
        let writer = write_until(&nodes[NODES], &resource, end);
        let ((holds, swaps), longest_wait, _) = try_join3(counting, writer, try_join_all(readers)).await?;
        stop(nodes).await;

        let what = format!("{store}: {NODES} nodes with {READERS_OF_A_NODE} readers each");
        let ideal = (NODES * READERS_OF_A_NODE) as f64 / WORK.as_secs_f64();
        table.compare(what, Rate(holds / PERIOD.as_secs_f64()), "ideal", Rate(ideal));
        table.figure("swaps for 1,000 holds", Count(1e3 * swaps / holds));
        table.figure("longest wait of the writer", Time(longest_wait));
    }
    Ok(())
}

async fn read_until(node: Node, resource: Arc<Resource>, end: Instant) -> Result<()> {
    while Instant::now() < end {
        node.lease(NAME).shared().ttl(TTL).hold_scoped(|_| resource.read(WORK)).await?.output?;
    }
    Ok(())
}

/// Returns the longest wait.
async fn write_until(node: &Node, resource: &Resource, end: Instant) -> Result<Duration> {
    let mut longest_wait = Duration::ZERO;
    while Instant::now() + WRITER_PAUSE < end {
        sleep(WRITER_PAUSE).await;
        let asked = Instant::now();
        let hold = node.lease(NAME).ttl(TTL).hold_scoped(|_| {
            longest_wait = longest_wait.max(asked.elapsed());
            resource.write(WORK)
        });
        hold.await?.output?;
    }
    Ok(longest_wait)
}
