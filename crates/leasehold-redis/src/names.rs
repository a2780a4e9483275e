//! Names of keys and channels.
//!
//! All keys of one lease have the same hash tag, `{…}`. So a Cluster keeps them in one slot, and one script
//! can use them all. `{`, `}` and `%` in names are percent-encoded, so two names never share a key.
//!
//! ```text
//! leasehold:{LEASE}:lease            string   the lease
//! leasehold:{LEASE}:note             string   its attachment
//! leasehold:{LEASE}:fence:RESOURCE   string   a fence mark: the highest token that the resource accepted
//! leasehold:{LEASE}:gate             hash     the current writer of each resource
//! leasehold:{LEASE}:candidate        hash     the replicas that wait for the lease
//! leasehold:{REPLICA}:message        hash     messages
//! leasehold:leases                   set      the names of all leases, except in a Cluster
//! leasehold:schedules                set      the names of all schedules, likewise
//! leasehold:leases:more              hash     names added by users who may not write sets; schedules too
//! leasehold:{RANDOM}:probe           string   exists while a connection is probed for shards
//! leasehold:layout                   string   the layout version
//! leasehold:server                   string   the run of the server on which the store began
//! leasehold:session:ID               channel  subscribed as long as a process lives
//! leasehold:{ID}:ended               channel  announces that the process with this session has ended
//! leasehold:{wake~ADDRESS}:message   channel  wake-ups of the waiters of one process
//! leasehold:{ID}:echo                channel  test messages that a subscription sends to itself
//! ```
//!
//! Changes of a lease, and messages, are published on a channel that is named like their key. In a database
//! other than 0, these channels and `ended` have the suffix `:DATABASE`.

use leasehold_core::{
    driver::{Collection, Key},
    internal::head::WAKE_UP_PREFIX,
};
use percent_encoding::{AsciiSet, percent_decode_str, utf8_percent_encode};
use std::sync::Arc;

/// Characters that would end or begin a hash tag.
const TAG_ESCAPES: &AsciiSet = &AsciiSet::EMPTY.add(b'%').add(b'{').add(b'}');

/// The number of hash slots in a Cluster.
const SLOT_COUNT: u16 = 16_384;

/// Builds and parses the names of keys and channels below one prefix.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    prefix: Arc<str>,
    /// `:DATABASE`, or empty for database 0. Redis shares its channels among all databases, so the suffix
    /// keeps their stores apart.
    channel_suffix: String,
    lease_index: IndexKeys,
    schedule_index: IndexKeys,
}

impl Names {
    /// Creates the names. `prefix` must contain no brace, because the first brace of a key begins its hash
    /// tag.
    pub(crate) fn new(prefix: Arc<str>, database: i64) -> Self {
        Self {
            channel_suffix: if database == 0 { String::new() } else { format!(":{database}") },
            lease_index: IndexKeys::new(&prefix, "leases"),
            schedule_index: IndexKeys::new(&prefix, "schedules"),
            prefix,
        }
    }

    /// Returns the key of a permanent entry, or of the hash that contains the entry.
    pub(crate) fn key(&self, key: &Key) -> String {
        let mut name = self.tagged_name(&key.group, key.collection.as_str());
        if key.collection == Collection::FenceMark {
            name.push(':');
            name.push_str(&key.item);
        }
        name
    }

    /// Returns the key of a lease's attachment.
    pub(crate) fn attachment(&self, key: &Key) -> String {
        self.tagged_name(&key.group, "note")
    }

    /// Returns the keys of the index of a collection, if it has one.
    pub(crate) fn index(&self, collection: Collection) -> Option<&IndexKeys> {
        match collection {
            Collection::Lease => Some(&self.lease_index),
            Collection::Schedule => Some(&self.schedule_index),
            _ => None,
        }
    }

    /// Returns the key of the layout version.
    pub(crate) fn layout(&self) -> String {
        format!("{}layout", self.prefix)
    }

