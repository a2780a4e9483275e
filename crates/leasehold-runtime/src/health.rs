//! Decides whether this replica is fit to work, and hands its leases over if it is not.
//!
//! A replica can renew its leases and still be useless, because it cannot reach a database, or nobody can call it.
//! Releasing the leases at each such fault would stop the service whenever all replicas share the fault. So a replica
//! hands a lease over only to one that is ready, and otherwise keeps leading, and tries again.
//!
//! | module | its job |
//! |---|---|
//! | [`reachability`], [`witnesses`] | observe the resources of terms, and whether others can connect to this replica |
//! | [`member`] | compares the workers and terms of this replica with those of the other members of a group |
//! | [`fitness`] | makes one verdict of all that. Its header says why a replica has no work |
//! | this file, `probes`, `successors` | act on the verdict |
//!
//! A *check* is a watch channel that contains `Some` while something is wrong. Several elections and groups can
//! share one.

pub(crate) mod fitness;
pub(crate) mod member;
mod probes;
pub(crate) mod reachability;
mod successors;
pub(crate) mod unfit;
pub(crate) mod witnesses;

pub(crate) use probes::Probes;
pub(crate) use successors::{FurtherSuccessors, NextSuccessor};
pub use witnesses::{Ring, Witnesses};

use crate::{
    handoff::{Progress, Requester},
    health::{
        fitness::{Reports, Verdict, times::HANDOFF_DELAY},
        reachability::Monitors,
        unfit::{Check, Unfit},
    },
    support::reply::Callback,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    BoxFuture, LeaseName, ReplicaId, TraceContext,
    handoff::{Ending, HandoffId, Kept, Step, To},
    internal::{
        handoff::{Ask, Otherwise},
        link::backoff,
    },
};
use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

/// The minimum timeout for an unfit leader's handoff.
const MIN_HANDOFF_TIMEOUT: Duration = Duration::from_secs(30);
/// On a slow store, the handoff may instead take this many times the store's latency. Half of that time is
/// for finding a successor, which takes twelve requests to the store.
const HANDOFF_LATENCY_FACTOR: u32 = 32;
/// The first back-off after a handoff that finds no successor.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// The longest back-off between such handoffs.
const MAX_BACKOFF: Duration = Duration::from_secs(7);
/// A handoff that has a successor stops counting towards [`MAX_HANDOFFS`] after this long without progress.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// The maximum number of concurrent handoffs of an unfit replica. The limit keeps the proposals from
/// overflowing the receiver's inbox, which holds 256 messages.
const MAX_HANDOFFS: usize = 32;

