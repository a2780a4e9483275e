//! Renames a kind in all tables.
//!
//! The new name is marked first, and loses its mark first. So the two rows of `assignment` tell a repetition
//! where to go on.

use super::{Admin, Error, Result};
use crate::{
    check_name,
    database::{
        CHECKPOINT, group_of,
        rename::{Renaming, unfinished_command},
    },
};
use leasehold::{StoreHandle, shards::Layout};
use leasehold_service::extension::successor;
use serde::Serialize;

/// What one run has moved to the new name.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Renamed {
    pub states: usize,
    /// The number of messages, timers, tasks and dead letters.
    pub messages: usize,
}

impl Admin {
    /// Fails if the group of a kind has replicas in this store, or is unknown there. A kind that is being
    /// renamed passes, because they cannot serve it.
    pub async fn need_unserved(&self, kind: &str, store: &StoreHandle) -> Result<()> {
        let Some([group, count]) = self.group(kind).await? else { return Ok(()) };
        if unfinished_command(&group).is_some() {
            return Ok(());
        }
        let layout = Layout::new(&group, count.parse().unwrap_or_default())
            .map_err(|error| Error::Unavailable(error.to_string()))?;
        if !layout.check(store.shared()).await.map_err(|error| Error::Unavailable(error.to_string()))? {
            return Err(Error::Usage(format!(
                "this store does not know the group `{group}`, so it cannot tell whether `{kind}` is served: name the store of its replicas, or add --force"
            )));
        }
        match successor::has_members(store, &layout).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(Error::Usage(format!(
                "the group `{group}` still serves the kind `{kind}`, and all its calls would fail: stop its replicas, or add --force"
            ))),
            Err(error) => Err(Error::Unavailable(error.to_string())),
        }
    }

    /// Gives all rows of the kind `old` to the kind `new`, which keeps the group. Running owners can commit
    /// nothing from the start on. After an error, no replica serves either name until a repetition has
    /// succeeded. A repetition after a success moves the messages that were sent to the old name since.
    pub async fn rename(&self, old: &str, new: &str) -> Result<Renamed> {
        check_name("kind", old).and_then(|()| check_name("new kind", new)).map_err(Error::Usage)?;
        if new == CHECKPOINT || old == CHECKPOINT {
            return Err(Error::Usage(format!("the kind `{CHECKPOINT}` is reserved for checkpoints")));
        } else if new == old {
            return Err(Error::Usage("the two names are the same".into()));
        }
        let renaming = Renaming { database: &*self.database, old, new };
        if self.group(old).await?.is_none()
            && let Some([group, _]) = self.group(new).await?
            && unfinished_command(&group).is_none()
        {
            return Ok(Renamed { states: 0, messages: renaming.move_messages().await? });
        }
        let group = self.mark_both_names(&renaming).await?;
        self.move_rows(&renaming, &group).await.map_err(|error| {
            let why = format!("{error}; the renaming may be unfinished, and then no replica can serve the kind: repeat this command");
            Error::Unknown(why)
        })
    }

    async fn group(&self, kind: &str) -> Result<Option<[String; 2]>> {
        group_of(&*self.database, kind).await.map_err(super::unchanged)
    }

    /// Marks the new name and then the old one, and returns the group of the kind.
    async fn mark_both_names(&self, renaming: &Renaming<'_>) -> Result<Layout> {
        let Renaming { old, new, .. } = *renaming;
        let mark = format!("{} ", renaming.mark());
        // A replica can give the kind to another group at any time before it is marked.
        loop {
            let Some([group, count]) = self.group(old).await? else {
                renaming.release(new).await?;
                return Err(Error::Usage(format!(
                    "{} has no entities of the kind `{old}`; `leasehold entity kinds` lists those that it has",
                    self.address()
                )));
            };
            if let Some(name) = group.strip_prefix(&mark) {
                let layout = Layout::new(name, count.parse().unwrap_or_default());
                return layout.map_err(|error| Error::Unavailable(error.to_string()));
            }
            if let Some(command) = unfinished_command(&group) {
                renaming.release(new).await?;
                return Err(Error::Usage(format!(
                    "the kind `{old}` is being renamed: first finish `{command}`"
                )));
            }
            // States without an assignment are left by changes in plain SQL.
            if self.keys(new, "", "", 1).await?.is_empty() {
                renaming.reserve_new_name().await?;
            }
            if self.group(new).await?.is_none_or(|[group, _]| group != renaming.mark()) {
                return Err(Error::Usage(format!(
                    "the kind `{new}` exists already, and kinds cannot be merged: choose another name, or first rename `{new}`"
                )));
            }
            renaming.mark_old_name(&group).await?;
        }
    }

    async fn move_rows(&self, renaming: &Renaming<'_>, group: &Layout) -> Result<Renamed> {
        renaming.fence().await?;
        let states = renaming.move_states().await?;
        renaming.move_alarms().await?;
        renaming.move_receipts().await?;
        // The messages go before the histories, whose new entries take the names of their senders from them.
        let mut messages = renaming.move_messages().await?;
        for kind in self.kinds().await?.iter().filter(|kind| kind.kind != renaming.new) {
            renaming.move_history(&kind.kind).await?;
        }
        renaming.move_small_tables().await?;
        self.database.assign(renaming.new, group, Some(&renaming.mark())).await?;
        renaming.release(renaming.old).await?;
        // Until now, senders could still find the old name.
        messages += renaming.move_messages().await?;
        Ok(Renamed { states, messages })
    }
}
