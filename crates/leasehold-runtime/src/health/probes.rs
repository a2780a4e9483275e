//! Checks which candidates of a handoff the leader of a service can connect to.
//!
//! A *probe* is one attempt to connect. Probes run concurrently, so that a silent candidate delays no other.
//!
//! A leader is *unfit* while one of its own health checks fails. Its network may then be at fault, so a
//! failed probe does not rule a candidate out.

use super::{Dial, Health};
use futures_util::{
    FutureExt,
    future::{Shared, select_ok},
};
use leasehold_core::{BoxFuture, ReplicaId, internal::sync::lock};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::timeout;

/// The longest time that a leader waits for a better-ranked candidate to answer. A fit leader begins this
/// wait once it has reached any candidate. An unfit leader begins it immediately.
const MAX_BETTER_CANDIDATE_WAIT: Duration = Duration::from_secs(1);

/// The wait for a better-ranked candidate is at most the handoff's time limit divided by this. For example, a
/// limit of 8 s allows 500 ms.
const WAIT_DIVISOR: u32 = 16;

/// A connection attempt, whose result several callers can await.
type Probe = Shared<BoxFuture<'static, Result<(), Arc<str>>>>;

#[derive(PartialEq, Eq)]
enum ProbeState {
    Pending,
    Connected,
    Failed,
}

/// The connection attempts of one handoff.
pub(crate) struct Probes {
    dial: Arc<Dial>,
    /// Whether the leader is fit. An unfit leader may be unable to dial, so it also asks candidates that it
    /// has not reached. They decline if they are unfit.
    is_leader_fit: bool,
    better_candidate_wait: Duration,
    by_replica: Mutex<HashMap<ReplicaId, Probe>>,
}

impl Probes {
    /// Creates the probes for a handoff with the time limit `within`. Returns `None` unless the lease belongs
    /// to a service.
    pub(crate) fn new(health: &Health, within: Duration) -> Option<Arc<Self>> {
        let dial = health.0.network.as_ref()?.dial.clone();
        let is_leader_fit = !health.verdict().is_unfit();
        Some(Arc::new(Self {
            dial,
            is_leader_fit,
            better_candidate_wait: MAX_BETTER_CANDIDATE_WAIT.min(within / WAIT_DIVISOR),
            by_replica: Mutex::default(),
        }))
    }

    /// Returns the probe of a replica, and starts one if there is none.
    fn probe(&self, replica: &ReplicaId) -> Probe {
        let mut by_replica = lock(&self.by_replica);
        let probe = by_replica.entry(replica.clone()).or_insert_with(|| {
            let probe = (self.dial)(replica).shared();
            tokio::spawn(probe.clone());
            probe
        });
        probe.clone()
    }

    /// Returns the state of a replica's probe without waiting. Starts the probe if there is none.
    fn state_of(&self, replica: &ReplicaId) -> ProbeState {
        match self.probe(replica).now_or_never() {
            None => ProbeState::Pending,
            Some(Ok(())) => ProbeState::Connected,
            Some(Err(_)) => ProbeState::Failed,
        }
    }

    /// Checks that a candidate is reachable. Always succeeds if the leader is unfit. After a failure, the
    /// next call dials again.
    pub(crate) async fn check(&self, replica: &ReplicaId) -> Result<(), Arc<str>> {
        if !self.is_leader_fit {
            return Ok(());
        }
        let result = self.probe(replica).await;
        if result.is_err() {
            drop(lock(&self.by_replica).remove(replica));
        }
        result
    }

    /// Probes the ranked `candidates`, waits for the first results, and keeps those that should be asked. An
    /// unfit leader keeps all, but puts the reachable ones first.
    pub(crate) async fn choose(&self, candidates: &mut Vec<ReplicaId>) {
        let probes: Vec<_> = candidates.iter().map(|replica| self.probe(replica)).collect();
        if self.is_leader_fit && !probes.is_empty() {
            // Wait until one probe has connected, or all have failed.
            let _ = select_ok(probes.clone()).await;
        }

        // Give better-ranked candidates a short time to answer.
        let until_best_reached = async {
            for probe in probes {
                if probe.await.is_ok() {
                    break;
                }
            }
        };
        let _ = timeout(self.better_candidate_wait, until_best_reached).await;

        if !self.is_leader_fit {
            candidates.sort_by_cached_key(|replica| self.state_of(replica) != ProbeState::Connected);
            return;
        }

        // Keep the failed candidates that rank before the first reachable one. They are reported as
        // declining, which takes no time.
        let mut has_reached_any = false;
        candidates.retain(|replica| match self.state_of(replica) {
            ProbeState::Connected => {
                has_reached_any = true;
                true
            }
            ProbeState::Failed => !has_reached_any,
            ProbeState::Pending => false,
        });
    }
}
