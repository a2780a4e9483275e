//! Renames a kind (a type of entity) in all tables.
//!
//! The table `assignment` names the *group* of shards that serves each kind. During a renaming, the rows of
//! both names carry a *mark* in that column, so that no replica serves them. The new name is marked first,
//! and loses its mark first. So after an interruption, the two rows show where to resume.

use super::{Admin, Error, Result};
use crate::{
    check_name,
    database::{
        AssignedGroup, CHECKPOINT, group_of,
        rename::{Renaming, unfinished_command},
    },
};
use leasehold_runtime::{StoreHandle, shards::Layout};
use leasehold_service::extension::successor;
use serde::Serialize;

/// The number of rows that one call of [`Admin::rename`] has moved to the new name.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Renamed {
    /// The number of entity states.
    pub states: usize,
    /// The number of messages, timers, tasks and dead letters.
    pub messages: usize,
}

impl Admin {
    /// Checks that no replica serves `kind`.
    ///
    /// Fails if the kind's shard group has members in the lease store `store`. Also fails if `store` does not
    /// know the group, because the replicas may use another store.
    ///
    /// Succeeds if the kind has no group or is being renamed, because no replica can serve it then.
    pub async fn need_unserved(&self, kind: &str, store: &StoreHandle) -> Result<()> {
        let Some(AssignedGroup { name: group, shard_count }) = self.assignment(kind).await? else {
            return Ok(());
        };
        if unfinished_command(&group).is_some() {
            return Ok(());
        }
        let layout = Layout::new(&group, shard_count).map_err(unavailable)?;
        let is_known = layout.check(store.shared()).await.map_err(unavailable)?;
        if !is_known {
            return Err(Error::Usage(format!(
                "this store does not know the group `{group}`, so it cannot tell whether `{kind}` is served: \
                name the store of its replicas, or add --force"
            )));
        }
        match successor::has_members(store, &layout).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(Error::Usage(format!(
                "the group `{group}` still serves the kind `{kind}`, and all its calls would fail: \
                stop its replicas, or add --force"
            ))),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// Moves all rows of the kind `old` to the kind `new`, which keeps the same group. Running replicas are
    /// fenced off before any row is moved.
    ///
    /// If this fails midway, both names may stay unavailable until it is run again. Running it again after a
    /// success moves any messages sent to the old name in the meantime.
    pub async fn rename(&self, old: &str, new: &str) -> Result<Renamed> {
        check_name("kind", old).map_err(Error::Usage)?;
        check_name("new kind", new).map_err(Error::Usage)?;
        if new == CHECKPOINT || old == CHECKPOINT {
            return Err(Error::Usage(format!("the kind `{CHECKPOINT}` is reserved for checkpoints")));
        }
        if new == old {
            return Err(Error::Usage("the two names are the same".into()));
        }
        let renaming = Renaming { database: &*self.database, old, new };
        if self.assignment(old).await?.is_none()
            && let Some(AssignedGroup { name: group, .. }) = self.assignment(new).await?
            && unfinished_command(&group).is_none()
        {
            // An earlier run has finished, so only late messages can be left.
            return Ok(Renamed { states: 0, messages: renaming.move_messages().await? });
        }
        let group = self.mark_both_names(&renaming).await?;
        self.move_rows(&renaming, &group).await.map_err(|error| {
            Error::Unknown(format!(
                "{error}; the renaming may be unfinished, and then no replica can serve the kind: \
                repeat this command"
            ))
        })
    }

    async fn assignment(&self, kind: &str) -> Result<Option<AssignedGroup>> {
        group_of(&*self.database, kind).await.map_err(super::read_error)
    }

    /// Marks the new name and then the old one, and returns the group of the kind.
    ///
    /// If the old name is unknown or belongs to another renaming, this unmarks the new name and fails.
    async fn mark_both_names(&self, renaming: &Renaming<'_>) -> Result<Layout> {
        let Renaming { old, new, .. } = *renaming;
        let marked_prefix = format!("{} ", renaming.mark());
        // Loop until the mark is read back. A replica can assign the kind to another group at any time before
        // that, and `mark_old_name` then has no effect.
        loop {
            let Some(AssignedGroup { name: group, shard_count }) = self.assignment(old).await? else {
                renaming.release(new).await?;
                return Err(Error::Usage(format!(
                    "{} has no entities of the kind `{old}`; `leasehold entity kinds` lists those that it has",
                    self.address()
                )));
            };
            if let Some(name) = group.strip_prefix(&marked_prefix) {
                return Layout::new(name, shard_count).map_err(unavailable);
            }
            if let Some(command) = unfinished_command(&group) {
                renaming.release(new).await?;
                return Err(Error::Usage(format!(
                    "the kind `{old}` is being renamed: first finish `{command}`"
                )));
            }
            // Manual SQL can leave states without an assignment. The name then counts as taken too.
            let has_states = !self.keys(new, "", "", 1).await?.is_empty();
            if !has_states {
                renaming.reserve_new_name().await?;
            }
            let is_reserved = self.assignment(new).await?.is_some_and(|row| row.name == renaming.mark());
            if !is_reserved {
                return Err(Error::Usage(format!(
                    "the kind `{new}` exists already, and kinds cannot be merged: choose another name, or \
                    first rename `{new}`"
                )));
            }
            renaming.mark_old_name(&group).await?;
        }
    }

    /// Fences off commits under the old name, moves all its rows, and removes both marks.
    async fn move_rows(&self, renaming: &Renaming<'_>, group: &Layout) -> Result<Renamed> {
        renaming.fence().await?;
        let states = renaming.move_states().await?;
        renaming.move_alarms().await?;
        renaming.move_receipts().await?;
        // Move messages before histories, because a new history entry copies its sender's kind from the
        // message.
        let mut messages = renaming.move_messages().await?;
        // Visit the other kinds too, because their history entries can name the old kind as the sender.
        for kind in self.kinds().await?.iter().filter(|kind| kind.kind != renaming.new) {
            renaming.move_history(&kind.kind).await?;
        }
        renaming.move_small_tables().await?;
        // Replace the new name's mark with the real group, so that replicas can serve it.
        self.database.assign(renaming.new, group, Some(&renaming.mark())).await?;
        renaming.release(renaming.old).await?;
        // Move the messages once more, because senders could use the old name until now.
        messages += renaming.move_messages().await?;
        Ok(Renamed { states, messages })
    }
}

fn unavailable(error: impl ToString) -> Error {
    Error::Unavailable(error.to_string())
}