    /// Returns the key that names the server's first run.
    pub(crate) fn server(&self) -> String {
        format!("{}server", self.prefix)
    }

    /// Returns the key that a lease's record or a fence mark had in layout 1.
    pub(crate) fn layout_1_key(&self, key: &Key) -> Option<String> {
        let item = utf8_percent_encode(&key.item, TAG_ESCAPES);
        match key.collection {
            Collection::Lease => Some(self.tagged_name(&key.group, "fence")),
            Collection::FenceMark => Some(self.tagged_name(&key.group, &format!("gate:{item}"))),
            _ => None,
        }
    }

    /// Returns the channel on which an entry is published; `None` if it is the same as its key.
    pub(crate) fn channel(&self, key: &Key) -> Option<String> {
        if self.channel_suffix.is_empty() { None } else { Some(self.key(key) + &self.channel_suffix) }
    }

    /// Returns what precedes and what follows the address in the channel of a wake-up, which is that of a
    /// message.
    pub(crate) fn around_wake_up_address(&self) -> [String; 2] {
        [format!("{}{{{WAKE_UP_PREFIX}", self.prefix), format!("}}:message{}", self.channel_suffix)]
    }

    /// Returns what follows a key in the name of its channel.
    pub(crate) fn channel_suffix(&self) -> &str {
        &self.channel_suffix
    }

    /// Returns the channel that shows whether a process is alive.
    pub(crate) fn session_channel(&self, id: &str) -> String {
        format!("{}session:{id}", self.prefix)
    }

    /// Returns the channel on which the end of a session is published.
    pub(crate) fn session_end_channel(&self, id: &str) -> String {
        self.tagged_name(id, "ended") + &self.channel_suffix
    }

    /// Returns the channel on which a subscription sends test messages to itself.
    pub(crate) fn echo_channel(&self, id: &str) -> String {
        self.tagged_name(id, "echo")
    }

    /// Returns the pattern of all channels. It covers more than leases, because an ACL allows only the exact
    /// patterns that it lists, and this is the documented one.
    pub(crate) fn channel_pattern(&self) -> String {
        self.escaped_prefix() + "*"
    }

    /// Returns the pattern of all keys of a collection.
    pub(crate) fn key_pattern(&self, collection: Collection) -> String {
        let items = if collection == Collection::FenceMark { ":*" } else { "" };
        format!("{}{{*}}:{}{items}", self.escaped_prefix(), collection.as_str())
    }

    /// Parses a channel name into the subject of its messages.
    pub(crate) fn parse_channel(&self, channel: &str) -> Option<ChannelSubject> {
        let (group, kind) = self.split_tag(channel)?;
        match kind.strip_suffix(&self.channel_suffix)? {
            "ended" => Some(ChannelSubject::SessionEnded(group.into())),
            "lease" => Some(ChannelSubject::Entry(Key::new(Collection::Lease, &group, ""))),
            "message" => Some(ChannelSubject::Entry(Key::new(Collection::Message, &group, ""))),
            _ => None,
        }
    }

    /// Parses the Redis key of an entry or a hash. This is the inverse of [`Self::key`].
    pub(crate) fn parse_key(&self, key: &str) -> Option<Key> {
        let (group, kind) = self.split_tag(key)?;
        let (kind, item) = kind.split_once(':').unwrap_or((kind, ""));
        let collection = Collection::named(kind)?;
        let entry_key = Key::new(collection, &group, item);
        // Only the canonical encoding counts: `%61` is not a name that leasehold writes for `a`.
        (self.key(&entry_key) == key).then_some(entry_key)
    }

