//! The grid of elections and shards: each event meets each workload, in each layout.

mod event;
mod fleet;
mod record;
mod tree;
mod worker;

use event::Event;
use fleet::{Fleet, Layout};
use worker::Workload;

use crate::scenario::{MS, SECOND, Scenario};

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for layout in [Layout::Election, Layout::Shards { count: 12, replicas: 4 }] {
        for (name, event) in Event::ALL {
            let workloads = workloads().into_iter().filter(|workload| event.applies_to(workload));
            scenarios.extend(workloads.map(|workload| scenario(layout, name, event, workload)));
        }
    }
    // A large group takes long to simulate. It runs only the deploy, in which a bad placement adds up.
    let is_slow = |workload: &Workload| workload.warm_up >= 6 * SECOND && !workload.keeps_warm;
    for workload in workloads().into_iter().filter(is_slow) {
        scenarios.push(scenario(
            Layout::Shards { count: 64, replicas: 8 },
            "deploy",
            Event::Deploy,
            workload,
        ));
    }
    scenarios.push(scenario(Layout::TreeWithStuckChild, "stop", Event::Stop, Workload::default()));
    scenarios
}

/// A shutdown of 20 s leaves 9 s for a warm-up, and 18 s for all. So the longest warm-ups and flush are too slow.
fn workloads() -> [Workload; 12] {
    let instant = Workload::default();
    let brief = Workload { flush: 500 * MS, ..instant };
    [
        instant,
        Workload { start: 2 * SECOND, flush: 3 * SECOND, ..instant },
        Workload { start: 3 * SECOND, flush: 8 * SECOND, ..instant },
        Workload { start: 10 * SECOND, flush: 20 * SECOND, ..instant },
        Workload { warm_up: 2 * SECOND, ..brief },
        Workload { warm_up: 2 * SECOND, start: 2 * SECOND, flush: 3 * SECOND, ..instant },
        Workload { warm_up: 6 * SECOND, ..brief },
        Workload { warm_up: 6 * SECOND, shares_source: true, ..brief },
        Workload { warm_up: 10 * SECOND, ..brief },
        Workload { warm_up: 2 * SECOND, keeps_warm: true, ..brief },
        Workload { warm_up: 6 * SECOND, shares_source: true, keeps_warm: true, ..brief },
        Workload { warm_up: 20 * SECOND, keeps_warm: true, ..brief },
    ]
}

fn scenario(layout: Layout, event_name: &str, event: Event, workload: Workload) -> Scenario {
    Scenario::new(format!("{layout}/{event_name}/{workload}"), move |phase| async move {
        let fleet = Fleet::start(layout, workload, phase).await?;
        event.play(&fleet).await?;
        fleet.finish().await
    })
}
