//! The filter with which a subscribing process tells the leader whose events it wants.
//!
//! All subscribers of keys in one process share one stream for each lease, so the leader's work grows with the
//! number of processes, and not with that of subscribers. The filter is a Bloom filter with one hash: it has a
//! fixed size, and passes a few other keys too, which each subscriber then drops.

use super::prefix::{MARK_SUFFIX, split_key};
use bytes::Bytes;

/// The size of a filter. With 1,000 keys, about 6% of the other keys pass. It must fit into a header.
const FILTER_BYTES: usize = 2 << 10;

/// A set of keys, as one bit for each hash.
#[derive(Clone)]
pub(crate) struct KeyFilter {
    /// Counts the changes, so that the leader can confirm each.
    pub(crate) version: u64,
    /// The bit `n` has the value `1 << (n % 8)` in the byte `n / 8`. A missing bit counts as set.
    pub(crate) bits: Bytes,
}

impl KeyFilter {
    pub(crate) fn empty() -> Self {
        Self { version: 0, bits: vec![0; FILTER_BYTES].into() }
    }

    /// Returns the bit of the key whose events begin with `prefix`. This is FNV-1a of the prefix without its
    /// closing quote. A mark has the bit of its key.
    pub(crate) fn bit_of(prefix: &[u8]) -> usize {
        let mut key = prefix.strip_suffix(b"\"").unwrap_or(prefix);
        while let Some(unmarked) = key.strip_suffix(MARK_SUFFIX) {
            key = unmarked;
        }
        let mut hash: u32 = 0x811c_9dc5;
        for byte in key {
            hash = (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        }
        (hash ^ (hash >> 16)) as usize % (FILTER_BYTES * 8)
    }

    pub(crate) fn toggle(&mut self, bit: usize) {
        let mut bits = self.bits.to_vec();
        bits[bit / 8] ^= 1 << (bit % 8);
        self.bits = bits.into();
        self.version += 1;
    }

    /// Returns whether a subscriber may want `event`. An event without a key is for all.
    pub(crate) fn passes(&self, event: &[u8]) -> bool {
        let Some((prefix, _)) = split_key(event) else { return true };
        let bit = Self::bit_of(prefix);
        self.bits.get(bit / 8).is_none_or(|byte| byte & (1 << (bit % 8)) != 0)
    }
}

#[test]
fn the_bit_of_a_key_is_stable_and_passes_its_events_and_marks() {
    assert_eq!(KeyFilter::bit_of(br#""ada""#), 9_297);
    let prefix = super::prefix::key_prefix;
    for key in ["ada", "\"", "\\", r"a\u0000"] {
        let mut filter = KeyFilter::empty();
        let event = [&prefix(key)[..], b"1"].concat();
        assert!(!filter.passes(&event));
        filter.toggle(KeyFilter::bit_of(&prefix(key)));
        assert!(filter.passes(&event));
        assert!(filter.passes(&[&prefix(&format!("{key}\0"))[..], b"1"].concat()));
    }
    for without_key in [&b""[..], b"1", br#""ada""#, br#""a\"1""#] {
        assert!(KeyFilter::empty().passes(without_key));
    }
}
