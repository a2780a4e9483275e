//! The key with which an event begins, if it was published to one.

/// The longest entity kind, key or call id.
pub(crate) const MAX_NAME_BYTES: usize = 200;
/// The NUL that ends the key of a mark, as JSON writes it.
pub(crate) const MARK_SUFFIX: &[u8] = br"\u0000";
/// The longest [`key_prefix`]: each byte of a key and the NUL of a mark may be escaped, between two quotes.
const MAX_PREFIX_BYTES: usize = (MAX_NAME_BYTES + 1) * MARK_SUFFIX.len() + 2;

/// Returns the bytes with which each event of `key` begins: the key as a JSON string.
pub(crate) fn key_prefix(key: &str) -> Vec<u8> {
    serde_json::to_vec(key).unwrap_or_default()
}

/// Splits a keyed event into its [`key_prefix`] and its JSON. Returns `None` for an event without a key. That
/// may be a JSON string too, but then nothing follows the string.
pub(crate) fn split_key(event: &[u8]) -> Option<(&[u8], &[u8])> {
    if event.first() != Some(&b'"') {
        return None;
    }
    let mut index = 1;
    while index < MAX_PREFIX_BYTES {
        match event.get(index)? {
            b'"' if index + 1 < event.len() => return Some(event.split_at(index + 1)),
            b'\\' => index += 2,
            _ => index += 1,
        }
    }
    None
}

/// Returns whether `prefix` is that of a mark of the key whose events begin with `key_prefix`.
pub(crate) fn is_mark_of(prefix: &[u8], key_prefix: &[u8]) -> bool {
    let Some((_closing_quote, unclosed_key)) = key_prefix.split_last() else { return false };
    prefix.strip_prefix(unclosed_key).and_then(|rest| rest.strip_suffix(b"\"")) == Some(MARK_SUFFIX)
}
