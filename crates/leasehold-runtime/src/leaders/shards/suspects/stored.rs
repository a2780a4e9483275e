//! The encoding of strikes and pauses in the roster `suspects~HASH`. This is a stored format, and never
//! changes.
//!
//! A *roster* is a list in the store whose entries expire. A *strike* records that a shard may have crashed
//! its holder, and a *pause* keeps the shard vacant after repeated strikes.
//!
//! An entry is a [`Candidacy`] with a random id. Its `replica` is `1.SHARD.FENCE.MEMBER`: the format version,
//! the hash of the shard's lease in 16 hexadecimal digits, the fencing token of a term, and the id of its
//! holder's entry in `GROUP/members`.
//!
//! | entry | `priority` |
//! |---|---|
//! | a strike | the number of the shard's strikes, including this one |
//! | a pause, which ends when the entry expires | its length in seconds, negated |

use super::is_lost;
use crate::{client::handle::StoreHandle, leaders::shards::layout::hash};
use leasehold_core::{
    AttemptId, Candidacy, Fence, LeaseName, LeaseRecord, LeaseState, ReplicaId, StoreError,
};
use std::{collections::BTreeMap, time::Duration};

/// A shard is paused once it has at least this many strikes.
pub(super) const STRIKES_TO_PAUSE: u16 = 2;

/// A decoded strike or pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::leaders::shards) struct Entry {
    pub(super) id: AttemptId,
    /// The hash of the shard's lease.
    pub(super) shard: u64,
    /// The fencing token of the term in which the entry was written.
    pub(in crate::leaders::shards) fence: Fence,
    /// The process that wrote the entry.
    pub(in crate::leaders::shards) member: AttemptId,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Strike { count: u16 },
    Pause { seconds: u16 },
}

impl Entry {
    pub(super) fn encode(&self, roster: &LeaseName) -> Candidacy {
        let text = format!("1.{:016x}.{}.{}", self.shard, self.fence.get(), String::from(self.member));
        let priority = match self.kind {
            Kind::Strike { count } => count.into(),
            Kind::Pause { seconds } => -i32::from(seconds),
        };
        Candidacy {
            name: roster.clone(),
            replica: ReplicaId::new(text).expect("a short text"),
            id: self.id,
            priority,
        }
    }

    /// Decodes an entry. Returns `None` if it is malformed, or has another format version.
    fn decode(entry: &Candidacy) -> Option<Self> {
        let ["1", shard, fence, member] = entry.replica.as_str().split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        let number = entry.priority.unsigned_abs().try_into().ok()?;
        Some(Self {
            id: entry.id,
            shard: u64::from_str_radix(shard, 16).ok()?,
            fence: fence.parse::<u64>().ok()?.try_into().ok()?,
            member: member.to_owned().try_into().ok()?,
            kind: if entry.priority < 0 {
                Kind::Pause { seconds: number }
            } else {
                Kind::Strike { count: number }
            },
        })
    }

    /// Returns the count of a strike, or `None` for a pause.
    pub(super) const fn strikes(&self) -> Option<u16> {
        if let Kind::Strike { count } = self.kind { Some(count) } else { None }
    }

    /// Returns whether this entry is a strike whose count has reached [`STRIKES_TO_PAUSE`].
    pub(in crate::leaders::shards) const fn is_repeated_strike(&self) -> bool {
        matches!(self.kind, Kind::Strike { count: STRIKES_TO_PAUSE.. })
    }

    /// Returns the length of a pause, or `None` for a strike.
    pub(in crate::leaders::shards) const fn pause(&self) -> Option<Duration> {
        if let Kind::Pause { seconds } = self.kind { Some(Duration::from_secs(seconds as u64)) } else { None }
    }
}

/// A snapshot of the shards of a group that are suspected of crashing their holders.
///
/// A *strike* records that a shard may have crashed its holder. Repeated strikes lead to a [`Pause`].
#[derive(Debug, Default)]
pub struct Suspects(BTreeMap<u64, Vec<Entry>>);

/// A period in which a shard is kept vacant, because several of its holders have died in a row.
#[derive(Debug, Clone, Copy)]
pub struct Pause {
    /// How many holders have died in a row.
    pub crashes: u32,
    /// The total length of the pause. The store does not report the remaining time.
    pub length: Duration,
    entry: Entry,
}

