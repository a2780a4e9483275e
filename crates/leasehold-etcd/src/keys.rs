//! Maps entries to etcd keys, and back.
//!
//! ```text
//! leasehold/lease/LEASE/value          the value of a permanent entry
//! leasehold/lease/LEASE/time           attached to an etcd lease; exists while the entry is live
//! leasehold/candidate/LEASE/ID/value   an expiring entry, which is itself attached to an etcd lease
//! leasehold/attachment/lease/LEASE     the attachment of an entry
//! ```
//!
//! An *entry* is a value with a ttl. Its [`Key`] has a collection (such as `lease`), a group (`LEASE`) and an
//! optional item (`ID`). A *permanent* entry keeps its value after it has expired, so its liveness needs a
//! key of its own. An *attachment* is a blob that is stored with an entry, but read only on request.
//!
//! In names, `/` is written `%2F` and `%` is `%25`.

use crate::rpc::{Compare, Range, Watch, WatchCreate};
use leasehold_core::driver::{Collection, Condition, Key, Selection, Topic};
use std::sync::Arc;

/// Builds and parses the keys below one prefix.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    prefix: Arc<str>,
}

/// The role of a key of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// The key that holds the value.
    Value,
    /// The key that exists while a permanent entry is live.
    Time,
}

impl Keys {
    pub(crate) const fn new(prefix: Arc<str>) -> Self {
        Self { prefix }
    }

    /// Returns a request for at most one key below the prefix, for checks that need any cheap read.
    pub(crate) fn any(&self) -> Range {
        Range { limit: 1, ..range_of_prefix(self.prefix.to_string()) }
    }

    /// Returns the etcd key that holds an entry's value.
    pub(crate) fn value(&self, key: &Key) -> String {
        self.folder(key) + "value"
    }

    /// Returns the etcd key that exists while a permanent entry is live.
    pub(crate) fn time(&self, key: &Key) -> String {
        self.folder(key) + "time"
    }

    /// Returns the key that is attached to the etcd lease of an entry.
    pub(crate) fn lease_key(&self, key: &Key) -> String {
        if key.collection.is_permanent() { self.time(key) } else { self.value(key) }
    }

    /// Returns the etcd key that holds an entry's attachment.
    pub(crate) fn attachment(&self, key: &Key) -> String {
        format!("{}attachment/{}", self.prefix, path(key))
    }

    /// Returns the range that contains only the entry's attachment.
    pub(crate) fn range_of_attachment(&self, key: &Key) -> Range {
        Range { key: self.attachment(key), ..Range::default() }
    }

    /// Returns the range of all keys of an entry except its attachment.
    pub(crate) fn entry(&self, key: &Key) -> Range {
        range_of_prefix(self.folder(key))
    }

    /// Returns the range of a collection's entries in one group, or in all groups with a prefix.
    pub(crate) fn range_of_selection(&self, collection: Collection, selection: Selection<'_>) -> Range {
        let groups = match selection {
            Selection::Prefix(prefix) => encode(prefix),
            Selection::Group(group) => encode(group) + "/",
        };
        range_of_prefix(format!("{}{}/{groups}", self.prefix, collection.as_str()))
    }

    /// Returns the keys to watch for a topic, or `None` for a session, which this driver does not support.
    pub(crate) fn range_of_topic(&self, topic: &Topic) -> Option<Range> {
        Some(match topic {
            Topic::Leases => self.range_of_selection(Collection::Lease, Selection::Prefix("")),
            Topic::Lease(name) => self.entry(&Key::lease(name)),
            Topic::Messages(replica) => {
                self.range_of_selection(Collection::Message, Selection::Group(replica.as_str()))
            }
            Topic::Session(_) => return None,
        })
    }

    /// Builds the request that starts a watch on a topic, which must have a [range](Self::range_of_topic).
    pub(crate) fn watch(&self, topic: &Topic, watch_id: i64) -> Watch {
        let Range { key, range_end, .. } = self.range_of_topic(topic).unwrap_or_default();
        Watch { create: Some(WatchCreate { key, range_end, watch_id }), cancel: None }
    }

    /// Parses a value key or a time key into its entry and role. Returns `None` for any other key, including
    /// that of an attachment.
    pub(crate) fn read(&self, key: &[u8]) -> Option<(Key, Part)> {
        let relative_key = std::str::from_utf8(key).ok()?.strip_prefix(&*self.prefix)?;
        let mut segments = relative_key.split('/');
        let collection = Collection::named(segments.next()?)?;
        let mut names: Vec<_> = segments.collect();
        let part = match names.pop()? {
            "value" => Part::Value,
            "time" => Part::Time,
            _ => return None,
        };
        let (group, item) = match names[..] {
            [group] => (group, ""),
            [group, item] => (group, item),
            _ => return None,
        };
        Some((Key::new(collection, &decode(group), &decode(item)), part))
    }

    /// Translates a condition into the comparisons of a transaction.
    pub(crate) fn compares(&self, key: &Key, condition: &Condition) -> Vec<Compare> {
        match condition {
            Condition::Always => Vec::new(),
            Condition::Absent => vec![Compare::exists(self.value(key), false)],
            // Compares the whole value, which contains a unique stamp, because revisions repeat after a
            // backup was restored.
            Condition::Unchanged { version, live } => {
                vec![
                    Compare::has_value(self.value(key), version),
                    Compare::exists(self.lease_key(key), *live),
                ]
            }
        }
    }

    /// Returns the common prefix of an entry's value and time keys.
    fn folder(&self, key: &Key) -> String {
        format!("{}{}/", self.prefix, path(key))
    }
}

/// Returns `COLLECTION/GROUP`, followed by `/ITEM` if the key has an item.
fn path(key: &Key) -> String {
    let group_path = format!("{}/{}", key.collection.as_str(), encode(&key.group));
    if key.item.is_empty() { group_path } else { group_path + "/" + &encode(&key.item) }
}

/// Returns the range of all keys with this prefix.
fn range_of_prefix(key_prefix: String) -> Range {
    let mut range_end = key_prefix.clone().into_bytes();
    // The last byte can be incremented, because UTF-8 never contains 0xFF.
    if let Some(last) = range_end.last_mut() {
        *last += 1;
    }
    Range { key: key_prefix, range_end, ..Range::default() }
}

fn encode(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F")
}

fn decode(name: &str) -> String {
    name.replace("%2F", "/").replace("%25", "%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_unique_and_round_trip() {
        let keys = Keys::new("leasehold/".into());
        let names = ["feed", "feed/", "a/value", "a%2Fvalue", "%25", "%", "é", "time", "a b"];
        let mut seen = std::collections::BTreeSet::new();
        for group in names {
            for item in ["", "time", "value/", "%2F"] {
                let collection = if item.is_empty() { Collection::Lease } else { Collection::FenceMark };
                let key = Key::new(collection, group, item);
                for (path, part) in [(keys.value(&key), Part::Value), (keys.time(&key), Part::Time)] {
                    assert_eq!(keys.read(path.as_bytes()), Some((key.clone(), part)), "{path}");
                    assert!(seen.insert(path));
                }
            }
        }
        assert_eq!(keys.value(&Key::new(Collection::Lease, "feed", "")), "leasehold/lease/feed/value");
        for foreign in ["leasehold/lease/feed", "leasehold/lease/feed/other", "leasehold/x/y/value", "other"]
        {
            assert_eq!(keys.read(foreign.as_bytes()), None, "{foreign}");
        }
    }
}
