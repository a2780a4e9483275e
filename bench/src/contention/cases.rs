//! The fleets that are measured. The page keeps only those of the part `contention`.

use crate::server::{KINDS, Kind};
use std::time::Duration;

/// From this many nodes on, the page also has the costs of a hold.
const LARGE_FLEET: usize = 32;

/// Which costs the table has besides the rate.
#[derive(Clone, Copy)]
pub(super) enum Costs {
    None,
    PerHold,
    PerSecond,
}

#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) kind: Kind,
    pub(super) nodes: usize,
    pub(super) names: u16,
    pub(super) work: Duration,
    /// After this time, a caller of leasehold gives up and calls again.
    pub(super) wait: Option<Duration>,
    /// The width of the link that all nodes share.
    pub(super) bytes_per_second: Option<u32>,
    /// How long each lock is measured.
    pub(super) period: Duration,
    pub(super) costs: Costs,
}

impl Case {
    const fn new(kind: Kind, nodes: usize) -> Self {
        Self {
            kind,
            nodes,
            names: 1,
            work: Duration::from_millis(5),
            wait: None,
            bytes_per_second: None,
            period: Duration::from_secs(5),
            costs: Costs::PerHold,
        }
    }
}

/// Returns the cases that a part selects, each with its title.
pub(super) fn of_part(part: &str) -> Vec<(String, Case)> {
    let selector = format!("{part}-");
    let mut cases = Vec::new();
    for (store, kind) in KINDS {
        for (group, remark, case) in on_store(kind) {
            let prefix = format!("contention-{group}");
            let name = format!("{prefix}{}-{}-", store.to_lowercase(), case.nodes);
            if selector.starts_with(&prefix) && name.starts_with(&selector) {
                cases.push((format!("{store}, {} nodes{remark}", case.nodes), case));
            }
        }
    }
    cases
}

/// Each case comes with the word that its part has, and with the end of its title.
fn on_store(kind: Kind) -> Vec<(&'static str, &'static str, Case)> {
    let mut cases = Vec::new();
    // On etcd, all waiters stay awake, so it cannot serve 300 of them.
    let fleets: &[usize] = if kind == Kind::Etcd { &[2, 8, 32, 100] } else { &[2, 8, 32, 100, 300] };
    for &nodes in fleets {
        let costs = if nodes >= LARGE_FLEET { Costs::PerHold } else { Costs::None };
        cases.push(("", "", Case { costs, ..Case::new(kind, nodes) }));
    }
    cases.extend([2, 3, 8].map(|nodes| ("few-", "", Case::new(kind, nodes))));

    let period = Duration::from_secs(10);
    if kind != Kind::Etcd {
        let long =
            Case { work: Duration::from_secs(1), period, costs: Costs::PerSecond, ..Case::new(kind, 48) };
        cases.push(("long-", ", holds of 1 s", long));
    }
    if kind == Kind::Redis {
        let thirty = Case { period, ..Case::new(kind, 30) };
        cases.push(("narrow-", " behind 200 kB/s", Case { bytes_per_second: Some(200_000), ..thirty }));
        let hot = Case { names: 11, wait: Some(Duration::from_secs(2)), ..thirty };
        cases.push(("hot-", " on 11 names", hot));
        cases.push(("hot-", " on 11 names, behind 60 kB/s", Case { bytes_per_second: Some(60_000), ..hot }));
    }
    cases
}

#[test]
fn only_its_own_word_selects_a_case_that_the_page_does_not_keep() {
    let titles = |part| of_part(part).into_iter().map(|(title, _)| title).collect::<Vec<_>>();
    assert_eq!(titles("contention").len(), 14);
    assert_eq!(titles("contention-redis-300"), ["Redis, 300 nodes"]);
    assert_eq!(titles("contention-few-etcd-3"), ["etcd, 3 nodes"]);
    assert_eq!(titles("contention-narrow"), ["Redis, 30 nodes behind 200 kB/s"]);
    assert!(titles("contention-redis-30").is_empty());
}
