//! An election whose user takes guards instead of supplying a worker. An internal worker hands out the
//! guards, and delays the end of the term until they are dropped.

use super::{ElectError, Election, ElectionBuilder};
use crate::{
    node::Node,
    observe::standing::Standings,
    term::{EndRecord, Term, stopped::Stopped},
};
use leasehold_core::WorkEnd;
use std::{fmt, ops::Deref, time::Duration};
use tokio::{sync::watch, time::sleep};

/// How often `guard` rechecks a term that it cannot use. A renewal that races with the lease's local deadline
/// can make the term usable again without any notification.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A running election without a worker, for code that runs on all replicas and asks before each round whether
/// it leads. Created by [`ElectionBuilder::campaign`].
///
/// It dereferences to its [`Election`], and dropping it stops that election. Share it in an `Arc`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// let elector = node.election("cleanup").campaign().await?;
/// for round in 1..=3 {
///     println!("every replica refreshes its cache");
///     if let Some(guard) = elector.try_guard() {
///         println!("the leader cleans up in round {round}, under token {}", guard.term().fence());
///     }
///     tokio::time::sleep(std::time::Duration::from_millis(10)).await;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it stops the election, and so does `let _ =`; give it a name"]
pub struct LeaderElector {
    election: Election,
    /// The term for which guards can be taken. `None` while this replica does not lead, or is asked to stop.
    offer: watch::Receiver<Option<Term>>,
}

/// A guard that delays the release of the lease while the leader does one round of work. Created by a
/// [`LeaderElector`]. Any number of guards can exist at once.
///
/// While a guard and its node live, the lease is renewed and never released. It can still be lost: in an
/// outage, by a forced release, or after [`max_silence`](ElectionBuilder::max_silence). A guard keeps its
/// node alive, unless that is shut down.
///
/// **Losing the lease does not stop your code.** Call [`Term::check`] before each unit of work, and send the
/// fencing token with each write.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// let elector = node.election("billing").campaign().await?;
/// let guard = elector.guard().await.ok_or("the election has ended")?;
/// for invoice in 1..=3 {
///     let permit = guard.term().check()?;
///     println!("sending invoice {invoice} under token {}", permit.fence());
/// }
/// drop(guard);
/// assert!(elector.try_guard().is_some(), "the replica still leads");
/// # Ok(())
/// # }
/// ```
///
/// # When the term ends
/// In a handoff or a stop, [`Term::quiescing`] resolves, and no further guard is given out. The release waits
/// for the open guards. If one is still held at the deadline, a warning is logged, and:
///
/// * A handoff is aborted with [`Kept::GuardHeld`](crate::handoff::Kept::GuardHeld). The term continues,
///   and guards are given out again. If [`prefer`](ElectionBuilder::prefer) or a failed health check has
///   asked for the handoff, it asks again later.
/// * After [`step_down`](Election::step_down), the term continues until the first moment without a guard.
///   The request is repeated after each further minute.
/// * After a stop or a drop of the elector, checks fail, and the lease is released with the last guard. The
///   same happens as soon as a failed task, actor or opened resource ends the term.
/// * In a shutdown of the node, checks fail, and the lease expires once the node has ended.
/// * If the request came from [`grace`](ElectionBuilder::grace), and renewals succeed again, the term
///   continues.
///
/// After a loss, checks fail, and `quiescing` resolves too. The replica campaigns again even if you keep the
/// guard, so the old round can overlap the next term of any replica.
///
/// # The outcome of a round
/// The next term's [`Term::predecessor`] reports the outcome of the last round. It is unknown, unless that
/// round calls [`Term::work_ended`]. If the round panics, it has failed, and this replica keeps leading.
#[must_use = "leadership can be handed over as soon as it is dropped; keep it for the whole round"]
pub struct LeaderGuard {
    term: Term,
    /// The elector may be dropped first, and may have the last other handle of the node.
    _node: Node,
}

impl ElectionBuilder {
    /// Starts the election without a worker. Your code takes a [`LeaderGuard`] for each round of the
    /// leader's work. This returns before the election is won.
    ///
    /// If followers have nothing to do, prefer [`lead`](Self::lead), which ends your work when the lease is
    /// lost, and gives the lease up when the work fails. With `campaign`, a replica whose loop has ended or
    /// hangs still leads, unless you set [`max_silence`](Self::max_silence). Taking a guard counts as a
    /// heartbeat.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let elector = node.election("outbox").campaign().await?;
    /// while let Some(guard) = elector.guard().await {
    ///     println!("sending one batch under token {}", guard.term().fence());
    ///     drop(guard); // before the pause, or a handoff or a stop has to wait for that too
    /// #   if elector.leading().is_some() { break; }
    ///     tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`ElectionBuilder::lead`].
    pub async fn campaign(self) -> Result<LeaderElector, ElectError> {
        let (offer_tx, offer_rx) = watch::channel(None);
        let election = self.lead(move |term| offer_guards(Offer { term_tx: offer_tx.clone() }, term)).await?;
        Ok(LeaderElector { election, offer: offer_rx })
    }
}

