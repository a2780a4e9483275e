//! A shard during one *term*, the time for which this replica holds the shard's lease.
//!
//! The term first *claims* the shard's entities, by writing its fencing token to an *owner row* in the
//! database. [`Owner`] is that claim, and the term ends if the claim is lost. If another group of shards
//! takes the entities over, the shard is *retired* instead: it keeps its lease, but only redirects callers.
//!
//! The submodules hold what all shards of a [`Kind`] share. The [`search`] finds stored work that is due, and
//! queues its keys in [`due`] until memory is free. A task first waits for one of the [`places`]. This layer
//! runs no *turn* (no handler): it only gives a key a [`PageTicket`], with which the key reads its work.

mod assignment;
mod due;
mod kind;
pub(crate) mod lease_store;
mod newest;
mod places;
mod probation;
mod search;
mod task_runs;

pub(crate) use assignment::{Applicant, Takeover};
pub(crate) use due::{FIRST_ALLOWANCE, PageRequest, PageTicket, active_key_bytes};
pub(crate) use kind::{Kind, Services, Settings};
pub(crate) use places::{RunningTask, TaskPlace};
pub(crate) use probation::{CrashCounts, MAX_CRASHES, Probation, Step, Suspect, Suspects};
pub(crate) use search::LONGEST_PAUSE;

use crate::{
    StorageError,
    commit::{Owner, ShardHandles, budget::Reservation},
    lock,
};
use due::Source;
use leasehold::{BoxError, Term, extension::Input, ractor::ActorRef, store::EndReason};
use leasehold_service::{Reason, extension::Outlet};
use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::{
    sync::{OnceCell, SetOnce},
    time::{Instant, timeout},
};

/// A term that cannot claim its rows within this time makes way for another replica. It is twice the default
/// request timeout.
const CLAIM_WITHIN: Duration = Duration::from_secs(10);
/// How long to wait for the database to confirm that it has all commits of the term. Without that, a handoff
/// gives subscribers a *gap*: the notice that events may be missing.
const VERIFY_WITHIN: Duration = Duration::from_secs(1);

/// The interface to the layer above, which runs the handlers of a shard's keys.
pub(crate) trait Keys: Send + Sync {
    /// Lets a key read a page of its due rows, using the memory of `reservation`.
    fn open(self: Arc<Self>, ticket: PageTicket, reservation: Reservation);
}

pub(crate) struct Shard {
    pub(crate) kind: Arc<Kind>,
    pub(crate) index: u32,
    pub(crate) owner: Arc<Owner>,
    /// Publishes events, and knows whether the shard still accepts calls.
    pub(crate) outlet: Outlet,
    pub(crate) began: Instant,
    keys: Weak<dyn Keys>,
    /// The actor that runs the term. Set by [`start`](Self::start).
    actor: OnceLock<ActorRef<Input>>,
    suspects: OnceCell<Suspects>,
    is_retired: SetOnce<()>,
}

impl Shard {
    pub(crate) fn new(
        kind: Arc<Kind>,
        index: u32,
        term: Term,
        outlet: Outlet,
        keys: Weak<dyn Keys>,
    ) -> Arc<Self> {
        let handles = ShardHandles { outlet: outlet.clone(), instruments: kind.instruments.clone() };
        let row = term.name().as_str().into();
        let owner = Owner::new(&kind.backend, kind.name.clone(), term, row, Some(handles));
        Arc::new(Self {
            kind,
            index,
            owner,
            outlet,
            began: Instant::now(),
            keys,
            actor: OnceLock::new(),
            suspects: OnceCell::new(),
            is_retired: SetOnce::new(),
        })
    }

    /// Returns why no turn may begin in this shard, or `None` if turns may begin.
    pub(crate) fn refusal(&self) -> Option<Reason> {
        if let Some(reason) = self.outlet.retirement() {
            return Some(reason.clone());
        }
        let is_over = self.owner.check().is_err() || self.outlet.is_closed();
        if is_over { Some(Reason::NotReady) } else { None }
    }

