//! Tells the callers of the groups that a host replaces where their kind is, also when those groups have no replica left.

use crate::{database::rename::kinds_of, shard::Kind};
use leasehold::{RosterEntry, shards::Layout};
use leasehold_service::extension::successor;
use std::collections::BTreeMap;

/// For each former group, the successor that this replica has announced.
#[derive(Default)]
pub(super) struct Formers(BTreeMap<String, (Layout, RosterEntry)>);

impl Formers {
    /// `present` is the group that has the kind, if callers can use it. A step that fails is tried again by the next call.
    pub(super) async fn point_to(&mut self, present: Option<&Layout>, kind: &Kind) {
        self.0.retain(|_, (announced, _)| Some(&*announced) == present);
        let Some(present) = present else { return };
        for name in &kind.settings.replacing {
            let Ok(kinds) = kinds_of(&*kind.backend.database, name).await else { continue };
            // That group has got this kind back, or its name now serves another.
            if !kinds.is_empty() {
                self.0.remove(name);
            } else if !self.0.contains_key(name)
                && let Ok(former) = Layout::new(name, 1)
                && let Ok(entry) = successor::announce(&kind.node, &former, present).await
            {
                self.0.insert(name.clone(), (present.clone(), entry));
            }
        }
    }
}