impl LeaderElector {
    /// Returns a guard if this replica leads, and is not asked to stop. This sends no request. It reads the
    /// clock, so a process that was paused past its lease gets `None`.
    ///
    /// Taking a guard counts as a [heartbeat](Term::heartbeat).
    #[must_use = "keep the guard for the whole round"]
    pub fn try_guard(&self) -> Option<LeaderGuard> {
        let term = self.offer.borrow().clone()?;
        if term.check().is_err() || term.is_quiescing() || !term.work.guards.add() {
            return None;
        }
        term.heartbeat();
        // The outcome of an earlier round says nothing about this one.
        term.work_ended(WorkEnd::Unknown);
        Some(LeaderGuard { term, _node: self.election.node().clone() })
    }

    /// Waits until this replica leads, and returns a guard. Returns `None` once the election has ended, and
    /// [`Election::position`] then says whether it has failed. Cancel safe.
    ///
    /// Drop your previous guard first. An assignment to its variable drops it only after this wait, so no
    /// handoff can succeed. If a failed task has ended its term, that wait never ends, and a warning says so
    /// every minute.
    pub async fn guard(&self) -> Option<LeaderGuard> {
        // Yield now and then, so that a caller that loops without any other await does not starve the
        // election.
        tokio::task::coop::consume_budget().await;
        let mut offer = self.offer.clone();
        loop {
            let has_term = offer.borrow_and_update().is_some();
            if let Some(guard) = self.try_guard() {
                return Some(guard);
            }
            tokio::select! {
                biased;
                _ = self.election.actor().wait(None) => return None,
                changed = offer.changed() => changed.ok()?,
                () = sleep(RECHECK_INTERVAL), if has_term => {}
            }
        }
    }

    /// Returns the stream of changes in the lease's status. See [`Election::standings`].
    pub const fn standings(&mut self) -> &mut Standings {
        self.election.standings()
    }

    /// Ends the election like [`Election::stop`]. Open guards take the place of the worker, and their checks
    /// fail when `within` elapses. If one is still held when this call has to return, the result is
    /// [`Stopped::Killed`], a warning names the guard, and the lease is renewed until that is dropped.
    pub async fn stop(self, within: Duration) -> Stopped {
        self.election.stop(within).await
    }
}

impl Deref for LeaderElector {
    type Target = Election;

    fn deref(&self) -> &Election {
        &self.election
    }
}

impl LeaderGuard {
    /// The leader's term. A clone of the term does not delay a handoff.
    #[must_use]
    pub const fn term(&self) -> &Term {
        &self.term
    }
}

impl Drop for LeaderGuard {
    fn drop(&mut self) {
        let work = &self.term.work;
        if std::thread::panicking() {
            self.term.work_ended(WorkEnd::Failed);
        } else if work.guards.count() > 1 && work.end() == WorkEnd::Finished {
            // Another round is still open, and may not finish.
            self.term.work_ended(WorkEnd::Unknown);
        }
        work.guards.remove();
    }
}

impl fmt::Debug for LeaderGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LeaderGuard").field(self.term()).finish()
    }
}

/// Publishes the term for which guards can be taken. Dropping it withdraws the term, however the worker ends.
struct Offer {
    term_tx: watch::Sender<Option<Term>>,
}

impl Offer {
    fn publish(&self, term: Term) {
        self.term_tx.send_replace(Some(term));
    }

    /// Prevents new guards. Existing guards keep their reference to the term.
    fn withdraw(&self) {
        self.term_tx.send_replace(None);
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// Runs as the elector's worker: offers guards until it is asked to stop, and returns when all of them are
/// dropped. If the request to stop is withdrawn, it offers guards again.
async fn offer_guards(offer: Offer, term: Term) {
    // Killing this worker does not cancel the user's code that holds a guard. Make `quiescing` resolve after
    // a kill too, so that the user's code knows to stop.
    term.work.quiesce.set_survives_kill();
    // A dropped guard does not show whether its round finished, was cancelled or returned early.
    term.work.mark_end_unknown();

    loop {
        let quiesce_changed = term.work.quiesce.next_change();
        let is_quiescing = term.is_quiescing();
        if is_quiescing {
            offer.withdraw();
        } else {
            offer.publish(term.clone());
        }
        tokio::select! {
            biased;
            () = quiesce_changed => {}
            () = term.work.guards.join(), if is_quiescing || term.work.guards.is_draining() => return,
        }
    }
}
