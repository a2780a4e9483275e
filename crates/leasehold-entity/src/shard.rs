//! A shard during one *term*, the time for which this replica holds the shard's lease.
//!
//! A *kind* is all entities of one type. One group of shards serves it, and each shard has some of its keys.
//!
//! A term first *claims* the shard's *owner row* in the database, by writing its fencing token there. That
//! fences out earlier terms. [`Owner`] is that claim, and the term ends if the claim is lost. If the kind has
//! moved to another group or lease store, the shard is *retired* instead: it keeps its lease, but refuses
//! calls, and redirects callers where it can.
//!
//! The submodules hold what the shards of a kind share, such as the search for stored work that is due.
//! *Turns* (runs of an entity's handler) happen in the layer above, which this one reaches through [`Keys`].
//!
//! # The path of a message
//! Files are named from this crate's `src`. Timers and tasks are rows of the same table, with a name.
//!
//! | step | files |
//! |---|---|
//! | a turn or a checkpoint collects it, and its receiver is checked to exist and have room | `api/outbox.rs`, `commit/destinations.rs` |
//! | the sender's commit inserts it | `database/postgres/sql/commits.sql`, `database/sqlite/messages.rs` |
//! | that commit, a hint or a search wakes the receiver; a task first waits for a place | `shard/search.rs`, `shard/places.rs` |
//! | beside a backlog, a second search lets the newest messages pass | `shard/newest.rs` |
//! | the key waits in line for room, and gets a ticket | `shard/due.rs` |
//! | it reads a page, starts its tasks, and runs a turn for each other row, whose commit deletes it | `key/driver/pages.rs`, `key/page.rs`, `key/task_run.rs` |
//! | after a crash, a row that may be the cause is judged, and then marked around each step | `Key::judge` in `key/machine.rs`, `shard/screening.rs` |

mod assignment;
mod due;
mod kind;
pub(crate) mod lease_store;
mod newest;
mod places;
mod screening;
mod search;
mod task_runs;

pub(crate) use assignment::{Applicant, Takeover};
pub(crate) use due::{FIRST_ALLOWANCE, PageRequest, PageTicket, active_key_bytes};
pub(crate) use kind::{Kind, Services, Settings};
pub(crate) use places::{RunningTask, TaskPlace};
pub(crate) use screening::{CrashCounts, MAX_CRASHES, Screening, Step, Suspect, Suspects};
pub(crate) use search::LONGEST_PAUSE;

use crate::{
    StorageError,
    commit::{Owner, ShardHandles, budget::Reservation},
    lock,
};
use due::Source;
use leasehold_core::EndReason;
use leasehold_runtime::{BoxError, Term, extension::Input, ractor::ActorRef};
use leasehold_service::{Reason, extension::Outlet};
use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::{
    sync::{OnceCell, SetOnce},
    time::{Instant, timeout},
};

/// A placeholder shard count, for a `Layout` that is used only for its name.
const UNKNOWN_SHARD_COUNT: u32 = 1;

/// A term that cannot claim its owner row within this time makes way for another replica. It is twice the
/// default request timeout.
const CLAIM_WITHIN: Duration = Duration::from_secs(10);
/// How long to wait for the database to confirm that it has all commits of the term. Without that, a handoff
/// gives subscribers a *gap*: the notice that events may be missing.
const VERIFY_WITHIN: Duration = Duration::from_secs(1);

/// The interface to the layer above, which runs the handlers of a shard's keys.
pub(crate) trait Keys: Send + Sync {
    /// Has the key named in `ticket` read and handle one page (batch) of its due work, within the memory of
    /// `reservation`. The key is *open*, and gets no other ticket, until it drops this one.
    fn open(self: Arc<Self>, ticket: PageTicket, reservation: Reservation);
}

/// The state that the keys of one shard share during a term. Each term creates a new one.
pub(crate) struct Shard {
    pub(crate) kind: Arc<Kind>,
    pub(crate) index: u32,
    /// The claim on the owner row, which fences the shard's reads and commits.
    pub(crate) owner: Arc<Owner>,
    /// Publishes events, and knows whether the shard still accepts calls.
    pub(crate) outlet: Outlet,
    /// When this value was created, at the start of the term.
    pub(crate) began: Instant,
    keys: Weak<dyn Keys>,
    /// The actor that runs the term. Set by [`start`](Self::start).
    actor: OnceLock<ActorRef<Input>>,
    /// The cached result of [`Self::suspects`].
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

    /// Claims the owner row or retires the shard. Then registers the shard with its kind, and requests
    /// searches for due work. If the claim is lost later, a spawned task ends the term through `actor`, or
    /// retires the shard.
    pub(crate) async fn start(self: &Arc<Self>, actor: ActorRef<Input>) -> Result<(), BoxError> {
        let timed_out = |_| format!("the database did not confirm the claim within {CLAIM_WITHIN:?}");
        timeout(CLAIM_WITHIN, self.claim()).await.map_err(timed_out)??;
        self.actor.get_or_init(|| actor);
        if self.outlet.retirement().is_none() {
            self.owner.term.spawn(self.clone().watch_claim());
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
        let predecessor = self.owner.term.predecessor();
        // A store that knows of no predecessor may have lost its data.
        let follows_crash = predecessor.end_reason() == EndReason::None || !predecessor.has_stopped();
        self.suspects
            .get_or_init(|| self.kind.screening.snapshot(&self.kind.backend, &self.kind.name, follows_crash))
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
            let predecessor = self.owner.term.predecessor();
            if predecessor.end_reason() == EndReason::Released || !predecessor.has_stopped() {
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

    /// Waits until the claim is lost, and then retires the shard if its kind has moved, or else ends the
    /// term. This is how a fatal error of a read or a commit reaches the term.
    async fn watch_claim(self: Arc<Self>) {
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

    /// Spawns `work`, and cancels it when the term ends or the shard is retired.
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

    /// Ends the term, so that the next one claims the owner row again. Does nothing before the shard has
    /// started.
    fn fail(&self, error: BoxError) {
        if let Some(actor) = self.actor.get() {
            let _ = actor.cast(Input::Fail(error));
        }
    }
}
