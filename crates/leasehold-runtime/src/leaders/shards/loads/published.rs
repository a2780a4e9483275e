//! The encoding of loads in the roster `loads~HASH`. This is a stored format, and never changes.
//!
//! A *roster* is a list in the store whose entries expire. This one reuses their fields as follows:
//!
//! | entry | id | `replica` | `priority` |
//! |---|---|---|---|
//! | a flag: the member balances by load | that of its entry in `GROUP/members` | the member | 0 |
//! | a page of loads | random, and new with each text | `1.` and up to 22 items | one above the highest that its writer has seen |
//! | a member's traffic is quiet | random | `quiet` | the number of its shards with a load, negated |
//! | the quiet loads replace the earlier ones | random | `reset` | -1 |
//!
//! An item is nine digits of base64url: the top 36 bits of the hash of the shard's lease, and the top 18 bits
//! of the load as an `f32` without its sign. If pages conflict, the highest priority wins, and then the
//! highest id.

use crate::{client::handle::StoreHandle, leaders::shards::layout::hash};
use leasehold_core::{AttemptId, Candidacy, LeaseName, ReplicaId, StoreError};
use std::collections::{BTreeMap, HashSet};

/// The prefix of a page in this format. Pages with another prefix are skipped.
const VERSION: &str = "1.";
const QUIET: &str = "quiet";
const RESET: &str = "reset";
/// As many items as fit into the 200 bytes of the `replica` field.
const ITEMS_PER_PAGE: usize = 22;
const ITEM_DIGITS: usize = 9;
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const KEY_BITS: u32 = 36;
const LOAD_BITS: u32 = 18;
/// The low bits of an `f32` that are not stored. The sign bit is not stored either.
const DROPPED_BITS: u32 = u32::BITS - 1 - LOAD_BITS;
const BITS_PER_DIGIT: usize = 6;
const FLAG_PRIORITY: i32 = 0;
const RESET_PRIORITY: i32 = -1;

/// Identifies a shard in a page: the top bits of the hash of its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShardKey(u64);

impl ShardKey {
    pub(super) const fn of_hash(hash: u64) -> Self {
        Self(hash >> (u64::BITS - KEY_BITS))
    }

    pub(super) fn of_lease(lease: &LeaseName) -> Self {
        Self::of_hash(hash(lease.as_str()))
    }
}

/// The loads that the members of a group have published.
#[derive(Debug, Default)]
pub struct PublishedLoads {
    pub(super) loads: BTreeMap<ShardKey, f32>,
    /// The members that balance by load, by the ids of their entries.
    flags: HashSet<AttemptId>,
    /// The highest priority of any page.
    highest_priority: i32,
    /// How many shards are on members whose traffic is [quiet](Traffic::Quiet).
    quiet_shards: usize,
    /// Whether the members are replacing the loads from before a quiet time.
    pub(super) is_resetting: bool,
}

impl PublishedLoads {
    /// Reads the loads of a group, with one request.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(store: &StoreHandle, group: &LeaseName) -> Result<Self, StoreError> {
        Ok(Self::decode(store.candidates(&roster(group)).await?))
    }

    fn decode(mut entries: Vec<Candidacy>) -> Self {
        // Apply the pages in ascending order, so that the winner of a conflict overwrites the others.
        entries.sort_by(|a, b| (a.priority, a.id.as_bytes()).cmp(&(b.priority, b.id.as_bytes())));
        let mut published = Self::default();
        for entry in entries {
            if entry.priority == FLAG_PRIORITY {
                published.flags.insert(entry.id);
            } else if entry.replica.as_str() == QUIET {
                published.quiet_shards =
                    published.quiet_shards.saturating_add(entry.priority.unsigned_abs() as usize);
            } else if entry.replica.as_str() == RESET {
                published.is_resetting = true;
            } else if let Some(items) = entry.replica.as_str().strip_prefix(VERSION) {
                published.loads.extend(items.as_bytes().as_chunks().0.iter().filter_map(decode_item));
                published.highest_priority = entry.priority.max(0);
            }
        }
        published
    }

    /// Returns the load of the shard with this lease, to about three significant digits, or `None` if none is
    /// published.
    #[must_use]
    pub fn load_of(&self, lease: &LeaseName) -> Option<f64> {
        self.loads.get(&ShardKey::of_lease(lease)).copied().map(f64::from)
    }

    /// Returns whether a member has enabled `balance_by_load`. `member` is the id of its entry in
    /// `GROUP/members`.
    #[must_use]
    pub fn has_setting(&self, member: AttemptId) -> bool {
        self.flags.contains(&member)
    }

    /// Returns the mean of the loads, or zero if there are none.
    pub(super) fn mean(&self) -> f64 {
        self.loads.values().copied().map(f64::from).sum::<f64>() / self.loads.len().max(1) as f64
    }

    /// Returns whether at least 90% of the shards with a load are on members whose traffic is quiet.
    pub(super) fn is_quiet(&self) -> bool {
        self.quiet_shards >= (self.loads.len() * 9).div_ceil(10)
    }

    /// Returns the priority with which a new page overrides all known ones.
    pub(super) const fn next_priority(&self) -> i32 {
        self.highest_priority.saturating_add(1)
    }

    #[cfg(test)]
    pub(in crate::leaders::shards) fn of(loads: &[(LeaseName, f32)], flags: &[AttemptId]) -> Self {
        let loads = loads.iter().map(|(lease, load)| (ShardKey::of_lease(lease), *load)).collect();
        Self { loads, flags: flags.iter().copied().collect(), highest_priority: 1, ..Self::default() }
    }
}

