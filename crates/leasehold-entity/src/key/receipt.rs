//! How long a receipt is kept, and its text: the JSON of the reply, and for a call with `once` a hash of the request's variant.
//!
//! Release 0.1.4 shares the table, and passes the whole text on to callers. So the hash is written as trailing white space,
//! which JSON ignores, and which a reply does not have otherwise.

use crate::error::turn_error;
use bytes::Bytes;
use leasehold::store::format::checksum;
use leasehold_service::{
    Reason,
    extension::{Attempt, Header},
};
use std::time::Duration;

/// The time for which the receipt of a call without [`once`](crate::EntityRef::once) is kept.
pub(crate) const KEEP_RECEIPT: Duration = Duration::from_mins(5);
/// The ids of our proxies begin with this. Release 0.1.5 could send a first attempt twice, so its receipts need a unique key.
pub(crate) const ID_PREFIX: char = '\x7f';
/// The ids of the receipts that keep the errors of alarms begin with this.
pub(crate) const ALARM_ERROR: &str = "\x7falarm-";
const LONGEST_ANONYMOUS_REPLY: usize = 32;
const DIGITS: &[u8; 4] = b" \t\n\r";

pub(super) fn encode(reply: &Bytes, variant: Option<&str>) -> Bytes {
    variant.map_or_else(|| reply.clone(), |variant| [&reply[..], &hash(variant)].concat().into())
}

/// An erasure cannot find a receipt without a key, so its reply must tell nothing about the entity, like a number or a truth value.
pub(super) fn is_anonymous(header: &Header, reply: &[u8]) -> bool {
    let value = reply.strip_prefix(br#"{"Ok":"#).unwrap_or(reply);
    header.attempt != Attempt::Once
        && header.id.starts_with(ID_PREFIX)
        && reply.len() <= LONGEST_ANONYMOUS_REPLY
        && !value.contains(&b'"')
}

/// The reply, unless it was erased, or is known to be that of another variant.
pub(super) fn reply_for(receipt: &Bytes, variant: Option<&str>) -> Result<Bytes, Reason> {
    let (reply, stored) = receipt.split_at(receipt.trim_ascii_end().len());
    if reply.is_empty() {
        return Err(turn_error(
            "an earlier call with this id has taken effect, and the entity was then erased",
        ));
    }
    match variant.filter(|variant| !stored.is_empty() && stored != hash(variant)) {
        Some(variant) => Err(Reason::Malformed(format!(
            "its call id was used for another request than `{variant}`: give each its own id"
        ))),
        None => Ok(receipt.slice_ref(reply)),
    }
}

/// FNV-1a with 32 bits, in base 4, the lowest digit first.
fn hash(variant: &str) -> [u8; 16] {
    let hash = checksum(variant);
    std::array::from_fn(|place| DIGITS[(hash >> (2 * place)) as usize % 4])
}

#[test]
fn the_hash_keeps_its_format() {
    // 0xe40c292c is FNV's own test vector for "a".
    assert_eq!(encode(&Bytes::from_static(b"7"), Some("a")), "7 \r\n \t\n\n  \r   \t\n\r");
}
