//! Only a replica that can be called should lead a service.
//!
//! An unfit replica lets the others acquire the lease first, and hands it over if one of them can be reached and is ready.
//! It never gives the lease up to nobody, so leadership cannot flap between unfit replicas.

use crate::{
    handoff::{Asker, Progress},
    support::{reply::Callback, seed},
};
use leasehold_core::{
    BoxFuture, ReplicaId, TraceContext,
    backoff::Backoff,
    handoff::{Ask, HandoffId, Otherwise, To},
};
use std::{fmt, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::sleep,
};

/// The time for the handoff of an unfit leader.
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(30);
/// The first and the longest pause after a handoff that found no successor.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// How many leases an unfit replica hands over at once. An inbox holds 256 messages.
const MAX_HANDOFFS: usize = 32;

/// Why a replica cannot be called.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// The cause and its remedy, for people.
    pub why: Arc<str>,
    /// If not, others may reach it after all. It then accepts a handoff from a leader that has reached it.
    pub is_certain: bool,
}

type Reach = dyn Fn(&ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> + Send + Sync;

/// Whether this replica and others can be called. One is shared by all elections of a network.
#[derive(Clone)]
pub struct Health(Arc<Checks>);

struct Checks {
    own: watch::Receiver<Option<Unfit>>,
    reach: Box<Reach>,
    handoffs: Semaphore,
}

impl Health {
    /// `reach` tries another replica's address, and must end by itself.
    pub fn new(
        own: watch::Receiver<Option<Unfit>>,
        reach: impl Fn(&ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Checks { own, reach: Box::new(reach), handoffs: Semaphore::new(MAX_HANDOFFS) }))
    }

    /// The same, but also unfit while `other` says so. The future keeps it up to date, and ends when it is no longer used.
    pub fn and(
        &self,
        mut other: watch::Receiver<Option<Unfit>>,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (first, mut own) = (self.clone(), self.0.own.clone());
        let (sender, both) = watch::channel(own.borrow().clone().or_else(|| other.borrow().clone()));
        let follow = async move {
            loop {
                tokio::select! {
                    Ok(()) = own.changed() => {}
                    Ok(()) = other.changed() => {}
                    () = sender.closed() => return,
                }
                sender.send_replace(own.borrow().clone().or_else(|| other.borrow().clone()));
            }
        };
        (Self::new(both, move |replica| first.reach(replica)), follow)
    }

    /// Why this replica declines handoffs, if it does.
    pub(crate) fn refusal(&self) -> Option<Arc<str>> {
        self.0.own.borrow().as_ref().filter(|unfit| unfit.is_certain).map(|unfit| unfit.why.clone())
    }

    pub(crate) fn is_fit(&self) -> bool {
        self.0.own.borrow().is_none()
    }

    /// Calls `changed` after each change of this replica's health.
    pub(crate) async fn follow(self, changed: impl Fn()) {
        let mut own = self.0.own.clone();
        while own.changed().await.is_ok() {
            changed();
        }
    }

    pub(crate) fn reach(&self, replica: &ReplicaId) -> BoxFuture<'static, Result<(), Arc<str>>> {
        (self.0.reach)(replica)
    }

    /// Asks for a handoff again and again while this replica is unfit.
    pub(crate) async fn step_aside(self, hand_off: impl Fn(Box<Ask>, Asker)) {
        let (mut own, mut pause) = (self.0.own.clone(), Backoff::new(RETRY.0, RETRY.1, seed::fresh()));
        while own.wait_for(Option::is_some).await.is_ok() {
            // The leader that has just reached this replica may end a doubt, and others may be about to find the same fault.
            sleep(RETRY.0).await;
            let turn = self.0.handoffs.acquire().await;
            let Some(unfit) = own.borrow().clone() else { continue };
            let ask = Box::new(Ask {
                to: To::Anyone,
                within: HANDOFF_TIMEOUT,
                otherwise: Otherwise::LeadOn,
                stay: Duration::ZERO,
                by: "its health check".into(),
                reason: unfit.why,
                trace: TraceContext::NONE,
            });
            let (sender, mut steps) = mpsc::unbounded_channel();
            let asker = Asker {
                id: HandoffId::random(),
                progress: Callback::new(move |step| drop(sender.send(step))),
            };
            hand_off(ask, asker);
            while let Some(Progress::Step { .. }) = steps.recv().await {}
            drop(turn);
            sleep(pause.next_delay()).await;
        }
    }
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Health({:?})", *self.0.own.borrow())
    }
}
