//! Open-loop load: callers that keep arriving, whatever has become of the earlier ones.

mod begun;
mod deadlines;
mod fleet;
mod long_queues;
mod readers;
mod recovery;
mod room;
mod saturation;
mod semaphores;
mod server;

use super::{metered::Metered, stage::Stage};
use futures_util::future::try_join_all;
use leasehold::{Lease, Node};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::time::Duration;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};

/// How a caller limits its wait.
#[derive(Debug, Clone, Copy)]
enum Limit {
    Wait(Duration),
    /// It drops the hold unless the work has begun by then.
    Cancel(Duration),
}

impl Limit {
    /// Returns when the work ended, if it ran.
    async fn hold(self, lease: Lease, takes: Duration) -> Option<Instant> {
        let begun = Notify::new();
        let work = |_| async {
            begun.notify_one();
            sleep(takes).await;
            Ok::<_, ()>(Instant::now())
        };
        let held = match self {
            Self::Wait(limit) => lease.wait(limit).hold_scoped(work).await,
            Self::Cancel(limit) => tokio::select! {
                biased;
                held = lease.hold_scoped(work) => held,
                Err(_) = timeout(limit, begun.notified()) => return None,
            },
        };
        held.ok()?.output.ok()
    }
}

async fn start_nodes(stage: &Stage, store: &Metered, count: usize) -> Vec<Node> {
    let start =
        |at| Node::builder(store.store()).replica(format!("n{at}")).clock(stage.clock.clone()).start();
    try_join_all((0..count).map(start)).await.unwrap()
}

/// Begins `rate` calls a second, at random times and on random nodes. Returns their results in that order.
async fn arrive<F>(
    nodes: &[Node],
    rate: u32,
    length: Duration,
    mut call: impl FnMut(&Node) -> F,
) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let seed = std::env::var("LEASEHOLD_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed);
    let begun = Instant::now();
    let mut times: Vec<_> = (0..(length * rate).as_secs()).map(|_| length.mul_f64(rng.random())).collect();
    times.sort();
    let mut calls = Vec::new();
    for time in times {
        sleep_until(begun + time).await;
        calls.push(tokio::spawn(call(&nodes[rng.random_range(0..nodes.len())])));
    }
    try_join_all(calls).await.unwrap()
}
