//! One term of one shard: it claims its rows, says whether turns may begin, and ends when its owner does.
//!
//! The files below have what the shards of a kind share: the search for due work, the lines in which it waits, and the places for
//! tasks. This layer runs no turn. It hands a [`Ticket`] to the keys.

mod assignment;
mod due;
mod kind;
pub(crate) mod lease_store;
mod places;
mod probation;
mod search;
mod task_runs;

pub(crate) use assignment::other_group;
pub(crate) use due::{FIRST_ALLOWANCE, Ticket, Wanted, weight};
pub(crate) use kind::{Kind, Settings};
pub(crate) use places::{Place, Running};
pub(crate) use probation::{CrashCounts, MAX_CRASHES, Probation, Step, Suspect, Suspects};
pub(crate) use search::LONGEST_PAUSE;

use crate::{
    StorageError,
    commit::{Owner, room::Share},
    lock,
};
use leasehold::{BoxError, Term, extension::Input, ractor::ActorRef, store::EndReason};
use leasehold_service::{Reason, extension::Outlet};
use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout},
};

/// A term that cannot claim its rows makes way for another replica.
const CLAIM_WITHIN: Duration = Duration::from_secs(10);
/// How long a handoff waits for the database, so that its subscribers need no gap.
const VERIFY_WITHIN: Duration = Duration::from_secs(1);

/// The keys of a shard.
pub(crate) trait Keys: Send + Sync {
    /// Lets a key read a page of its due rows, within the room of `share`.
    fn open(self: Arc<Self>, ticket: Ticket, share: Share);
}

pub(crate) struct Shard {
    pub(crate) kind: Arc<Kind>,
    pub(crate) index: u32,
    pub(crate) owner: Arc<Owner>,
    pub(crate) outlet: Outlet,
    pub(crate) began: Instant,
    keys: Weak<dyn Keys>,
    actor: OnceLock<ActorRef<Input>>,
    suspects: OnceCell<Suspects>,
}

impl Shard {
    pub(crate) fn new(
        kind: Arc<Kind>,
        index: u32,
        term: Term,
        outlet: Outlet,
        keys: Weak<dyn Keys>,
    ) -> Arc<Self> {
        let (served, row) = (Some((outlet.clone(), kind.instruments.clone())), term.name().as_str().into());
        let owner = Owner::new(&kind.backend, kind.name.clone(), term, row, served);
        let (began, actor, suspects) = (Instant::now(), OnceLock::new(), OnceCell::new());
        Arc::new(Self { kind, index, owner, outlet, began, keys, actor, suspects })
    }

    /// Why no turn may begin.
    pub(crate) fn refusal(&self) -> Option<Reason> {
        let is_over = || self.owner.check().is_err() || self.outlet.is_closed();
        self.outlet.retirement().cloned().or_else(|| is_over().then_some(Reason::NotReady))
    }

    pub(crate) async fn start(self: &Arc<Self>, actor: ActorRef<Input>) -> Result<(), BoxError> {
        let late = |_| format!("the database did not confirm the claim within {CLAIM_WITHIN:?}");
        timeout(CLAIM_WITHIN, self.claim()).await.map_err(late)??;
        self.actor.get_or_init(|| actor);
        if self.outlet.retirement().is_none() {
            self.owner.term.spawn(self.clone().end_with_owner());
        }
        lock(&self.kind.shards).insert(self.index, Arc::downgrade(self));
        self.kind.due.search_soon.iter().for_each(|search| search.notify_one());
        Ok(())
    }

    /// No key is active any more.
    pub(crate) async fn stop(&self) {
        if self.kind.backend.health.failure().is_none() && self.verify_commits().await {
            self.outlet.settle("", &[]);
        }
    }

    /// The work that may have ended a process. Only a term with due rows asks for it, and only once.
    pub(crate) async fn suspects(&self) -> &Suspects {
        let is_orderly =
            matches!(self.owner.term.predecessor().end_reason(), EndReason::Released | EndReason::HandedOff);
        self.suspects
            .get_or_init(|| self.kind.probation.survey(&self.kind.backend, &self.kind.name, !is_orderly))
            .await
    }

    async fn claim(&self) -> Result<(), StorageError> {
        self.kind.is_assigned.wait().await;
        let retirement = lock(&self.kind.retirement).clone();
        if let Some(reason) = retirement {
            self.outlet.retire(reason);
        } else if let Err(error) = self.owner.claim().await {
            self.retire_if_replaced(error).await?;
        } else {
            // The database may lose commits whose events have left. So the term ends with a gap, unless `stop` rules that out.
            self.outlet.promise();
            // Nobody has watched the database since the last term, unless that has handed over.
            if !matches!(self.owner.term.predecessor().end_reason(), EndReason::None | EndReason::HandedOff) {
                self.outlet.publish_gap();
            }
        }
        Ok(())
    }

    /// Whether the database is found to have this term's last commit. If it lacks it, the term ends.
    async fn verify_commits(&self) -> bool {
        let lineage = self.owner.lineage();
        self.outlet.retirement().is_none()
            && timeout(VERIFY_WITHIN, self.owner.read(&lineage, Vec::new()))
                .await
                .is_ok_and(|read| read.is_ok())
    }

    /// The one place where an error of a read or a commit ends the term.
    async fn end_with_owner(self: Arc<Self>) {
        if let Err(error) = self.retire_if_replaced(self.owner.ended().await).await {
            self.fail(error.into());
        }
    }

    /// A missing owner row alone proves nothing, because a restore also removes it.
    async fn retire_if_replaced(&self, error: StorageError) -> Result<(), StorageError> {
        if self.owner.lacks_row()
            && let Some(reason) = self.kind.check_assignment().await?
        {
            self.outlet.retire(reason);
            return Ok(());
        }
        Err(error)
    }

    /// Ends the term, so that the next one claims the rows again.
    fn fail(&self, error: BoxError) {
        if let Some(actor) = self.actor.get() {
            let _ = actor.cast(Input::Fail(error));
        }
    }
}
