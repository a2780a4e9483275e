//! The grid of calls that keep arriving at a store which is slow, but has room for all of them.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join_all, try_join_all};
use leasehold::{BoxError, Lease, MemoryStore};
use tokio::time::{Instant, sleep, timeout};

use crate::link::{LinkState, SLOW_PREFIX};
use crate::process::Process;
use crate::report::Figure;
use crate::scenario::{MS, SECOND, Scenario};

const BURST: u32 = 250;

#[derive(Clone, Copy)]
enum Trouble {
    /// The link alternates between these states every 2 s.
    Latency([LinkState; 2]),
    /// A third of the names are in this state.
    Part(LinkState),
}

const fn up(millis: u64) -> LinkState {
    LinkState::Up { latency: Duration::from_millis(millis) }
}

pub(crate) fn scenarios() -> Vec<Scenario> {
    let troubles = [
        ("latency-jumps", Trouble::Latency([up(130); 2])),
        ("latency-flaps", Trouble::Latency([up(250), LinkState::HEALTHY])),
        ("part-slow", Trouble::Part(LinkState::SlowInPart { latency: SECOND })),
        ("part-silent", Trouble::Part(LinkState::SlowInPart { latency: Duration::MAX })),
    ];
    let mut scenarios = Vec::new();
    for (name, trouble) in troubles {
        for rate in [2, 10, 100] {
            let name = format!("arrivals/{name}/rate={rate}");
            scenarios.push(Scenario::new(name, move |phase| arrive(trouble, rate, phase)));
        }
    }
    for millis in [20, 150] {
        for (age, earlier_calls) in [("new", 0), ("used", 50)] {
            let name = format!("arrivals/burst/node={age},latency={millis}ms");
            scenarios.push(Scenario::new(name, move |_| burst(up(millis), earlier_calls)));
        }
    }
    scenarios
}

async fn hold(lease: Lease) -> bool {
    lease.hold_scoped(async |_| Ok::<_, BoxError>(())).await.is_ok()
}

/// Each call has a name of its own, waits half a second, and is cancelled after one.
async fn arrive(trouble: Trouble, rate: u32, phase: Duration) -> Result<Vec<Figure>> {
    let process = Process::start(&MemoryStore::default(), "a").await?;
    let trouble_at = Instant::now() + 5 * SECOND + phase;
    let mut calls = Vec::new();
    for number in 0..20 * rate {
        let troubled_for = Instant::now().checked_duration_since(trouble_at);
        match (trouble, troubled_for) {
            (_, None) => {}
            (Trouble::Latency(states), Some(time)) => {
                process.set_link(states[time.as_secs() as usize / 2 % 2]);
            }
            (Trouble::Part(state), Some(_)) => process.set_link(state),
        }
        let is_affected = matches!(trouble, Trouble::Part(_)) && number % 3 == 0;
        let prefix = if is_affected { SLOW_PREFIX } else { "order/" };
        let lease = process.node.lease(format!("{prefix}{number}")).wait(500 * MS);
        let call = tokio::spawn(timeout(SECOND, hold(lease)));
        if !is_affected {
            calls.push(call);
        }
        sleep(SECOND / rate).await;
    }
    let failed = try_join_all(calls).await?.into_iter().filter(|served| *served != Ok(true)).count();
    Ok(vec![Figure::count("failed calls", failed as u32, 0)])
}

async fn burst(link: LinkState, earlier_calls: u32) -> Result<Vec<Figure>> {
    let process = Process::start(&MemoryStore::default(), "a").await?;
    process.set_link(link);
    let call = |number: u32| hold(process.node.lease(format!("order/{number}")).try_once());
    for number in 0..earlier_calls {
        call(BURST + number).await;
    }
    let began = Instant::now();
    let failed = join_all((0..BURST).map(call)).await.into_iter().filter(|is_served| !is_served).count();
    Ok(vec![Figure::count("failed calls", failed as u32, 0), Figure::time("longest call", began.elapsed())])
}