/// Tries to connect to another replica.
type Dial = dyn Fn(&ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> + Send + Sync;

/// The checks and the fitness of this replica for one election, or for the elections of one group.
#[derive(Clone)]
pub struct Health(Arc<Checks>);

/// A [`Health`] that does not keep the probes of its resources running once the election has ended.
#[derive(Debug, Clone)]
pub(crate) struct WeakHealth(Weak<Checks>);

impl WeakHealth {
    pub(crate) fn of(health: &Health) -> Self {
        Self(Arc::downgrade(&health.0))
    }

    pub(crate) fn upgrade(&self) -> Option<Health> {
        self.0.upgrade().map(Health)
    }
}

/// The state that the clones of a [`Health`] share.
struct Checks {
    /// The checks of the network; `None` unless the election or the group is a service.
    network: Option<Network>,
    /// The checks of what the workers depend on, such as a database.
    dependencies: watch::Sender<Vec<Check>>,
    /// The observers of opened resources and of consumers, with the fitness itself.
    monitors: Arc<Monitors>,
    /// Whether another replica could take over. Only a group without another active member clears this.
    has_successor: watch::Sender<bool>,
    /// Limits the concurrent handoffs to [`MAX_HANDOFFS`].
    handoffs: Arc<Semaphore>,
}

/// The checks of a *service*, an elected actor that other replicas call over the network.
#[derive(Clone)]
struct Network {
    /// The check of whether others can call this replica.
    reachability: Check,
    dial: Arc<Dial>,
    /// Set if the replicas check each other's reachability.
    witnesses: Option<Witnesses>,
}

impl Default for Health {
    fn default() -> Self {
        Self::from_parts(None, Vec::new(), Arc::new(Semaphore::new(MAX_HANDOFFS)))
    }
}

impl Health {
    /// Creates the health of a service. `reachability` reports why others cannot call this replica. `dial`
    /// tries another replica's address, and must apply a timeout itself.
    pub fn new(
        reachability: watch::Receiver<Option<Unfit>>,
        dial: impl Fn(&ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> + Send + Sync + 'static,
    ) -> Self {
        let network = Network { reachability, dial: Arc::new(dial), witnesses: None };
        Self::from_parts(Some(network), Vec::new(), Arc::new(Semaphore::new(MAX_HANDOFFS)))
    }

    fn from_parts(network: Option<Network>, dependencies: Vec<Check>, handoffs: Arc<Semaphore>) -> Self {
        let dependencies = watch::Sender::new(dependencies);
        let has_successor = watch::Sender::new(true);
        Self(Arc::new(Checks { network, dependencies, monitors: Arc::default(), has_successor, handoffs }))
    }

    /// Returns a copy of the network checks, for replicas that check each other's reachability through
    /// `witnesses`. Dependency checks are not copied.
    #[must_use]
    pub fn witnessed_by(&self, witnesses: Witnesses) -> Self {
        let network = self.0.network.clone().map(|network| Network { witnesses: Some(witnesses), ..network });
        Self::from_parts(network, Vec::new(), self.0.handoffs.clone())
    }

    /// Returns a copy that is also unfit while `other` contains `Some`.
    #[must_use]
    pub fn and(&self, other: watch::Receiver<Option<Unfit>>) -> Self {
        let health = self.fork();
        health.add_dependency(other);
        health
    }

    /// Returns a copy for another election or group. Dependencies that are added later are not shared.
    pub(crate) fn fork(&self) -> Self {
        Self::from_parts(
            self.0.network.clone(),
            self.0.dependencies.borrow().clone(),
            self.0.handoffs.clone(),
        )
    }

    /// Adds a dependency, unless it is already known: from now on, this replica is also unfit while `check`
    /// contains `Some`. Also removes the checks whose sender was dropped.
    pub(crate) fn add_dependency(&self, check: Check) {
        self.0.dependencies.send_if_modified(|dependencies| {
            dependencies.retain(is_open);
            let is_new = !dependencies.iter().any(|known| known.same_channel(&check));
            if is_new {
                dependencies.push(check);
            }
            is_new
        });
    }

    pub(crate) fn monitors(&self) -> Arc<Monitors> {
        self.0.monitors.clone()
    }

    /// Judges this replica.
    pub(crate) fn verdict(&self) -> Verdict {
        self.verdict_of_newcomer(false)
    }

    /// Like [`verdict`](Self::verdict). `is_new` says that this replica has just come, and that others can do the
    /// work until one of them has reached it.
    pub(crate) fn verdict_of_newcomer(&self, is_new: bool) -> Verdict {
        let reports = Reports { is_joining: is_new && self.is_unproven(), ..self.reports() };
        self.0.monitors.fitness().verdict(&reports)
    }

    /// Judges a handoff of this lease, from or to this replica.
    pub(crate) fn verdict_on_handoff(&self, lease: &LeaseName) -> Verdict {
        let reports = self.reports();
        self.0.monitors.fitness().verdict_on_handoff(lease, &reports)
    }

    fn reports(&self) -> Reports {
        Reports {
            reachability: self.0.network.as_ref().and_then(|network| failure_of(&network.reachability)),
            dependencies: self.0.dependencies.borrow().iter().filter_map(failure_of).collect(),
            is_joining: false,
        }
    }

    /// Takes what a group has concluded about this member.
    pub(crate) fn set_member_verdict(&self, verdict: Verdict) {
        self.0.monitors.fitness().as_member = verdict;
    }

    /// See [`Fitness::set_needed`](crate::health::fitness::Fitness::set_needed).
    pub(crate) fn set_needed(&self, is_needed: bool, now: Instant) {
        self.0.monitors.fitness().set_needed(is_needed, now);
    }

    pub(crate) fn on_term_begun(&self, lease: &LeaseName) {
        self.0.monitors.fitness().on_term_begun(lease);
    }

    pub(crate) fn on_term_ended(&self, lease: &LeaseName) {
        self.0.monitors.fitness().on_term_ended(lease);
    }

    pub(crate) fn witnesses(&self) -> Option<&Witnesses> {
        self.0.network.as_ref()?.witnesses.as_ref()
    }

    /// Returns `true` if no other process has connected to this replica yet. Always returns `false` if the
    /// replicas do not check each other's reachability.
    #[must_use]
    pub fn is_unproven(&self) -> bool {
        self.witnesses().is_some_and(|witnesses| !witnesses.was_reached())
    }

    /// Returns `false` if it is known that no other replica could take over.
    pub(crate) fn has_successor(&self) -> bool {
        *self.0.has_successor.borrow()
    }

    pub(crate) fn set_has_successor(&self, new_value: bool) {
        self.0
            .has_successor
            .send_if_modified(|current_value| std::mem::replace(current_value, new_value) != new_value);
    }

    /// Resolves after the next change since this call.
    fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut dependencies = self.0.dependencies.subscribe();
        let mut has_successor = self.0.has_successor.subscribe();
        let mut findings = self.0.monitors.changes();
        let mut checks = dependencies.borrow().clone();
        if let Some(network) = &self.0.network {
            checks.push(network.reachability.clone());
        }
        checks.retain(is_open);
        for check in &mut checks {
            check.mark_unchanged();
        }
        async move {
            let mut changes: FuturesUnordered<_> = checks.iter_mut().map(Check::changed).collect();
            tokio::select! {
                Some(_) = changes.next() => {}
                _ = dependencies.changed() => {}
                _ = has_successor.changed() => {}
                _ = findings.changed() => {}
            }
        }
    }

    /// Calls `on_change` at once, after each change of this replica's health, and when another process first
    /// connects to it. Never returns.
    pub(crate) async fn follow(self, on_change: impl Fn()) {
        let first_connection = async {
            if let Some(witnesses) = self.witnesses() {
                witnesses.until_reached().await;
                on_change();
            }
        };
        let other_changes = async {
            loop {
                let next_change = self.changed();
                on_change();
                next_change.await;
            }
        };
        tokio::join!(first_connection, other_changes);
    }

    /// Returns why this replica should hand the lease over, unless no other replica could take it.
    fn handoff_reason(&self, lease: &LeaseName) -> Option<Arc<str>> {
        if self.has_successor() {
            self.verdict_on_handoff(lease).reason_to_hand_over().cloned()
        } else {
            None
        }
    }

    /// Asks for a handoff repeatedly while the verdict demands one and another replica could take over. Never returns.
    /// `further_successors` is set for a shard.
    pub(crate) async fn step_aside(
        self,
        lease: LeaseName,
        store_latency: impl Fn() -> Duration,
        hand_off: impl Fn(Box<Ask>, Requester),
        further_successors: Option<FurtherSuccessors>,
    ) {
        let mut unfit_since = None;
        let mut retry_backoff = backoff(MIN_BACKOFF, MAX_BACKOFF);
        let mut previous_latency = Duration::ZERO;

        loop {
            let next_change = self.changed();
            if self.handoff_reason(&lease).is_none() {
                unfit_since = None;
                next_change.await;
                continue;
            }
            let since = *unfit_since.get_or_insert_with(Instant::now);

            // If the fault affects all replicas, give the others time to notice it too.
            sleep(HANDOFF_DELAY).await;
            let permit = self.0.handoffs.acquire().await.ok();
            let Some(reason) = self.handoff_reason(&lease) else { continue };

            // The timeout grows with the latency, so use the lower of two measurements. Otherwise one slow
            // renewal could make the handoff wait minutes for an unresponsive candidate.
            let latency = store_latency().min(previous_latency);
            previous_latency = store_latency();
            // Count the back-off from the start of the search for a successor, because the candidates may
            // change during a long one.
            let next_attempt_at = Instant::now() + retry_backoff.next_delay();
            let search = run_handoff(handoff_request(reason, latency), permit, &hand_off).await;
            // A stall leaves the plan as it is, so a standby that declines is not replaced.
            let is_stalled = matches!(self.verdict_on_handoff(&lease), Verdict::Stalled(_));
            if let Some(successors) = &further_successors
                && (is_stalled || since.elapsed() >= successors::ASK_AFTER)
            {
                successors.ask_in_turn(&self, &lease, search, latency, &hand_off).await;
            }
            sleep_until(next_attempt_at).await;
        }
    }
}

/// How one handoff's search for a successor went.
#[derive(Default)]
struct Search {
    /// The candidates that got a proposal.
    asked: Vec<ReplicaId>,
    /// How many of them have declined.
    declines: usize,
    /// Whether this replica still leads, because no candidate was ready.
    found_nobody: bool,
}

/// Requests a handoff, and waits until it has ended or was refused.
///
/// Releases `permit` early if the handoff is slow after a successor was chosen, so that a worker that is slow
/// to end does not hold up the other leases.
async fn run_handoff(
    request: Ask,
    mut permit: Option<SemaphorePermit<'_>>,
    hand_off: &impl Fn(Box<Ask>, Requester),
) -> Search {
    let (progress_tx, mut progress_rx) = mpsc::unbounded_channel();
    let progress = Callback::new(move |progress| drop(progress_tx.send(progress)));
    hand_off(Box::new(request), Requester { id: HandoffId::random(), progress });

    let mut search = Search::default();
    let mut is_successor_chosen = false;
    loop {
        match timeout(SLOW_AFTER, progress_rx.recv()).await {
            Ok(Some(Progress::Step { step, .. })) => match step {
                Step::Proposed(candidate) => search.asked.push(candidate),
                Step::Declined(..) => search.declines += 1,
                // The worker is asked to stop only once a successor is ready.
                Step::Quiescing => is_successor_chosen = true,
                _ => {}
            },
            Ok(Some(Progress::Ended(handover))) => {
                search.found_nobody = matches!(
                    handover.ending,
                    Ending::Aborted(Kept::NobodyReady | Kept::NoCandidates | Kept::NotACandidate)
                );
                return search;
            }
            Ok(_) => return search,
            Err(_elapsed) if is_successor_chosen => drop(permit.take()),
            Err(_elapsed) => {}
        }
    }
}

/// Creates the request to hand over to any replica, and to keep leading if none is ready.
fn handoff_request(reason: Arc<str>, latency: Duration) -> Ask {
    Ask {
        to: To::Anyone,
        within: MIN_HANDOFF_TIMEOUT.max(latency * HANDOFF_LATENCY_FACTOR),
        otherwise: Otherwise::LeadOn,
        stay: Duration::ZERO,
        by: "its health check".into(),
        reason,
        trace: TraceContext::NONE,
    }
}

/// Returns whether the sender of a check still exists.
fn is_open(check: &Check) -> bool {
    check.has_changed().is_ok()
}

/// Returns what a check reports. A check whose sender is dropped reports nothing.
fn failure_of(check: &Check) -> Option<Unfit> {
    if !is_open(check) {
        return None;
    }
    check.borrow().clone()
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Health({:?})", self.verdict())
    }
}
