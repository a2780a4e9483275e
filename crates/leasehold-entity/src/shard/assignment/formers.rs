//! Announces in the store which group now serves a kind. The callers of a replaced group can then find the
//! kind, even if that group has no replica left to redirect them.
//!
//! A *kind* is all entities of one type, and one *group* of shards serves it at a time. An announcement is a
//! [`RosterEntry`], which is refreshed in the lease store until it is dropped.

use crate::{
    commit::failure_log::FailureLog,
    database::rename::kinds_of,
    shard::{Kind, UNKNOWN_SHARD_COUNT},
};
use leasehold_runtime::{RosterEntry, shards::Layout};
use leasehold_service::extension::successor;
use std::collections::BTreeMap;

struct Announcement {
    successor: Layout,
    _entry: RosterEntry,
}

/// The groups whose callers this replica redirects.
#[derive(Default)]
pub(super) struct FormerGroups {
    /// For each former group, the successor that this replica has announced.
    announced: BTreeMap<String, Announcement>,
    /// The other groups that compete for the kind, by name. They may be unable to redirect their callers
    /// themselves.
    rivals: BTreeMap<String, Layout>,
    announcement_failures: FailureLog,
}

impl FormerGroups {
    /// Treats a rival as a former group for as long as it has members.
    pub(super) fn add_rival(&mut self, group: &Layout) {
        self.rivals.insert(group.name().as_str().to_owned(), group.clone());
    }

    /// Reads new rivals from the store. Only the leader of the first shard does so, which spares the store a
    /// request from each replica.
    pub(super) async fn find_rivals(&mut self, kind: &Kind) {
        if kind.led_shards().iter().any(|shard| shard.index == 0) {
            for rival in successor::rivals(kind.node.store_handle(), &kind.layout).await.unwrap_or_default() {
                self.add_rival(&rival);
            }
        }
    }

    pub(super) fn rivals(&self) -> impl Iterator<Item = &Layout> {
        self.rivals.values()
    }

    /// Announces `serving_group` as the successor of each former group. `None` means that no usable group has
    /// the kind, and withdraws all announcements. A step that fails is tried again by the next call.
    pub(super) async fn announce_successor(&mut self, serving_group: Option<&Layout>, kind: &Kind) {
        self.announced.retain(|_, announcement| Some(&announcement.successor) == serving_group);
        let Some(serving_group) = serving_group else { return };
        self.forget_empty_rivals(kind).await;
        let mut result = Ok(());
        for name in kind.settings.replacing.iter().chain(self.rivals.keys()) {
            let kinds = match kinds_of(&*kind.backend.database, name).await {
                Ok(kinds) => kinds,
                Err(fault) => {
                    result = Err(fault.why);
                    continue;
                }
            };
            if !kinds.is_empty() {
                // That group serves a kind again, this one or another, so its callers must not be redirected.
                self.announced.remove(name);
                continue;
            }
            if self.announced.contains_key(name) {
                continue;
            }
            let Ok(former) = Layout::new(name, UNKNOWN_SHARD_COUNT) else { continue };
            match successor::announce(&kind.node, &former, serving_group).await {
                Ok(entry) => {
                    let announcement = Announcement { successor: serving_group.clone(), _entry: entry };
                    self.announced.insert(name.clone(), announcement);
                }
                Err(error) => result = Err(error.to_string()),
            }
        }
        self.announcement_failures.record("redirecting the callers of a former group", result);
    }

    /// Forgets the rivals that are known to have no replica left.
    async fn forget_empty_rivals(&mut self, kind: &Kind) {
        for (name, group) in self.rivals.clone() {
            let is_empty =
                matches!(successor::has_members(kind.node.store_handle(), &group).await, Ok(false));
            if is_empty {
                self.rivals.remove(&name);
                self.announced.remove(&name);
            }
        }
    }
}
