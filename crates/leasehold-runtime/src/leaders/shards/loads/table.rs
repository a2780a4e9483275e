//! The view's cache of the published loads, and of which members balance by load. It does no I/O.
//!
//! A member that has the setting `balance_by_load` stores a *flag* beside the loads. The group balances by
//! load only if all members have one.

use super::published::{PublishedLoads, ShardKey};
use leasehold_core::AttemptId;
use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};
use tokio::time::Instant;

/// For how many reads a load is kept after it has vanished from the store. After an outage or a loss of data,
/// the members publish their loads again one by one, so a read may be incomplete.
const MAX_MISSED_READS: u32 = 6;
/// The table size above which departed members are forgotten. Up to this size, the table remembers those that
/// balanced by load, because a disconnected member may rejoin before it has stored its flag again.
const MAX_REMEMBERED: usize = 1_024;

/// What a group balances.
#[derive(Clone, Copy)]
pub(in crate::leaders::shards) enum Balancing {
    /// All members have the setting, and some shard has a load.
    ByLoad,
    /// A member lacks the setting, or no shard has a load.
    ByCount,
    /// The setting of a new member has not been read yet.
    Undecided,
}

/// The loads and settings from the latest reads.
pub(in crate::leaders::shards) struct LoadTable {
    loads: BTreeMap<ShardKey, KnownLoad>,
    /// The setting of each process, by the id of its membership entry.
    settings: HashMap<AttemptId, Setting>,
    /// When the last successful read began.
    read_at: Option<Instant>,
    /// How long after `read_at` the loads count as stale.
    stale_after: Duration,
    /// Whether the members are replacing all loads after a long period of low traffic.
    is_resetting: bool,
}

struct KnownLoad {
    load: f32,
    /// How many reads in a row have not contained this load.
    missed_reads: u32,
}

/// Whether a process balances by load. That never changes while it runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setting {
    /// No read has decided this yet. Only a read that began after `seen_at` proves that the member's flag is
    /// missing.
    Unknown {
        seen_at: Instant,
    },
    On,
    Off,
}

impl LoadTable {
    pub(in crate::leaders::shards) fn new(member_ttl: Duration) -> Self {
        let stale_after = super::entry_ttl(member_ttl);
        Self {
            loads: BTreeMap::new(),
            settings: HashMap::new(),
            read_at: None,
            stale_after,
            is_resetting: false,
        }
    }

    /// Sets the current members. The setting of a new one is unknown until the next read. Departed members
    /// that balanced by load stay in the table; see [`MAX_REMEMBERED`].
    pub(in crate::leaders::shards) fn set_members(
        &mut self,
        members: impl Iterator<Item = AttemptId>,
        now: Instant,
    ) {
        let unknown = Setting::Unknown { seen_at: now };
        let old_settings = std::mem::take(&mut self.settings);
        self.settings.extend(members.map(|id| (id, old_settings.get(&id).copied().unwrap_or(unknown))));
        if old_settings.len() <= MAX_REMEMBERED {
            self.settings.extend(old_settings.into_iter().filter(|(_, setting)| *setting == Setting::On));
        }
    }

    /// Applies a read of the published loads. Returns whether a load has changed.
    pub(in crate::leaders::shards) fn on_read(
        &mut self,
        published: &PublishedLoads,
        started_at: Instant,
    ) -> bool {
        self.read_at = Some(started_at);
        self.is_resetting = published.is_resetting;
        for (member, setting) in &mut self.settings {
            if published.has_setting(*member) {
                *setting = Setting::On;
            } else if matches!(*setting, Setting::Unknown { seen_at } if seen_at <= started_at) {
                *setting = Setting::Off;
            }
        }

        for entry in self.loads.values_mut() {
            entry.missed_reads += 1;
        }
        let mut has_changed = false;
        for (&shard, &load) in &published.loads {
            let old_entry = self.loads.insert(shard, KnownLoad { load, missed_reads: 0 });
            has_changed |= old_entry.is_none_or(|old_entry| old_entry.load != load);
        }
        let len_before_pruning = self.loads.len();
        self.loads.retain(|_, entry| entry.missed_reads <= MAX_MISSED_READS);
        has_changed || self.loads.len() < len_before_pruning
    }

    /// Returns whether the group balances the loads of its shards, or their number.
    pub(in crate::leaders::shards) fn balancing(&self) -> Balancing {
        let has_load = self.loads.values().any(|entry| entry.load > 0.0);
        if !has_load || self.settings.values().any(|setting| *setting == Setting::Off) {
            Balancing::ByCount
        } else if self.settings.values().all(|setting| *setting == Setting::On) {
            Balancing::ByLoad
        } else {
            Balancing::Undecided
        }
    }

    /// Returns whether the loads are unreliable: they have not been read recently, or the members are
    /// replacing them after a long period of low traffic.
    pub(in crate::leaders::shards) fn is_stale(&self, now: Instant) -> bool {
        self.is_resetting || self.read_at.is_none_or(|at| now > at + self.stale_after)
    }

    /// Returns the load of the shard with this hash.
    pub(in crate::leaders::shards) fn load_of(&self, shard: u64) -> Option<f64> {
        self.loads.get(&ShardKey::of_hash(shard)).map(|entry| entry.load.into())
    }
}
