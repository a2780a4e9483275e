//! The stored format of a *receipt*, which answers the repetitions of a call. It is the JSON of the reply,
//! followed by a *suffix* that identifies the request.
//!
//! The suffix is a hash of the request's variant if the user chose the call id, and one space if the caller's
//! proxy generated it. Receipts of earlier releases may have none. The suffix is white space, which JSON
//! ignores, and which a reply does not end with otherwise.

use super::CallId;
use crate::error::turn_error;
use bytes::Bytes;
use leasehold_core::internal::format::checksum;
use leasehold_service::Reason;
use std::time::Duration;

/// The time for which the receipt of a call without [`once`](crate::EntityRef::once) is kept. It must outlast
/// a proxy's last retry.
pub(crate) const KEEP_RECEIPT: Duration = Duration::from_mins(5);
/// The suffix for an id that a proxy has generated.
const PROXY_SUFFIX: &[u8] = b" ";
/// The digits of a hash: the four characters that JSON counts as white space.
const DIGITS: &[u8; 4] = b" \t\n\r";

/// Builds the receipt for `reply`. `variant` is the name of the request's enum variant, if that is known.
pub(super) fn encode(reply: &Bytes, id: &CallId, variant: Option<&str>) -> Bytes {
    match (id, variant) {
        (CallId::Proxy(_), _) => [reply, PROXY_SUFFIX].concat().into(),
        (CallId::User(_), Some(variant)) => [&reply[..], &hash(variant)].concat().into(),
        (CallId::User(_), None) => reply.clone(),
    }
}

/// Returns the reply in a receipt. Fails if the reply was erased, or is known to answer another request.
pub(super) fn reply_for(receipt: &Bytes, id: &CallId, variant: Option<&str>) -> Result<Bytes, Reason> {
    let (reply, suffix) = split(receipt);
    // Erasing an entity empties its receipts, and no JSON is empty otherwise.
    if reply.is_empty() {
        return Err(turn_error(
            "an earlier call with this id has taken effect, and the entity was then erased",
        ));
    }
    let is_of_other_request = match (id, variant) {
        (CallId::Proxy(_), _) => is_hash(suffix),
        (CallId::User(_), Some(variant)) => !suffix.is_empty() && suffix != hash(variant),
        (CallId::User(_), None) => suffix == PROXY_SUFFIX,
    };
    if is_of_other_request {
        let request = variant.map_or_else(|| "this one".to_owned(), |variant| format!("`{variant}`"));
        return Err(Reason::Malformed(format!(
            "its call id was used for another request than {request}: give each its own id"
        )));
    }
    Ok(receipt.slice_ref(reply))
}

/// Splits a receipt into the reply and the suffix.
fn split(receipt: &[u8]) -> (&[u8], &[u8]) {
    receipt.split_at(receipt.trim_ascii_end().len())
}

const fn is_hash(suffix: &[u8]) -> bool {
    suffix.len() > PROXY_SUFFIX.len()
}

/// FNV-1a with 32 bits, in base 4, the lowest digit first.
fn hash(variant: &str) -> [u8; 16] {
    let bits = checksum(variant);
    std::array::from_fn(|position| DIGITS[(bits >> (2 * position)) as usize % 4])
}

#[test]
fn the_suffixes_keep_their_format() {
    let reply = Bytes::from_static(b"7");
    // 0xe40c292c is FNV's own test vector for "a".
    assert_eq!(encode(&reply, &CallId::of_user("id"), Some("a")), "7 \r\n \t\n\n  \r   \t\n\r");
    assert_eq!(encode(&reply, &CallId::generate(), Some("a")), "7 ");
}
