//! What a thousand candidates of one lease ask of a Redis server.

use crate::table::{Figure::Count, Table};
use leasehold::Node;
use leasehold_testkit::{
    faults::{Framing, Proxy},
    redis::Redis,
    steps::eventually,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

const NODES: usize = 10;
const EACH: usize = 100;
const TTL: Duration = Duration::from_secs(10);
const VACANCIES: usize = 20;
const QUIET: Duration = Duration::from_secs(10);
/// The time after a vacancy, in which the candidates that lost it ask, too.
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::main]
pub(crate) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let server = Redis::new().start().await?;
    // The statistics of the server would also count the commands within scripts.
    let proxy = Proxy::framed(server.addr(), Framing::Resp).await?;
    let url = format!("redis://{}", proxy.addr());
    let led = Arc::new(AtomicUsize::new(0));
    let (let_go, _) = tokio::sync::broadcast::channel::<()>(4);
    let mut waiting = Vec::new();
    for _ in 0..NODES {
        let node = Node::connect(&url).await?;
        for _ in 0..EACH {
            let (led, let_go) = (led.clone(), let_go.clone());
            let election = node.election("duty").ttl(TTL).lead(move |_| {
                let mut end = let_go.subscribe();
                led.fetch_add(1, Ordering::Relaxed);
                async move { drop(end.recv().await) }
            });
            waiting.push(election.await?);
        }
    }
    eventually("a candidate leads", async || led.load(Ordering::Relaxed) == 1).await;
    // Until all have been refused once and stand in line.
    tokio::time::sleep(TTL).await;
    let before = proxy.commands();
    tokio::time::sleep(QUIET).await;
    let idle = (proxy.commands() - before) as f64 / QUIET.as_secs_f64();

    let before = proxy.commands();
    for round in 0..VACANCIES {
        drop(let_go.send(()));
        eventually("the next candidate leads", async || led.load(Ordering::Relaxed) > round + 1).await;
        tokio::time::sleep(PAUSE).await;
    }
    let took = proxy.commands() - before;
    // The requests that idle candidates would have sent during the pauses.
    let others = idle * PAUSE.as_secs_f64() * VACANCIES as f64;
    let a_vacancy = (took as f64 - others).max(0.0) / VACANCIES as f64;
    table.figure("requests a second of 1,000 idle candidates", Count(idle));
    table.figure("their requests for one vacancy", Count(a_vacancy));
    for election in waiting {
        let _ = election.stop(Duration::from_secs(1)).await;
    }
    Ok(())
}
