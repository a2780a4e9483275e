//! Which group serves a kind. A group that has lost its kind keeps its leases, so that its callers are told why they fail.

use super::{Kind, lease_store::Scope};
use crate::{
    StorageError, TARGET,
    commit::{Backend, health::Check, upkeep::Upkeep},
    database::{Fault, group_of},
    error::truncate_error,
    lock,
};
use futures_util::future::join_all;
use leasehold::shards::Layout;
use leasehold_service::Reason;
use std::{sync::Weak, time::Duration};
use tokio::time::sleep;

/// How often a kind is checked. An idle replica and its subscribers learn of a replacement or a restore only after this time.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The name and the count of the group that has the kind, if that is not `own`.
pub(crate) async fn other_group(
    backend: &Backend,
    kind: &str,
    own: &Layout,
) -> Result<Option<[String; 2]>, Fault> {
    let group = group_of(&*backend.database, kind).await?;
    Ok(group.filter(|group| *group != [own.name().as_str().to_owned(), own.count().to_string()]))
}

impl Kind {
    /// Asks the database whether the kind belongs to another group or store, and returns what callers are then told.
    pub(super) async fn check_assignment(&self) -> Result<Option<Reason>, StorageError> {
        let group = other_group(&self.backend, &self.name, &self.layout).await?;
        self.check_store(group).await
    }

    async fn check_store(&self, other_group: Option<[String; 2]>) -> Result<Option<Reason>, StorageError> {
        let retirement = if let Some([group, count]) = other_group {
            Some(Reason::Layout(format!(
                "the group `{group}`, with {count} shards, has replaced `{}` for the entities of the kind `{}`",
                self.layout.name(),
                self.name
            )))
        } else {
            match self.lease_store.bind(Scope::Kind(&self.name)).await {
                Err(StorageError::Config(why)) => Some(Reason::Database(truncate_error(why))),
                Err(error) => return Err(error),
                Ok(()) => None,
            }
        };
        let before = std::mem::replace(&mut *lock(&self.retirement), retirement.clone());
        if before.is_none()
            && let Some(error) = &retirement
        {
            tracing::error!(target: TARGET, %error, "this replica refuses all calls to these entities");
        }
        Ok(retirement)
    }
}

/// Checks the assignment regularly. That is needed even without calls, because subscribers must learn that their events go elsewhere,
/// or were undone by a restore.
pub(super) async fn follow(kind: Weak<Kind>, check: Check) {
    let mut upkeep = Upkeep::new(check);
    loop {
        sleep(CHECK_EVERY).await;
        let Some(kind) = kind.upgrade() else { return };
        let group = other_group(&kind.backend, &kind.name, &kind.layout);
        let Some(group) = upkeep.run(&*kind.backend.database, group).await else { continue };
        // The store reports its own failures, and the search for contests those of this table.
        let Ok(retirement) = kind.check_store(group).await else { continue };
        let shards = kind.led_shards();
        for shard in &shards {
            match &retirement {
                Some(reason) => shard.outlet.retire(reason.clone()),
                None if shard.outlet.retirement().is_some() => {
                    shard.fail("its group has got the kind back".into());
                }
                None => {}
            }
        }
        let subscribed = shards.iter().filter(|shard| shard.outlet.has_subscribers());
        join_all(subscribed.map(|shard| shard.verify_commits())).await;
    }
}
