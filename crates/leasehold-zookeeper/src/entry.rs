//! The format of an entry, and how it is read.
//!
//! The value node contains the entry's text, a newline and a random stamp. All of that serves as the entry's
//! version, because ZooKeeper's own version numbers repeat after a backup was restored.

use crate::{clock::LeaderTime, nodes};
use leasehold_core::{
    AttemptId,
    driver::{DriverError, Entry, Key, Liveness, Version},
};
use std::{sync::Arc, time::Duration};
use zookeeper_client::Stat;

/// An entry as its nodes contain it, whether or not it has expired.
#[derive(Debug, Clone)]
pub(crate) struct StoredEntry {
    pub(crate) entry: Entry,
    /// The `Stat` of the node that stores the value.
    pub(crate) value_stat: Stat,
    /// The `Stat` of the node that stores the entry's ttl, if there is one.
    pub(crate) ttl_stat: Option<Stat>,
    /// Whether the ttl has elapsed. The entry may still be live, because a change of ZooKeeper's leader
    /// restarts its ttl.
    pub(crate) is_overdue: bool,
    /// Whether the entry has an attachment. Always false if the read did not check that.
    pub(crate) has_attachment: bool,
    /// The version of the node that counts [removals](nodes::removals), if that was read and exists.
    pub(crate) removals: Option<i32>,
}

/// Encodes a value with a new stamp.
pub(crate) fn encode_value(text: &str) -> Version {
    format!("{text}\n{}", AttemptId::random().to_hex()).into()
}

/// Returns the text and the version of a value, or `None` if [`encode_value`] did not write it.
fn decode_value(data: &[u8]) -> Option<(Arc<str>, Version)> {
    let version = std::str::from_utf8(data).ok()?;
    let (text, stamp) = version.rsplit_once('\n')?;
    AttemptId::from_hex(stamp)?;
    Some((Arc::from(text), Arc::from(version)))
}

/// Encodes a ttl in milliseconds; 0 stands for none.
pub(crate) fn encode_ttl(ttl: Option<Duration>) -> String {
    ttl.map_or(0, |ttl| ttl.as_millis()).to_string()
}

fn decode_ttl(data: &[u8]) -> Option<Duration> {
    let millis = std::str::from_utf8(data).ok()?.parse().ok()?;
    Some(Duration::from_millis(millis))
}

impl StoredEntry {
    /// Decodes an entry from the data and `Stat` of its value node and its ttl node. Without a ttl node, the
    /// entry counts as expired.
    pub(crate) fn decode(
        key: &Key,
        (value_data, value_stat): (Vec<u8>, Stat),
        ttl_node: Option<(Vec<u8>, Stat)>,
        has_attachment: bool,
        leader_time: &LeaderTime,
    ) -> Result<Self, DriverError> {
        let corrupt_node =
            |path| DriverError::corrupt(path, "leasehold did not write it: it was written by hand");
        let (value, version) = decode_value(&value_data).ok_or_else(|| corrupt_node(nodes::value(key)))?;

        let mut liveness = Liveness::Expired;
        let mut is_overdue = false;
        if let Some((ttl_data, stat)) = &ttl_node {
            let ttl = decode_ttl(ttl_data).ok_or_else(|| corrupt_node(nodes::ttl(key)))?;
            liveness = leader_time.liveness(stat, ttl);
            is_overdue = leader_time.is_overdue(stat, ttl);
        }

        let entry = Entry { version, value, liveness, session: None };
        let ttl_stat = ttl_node.map(|(_, stat)| stat);
        Ok(Self { entry, value_stat, ttl_stat, is_overdue, has_attachment, removals: None })
    }

    /// Returns the entry, if it still exists: an entry that is not permanent is gone when it expires.
    pub(crate) fn existing_entry(&self, key: &Key) -> Option<&Entry> {
        let exists = key.collection.is_permanent() || self.entry.liveness.is_live();
        if exists { Some(&self.entry) } else { None }
    }
}
