//! Maps the keys of store entries to the paths of objects, and back.
//!
//! An entry is stored at `PREFIX/COLLECTION/GROUP`, followed by `/ITEM` if its key has an item.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use leasehold_core::{
    AttemptId,
    driver::{Collection, Key},
};
use object_store::path::{Path, PathPart};
use percent_encoding::percent_decode_str;

/// The maximum length of a percent-encoded name. A longer name is written as Base64, so that two names fit
/// into S3's limit of 1,024 bytes for a path.
const MAX_ENCODED_NAME_BYTES: usize = 300;
/// Marks a path segment that is Base64 or reserved. A percent-encoded name never starts with this character,
/// because the encoding escapes it.
const ESCAPE_PREFIX: char = '~';
/// The name of the object that a replica polls for new messages. Senders rewrite it after each message. It is
/// stored next to the messages.
const NOTIFICATION: &str = "~notification";

/// Builds and parses the paths below one prefix.
#[derive(Debug, Clone)]
pub(crate) struct Paths {
    prefix: Path,
}

impl Paths {
    pub(crate) const fn new(prefix: Path) -> Self {
        Self { prefix }
    }

    pub(crate) fn prefix(&self) -> &str {
        self.prefix.as_ref()
    }

    pub(crate) fn collection(&self, collection: Collection) -> Path {
        self.prefix.clone().join(collection.as_str())
    }

    /// Returns the prefix of all items of a group.
    pub(crate) fn group(&self, collection: Collection, group: &str) -> Path {
        join(self.collection(collection), group)
    }

    /// Returns the path of an entry's object.
    pub(crate) fn of(&self, key: &Key) -> Path {
        let group = self.group(key.collection, &key.group);
        if key.item.is_empty() { group } else { join(group, &key.item) }
    }

    pub(crate) fn notification(&self, replica: &str) -> Path {
        join_raw(self.group(Collection::Message, replica), NOTIFICATION)
    }

    pub(crate) fn is_notification(path: &Path) -> bool {
        path.filename() == Some(NOTIFICATION)
    }

    /// Returns the path of the object that is used to check whether a service enforces conditional writes.
    pub(crate) fn probe(&self) -> Path {
        self.prefix.clone().join("conditions")
    }

    /// Returns a unique path for a temporary object, on which concurrent conditional writes are tested.
    pub(crate) fn scratch(&self) -> Path {
        self.prefix.clone().join(format!("conditions-{}", AttemptId::random().to_hex()))
    }

    /// Parses an object's path into the key of its entry. Returns `None` if the path does not name an entry
    /// of `collection`.
    pub(crate) fn key(&self, collection: Collection, path: &Path) -> Option<Key> {
        let mut parts = path.prefix_match(&self.collection(collection))?;
        let group = decode_name(parts.next()?.as_ref())?;
        let item = match parts.next() {
            Some(part) => decode_name(part.as_ref())?,
            None => String::new(),
        };
        if parts.next().is_some() {
            return None;
        }
        Some(Key::new(collection, &group, &item))
    }
}

/// Appends a name to `path`, percent-encoded or, if that is too long, in Base64.
fn join(path: Path, name: &str) -> Path {
    let encoded = PathPart::from(name);
    if encoded.as_ref().len() <= MAX_ENCODED_NAME_BYTES {
        return path.join(encoded);
    }
    join_raw(path, &format!("{ESCAPE_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(name)))
}

/// Appends a segment that is already encoded. Panics if it is not a valid segment.
fn join_raw(path: Path, part: &str) -> Path {
    path.join(PathPart::parse(part).expect("an encoded segment has no slash and no control character"))
}

/// Decodes a segment that [`join`] has written. Returns `None` if it is malformed.
fn decode_name(part: &str) -> Option<String> {
    match part.strip_prefix(ESCAPE_PREFIX) {
        Some(encoded) => String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?).ok(),
        None => Some(percent_decode_str(part).decode_utf8().ok()?.into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn paths_are_unique_fit_the_s3_limit_and_round_trip() {
        let names = [
            "a",
            "~notification",
            "~YQ",
            "a/b",
            "a%2Fb",
            ".",
            "..",
            "ä b",
            "*?#",
            &"%".repeat(200),
            &"ß".repeat(100),
        ];
        let paths = Paths::new("p".repeat(crate::MAX_PREFIX_BYTES).into());
        let mut seen = BTreeSet::from([paths.notification("a")]);
        for (group, item) in
            names.iter().flat_map(|group| names.map(|item| (group, item))).chain([(&"a", "")])
        {
            let key = Key::new(Collection::Candidate, group, item);
            let path = paths.of(&key);
            assert!(path.as_ref().len() <= 1024 && seen.insert(path.clone()), "{path}");
            assert_eq!(paths.key(Collection::Candidate, &path), Some(key));
            assert_eq!(paths.key(Collection::Lease, &path), None);
        }
    }
}
