//! Takes JSON apart without reading its numbers or reordering its fields. Each part is a slice of the whole,
//! so its [`offset`] identifies it.

use serde_json::value::RawValue;
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// The recursion limit of `serde_json`, which refuses to deserialize more deeply nested values.
pub(super) const MAX_NESTING: usize = 128;

/// Returns the value without the white space around it, or `None` if it is not JSON.
pub(super) fn root(json: &[u8]) -> Option<&str> {
    serde_json::from_slice::<&RawValue>(json).ok().map(RawValue::get)
}

/// Returns the fields of an object, or an empty map for any other JSON.
pub(super) fn fields(json: &str) -> BTreeMap<String, &str> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
    fields.into_iter().map(|(name, value)| (name, value.get())).collect()
}

/// Returns the elements of an array, or an empty vector for any other JSON.
pub(super) fn elements(json: &str) -> Vec<&str> {
    let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    elements.into_iter().map(RawValue::get).collect()
}

/// Returns the byte offset of `part`, which must be a slice of `whole`.
pub(super) fn offset(whole: &str, part: &str) -> usize {
    part.as_ptr().addr() - whole.as_ptr().addr()
}

/// Hashes a value for comparisons within this process. The result is not stable, and must not be stored.
pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
