//! The handle of a running election.

use super::{ElectionMsg, FirstWarmUps, Leader, SuccessionMsg};
use crate::{
    handoff::{HandOffError, Handover, Progress, Requester},
    health::WeakHealth,
    locks::departure::{Departure, Successors},
    node::{
        Node,
        stop_plan::{DEFAULT_STOP_TIMEOUT, StopPlan},
    },
    observe::{event::WorkerOutcome, standing::Standings},
    support::{early_drop::EarlyDrop, reply::Callback},
    term::{
        stopped::{Stopped, WorstOutcome},
        worker::LocalWorker,
    },
};
use leasehold_core::{
    Defeat, Fence, LeaseName,
    handoff::{HandoffId, To},
    internal::{
        handoff::{Ask, Otherwise},
        timing::MAX_TTL,
    },
};
use ractor::ActorRef;
use std::time::Duration;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout_at},
};

/// The current state of an election on this replica.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Position {
    /// The replica is trying to acquire the lease.
    Campaigning,
    /// The replica leads, under this fencing token.
    Leading(Fence),
    /// The term under this fencing token is over, but its worker has not ended yet. It may be blocking its
    /// thread.
    Ending(Fence),
    /// The replica pauses before it campaigns again.
    Resting {
        /// How the worker of the previous term ended, if that is known.
        last: Option<WorkerOutcome>,
    },
    /// The election has ended after a store error that no retry can fix.
    Failed(Defeat),
    /// The election was stopped.
    Stopped,
}

/// A running election. Dropping it stops the election in the background, like [`Election::stop`] with a
/// timeout of 5 s.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// use leasehold::{Position, Stopped};
/// use std::time::Duration;
///
/// let election = node.election("indexer").lead(|term| async move {
///     println!("leading with fencing token {}", term.fence());
///     term.quiescing().await;
/// }).await?;
///
/// election.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
/// assert!(election.leader().is_some_and(|leader| leader.replica == *node.replica()));
///
/// assert_eq!(election.stop(Duration::from_secs(10)).await, Stopped::Clean);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it stops the election, and so does `let _ =`; give it a name"]
pub struct Election {
    node: Node,
    name: LeaseName,
    actor: ActorRef<ElectionMsg>,
    observations: Observations,
    /// The longest time that a stop can take after the worker's deadline: to join it, release, and await the
    /// takeover.
    max_teardown_time: Duration,
    /// How the latest term ended. The actor writes it, and `stop` returns it.
    last_end: WorstOutcome,
    /// Whether `stop` was called, so that the drop need not stop the election.
    is_stopping: bool,
    /// Warns if the handle is dropped right after its creation, which is probably a mistake.
    pub(super) early_drop: EarlyDrop,
    /// Looks up the current worker. `None` unless the worker is an actor.
    pub(super) worker: Option<LocalWorker>,
}

/// What the handle observes of its election.
#[derive(Debug)]
pub(super) struct Observations {
    pub(super) standings: Standings,
    pub(super) position: watch::Receiver<Position>,
    pub(super) leader: watch::Receiver<Option<Leader>>,
    pub(super) first_warm_ups: FirstWarmUps,
    pub(super) health: WeakHealth,
}

impl Election {
    pub(super) fn new(
        node: &Node,
        name: LeaseName,
        actor: ActorRef<ElectionMsg>,
        observations: Observations,
        max_teardown_time: Duration,
        last_end: WorstOutcome,
    ) -> Self {
        Self {
            node: node.clone(),
            name,
            actor,
            observations,
            max_teardown_time,
            last_end,
            is_stopping: false,
            early_drop: EarlyDrop::ALLOWED,
            worker: None,
        }
    }

