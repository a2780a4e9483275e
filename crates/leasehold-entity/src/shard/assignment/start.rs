//! Whether a replica that starts may join its group, and whether that group gets the kind.

use super::Assignment;
use crate::{
    StorageError,
    commit::Backend,
    database::{FaultKind, retry_pauses},
    shard::Settings,
};
use leasehold::{StoreHandle, shards::Layout};
use leasehold_service::extension::successor;
use std::sync::Arc;
use tokio::time::sleep;

/// How often a kind is assigned while the outcome is unknown. Giving up at once could leave the kind with no running group.
const ASSIGN_TRIES: u32 = 5;

/// A replica that is about to serve a kind.
pub(crate) struct Applicant {
    backend: Arc<Backend>,
    kind: &'static str,
    layout: Layout,
    replacing: Vec<String>,
    /// Whether the group has run before, and so may start although another has the kind.
    has_run: bool,
    pub(crate) is_new_kind: bool,
}

impl Applicant {
    /// Fails if the group can neither get the kind nor send its callers on. `has_run` says whether the store knows the group.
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
            // A store that has lost its data has forgotten the group, but its successor has not.
            if !has_run {
                let announced = successor::read(store, &applicant.layout).await;
                let announced = announced.map_err(|error| StorageError::Database(error.to_string()))?;
                applicant.has_run = announced.as_ref() == Some(other);
            }
        }
        applicant.accept(assignment)?;
        Ok(applicant)
    }

    fn replaces(&self, other: &Layout) -> bool {
        self.replacing.iter().any(|former| former == other.name().as_str())
    }

    fn accept(&self, assignment: Assignment) -> Result<(), StorageError> {
        let other = match assignment {
            Assignment::Own | Assignment::Missing => return Ok(()),
            Assignment::Barred(why) => return Err(StorageError::Config(why)),
            Assignment::Other(other) => other,
        };
        if self.has_run && other.name() != self.layout.name() {
            return Ok(());
        }
        let group = other.name().as_str();
        Err(StorageError::Config(format!(
            "the entities of the kind `{kind}` belong to the group `{group}`, with {count} shards: use that name and count, or move \
             them to a group of a new name with `.replacing({group:?})`. To roll back to a group that the store has forgotten, stop \
             `{group}`, and run: DELETE FROM {table} WHERE kind = '{quoted}'",
            kind = self.kind,
            count = other.count(),
            table = self.backend.database.table("assignment"),
            quoted = self.kind.replace('\'', "''"),
        )))
    }

    /// Gives the kind to the group, if it has none, or one that this group replaces.
    pub(crate) async fn assign(self) -> Result<(), StorageError> {
        let mut assignment = self.assign_in_place_of(None).await?;
        while let Assignment::Other(former) = &assignment
            && self.replaces(former)
        {
            assignment = self.assign_in_place_of(Some(former.name().as_str())).await?;
        }
        self.accept(assignment)
    }

    async fn assign_in_place_of(&self, former: Option<&str>) -> Result<Assignment, StorageError> {
        let mut pauses = retry_pauses();
        let mut tries = 1;
        let (group, count) = loop {
            match self.backend.database.assign(self.kind, &self.layout, former).await {
                // The former group may be retired already.
                Err(fault) if fault.kind == FaultKind::Unknown && tries < ASSIGN_TRIES => tries += 1,
                answer => break answer?,
            }
            sleep(pauses.next_delay()).await;
        };
        Ok(Assignment::of(self.kind, &group, count.try_into().unwrap_or_default(), &self.layout))
    }
}
