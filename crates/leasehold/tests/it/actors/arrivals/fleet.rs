//! Nodes that take a lock for each call, beside an election.

use super::{arrive, server::Server};
use crate::actors::stage::{MS, SECOND, Stage};
use futures_util::future::try_join_all;
use leasehold::{Election, Lease, Node, Term};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

pub(super) struct Fleet {
    pub(super) nodes: Vec<Node>,
    pub(super) server: Server,
    calls: AtomicU32,
    terms: Arc<AtomicU32>,
    election: Election,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Callers {
    /// How many names they share, or `None` for a new one in each call.
    pub(super) names: Option<u32>,
    pub(super) wait: Duration,
    /// A timeout around the whole call.
    pub(super) timeout: Duration,
}

impl Callers {
    pub(super) const ORDERS: Self =
        Self { names: None, wait: Duration::from_secs(2), timeout: Duration::from_secs(600) };

    /// Returns the number of the name that the call with this number wants.
    pub(super) fn name_of(self, call: u32) -> u32 {
        self.names.map_or(call, |names| call % names)
    }

    pub(super) async fn hold(self, lease: Lease) -> bool {
        let hold = lease.wait(self.wait).hold_scoped(async |_| {
            sleep(MS).await;
            Ok::<_, ()>(())
        });
        matches!(timeout(self.timeout, hold).await, Ok(Ok(_)))
    }
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) number: u32,
    pub(super) begun: Instant,
    pub(super) is_served: bool,
}

pub(super) fn failed<'a>(calls: impl IntoIterator<Item = &'a Call>) -> usize {
    calls.into_iter().filter(|call| !call.is_served).count()
}

impl Fleet {
    pub(super) async fn start(stage: &Stage, server: Server, nodes: usize) -> Self {
        let start =
            |at| Node::builder(server.store()).replica(format!("n{at}")).clock(stage.clock.clone()).start();
        let nodes = try_join_all((0..nodes).map(start)).await.unwrap();
        let terms = Arc::<AtomicU32>::default();
        let counted = terms.clone();
        let work = move |term: Term| {
            counted.fetch_add(1, Relaxed);
            async move { _ = term.quiescing().await }
        };
        let election = nodes[0].election("leader").lead(work).await.unwrap();
        sleep(SECOND).await;
        Self { nodes, server, calls: AtomicU32::new(0), terms, election }
    }

    pub(super) fn has_kept_its_leader(&self) -> bool {
        self.terms.load(Relaxed) == 1 && self.election.leading().is_some()
    }

    /// Returns when all calls have ended.
    pub(super) async fn offer(&self, callers: Callers, rate: u32, length: Duration) -> Vec<Call> {
        let call = |node: &Node| {
            let number = self.calls.fetch_add(1, Relaxed);
            let lease = node.lease(format!("order/{}", callers.name_of(number)));
            let begun = Instant::now();
            async move { Call { number, begun, is_served: callers.hold(lease).await } }
        };
        arrive(&self.nodes, rate, length, call).await
    }
}