    pub(super) const fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) const fn actor(&self) -> &ActorRef<ElectionMsg> {
        &self.actor
    }

    pub(crate) fn health(&self) -> WeakHealth {
        self.observations.health.clone()
    }

    /// The name of the lease.
    #[must_use]
    pub const fn name(&self) -> &LeaseName {
        &self.name
    }

    /// Returns the fencing token of the current term, if this replica leads.
    ///
    /// Use the result only for display and readiness checks, because the term may be over by the time you
    /// read it. To protect a write, call [`Term::check`](crate::Term::check) in the worker. To decide whether
    /// to start work, take a [`LeaderGuard`](crate::LeaderGuard), which delays a handoff until it is dropped.
    #[must_use]
    pub fn leading(&self) -> Option<Fence> {
        match *self.observations.position.borrow() {
            Position::Leading(fence) => Some(fence),
            _ => None,
        }
    }

    /// Returns the worker actor that [`lead_actor`](crate::ElectionBuilder::lead_actor) or
    /// [`lead_tree`](crate::ElectionBuilder::lead_tree) is running on this replica.
    ///
    /// Returns `None` if the actor has not finished starting, if its term has ended, or if its message type
    /// is not `W::Msg`.
    ///
    /// Each term has a new actor, so a message is lost if the term ends before the actor handles it. Use the
    /// crate `leasehold::service` to call the actor from any replica without losing calls in a handoff.
    #[must_use]
    pub fn worker<W: ractor::Actor>(&self) -> Option<ActorRef<W::Msg>> {
        self.worker.as_ref()?.get()
    }

    /// Returns the leader as far as this replica knows, or `None` if there is no leader or this replica has
    /// not seen one yet.
    ///
    /// Use it for display, and to find the leader. Another replica may lead by the time you read it, and a
    /// leader that was cut off may not know that yet.
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        self.observations.leader.borrow().clone()
    }

    /// Returns a receiver that follows the [leader](Self::leader). A slow reader sees only the latest value.
    #[must_use]
    pub fn leaders(&self) -> watch::Receiver<Option<Leader>> {
        self.observations.leader.clone()
    }

    /// Returns a receiver that watches the state of this election.
    ///
    /// A slow reader sees only the latest value. To observe every loss of the lease, use
    /// [`Election::standings`].
    #[must_use]
    pub fn position(&self) -> watch::Receiver<Position> {
        self.observations.position.clone()
    }

    /// Returns whether this replica has [warmed up](Self::warmed_up) since it started the election. Once this
    /// is `true`, it stays so.
    #[must_use]
    pub fn has_warmed_up(&self) -> bool {
        self.observations.first_warm_ups.have_ended()
    }

    /// Waits until this replica has warmed up since it started the election. A deploy should wait for this
    /// before it stops the next replica. The endpoint `/readyz` of `leasehold::telemetry` does so.
    ///
    /// The future resolves when a warm-up has succeeded, when this replica's worker has started, or when the
    /// election has ended. It has no time limit: while another replica leads and all warm-ups fail or hang, it
    /// stays pending, which stops the deploy of a release that cannot load.
    ///
    /// Without [`keep_warm`](crate::ElectionBuilder::keep_warm), it resolves at once, because the replica loads
    /// nothing until a leader asks it to take over.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # let load_prices = || async { Ok::<_, leasehold::BoxError>(vec![3_u32, 5, 8]) };
    /// let election = node.election("prices").warm_up(load_prices).keep_warm(true).campaign().await?;
    /// election.warmed_up().await;
    /// assert!(election.has_warmed_up());
    /// # Ok(())
    /// # }
    /// ```
    pub fn warmed_up(&self) -> impl Future<Output = ()> + Send + use<> {
        self.observations.first_warm_ups.clone().wait()
    }

    /// Returns the ordered stream of changes in the lease's status, across all terms of this election.
    ///
    /// The stream never skips a `Lost` event. It has a single consumer.
    pub const fn standings(&mut self) -> &mut Standings {
        &mut self.observations.standings
    }

    /// Ends the current term, if there is one, and lets other replicas lead. The lease is handed over to a
    /// candidate that is ready, or else released. Then this replica campaigns again: after one ttl, or at
    /// once if another replica leads already.
    ///
    /// The search for a successor takes at most half of `within`. The worker is then asked to stop, and is
    /// dropped if it is still running when `within` elapses. The lease is released after the worker has
    /// ended. A [`LeaderGuard`](crate::LeaderGuard) that is held for longer postpones the step-down.
    ///
    /// This method returns immediately. `reason` is a human-readable explanation for events and spans.
    pub fn step_down(&self, within: Duration, reason: &str) {
        let _ = self.actor.cast(ElectionMsg::StepDown(self.new_departure(within, reason)));
    }

    /// Hands leadership over to another candidate, together with the note that the worker leaves. `to`
    /// selects the successor, and `reason` is a human-readable explanation for events and spans.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # let other_node = leasehold::Node::builder(node.store().clone()).start().await?;
    /// use leasehold::{Position, Term, handoff::{Ending, To}};
    /// use std::time::Duration;
    ///
    /// async fn work(term: Term) {
    ///     term.quiescing().await;
    /// }
    ///
    /// let leader = node.election("indexer").lead(work).await?;
    /// leader.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
    /// let _candidate = other_node.election("indexer").lead(work).await?;
    /// # while node.store().candidates(leader.name()).await?.is_empty() {
    /// #     tokio::task::yield_now().await;
    /// # }
    ///
    /// let handover = leader.hand_off(To::Anyone, Duration::from_secs(10), "maintenance").await?;
    /// assert!(matches!(handover.ending, Ending::Done { to, .. } if to == *other_node.replica()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Steps and time limits
    /// This replica asks the candidate to warm up, asks its own worker to stop, and waits until the worker
    /// has ended. Then it releases the lease in favour of the candidate, and waits until the candidate's
    /// worker has started. A future counts as started at once, and an actor after its `post_start`.
    /// [Handoff and shutdown](https://docs.rs/crate/leasehold/latest/source/docs/guide/stopping.md) has a
    /// diagram.
    ///
    /// * `within` covers the search for a successor and the stop of this replica's worker. The search takes
    ///   at most half of it, and the worker is dropped if it has not finished in the rest.
    /// * The next candidate is asked at once if one declines. It is also asked if one has not responded for
    ///   2 s, or has been warming up for 30 s or for a third of the remaining search. The first candidate
    ///   that is ready takes over.
    /// * The release reserves the lease for the successor for 2 s. After that, any candidate may acquire it.
    /// * Each later step has its own timeout of a few seconds. The successor's worker may also use the rest
    ///   of `within` to start. If it needs longer, its start is
    ///   [unconfirmed](crate::handoff::Handover::is_start_unconfirmed).
    /// * If no candidate is ready in time, this replica continues to lead.
    /// * Once the worker has been asked to stop, a failed handoff ends the term too, with one exception: the
    ///   term can continue if the successor withdraws before the worker has ended.
    /// * If a [`LeaderGuard`](crate::LeaderGuard) is still held after `within`, the handoff is aborted with
    ///   [`Kept::GuardHeld`](crate::handoff::Kept::GuardHeld), and this replica continues to lead.
    ///
    /// On a slow store, the two limits of 2 s grow with the duration of the last renewal. A candidate has
    /// twelve times that duration to respond, and its reservation lasts six times that duration, but at most
    /// the ttl.
    ///
    /// While this replica cannot reach the worker's database, the worker gets at most 5 s to finish, because
    /// it is probably waiting for that database.
    ///
    /// If you drop the future, the handoff continues.
    ///
    /// # Errors
    /// [`HandOffError`] if this replica does not lead, if another handoff is under way, or if the election
    /// ended before the handoff.
    pub async fn hand_off(&self, to: To, within: Duration, reason: &str) -> Result<Handover, HandOffError> {
        let name = || self.name.clone();
        if self.leading().is_none() {
            return Err(HandOffError::NotLeading { name: name() });
        }

        let (progress_tx, mut progress_rx) = mpsc::unbounded_channel();
        let progress = Callback::new(move |progress| drop(progress_tx.send(progress)));
        let ask = Box::new(self.new_ask(to, within, reason));
        let requester = Requester { id: HandoffId::random(), progress };
        let _ = self.actor.cast(ElectionMsg::HandOff { ask, requester });

        loop {
            match progress_rx.recv().await {
                Some(Progress::Step { .. }) => {}
                Some(Progress::Ended(handover)) => return Ok(handover),
                Some(Progress::Refused(why)) => return Err(HandOffError::Refused { name: name(), why }),
                None => return Err(HandOffError::Stopped { name: name() }),
            }
        }
    }

    /// Makes this candidate decline when a leader asks it to take over, until [`accept`](Self::accept) is
    /// called. The candidate still campaigns for a vacant lease. `why` is a human-readable reason, which
    /// reaches the leader through the store, so leave secrets out.
    pub fn decline(&self, why: &str) {
        let _ = self.actor.cast(ElectionMsg::Succession(SuccessionMsg::Unwilling(why.into())));
    }

    /// Makes this candidate agree again when a leader asks it to take over. This is the default.
    pub fn accept(&self) {
        let _ = self.actor.cast(ElectionMsg::Succession(SuccessionMsg::Willing));
    }

    /// Builds a handoff request under which this replica continues to lead if no successor is found.
    fn new_ask(&self, to: To, within: Duration, reason: &str) -> Ask {
        let trace = self.node.context().traces.here();
        let by = self.node.replica().as_str().into();
        // `stay`, the time for which the successor ignores priorities, is overwritten by the election actor.
        Ask {
            to,
            within,
            otherwise: Otherwise::LeadOn,
            stay: Duration::ZERO,
            by,
            reason: reason.into(),
            trace,
        }
    }

    /// Ends the election. If this replica leads, it first tries to hand the lease over.
    ///
    /// The search for a successor takes at most half of `within`, and the worker keeps running meanwhile. The
    /// worker is then asked to stop, and is dropped if it is still running when `within` elapses. For
    /// example, with 10 s, the worker has at least 5 s to finish. `within` is capped at one day.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let election = node.election("indexer").lead(|term| async move {
    ///     term.quiescing().await;
    /// }).await?;
    /// # election.position().wait_for(|now| matches!(now, leasehold::Position::Leading(_))).await?;
    ///
    /// let stopped = election.stop(std::time::Duration::from_secs(10)).await;
    /// assert_eq!(stopped, leasehold::Stopped::Clean);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Details
    /// If this replica has already warmed up for a handoff, it still takes over and then hands the lease on,
    /// provided that:
    ///
    /// * the takeover happens in the first half of `within`, and
    /// * another candidate is available to succeed this replica.
    ///
    /// Any other pending acquire request is abandoned. If the store grants it later, the lease is released in
    /// the background.
    ///
    /// This method takes at most `within` plus the timeouts for joining the worker, releasing the lease and
    /// awaiting the takeover. Two results mean that the lease may stay held until it expires:
    ///
    /// * [`Stopped::Unconfirmed`]: the store did not confirm the release.
    /// * [`Stopped::Killed`]: the worker did not end in time, for example because it blocks its thread.
    ///
    /// If you drop the future, the election still ends.
    pub async fn stop(mut self, within: Duration) -> Stopped {
        self.is_stopping = true;
        let departure = self.new_departure(within, "stopped by its owner");
        let deadline = self.stop_deadline(&departure.plan);
        let _ = self.actor.cast(ElectionMsg::Leave(departure));
        match timeout_at(deadline, self.actor.wait(None)).await {
            Ok(_) => self.last_end(),
            Err(_) => Stopped::Killed,
        }
    }

    /// Builds a request to give up the lease to any candidate, with deadlines that count from now.
    fn new_departure(&self, within: Duration, reason: &str) -> Box<Departure> {
        let plan = StopPlan::new(Instant::now(), within);
        let departure = Departure::new(plan, Successors::Candidates, self.node.replica().as_str(), reason);
        Box::new(Departure { trace: self.node.context().traces.here(), ..departure })
    }

    /// Returns the latest time at which the election ends under `plan`, unless its worker blocks its thread.
    pub(crate) fn stop_deadline(&self, plan: &StopPlan) -> Instant {
        // Cap the teardown, so that the addition cannot overflow. The cap allows `MAX_TTL` for each of its
        // timeouts: one for the join, one for the release, and two for the takeover.
        plan.work_until + self.max_teardown_time.min(MAX_TTL * 4)
    }

    /// Returns the result of the stop, once the election has ended.
    pub(crate) fn last_end(&self) -> Stopped {
        self.last_end.get()
    }
}

impl Drop for Election {
    fn drop(&mut self) {
        // The node reports a failed election only as long as its handle exists.
        let ctx = self.node.context();
        ctx.failures.send_modify(|failures| failures.retain(|(id, _)| *id != self.actor.get_id()));

        if self.is_stopping || self.node.is_shutting_down() {
            return;
        }
        let has_failed = matches!(*self.observations.position.borrow(), Position::Failed(_));
        if !has_failed {
            self.early_drop.warn_if_early("election", &self.name);
        }
        let departure = self.new_departure(DEFAULT_STOP_TIMEOUT, "its handle was dropped");
        let _ = self.actor.cast(ElectionMsg::Leave(departure));
    }
}
