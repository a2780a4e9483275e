//! The keys of documents.
//!
//! ```text
//! leasehold/lease/LEASE               one for each lease
//! leasehold/candidate/LEASE/ID        one of a group
//! leasehold/message/                  nothing: see `Keys::folder`
//! ```
//!
//! In names, everything except ASCII letters, digits, `-`, `_`, and dots after the first character is percent-encoded,
//! because `/`, `.` and `..` have a meaning in the path of a request.

use leasehold_core::driver::{Collection, Key, Selection, Topic};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::sync::Arc;

const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The keys below a prefix.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    prefix: Arc<str>,
}

impl Keys {
    pub(crate) const fn new(prefix: Arc<str>) -> Self {
        Self { prefix }
    }

    pub(crate) fn path(&self, key: &Key) -> String {
        let path = format!("{}/{}/{}", self.prefix, key.collection.as_str(), encode(&key.group));
        if key.item.is_empty() { path } else { path + "/" + &encode(&key.item) }
    }

    /// The common prefix of a selection's paths. Other paths may have it too.
    pub(crate) fn prefix_of_selection(&self, collection: Collection, selection: Selection<'_>) -> String {
        let (Selection::Prefix(groups) | Selection::Group(groups)) = selection;
        format!("{}/{}/{}", self.prefix, collection.as_str(), encode(groups))
    }

    /// The folder of messages, and a key that always exists there. For an empty folder, Consul would answer queries
    /// whenever any key of the cluster changes.
    pub(crate) fn folder(&self) -> String {
        self.prefix_of_selection(Collection::Message, Selection::Prefix(""))
    }

    /// The prefix of the paths that a topic covers. Sessions are not supported.
    pub(crate) fn prefix_of_topic(&self, topic: &Topic) -> Option<String> {
        Some(match topic {
            Topic::Leases => self.prefix_of_selection(Collection::Lease, Selection::Prefix("")),
            Topic::Lease(name) => self.path(&Key::lease(name)),
            Topic::Messages(_) => self.folder(),
            Topic::Session(_) => return None,
        })
    }

    /// The document at a path, if it belongs to leasehold.
    pub(crate) fn read(&self, path: &str) -> Option<Key> {
        let mut parts = path.strip_prefix(&*self.prefix)?.strip_prefix('/')?.split('/');
        let word = parts.next()?;
        let collection = Collection::ALL.into_iter().find(|collection| collection.as_str() == word)?;
        let group = decode(parts.next()?)?;
        let is_alone = matches!(collection, Collection::Lease | Collection::Schedule);
        let item = if is_alone { String::new() } else { decode(parts.next()?)? };
        parts.next().is_none().then(|| Key::new(collection, &group, &item))
    }
}

fn encode(name: &str) -> String {
    let encoded = utf8_percent_encode(name, ENCODE_SET).to_string();
    match encoded.strip_prefix('.') {
        Some(rest) => format!("%2E{rest}"),
        None => encoded,
    }
}

fn decode(name: &str) -> Option<String> {
    let decoded = percent_decode_str(name).decode_utf8().ok()?.into_owned();
    // Another program may have written the same name in another encoding.
    (encode(&decoded) == name).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_name_has_a_path_of_its_own() {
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
        for strange in [
            "app/leases/lease",
            "app/leases/lease/a/b",
            "app/leases/fence/a",
            "app/leases/x/y",
            "app/leases/lease/%61",
            "x",
        ] {
            assert_eq!(keys.read(strange), None, "{strange}");
        }
    }
}
