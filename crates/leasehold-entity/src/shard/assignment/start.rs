//! Decides at startup whether a replica may join its group, and assigns the kind to that group.
//!
//! A *kind* is all entities of one type, and one *group* of shards serves it at a time. A new group can
//! *replace* a former one in a rolling deploy. A group is *fit* if its replicas can be called, and can use
//! the database.

use super::{Assignment, is_fit};
use crate::{
    StorageError, TARGET,
    commit::Backend,
    database::{FaultKind, rename::kinds_of, retry_pauses},
    shard::Settings,
};
use leasehold_runtime::{StoreHandle, extension::Health, shards::Layout};
use leasehold_service::extension::successor;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How many times the assignment is attempted while its outcome is unknown. Giving up at once could leave the
/// kind with a group that is not running.
const ASSIGN_TRIES: u32 = 5;
/// How long startup waits for another process to connect to this replica. It covers two checks of the former
/// group, and is half of the time for which the new group's shards wait for the assignment.
const READY_WITHIN: Duration = Duration::from_secs(5);
const READY_CHECK_EVERY: Duration = Duration::from_millis(250);

/// The result of taking the kind over from a replaced group at startup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Takeover {
    /// No group that this one replaces has the kind any more.
    Done,
    /// The group being replaced keeps the kind until this one is ready.
    Postponed,
}

/// A replica that is about to serve a kind.
pub(crate) struct Applicant {
    backend: Arc<Backend>,
    kind: &'static str,
    layout: Layout,
    /// The names of the groups that this one replaces.
    replacing: Vec<String>,
    /// Whether the group has run before, and so may start although another has the kind.
    has_run: bool,
    /// Whether no group had the kind at the time of [`check`](Self::check).
    pub(crate) is_new_kind: bool,
}

impl Applicant {
    /// Reads the kind's assignment, and creates the applicant. Fails if the group can neither get the kind
    /// nor redirect its callers. `has_run` says whether the lease store knows the group.
    pub(crate) async fn check(
        backend: Arc<Backend>,
        store: &StoreHandle,
        settings: &Settings,
        layout: Layout,
        has_run: bool,
    ) -> Result<Self, StorageError> {
        let kind = settings.kind;
        let assignment = Assignment::read(&*backend.database, kind, &layout).await?;
        let is_new_kind = matches!(assignment, Assignment::Missing);
        let replacing = settings.replacing.clone();
        let mut applicant = Self { backend, kind, layout, replacing, has_run, is_new_kind };
        if let Assignment::Other(other) = &assignment {
            if applicant.replaces(other) {
                return Ok(applicant);
            }
            // The store may have lost its record of this group. If `other` has announced itself as the
            // group's successor, the group must have run nevertheless.
            if !has_run {
                applicant.has_run = applicant.read_successor(store).await?.as_ref() == Some(other);
            }
        }
        applicant.check_may_start(assignment)?;
        Ok(applicant)
    }

    /// Reads the group to which the store redirects this group's callers, if there is one.
    async fn read_successor(&self, store: &StoreHandle) -> Result<Option<Layout>, StorageError> {
        successor::read(store, &self.layout).await.map_err(|error| StorageError::Database(error.to_string()))
    }

    /// Detects that `KIND` was changed without renaming the stored entities: the kind is new, but a
    /// predecessor or successor of this group has a different kind.
    ///
    /// A group name may also be reused on purpose, so this only logs a warning unless `is_strict` is set.
    pub(crate) async fn check_related_groups(
        &self,
        store: &StoreHandle,
        is_strict: bool,
    ) -> Result<(), StorageError> {
        if !self.is_new_kind {
            return Ok(());
        }
        let mut groups = self.replacing.clone();
        if self.has_run
            && let Some(later) = self.read_successor(store).await?
        {
            groups.push(later.name().as_str().to_owned());
        }
        let kind = self.kind;
        for group in groups {
            let kinds = kinds_of(&*self.backend.database, &group).await?;
            let Some(other) = kinds.iter().find(|other| *other != kind) else { continue };
            let why = format!(
                "the kind `{kind}` is new, but its former or later group `{group}` has the kind `{other}`. \
                 If you are changing `KIND`, stop that group, \
                 and first run `leasehold entity rename {other} {kind}`. \
                 If not, remove the `.replacing` that links them"
            );
            if is_strict {
                return Err(StorageError::Config(why));
            }
            tracing::warn!(target: TARGET, kind, why, "these entities start empty");
        }
        Ok(())
    }

