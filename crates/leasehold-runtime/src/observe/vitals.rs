//! The rules of the liveness and readiness probes, and the state that they need.
//!
//! Each node has one [`Vitals`], from which a `Replica` answers. `leasehold::telemetry` keeps another for all nodes
//! that it observes, from which its HTTP endpoint answers.

use super::Measurement;
use leasehold_core::{
    LeaseName, Obstacle, ReplicaId, ResourceName, Retry, StoreErrorKind, internal::sync::lock,
};
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fmt::Write,
    sync::{
        Mutex,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
};

/// A lease, and the replica that leads or campaigns for it.
type Key = (LeaseName, ReplicaId);

/// What the probes know of one or more nodes, from their measurements.
#[derive(Debug, Default)]
pub struct Vitals {
    /// What keeps each replica from campaigning for a lease.
    obstacles: Mutex<HashMap<Key, Obstacle>>,
    /// The opened resources that make a replica unfit.
    unusable: Mutex<HashSet<(Key, ResourceName)>>,
    /// The number of elections and groups that have not warmed up since their start.
    first_warm_ups: AtomicI64,
    /// Whether the readiness probe has passed, after which it waits for no warm-up.
    was_ready: Mutex<bool>,
}

/// The result of a probe.
#[derive(Debug)]
pub struct ProbeResult {
    /// Whether the probe has passed.
    pub is_ok: bool,
    /// The body of the response, in whole lines.
    pub text: String,
}

impl Vitals {
    /// Records a measurement, if the probes depend on it.
    pub fn record(&self, measurement: &Measurement<'_>) {
        match *measurement {
            Measurement::Obstructed { lease, replica, by: Some(obstacle) } => {
                lock(&self.obstacles).insert((lease.clone(), replica.clone()), obstacle.clone());
            }
            Measurement::Obstructed { lease, replica, by: None } => self.clear_obstacle(lease, replica),
            Measurement::ResourceHealth { lease, replica, resource, is_usable } => {
                let entry = ((lease.clone(), replica.clone()), resource.clone());
                if is_usable {
                    lock(&self.unusable).remove(&entry);
                } else {
                    lock(&self.unusable).insert(entry);
                }
            }
            Measurement::FirstWarmUps { change, .. } => {
                self.first_warm_ups.fetch_add(change, Relaxed);
            }
            _ => {}
        }
    }

    /// Forgets an obstacle. That of an election that has given up lasts until a new campaign calls this.
    pub fn clear_obstacle(&self, lease: &LeaseName, replica: &ReplicaId) {
        lock(&self.obstacles).remove(&(lease.clone(), replica.clone()));
    }

    /// Returns the replicas that cannot campaign for some lease, with each kind of obstacle.
    #[must_use]
    pub fn obstructed(&self) -> HashSet<(ReplicaId, &'static str)> {
        let obstacles = lock(&self.obstacles);
        obstacles.iter().map(|((_, replica), obstacle)| (replica.clone(), obstacle_kind(obstacle))).collect()
    }

    /// Returns each lease and replica that cannot use a resource.
    #[must_use]
    pub fn without_resource(&self) -> HashSet<Key> {
        lock(&self.unusable).iter().map(|(key, _)| key.clone()).collect()
    }

    /// Answers the liveness probe, with a line for each problem. `other_problems` has further lines.
    ///
    /// The probe fails only if a restart may help and no lease is led, so that an outage of the store does not
    /// restart every replica.
    #[must_use]
    pub fn health(&self, is_leading: bool, other_problems: &str) -> ProbeResult {
        let mut text = String::new();
        let mut restart_may_help = false;
        for ((lease, _), obstacle) in lock(&self.obstacles).iter() {
            restart_may_help |= may_clear_on_restart(obstacle);
            // Only the kind of the error is shown, because anyone may read the response.
            let _ = writeln!(text, "cannot campaign for {lease}: {}", obstacle_kind(obstacle));
        }
        // All replicas may share this fault, so it does not fail the probe.
        let resources: BTreeSet<_> = lock(&self.unusable).iter().map(|(_, name)| name.to_string()).collect();
        for resource in resources {
            let _ = writeln!(text, "cannot use the resource {resource}; the log has the cause");
        }
        text.push_str(other_problems);
        if text.is_empty() {
            text.push_str("ok\n");
        }
        ProbeResult { is_ok: is_leading || !restart_may_help, text }
    }

    /// Answers the readiness probe. `accepts_requests` checks the conditions of the application.
    pub fn readiness(&self, accepts_requests: &dyn Fn() -> bool) -> ProbeResult {
        // The lock keeps an answer that has missed a new condition from being remembered.
        let mut was_ready = lock(&self.was_ready);
        if !accepts_requests() {
            return ProbeResult { is_ok: false, text: "not ready\n".to_owned() };
        }
        // Only a new process waits for its warm-ups. An election that all replicas start later would otherwise
        // take them out of service together.
        if !*was_ready && self.first_warm_ups.load(Relaxed) != 0 {
            return ProbeResult { is_ok: false, text: "warming up\n".to_owned() };
        }
        *was_ready = true;
        ProbeResult { is_ok: true, text: "ready\n".to_owned() }
    }

    /// Makes the readiness probe wait for warm-ups again. Call this after adding a condition.
    pub fn forget_readiness(&self) {
        *lock(&self.was_ready) = false;
    }
}

/// Whether a restart may remove what keeps this process from campaigning. It may for a permanent error, or
/// one of credentials or certificates, but not for an outage of the store.
fn may_clear_on_restart(obstacle: &Obstacle) -> bool {
    let Obstacle::Store(error) = obstacle else { return false };
    error.retry() == Retry::Never
        || matches!(error.kind(), StoreErrorKind::Denied | StoreErrorKind::Untrusted(_))
}

/// Returns a short name for an obstacle, without the details of its error. `late-grant` means that the store
/// granted the lease too late for it to be trusted.
fn obstacle_kind(obstacle: &Obstacle) -> &'static str {
    if let Obstacle::Store(error) = obstacle { error.kind().as_str() } else { "late-grant" }
}