    /// Splits a name into its decoded hash tag and the text after it.
    pub(crate) fn split_tag<'a>(&self, name: &'a str) -> Option<(String, &'a str)> {
        let (group, kind) = name.strip_prefix(&*self.prefix)?.strip_prefix('{')?.split_once("}:")?;
        Some((percent_decode_str(group).decode_utf8().ok()?.into_owned(), kind))
    }

    /// Returns `PREFIX{GROUP}:KIND`, with the group as the hash tag.
    pub(crate) fn tagged_name(&self, group: &str, kind: &str) -> String {
        // This avoids `format!`, because it runs for every request.
        let mut name = String::with_capacity(self.prefix.len() + group.len() + kind.len() + "{}:".len());
        name.push_str(&self.prefix);
        name.push('{');
        name.extend(utf8_percent_encode(group, TAG_ESCAPES));
        name.push_str("}:");
        name.push_str(kind);
        name
    }

    /// Returns the prefix with its glob characters escaped, for use in a pattern.
    pub(crate) fn escaped_prefix(&self) -> String {
        let mut pattern = String::new();
        for c in self.prefix.chars() {
            if matches!(c, '*' | '?' | '[' | ']' | '^' | '\\') {
                pattern.push('\\');
            }
            pattern.push(c);
        }
        pattern
    }
}

/// The keys that together list the names in a collection.
#[derive(Debug, Clone)]
pub(crate) struct IndexKeys {
    pub(crate) set: String,
    /// The fallback for users whose ACL does not let them write sets.
    pub(crate) hash: String,
}

impl IndexKeys {
    fn new(prefix: &str, name: &str) -> Self {
        Self { set: format!("{prefix}{name}"), hash: format!("{prefix}{name}:more") }
    }
}

/// The subject of a message on a channel.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChannelSubject {
    /// An entry of this group was written.
    Entry(Key),
    /// The session with this id has ended.
    SessionEnded(Arc<str>),
}

/// Returns the slot of a key in a Cluster: CRC16 of its hash tag, or of the whole key if it has none.
pub(crate) fn slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|&b| b == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        let close = rest.iter().position(|&b| b == b'}').filter(|&close| close > 0)?;
        Some(&rest[..close])
    });
    crc16::State::<crc16::XMODEM>::calculate(tag.unwrap_or(key)) % SLOT_COUNT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_match_cluster_specification() {
        assert_eq!(slot(b"123456789"), 0x31C3);
        assert_eq!(slot(b"foo{bar}{zap}"), slot(b"bar"));
        assert_ne!(slot(b"foo{}{bar}"), slot(b"bar"));
    }

    #[test]
    fn escaped_names_are_unique_and_round_trip() {
        let names = Names::new("app[1]:".into(), 3);
        let mut seen = std::collections::HashSet::new();
        for name in ["a", "{a}", "a}", "{", "}:lease", "%7B", "{a", "a}:lease{b", "ä ö*?", "%"] {
            for key in [Key::new(Collection::Lease, name, ""), Key::new(Collection::FenceMark, "a", name)] {
                let text = names.key(&key);
                assert!(seen.insert(text.clone()), "{name}");
                assert_eq!(names.parse_key(&text), Some(key));
            }
            let lease = Key::new(Collection::Lease, name, "");
            let channel = names.channel(&lease).unwrap();
            assert_eq!(names.parse_channel(&channel), Some(ChannelSubject::Entry(lease.clone())));
            assert_eq!(names.parse_channel(&names.key(&lease)), None, "of database 0");
            // The hash tag that Redis finds is exactly the encoded name.
            let text = names.key(&lease);
            let tag = &text[text.find('{').unwrap() + 1..text.find('}').unwrap()];
            assert_eq!(percent_decode_str(tag).decode_utf8().unwrap(), name);
        }
        assert_eq!(names.key_pattern(Collection::Lease), "app\\[1\\]:{*}:lease");
        for unrecognized in ["app[1]:{a}:note", "app[1]:{%61}:lease", "other:{a}:lease", "app[1]:leases"] {
            assert_eq!(names.parse_key(unrecognized), None, "{unrecognized}");
        }
    }
}
