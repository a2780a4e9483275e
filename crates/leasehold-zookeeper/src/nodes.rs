//! Maps entries to the paths of ZooKeeper nodes below the chroot, and back.
//!
//! An entry's key consists of a collection, a group (usually the name of a lease), and an optional item.
//!
//! ```text
//! /lease/LEASE                  the value of an entry without an item
//! /candidate/LEASE/ID           the value of an entry with the item ID
//! /time/candidate:LEASE:ID      the TTL of an entry, counted from the last write of this node
//! /time/removals:N              an empty node, written with each removal of a lease or mark whose key hashes to N
//! /attachment/lease:LEASE       the attachment of an entry
//! /clock, /term                 empty nodes, which the module `clock` writes to read the leader's time
//! ```
//!
//! TTLs and values are in separate nodes, so extending a TTL does not trigger the watches on values.
//!
//! In names, everything except ASCII letters, digits, `-`, `_`, and dots after the first character is
//! percent-encoded, because ZooKeeper refuses some characters, and `.` and `..` have a meaning.

use leasehold_core::{
    driver::{Collection, Key, Selection},
    internal::{
        format::checksum,
        path::{self, decode, encode},
    },
};

/// How many nodes count removals. With a single one, each removal would make all other writes start again.
const REMOVAL_NODES: u32 = 256;

/// Returns the path of an entry's value.
pub(crate) fn value(key: &Key) -> String {
    format!("/{}", path::of(key))
}

/// Returns the path of an entry's TTL.
pub(crate) fn ttl(key: &Key) -> String {
    format!("/time/{}", flat_name(key))
}

/// Returns the path of an entry's attachment.
pub(crate) fn attachment(key: &Key) -> String {
    format!("/attachment/{}", flat_name(key))
}

/// Returns the path of the node that counts the removals of an entry and of some others, if the entry is of a
/// kind that may be removed and created again.
pub(crate) fn removals(key: &Key) -> Option<String> {
    matches!(key.collection, Collection::Lease | Collection::FenceMark)
        .then(|| format!("/time/removals:{}", checksum(&key.group) % REMOVAL_NODES))
}

/// Returns the path of a group, or of its only entry.
pub(crate) fn group(collection: Collection, group: &str) -> String {
    format!("{}/{}", root(collection), encode(group))
}

/// Returns the node that contains all groups of a collection.
pub(crate) fn root(collection: Collection) -> String {
    format!("/{}", collection.as_str())
}

/// Returns the parent of a node.
pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Decodes node names into groups, and returns those that `selection` covers. Skips undecodable names.
pub(crate) fn select_groups(names: Vec<String>, selection: Selection<'_>) -> Vec<String> {
    let names = names.iter().filter_map(|name| decode(name));
    names.filter(|group| selection.covers(group)).collect()
}

/// Returns the key of the entry whose value is at `path`, or `None` for any other node.
pub(crate) fn key_of(path: &str) -> Option<Key> {
    path::read(path.strip_prefix('/')?)
}

/// Joins the parts of a key into one path segment, `COLLECTION:GROUP[:ITEM]`.
fn flat_name(key: &Key) -> String {
    let name = format!("{}:{}", key.collection.as_str(), encode(&key.group));
    if key.item.is_empty() { name } else { name + ":" + &encode(&key.item) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn paths_are_unique_and_round_trip() {
        let names =
            ["feed", "feed/", "a:b", "a", "b", "%3A", "%", "é", ".", "..", "a.b", "%2E", "🦀", "\u{e000}"];
        let (mut values, mut ttls) = (BTreeSet::new(), BTreeSet::new());
        for group in names {
            for item in ["", "b", "b:", "..", "é"] {
                let collection = if item.is_empty() { Collection::Lease } else { Collection::FenceMark };
                let key = Key::new(collection, group, item);
                assert_eq!(key_of(&value(&key)), Some(key.clone()));
                assert!(value(&key).is_ascii());
                assert!(values.insert(value(&key)) && ttls.insert(ttl(&key)), "{key}");
            }
        }
        assert_eq!(value(&Key::new(Collection::Lease, "feed.eu-1", "")), "/lease/feed.eu-1");
        for invalid_path in ["/lease", "/lease/a/b", "/candidate/a", "/x/y", "/lease/%61", "/time/lease:feed"]
        {
            assert_eq!(key_of(invalid_path), None, "{invalid_path}");
        }
    }
}