    /// Claims the entities, and registers the shard with its kind.
    pub(crate) async fn start(self: &Arc<Self>, actor: ActorRef<Input>) -> Result<(), BoxError> {
        let timed_out = |_| format!("the database did not confirm the claim within {CLAIM_WITHIN:?}");
        timeout(CLAIM_WITHIN, self.claim()).await.map_err(timed_out)??;
        self.actor.get_or_init(|| actor);
        if self.outlet.retirement().is_none() {
            self.owner.term.spawn(self.clone().end_with_owner());
        }
        lock(&self.kind.shards).insert(self.index, Arc::downgrade(self));
        // The new shard may have work that is due.
        for source in Source::ALL {
            self.kind.due.request_search(source);
        }
        Ok(())
    }

    /// Ends the event stream without a gap, if the database still has all commits of the term. Must be called
    /// only after all keys have stopped.
    pub(crate) async fn stop(&self) {
        if self.kind.backend.health.failure().is_some() {
            return;
        }
        let has_all_commits = self.verify_commits().await;
        if has_all_commits {
            // Settle the promise from `claim`. There are no events to publish, so the key is empty.
            self.outlet.settle("", &[]);
        }
    }

    /// Returns the work that may have crashed a process. It is loaded on first use, and cached for the term.
    pub(crate) async fn suspects(&self) -> &Suspects {
        let follows_crash =
            !matches!(self.owner.term.predecessor().end_reason(), EndReason::Released | EndReason::HandedOff);
        self.suspects
            .get_or_init(|| self.kind.probation.snapshot(&self.kind.backend, &self.kind.name, follows_crash))
            .await
    }

    /// Claims the owner row, or retires the shard if its kind is served elsewhere.
    async fn claim(&self) -> Result<(), StorageError> {
        self.kind.is_assigned.wait().await;
        let retirement = lock(&self.kind.retirement).clone();
        if let Some(reason) = retirement {
            self.retire(reason);
        } else if let Err(error) = self.owner.claim().await {
            self.retire_if_replaced(error).await?;
        } else {
            // The database may lose commits whose events have already been sent. This open promise gives
            // subscribers a gap at the end of the term, unless `stop` verifies the commits and settles it.
            self.outlet.promise();
            // Without a handoff from the previous term, commits may have been lost between the two terms.
            // Tell subscribers now that events may be missing.
            if !matches!(self.owner.term.predecessor().end_reason(), EndReason::None | EndReason::HandedOff) {
                self.outlet.publish_gap();
            }
        }
        Ok(())
    }

    /// Returns whether the database confirms that it has this term's last commit. If the commit is missing,
    /// the term ends. A failed read, a timeout or a retired shard also gives `false`.
    async fn verify_commits(&self) -> bool {
        let lineage = self.owner.lineage();
        if self.outlet.retirement().is_some() {
            return false;
        }
        // Each read checks the owner row, even one that asks for nothing else.
        let read = timeout(VERIFY_WITHIN, self.owner.read(&lineage, Vec::new())).await;
        matches!(read, Ok(Ok(_)))
    }

    /// Ends the term when its owner ends. No other code turns the error of a read or a commit into the end of
    /// the term.
    async fn end_with_owner(self: Arc<Self>) {
        let error = self.owner.ended().await;
        if let Err(error) = self.retire_if_replaced(error).await {
            self.fail(error.into());
        }
    }

    /// Retires the shard if another group or store has its kind, and otherwise returns the error. A missing
    /// owner row alone proves nothing, because a restore also removes it.
    async fn retire_if_replaced(&self, error: StorageError) -> Result<(), StorageError> {
        if self.owner.lacks_row()
            && let Some(reason) = self.kind.check_assignment().await?
        {
            self.retire(reason);
            return Ok(());
        }
        Err(error)
    }

    /// Retires the shard: the term goes on only to refuse calls with this reason.
    fn retire(&self, reason: Reason) {
        self.outlet.retire(reason);
        let _ = self.is_retired.set(());
    }

    /// Spawns `work`, and cancels it when the term ends or the shard is retired. The next owner restarts it.
    pub(crate) fn spawn_while_owner(self: &Arc<Self>, work: impl Future<Output = ()> + Send + 'static) {
        let shard = self.clone();
        let work = Box::pin(work);
        self.owner.term.spawn(async move {
            tokio::select! {
                biased;
                _ = shard.is_retired.wait() => {}
                () = work => {}
            }
        });
    }

    /// Ends the term, so that the next one claims the rows again.
    fn fail(&self, error: BoxError) {
        if let Some(actor) = self.actor.get() {
            let _ = actor.cast(Input::Fail(error));
        }
    }
}
