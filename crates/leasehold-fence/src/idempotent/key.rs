//! The key that lets a service recognize a repeated request.

use leasehold_core::{Fence, Mark};
use sha2::{Digest, Sha256};
use std::fmt;

/// An idempotency key. It is a UUID (version 8), because every service accepts those.
///
/// It is not a secret: it can be computed from the arguments of [`Key::new`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key(String);

impl Key {
    /// Derives a request's key from the resource and lease in `mark`, the fencing token, and the request's
    /// sequence number. The same values give the same key in every version of this crate.
    #[must_use]
    pub fn new(mark: &Mark, fence: Fence, sequence: u64) -> Self {
        let mut hash = Sha256::new();
        for name in [mark.resource.as_str(), mark.lease.as_str()] {
            // The length is included, so that no two pairs of names have the same hash input.
            hash.update((name.len() as u64).to_be_bytes());
            hash.update(name);
        }
        hash.update(fence.get().to_be_bytes());
        hash.update(sequence.to_be_bytes());
        let digest: [u8; 32] = hash.finalize().into();
        let first_half = std::array::from_fn(|index| digest[index]);
        Self(format_uuid_v8(first_half))
    }

    /// Returns the key as a text of 36 characters.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Formats bytes as a UUID of version 8, overwriting the version and variant bits as RFC 9562 requires.
fn format_uuid_v8(mut bytes: [u8; 16]) -> String {
    const VERSION_BYTE: usize = 6;
    const VARIANT_BYTE: usize = 8;
    bytes[VERSION_BYTE] = (bytes[VERSION_BYTE] & 0x0f) | 0x80;
    bytes[VARIANT_BYTE] = (bytes[VARIANT_BYTE] & 0x3f) | 0x80;

    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{LeaseName, ResourceName};
    use std::collections::HashSet;

    fn key(resource: &str, lease: &str, fence: u64, sequence: u64) -> Key {
        let mark =
            Mark { resource: ResourceName::new(resource).unwrap(), lease: LeaseName::new(lease).unwrap() };
        Key::new(&mark, Fence::new(fence).unwrap(), sequence)
    }

    #[test]
    fn key_derivation_is_stable() {
        assert_eq!(key("payments", "invoice-run", 7, 0).as_str(), "2be28214-a556-84c6-a130-cbdc167db36c");
    }

    #[test]
    fn distinct_inputs_give_distinct_keys() {
        let inputs = [("a", "bc", 1, 1), ("ab", "c", 1, 1), ("a", "bc", 1, 2), ("a", "bc", 2, 1)];
        let keys: HashSet<_> =
            inputs.map(|(resource, lease, fence, sequence)| key(resource, lease, fence, sequence)).into();
        assert_eq!(keys.len(), inputs.len());
    }
}
