//! Whether a replica is fit to lead.
//!
//! It is unfit while there is fresh evidence that it cannot do the work. It then lets the others acquire the lease first, and
//! hands it over to one that is ready. It never gives the lease up to nobody, and declines handoffs, so leadership cannot
//! circle among unfit replicas.

mod probes;
mod witness;

pub(crate) use probes::Probes;
pub use witness::{Ring, Witnesses};

use crate::{
    handoff::{Asker, Progress},
    support::reply::Callback,
    unfit::{Check, Unfit},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    BoxFuture, ReplicaId, TraceContext,
    driver::link::backoff,
    handoff::{Ask, HandoffId, Otherwise, Step, To},
};
use std::{fmt, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

/// The time for the handoff of an unfit leader.
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(30);
/// On a slow store, it has the time of so many requests. Half is for the search, of which two messages take twelve.
const HANDOFF_REQUESTS: u32 = 32;
/// How much later others may notice the beginning or the end of a fault that all share.
const SHARED_WITHIN: Duration = Duration::from_secs(3);
/// The first and the longest interval of handoffs that find no successor.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(7));
/// For how many leases an unfit replica seeks a successor at once. An inbox holds 256 messages.
const MAX_HANDOFFS: usize = 32;
/// How long a replica that joins others waits to be reached by one. Those of release 0.1.4 may never try.
pub(crate) const NEW_FOR: Duration = Duration::from_secs(20);

type Reach = dyn Fn(&ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> + Send + Sync;

/// The fitness of this replica for one election, or for the elections of one group.
#[derive(Clone)]
pub struct Health(Arc<Checks>);

struct Checks {
    /// Set for a service.
    network: Option<Network>,
    /// What the workers cannot do without, such as a database.
    needs: watch::Sender<Vec<Check>>,
    /// False while a group has no member that could take over.
    has_successor: watch::Sender<bool>,
    handoffs: Arc<Semaphore>,
}

#[derive(Clone)]
struct Network {
    own: Check,
    reach: Arc<Reach>,
    witnesses: Option<Witnesses>,
}

impl Default for Health {
    fn default() -> Self {
        Self::of(None, Vec::new(), Arc::new(Semaphore::new(MAX_HANDOFFS)))
    }
}

impl Health {
    /// The health of a service. `reach` tries another replica's address, and must end by itself.
    pub fn new(
        own: watch::Receiver<Option<Unfit>>,
        reach: impl Fn(&ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> + Send + Sync + 'static,
    ) -> Self {
        let network = Network { own, reach: Arc::new(reach), witnesses: None };
        Self::of(Some(network), Vec::new(), Arc::new(Semaphore::new(MAX_HANDOFFS)))
    }

    fn of(network: Option<Network>, needs: Vec<Check>, handoffs: Arc<Semaphore>) -> Self {
        let (needs, has_successor) = (watch::Sender::new(needs), watch::Sender::new(true));
        Self(Arc::new(Checks { network, needs, has_successor, handoffs }))
    }

    /// The same, for a network whose replicas knock at each other.
    #[must_use]
    pub fn witnessed_by(&self, witnesses: Witnesses) -> Self {
        let network = self.0.network.clone().map(|network| Network { witnesses: Some(witnesses), ..network });
        Self::of(network, Vec::new(), self.0.handoffs.clone())
    }

    /// The same, but also unfit while `other` says so. Earlier releases of `leasehold-service` spawn the future, which is empty.
    pub fn and(
        &self,
        other: watch::Receiver<Option<Unfit>>,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let both = self.fork();
        both.need(other);
        (both, async {})
    }

    /// A copy for another election or group, whose needs are its own from now on.
    pub(crate) fn fork(&self) -> Self {
        Self::of(self.0.network.clone(), self.0.needs.borrow().clone(), self.0.handoffs.clone())
    }

    /// From now on, this replica is also unfit while `check` says so.
    pub(crate) fn need(&self, check: Check) {
        self.0.needs.send_if_modified(|needs| {
            needs.retain(|need| need.has_changed().is_ok());
            let is_new = !needs.iter().any(|need| need.same_channel(&check));
            needs.extend(is_new.then_some(check));
            is_new
        });
    }

    /// Why this replica is unfit, if it is.
    pub(crate) fn refusal(&self) -> Option<Arc<str>> {
        self.0.network.as_ref().and_then(|network| finding(&network.own)).or_else(|| self.unmet_need())
    }

    pub(crate) fn unmet_need(&self) -> Option<Arc<str>> {
        self.0.needs.borrow().iter().find_map(finding)
    }

    pub(crate) fn is_fit(&self) -> bool {
        self.refusal().is_none()
    }

    pub(crate) fn witnesses(&self) -> Option<&Witnesses> {
        self.0.network.as_ref()?.witnesses.as_ref()
    }

    /// Whether others should reach this replica, and none ever has.
    #[must_use]
    pub fn is_unproven(&self) -> bool {
        self.witnesses().is_some_and(|witnesses| !witnesses.was_reached())
    }

    pub(crate) fn has_successor(&self) -> bool {
        *self.0.has_successor.borrow()
    }

    pub(crate) fn set_has_successor(&self, has: bool) {
        self.0.has_successor.send_if_modified(|had| std::mem::replace(had, has) != has);
    }

    /// Resolves after the next change since this call.
    fn changed(&self) -> impl Future<Output = ()> + use<> {
        let (mut needs, mut has_successor) = (self.0.needs.subscribe(), self.0.has_successor.subscribe());
        let mut checks = needs.borrow().clone();
        checks.extend(self.0.network.as_ref().map(|network| network.own.clone()));
        checks.retain(|check| check.has_changed().is_ok());
        checks.iter_mut().for_each(Check::mark_unchanged);
        async move {
            let mut checks: FuturesUnordered<_> = checks.iter_mut().map(Check::changed).collect();
            tokio::select! {
                Some(_) = checks.next() => {}
                _ = needs.changed() => {}
                _ = has_successor.changed() => {}
            }
        }
    }

    /// Calls `changed` after each change of this replica's health.
    pub(crate) async fn follow(self, changed: impl Fn()) {
        let proven = async {
            if let Some(witnesses) = self.witnesses() {
                witnesses.until_reached().await;
                changed();
            }
        };
        let others = async {
            loop {
                let next = self.changed();
                changed();
                next.await;
            }
        };
        tokio::join!(proven, others);
    }

    /// Asks for a handoff again and again while this replica is unfit.
    pub(crate) async fn step_aside(
        self,
        store_latency: impl Fn() -> Duration,
        hand_off: impl Fn(Box<Ask>, Asker),
    ) {
        let mut pause = backoff(RETRY.0, RETRY.1);
        let mut latency_before = Duration::ZERO;
        let reason = || self.refusal().filter(|_| *self.0.has_successor.borrow());
        loop {
            let changed = self.changed();
            if reason().is_none() {
                changed.await;
                continue;
            }
            sleep(SHARED_WITHIN).await;
            let mut turn = self.0.handoffs.acquire().await.ok();
            let Some(reason) = reason() else { continue };
            // One late renewal must not give a silent candidate minutes, in which no other is asked.
            let latency = store_latency().min(std::mem::replace(&mut latency_before, store_latency()));
            // A long search says nothing about the candidates of now.
            let next = Instant::now() + pause.next_delay();
            let ask = Box::new(Ask {
                to: To::Anyone,
                within: HANDOFF_TIMEOUT.max(latency * HANDOFF_REQUESTS),
                otherwise: Otherwise::LeadOn,
                stay: Duration::ZERO,
                by: "its health check".into(),
                reason,
                trace: TraceContext::NONE,
            });
            let (sender, mut steps) = mpsc::unbounded_channel();
            let asker = Asker {
                id: HandoffId::random(),
                progress: Callback::new(move |step| drop(sender.send(step))),
            };
            hand_off(ask, asker);
            let mut is_chosen = false;
            loop {
                match timeout(RETRY.0, steps.recv()).await {
                    Ok(Some(Progress::Step { step, .. })) => is_chosen |= step == Step::Quiescing,
                    Ok(_) => break,
                    // A worker that is slow to end must not hold up the other leases.
                    Err(_) => drop(turn.take_if(|_| is_chosen)),
                }
            }
            drop(turn);
            sleep_until(next).await;
        }
    }
}

fn finding(check: &Check) -> Option<Arc<str>> {
    check.has_changed().ok()?;
    check.borrow().as_ref().map(|unfit| unfit.why.clone())
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Health({:?})", self.refusal())
    }
}