    fn replaces(&self, other: &Layout) -> bool {
        self.replacing.iter().any(|former| former == other.name().as_str())
    }

    /// Fails unless this group has the kind, can get it, or has run before and so has callers to redirect.
    fn check_may_start(&self, assignment: Assignment) -> Result<(), StorageError> {
        let other = match assignment {
            Assignment::ThisGroup | Assignment::Missing => return Ok(()),
            Assignment::Blocked(why) => return Err(StorageError::Config(why)),
            Assignment::Other(other) => other,
        };
        // Equal names mean that only the shard count differs, and a group cannot redirect to itself.
        if self.has_run && other.name() != self.layout.name() {
            return Ok(());
        }
        let group = other.name().as_str();
        Err(StorageError::Config(format!(
            "the entities of the kind `{kind}` belong to the group `{group}`, with {count} shards: \
             use that name and count, or move them to a group of a new name with `.replacing({group:?})`. \
             To roll back to a group that the store has forgotten, stop `{group}`, \
             and run: DELETE FROM {table} WHERE kind = '{quoted}'",
            kind = self.kind,
            count = other.count(),
            table = self.backend.database.table("assignment"),
            quoted = self.kind.replace('\'', "''"),
        )))
    }

    /// Assigns the kind to this group if it is unassigned, or belongs to a group that this one replaces. The
    /// takeover is postponed if that group is fit and this one does not become ready in time.
    pub(crate) async fn assign(self, store: &StoreHandle, health: &Health) -> Result<Takeover, StorageError> {
        let mut assignment = self.assign_in_place_of(None).await?;
        while let Assignment::Other(former) = &assignment
            && self.replaces(former)
        {
            if is_fit(store, former).await && !self.wait_to_take_from(former, store, health).await {
                tracing::warn!(
                    target: TARGET, kind = self.kind, group = %self.layout.name(), from = %former.name(),
                    "this replica is unfit, or no other has reached it; \
                     the former group keeps these entities until that changes"
                );
                return Ok(Takeover::Postponed);
            }
            assignment = self.assign_in_place_of(Some(former.name().as_str())).await?;
        }
        self.check_may_start(assignment)?;
        Ok(Takeover::Done)
    }

    /// Waits up to [`READY_WITHIN`] for this group to be fit and reachable. Returns whether it may take the
    /// kind from `former`, which is fit.
    async fn wait_to_take_from(&self, former: &Layout, store: &StoreHandle, health: &Health) -> bool {
        let ready = async {
            while health.is_unproven() || !is_fit(store, &self.layout).await {
                sleep(READY_CHECK_EVERY).await;
            }
        };
        if timeout(READY_WITHIN, ready).await.is_ok() {
            return true;
        }
        // A former group that probes this one also announces itself as its successor. One that is dead or has
        // just started does neither. So without that announcement, the lack of a connection proves
        // nothing, and being fit is enough.
        let is_probed_by_former =
            self.read_successor(store).await.is_ok_and(|successor| successor.as_ref() == Some(former));
        !is_probed_by_former && is_fit(store, &self.layout).await
    }

    /// Assigns the kind to this group if it is unassigned, or belongs to `former`. Returns the resulting
    /// assignment.
    async fn assign_in_place_of(&self, former: Option<&str>) -> Result<Assignment, StorageError> {
        let mut pauses = retry_pauses();
        let mut tries = 1;
        let (group, count) = loop {
            match self.backend.database.assign(self.kind, &self.layout, former).await {
                // Retry, because the request may have retired the former group already.
                Err(fault) if fault.kind == FaultKind::Unknown && tries < ASSIGN_TRIES => tries += 1,
                answer => break answer?,
            }
            sleep(pauses.next_delay()).await;
        };
        Ok(Assignment::of(self.kind, &group, count.try_into().unwrap_or_default(), &self.layout))
    }
}
