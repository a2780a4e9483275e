//! The dials of one handoff. They run at once, so that a silent candidate takes no time from another.

use super::{Health, Reach};
use futures_util::{
    FutureExt,
    future::{Shared, select_ok},
};
use leasehold_core::{BoxFuture, ReplicaId, sync::lock};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::timeout;

/// How long a leader waits for a better candidate if it need not: it has reached another, or is unfit itself.
const PATIENCE: Duration = Duration::from_secs(1);

type Probe = Shared<BoxFuture<'static, Result<(), Arc<str>>>>;

pub(crate) struct Probes {
    reach: Arc<Reach>,
    /// An unfit leader may be unable to dial. So it also asks those that it has not reached, which decline if they are unfit.
    is_fit: bool,
    patience: Duration,
    begun: Mutex<HashMap<ReplicaId, Probe>>,
}

impl Probes {
    /// For a handoff that has the time `within`. `None` unless the lease is that of a service.
    pub(crate) fn new(health: &Health, within: Duration) -> Option<Arc<Self>> {
        let (reach, is_fit) = (health.0.network.as_ref()?.reach.clone(), health.is_fit());
        Some(Arc::new(Self { reach, is_fit, patience: PATIENCE.min(within / 16), begun: Mutex::default() }))
    }

    fn probe(&self, replica: &ReplicaId) -> Probe {
        let mut begun = lock(&self.begun);
        let probe = begun.entry(replica.clone()).or_insert_with(|| {
            let probe = (self.reach)(replica).shared();
            tokio::spawn(probe.clone());
            probe
        });
        probe.clone()
    }

    /// Whether a candidate may be asked. One that fails is dialled again for its next proposal.
    pub(crate) async fn check(&self, replica: &ReplicaId) -> Result<(), Arc<str>> {
        if !self.is_fit {
            return Ok(());
        }
        self.probe(replica).await.inspect_err(|_| drop(lock(&self.begun).remove(replica)))
    }

    /// Turns the candidates, in the order of rank, into those to ask.
    pub(crate) async fn choose(&self, line: &mut Vec<ReplicaId>) {
        let probes: Vec<_> = line.iter().map(|replica| self.probe(replica)).collect();
        if self.is_fit && !probes.is_empty() {
            let _ = select_ok(probes.clone()).await;
        }
        let best = async {
            for probe in probes {
                if probe.await.is_ok() {
                    break;
                }
            }
        };
        let _ = timeout(self.patience, best).await;
        let is_reached = |replica: &_| self.probe(replica).now_or_never().map(|probed| probed.is_ok());
        if !self.is_fit {
            return line.sort_by_cached_key(|replica| is_reached(replica) != Some(true));
        }
        // Those that have failed before the first that was reached are reported as declining, which takes no time.
        let mut has_one = false;
        line.retain(|replica| {
            is_reached(replica).is_some_and(|is_reached| {
                has_one |= is_reached;
                is_reached || !has_one
            })
        });
    }
}