impl Pause {
    /// Ends the pause early. The shard keeps its strikes. `group` must be the group that was passed to
    /// [`Suspects::read`].
    ///
    /// # Errors
    /// If the store fails.
    pub async fn end(&self, store: &StoreHandle, group: &LeaseName) -> Result<(), StoreError> {
        store.withdraw(&self.entry.encode(&roster(group))).await
    }
}

impl Suspects {
    /// Reads the strikes and pauses of a group, with one request.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(store: &StoreHandle, group: &LeaseName) -> Result<Self, StoreError> {
        Ok(Self::new(store.candidates(&roster(group)).await?.iter().filter_map(Entry::decode)))
    }

    pub(super) fn new(entries: impl Iterator<Item = Entry>) -> Self {
        let mut suspects = Self::default();
        for entry in entries {
            suspects.0.entry(entry.shard).or_default().push(entry);
        }
        suspects
    }

    /// Returns the pause that keeps a shard vacant, if there is one. `record` is the current state of the
    /// shard's lease.
    #[must_use]
    pub fn pause_of(&self, record: &LeaseRecord) -> Option<Pause> {
        if record.state != LeaseState::Vacant || !is_lost(&record.predecessor) {
            return None;
        }
        let entries = self.of(hash(record.name.as_str())).iter();
        entries
            .filter(|entry| Some(entry.fence) == record.predecessor.fence())
            .find_map(|entry| self.describe(entry))
    }

    /// Converts an entry to a [`Pause`]. Returns `None` for a strike.
    pub(in crate::leaders::shards) fn describe(&self, entry: &Entry) -> Option<Pause> {
        // The first crash left no strike: it only made the shard a suspect.
        Some(Pause {
            crashes: u32::from(self.strikes(entry.shard)) + 1,
            length: entry.pause()?,
            entry: *entry,
        })
    }

    /// Returns the entries of the shard with this hash.
    pub(in crate::leaders::shards) fn of(&self, shard: u64) -> &[Entry] {
        self.0.get(&shard).map_or(&[], Vec::as_slice)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.values().flatten()
    }

    /// Returns how many strikes the shard with this hash has.
    fn strikes(&self, shard: u64) -> u16 {
        self.of(shard).iter().filter_map(Entry::strikes).max().unwrap_or(0)
    }

    /// Returns the highest number of strikes that a majority of the shards has reached. A single shard never
    /// counts as a majority.
    pub(super) fn shared_strikes(&self, shard_count: usize) -> u16 {
        let mut strikes: Vec<_> = self.0.keys().map(|shard| self.strikes(*shard)).collect();
        strikes.sort_unstable();
        let majority = (shard_count / 2 + 1).max(2);
        strikes.into_iter().nth_back(majority - 1).unwrap_or(0)
    }
}

/// Returns the name of the roster that holds the strikes and pauses of `group`.
pub(super) fn roster(group: &LeaseName) -> LeaseName {
    LeaseName::new(format!("suspects~{:016x}", hash(group.as_str()))).expect("a short name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_stable_and_unknown_formats_are_ignored() {
        const TEXT: &str = "1.00000000000000ff.17.abababababababababababababababab";
        let name = roster(&LeaseName::new("g").unwrap());
        assert_eq!(name.as_str(), "suspects~cd0aa9856147b6c5");
        let id = AttemptId::from_bytes([0xab; 16]);
        let stored = |text: &str, priority| Candidacy {
            name: name.clone(),
            replica: ReplicaId::new(text).unwrap(),
            id,
            priority,
        };
        for (kind, priority) in [(Kind::Strike { count: 2 }, 2), (Kind::Pause { seconds: 25 }, -25)] {
            let entry = Entry { id, shard: 255, fence: Fence::new(17).unwrap(), member: id, kind };
            assert_eq!(entry.encode(&name), stored(TEXT, priority));
            assert_eq!(Entry::decode(&stored(TEXT, priority)), Some(entry));
        }
        for other in [stored(&TEXT.replacen('1', "2", 1), 1), stored("1.ff", 1), stored(TEXT, i32::MIN)] {
            assert_eq!(Entry::decode(&other), None);
        }
    }
}
