//! Maps the [`Key`] of an entry to its *path*, the name under which Consul stores it, and back.
//!
//! ```text
//! leasehold/lease/LEASE          a lease
//! leasehold/candidate/LEASE/ID   one item of a group
//! leasehold/message/             an empty key; see `Keys::message_folder`
//! ```
//!
//! In names, everything except ASCII letters, digits, `-`, `_`, and dots after the first character is
//! percent-encoded, because `/`, `.` and `..` have a meaning in the path of a request.

use leasehold_core::{
    driver::{Collection, Key, Selection, Topic},
    internal::path,
};
use std::sync::Arc;

/// Builds and parses the paths below one prefix.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    prefix: Arc<str>,
}

impl Keys {
    pub(crate) const fn new(prefix: Arc<str>) -> Self {
        Self { prefix }
    }

    /// Returns the path of an entry, including the store's prefix.
    pub(crate) fn path(&self, key: &Key) -> String {
        format!("{}/{}", self.prefix, path::of(key))
    }

    /// Returns the common prefix of a selection's paths. Other paths may have it too.
    pub(crate) fn prefix_of_selection(&self, collection: Collection, selection: Selection<'_>) -> String {
        let (Selection::Prefix(group_prefix) | Selection::Group(group_prefix)) = selection;
        format!("{}/{}/{}", self.prefix, collection.as_str(), path::encode(group_prefix))
    }

    /// Returns the prefix of messages. The store keeps an empty key at this path, because a blocking query
    /// on a prefix without keys returns whenever any key of the cluster changes.
    pub(crate) fn message_folder(&self) -> String {
        self.prefix_of_selection(Collection::Message, Selection::Prefix(""))
    }

    /// Returns the prefix of the paths that a topic covers, or `None` for a session, which this driver does
    /// not support.
    pub(crate) fn prefix_of_topic(&self, topic: &Topic) -> Option<String> {
        Some(match topic {
            Topic::Leases => self.prefix_of_selection(Collection::Lease, Selection::Prefix("")),
            Topic::Lease(name) => self.path(&Key::lease(name)),
            Topic::Messages(_) => self.message_folder(),
            Topic::Session(_) => return None,
        })
    }

    /// Parses a path into the key of its entry. Returns `None` if it does not belong to leasehold.
    pub(crate) fn read(&self, path: &str) -> Option<Key> {
        path::read(path.strip_prefix(&*self.prefix)?.strip_prefix('/')?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn paths_are_unique_and_round_trip() {
        let keys = Keys::new("app/leases".into());
        let names = ["feed", "feed/", "a:b", "a", "%3A", "%", "é", ".", "..", "a.b", "%2E", "a b", "🦀"];
        let mut paths = BTreeSet::new();
        for group in names {
            for item in ["", "b", "..", "é"] {
                let collection = if item.is_empty() { Collection::Lease } else { Collection::FenceMark };
                let key = Key::new(collection, group, item);
                let path = keys.path(&key);
                assert_eq!(keys.read(&path), Some(key), "{path}");
                assert!(path.starts_with(&keys.prefix_of_selection(collection, Selection::Group(group))));
                assert!(paths.insert(path));
            }
        }
        assert!(paths.contains("app/leases/lease/a.b"));
        for foreign_path in [
            "app/leases/lease",
            "app/leases/lease/a/b",
            "app/leases/fence/a",
            "app/leases/x/y",
            "app/leases/lease/%61",
            "x",
        ] {
            assert_eq!(keys.read(foreign_path), None, "{foreign_path}");
        }
    }
}