/// Returns the name of the roster that holds the loads of `group`.
pub(super) fn roster(group: &LeaseName) -> LeaseName {
    LeaseName::new(format!("loads~{:016x}", hash(group.as_str()))).expect("a short name")
}

/// Returns the entry that says that a member balances by load.
pub(super) const fn flag(roster: LeaseName, replica: ReplicaId, member: AttemptId) -> Candidacy {
    Candidacy { name: roster, replica, id: member, priority: FLAG_PRIORITY }
}

/// How a member's current traffic compares with its published loads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    /// The traffic is not unusually low.
    Usual,
    /// The traffic is far below the published loads. The value is the number of the member's shards that have
    /// a load.
    Quiet(u16),
    /// The traffic has been low for long enough to replace the published loads.
    Reset,
}

impl Traffic {
    /// Returns the entry that announces this state, or `None` if there is nothing to announce.
    pub(super) fn entry(self, roster: &LeaseName) -> Option<Candidacy> {
        let (text, priority) = match self {
            Self::Usual | Self::Quiet(0) => return None,
            Self::Quiet(shards) => (QUIET, -i32::from(shards)),
            Self::Reset => (RESET, RESET_PRIORITY),
        };
        let replica = ReplicaId::new(text).expect("a plain word");
        Some(Candidacy { name: roster.clone(), replica, id: AttemptId::random(), priority })
    }
}

/// Encodes loads as the texts of pages.
pub(super) fn pages(loads: impl Iterator<Item = (ShardKey, f64)>) -> Vec<ReplicaId> {
    let items: Vec<_> = loads.map(|(shard, load)| encode_item(shard, load)).collect();
    let texts = items.chunks(ITEMS_PER_PAGE).map(|items| format!("{VERSION}{}", items.concat()));
    texts.map(|text| ReplicaId::new(text).expect("at most 200 plain characters")).collect()
}

/// Encodes a shard and its load as [`ITEM_DIGITS`] digits, the most significant first.
fn encode_item(shard: ShardKey, load: f64) -> String {
    // Adding half of the last stored bit rounds to the nearest value.
    let half_step = 1_u32 << (DROPPED_BITS - 1);
    let rounded = ((load as f32).abs().to_bits() + half_step) >> DROPPED_BITS;
    let item = (shard.0 << LOAD_BITS) | u64::from(rounded);
    (0..ITEM_DIGITS)
        .rev()
        .map(|place| char::from(DIGITS[(item >> (BITS_PER_DIGIT * place)) as usize % DIGITS.len()]))
        .collect()
}

/// Decodes one item. Returns `None` if a digit is invalid, or the load is not finite.
fn decode_item(digits: &[u8; ITEM_DIGITS]) -> Option<(ShardKey, f32)> {
    let mut item = 0;
    for digit in digits {
        item = (item << BITS_PER_DIGIT) | DIGITS.iter().position(|symbol| symbol == digit)? as u64;
    }
    let load = f32::from_bits(((item % (1 << LOAD_BITS)) as u32) << DROPPED_BITS);
    load.is_finite().then_some((ShardKey(item >> LOAD_BITS), load))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(text: &str, priority: i32, id: u8) -> Candidacy {
        let name = LeaseName::new("loads").unwrap();
        Candidacy {
            name,
            replica: ReplicaId::new(text).unwrap(),
            id: AttemptId::from_bytes([id; 16]),
            priority,
        }
    }

    #[test]
    fn the_stored_form_never_changes() {
        assert_eq!(roster(&LeaseName::new("g").unwrap()).as_str(), "loads~cd0aa9856147b6c5");
        let lease = LeaseName::new("g/shard/0").unwrap();
        assert_eq!(pages([(ShardKey::of_lease(&lease), 20.0)].into_iter())[0].as_str(), "1.qf9M9Wg0A");
        assert_eq!(PublishedLoads::decode(vec![page("1.qf9M9Wg0A", 1, 0)]).load_of(&lease), Some(20.0));
        let read = |other| PublishedLoads::decode(vec![page("1.qf9M9Wg0A", 1, 0), page(other, -1, 1)]);
        assert!(read("quiet").is_quiet() && !read("quiet").is_resetting);
        assert!(read("reset").is_resetting && !read("reset").is_quiet());
    }

    #[test]
    fn loads_of_any_size_keep_three_digits() {
        let loads: Vec<_> =
            (0..60).map(|at| (ShardKey(at), 1.234_567 * 10_f64.powi(at as i32 - 30))).collect();
        let pages = pages(loads.iter().copied());
        let read = PublishedLoads::decode(pages.iter().map(|text| page(text.as_str(), 1, 0)).collect());
        for (shard, load) in loads {
            assert!((f64::from(read.loads[&shard]) / load - 1.0).abs() < 0.001, "{load}");
        }
    }

    #[test]
    fn highest_priority_wins_and_malformed_items_are_skipped() {
        let text = |load| format!("1.{}", encode_item(ShardKey(0), load));
        let read = PublishedLoads::decode(vec![
            page(&text(3.0), 2, 2),
            page(&text(2.0), 2, 1),
            page(&text(1.0), 1, 9),
            page("1.AAAAAA___AAAAAA!AAAAA", 3, 0),
            page("2.AAAAAAAAA", 4, 0),
        ]);
        assert_eq!(read.loads, [(ShardKey(0), 3.0)].into());
    }
}
