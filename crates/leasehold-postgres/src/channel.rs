//! The notification channels for changes.
//!
//! Leases are hashed onto 32 channels, and messages onto another 32. A listener also receives some
//! notifications that it does not need, but never has to listen to a thousand channels. Each channel has an
//! advisory lock, which shows whether anyone listens: see [`statements`](crate::statements).
//!
//! Wake-ups have a thousand channels of their own, because each hold of a large fleet sends several.
//!
//! A change is published only if a process of leasehold listens, because PostgreSQL serializes the commits of
//! transactions that notify. So another program's `LISTEN` does not see all changes. Renewals are never
//! published. A release or a message waits for up to 200 ms until its notification is sent, because its
//! process may end next.

use crate::config::Schema;
use leasehold_core::{
    driver::{Collection, Entry, Event, Key, Liveness, Topic},
    internal::{
        format::checksum,
        head::{FIELD_LEN, WAKE_UP_PREFIX},
    },
};
use std::{ops::Range, time::Duration};

/// The number of channels that leases and messages each have.
const CHANNELS_PER_COLLECTION: i32 = 32;
/// The number of a channel for wake-ups is this digit, followed by the first digits of the address.
pub(crate) const WAKE_UP_DIGIT: &str = "1";
pub(crate) const ADDRESS_DIGITS: usize = 3;
/// The longest payload that is sent, safely below PostgreSQL's limit of 8,000 bytes.
const MAX_PAYLOAD_BYTES: usize = 7_900;
/// The fields of a payload, one on each line: collection, group, item, version, session, remaining
/// microseconds and value. The value is last, because it may contain line breaks.
const PAYLOAD_FIELDS: usize = 7;

/// Returns the channel on which changes of an entry are announced, if there is one.
pub(crate) fn for_group(collection: Collection, group: &str) -> Option<i32> {
    if collection == Collection::Message
        && let Some(channel) = for_wake_ups(group)
    {
        return Some(channel);
    }
    let first_channel = match collection {
        Collection::Lease => 0,
        Collection::Message => CHANNELS_PER_COLLECTION,
        Collection::FenceMark | Collection::Gate | Collection::Candidate | Collection::Schedule => {
            return None;
        }
    };
    Some(first_channel + (checksum(group) % CHANNELS_PER_COLLECTION.unsigned_abs()).cast_signed())
}

fn for_wake_ups(group: &str) -> Option<i32> {
    let address = group.strip_prefix(WAKE_UP_PREFIX)?;
    if address.len() != FIELD_LEN || !address.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    [WAKE_UP_DIGIT, &address[..ADDRESS_DIGITS]].concat().parse().ok()
}

/// Returns the channels that cover a topic.
pub(crate) fn for_topic(topic: &Topic) -> Range<i32> {
    let channel = match topic {
        Topic::Leases => return 0..CHANNELS_PER_COLLECTION,
        Topic::Lease(name) => for_group(Collection::Lease, name.as_str()),
        Topic::Messages(replica) => for_group(Collection::Message, replica.as_str()),
        Topic::Session(_) => None,
    };
    channel.map_or(0..0, |channel| channel..channel + 1)
}

/// Returns the name of a channel: at most 63 bytes, because the server truncates longer ones.
pub(crate) fn name(schema: &Schema, channel: i32) -> String {
    format!("{}{channel}", name_prefix(schema))
}

/// Returns what precedes the number in the name of a channel.
pub(crate) fn name_prefix(schema: &Schema) -> String {
    format!("leasehold_{schema}_")
}

/// Returns the first key of the channels' advisory locks. The second key is the number of the channel.
pub(crate) fn lock_class(schema: &Schema) -> i32 {
    // The shift clears the sign bit, so the key is never negative.
    (checksum(&format!("leasehold channels of {schema}")) >> 1).cast_signed()
}

/// Encodes a notification. If the entry is too long, the payload has only its key, and listeners read the
/// entry themselves.
pub(crate) fn encode(key: &Key, entry: &Entry) -> String {
    let Key { collection, group, item } = key;
    let key_fields = format!("{}\n{group}\n{item}", collection.as_str());
    let session = entry.session.as_deref().unwrap_or_default();
    let remaining_micros = entry.liveness.left().as_micros();
    let payload = format!("{key_fields}\n{}\n{session}\n{remaining_micros}\n{}", entry.version, entry.value);
    if payload.len() > MAX_PAYLOAD_BYTES { key_fields } else { payload }
}

/// Decodes a notification. A key without a complete entry gives [`Event::Touched`]. Returns `None` if the
/// payload is otherwise malformed.
pub(crate) fn decode(text: &str) -> Option<Event> {
    let mut parts = text.splitn(PAYLOAD_FIELDS, '\n');
    let mut next = || parts.next();
    let collection = Collection::named(next()?)?;
    let key = Key::new(collection, next()?, next()?);

    let (Some(version), Some(session), Some(remaining_micros), Some(value)) =
        (next(), next(), next(), next())
    else {
        return Some(Event::Touched(key));
    };
    let liveness = match remaining_micros.parse().ok()? {
        0 => Liveness::Expired,
        remaining_micros => Liveness::Live(Duration::from_micros(remaining_micros)),
    };
    let session = if session.is_empty() { None } else { Some(session.into()) };
    Some(Event::Changed(key, Entry { version: version.into(), value: value.into(), liveness, session }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_round_trips() {
        let key = Key::new(Collection::Message, "a replica", "7");
        let mut entry = Entry {
            version: "-5".into(),
            value: "{\"of\":\n\"two lines\"}".into(),
            liveness: Liveness::Live(Duration::from_millis(30)),
            session: None,
        };
        for session in [None, Some("12".into())] {
            entry.session = session;
            assert_eq!(decode(&encode(&key, &entry)), Some(Event::Changed(key.clone(), entry.clone())));
        }
        entry.value = "x".repeat(MAX_PAYLOAD_BYTES).into();
        assert_eq!(decode(&encode(&key, &entry)), Some(Event::Touched(key)));
        assert_eq!(decode("somebody else's"), None);
    }

    #[test]
    fn longest_channel_name_fits_identifier_limit() {
        let schema = Schema::new(&"s".repeat(48)).unwrap();
        let last_channel = for_group(Collection::Message, "wake~99999999").unwrap();
        assert!(last_channel >= 2 * CHANNELS_PER_COLLECTION);
        assert!(name(&schema, last_channel).len() <= 63);
    }
}
