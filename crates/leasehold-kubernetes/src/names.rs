//! Maps the keys of the store's entries to the names of `Lease` objects.
//!
//! A [`Key`] consists of a *collection* (the kind of entry), a *group* (such as the name of a lease), and an
//! *item* within that group, which is empty for a lease.
//!
//! A lease whose name is valid in Kubernetes keeps it: `kubectl get lease feed` shows the lease `feed`. All
//! other objects are named `leasehold.COLLECTION.…`, with a hash of the full name. A lease whose own name
//! starts with `leasehold.` is hashed too, so that it cannot collide with a generated name.

use leasehold_core::driver::{Collection, Key};
use sha2::{Digest, Sha256};

/// The prefix of generated names.
const GENERATED_PREFIX: &str = "leasehold.";
/// How many characters of the original name a generated name contains.
const READABLE_CHARS: usize = 80;
/// How many bytes of SHA-256 a digest keeps. 128 bits are enough to rule out collisions.
const DIGEST_BYTES: usize = 16;
/// Kubernetes' limit for the name of an object, which is a DNS subdomain.
const MAX_SUBDOMAIN_BYTES: usize = 253;
/// Kubernetes' limit for the name of a namespace, which is a DNS label.
const MAX_NAMESPACE_BYTES: usize = 63;

/// Returns the name of an entry's object: a DNS subdomain of at most 253 characters.
pub(crate) fn name(key: &Key) -> String {
    if is_plain(key) {
        return key.group.to_string();
    }
    let sanitized = key.group.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let truncated: String = sanitized.chars().take(READABLE_CHARS).collect();
    let readable = match truncated.trim_matches('-') {
        // A part of a DNS name must not be empty.
        "" => "x",
        trimmed => trimmed,
    };
    format!("{GENERATED_PREFIX}{}.{readable}.{}", key.collection.as_str(), digest(&[&key.group, &key.item]))
}

/// Whether the object has the same name as the entry, so that the entry's name is not stored separately.
pub(crate) fn is_plain(key: &Key) -> bool {
    key.collection == Collection::Lease
        && is_subdomain(&key.group)
        && !key.group.starts_with(GENERATED_PREFIX)
}

/// Returns a label for all entries of a group.
pub(crate) fn group_label(group: &str) -> String {
    digest(&[group])
}

/// Returns a hash in hex. Each part is preceded by its length, so that `["ab", "c"]` and `["a", "bc"]`
/// differ.
fn digest(parts: &[&str]) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        // The width is fixed, so that 32-bit and 64-bit builds derive the same names.
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize()[..DIGEST_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether a name is valid in Kubernetes: parts of lower-case letters, digits and `-`, separated by dots.
fn is_subdomain(name: &str) -> bool {
    name.len() <= MAX_SUBDOMAIN_BYTES && name.split('.').all(is_subdomain_part)
}

fn is_subdomain_part(part: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !part.is_empty() && part.chars().all(is_allowed) && !part.starts_with('-') && !part.ends_with('-')
}

/// Whether `name` is a valid name of a namespace.
pub(crate) fn is_namespace(name: &str) -> bool {
    name.len() <= MAX_NAMESPACE_BYTES && !name.contains('.') && is_subdomain(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn valid_lease_names_are_kept() {
        for name in ["feed", "feed.eu-1", "0", &"a".repeat(200)] {
            assert_eq!(super::name(&Key::new(Collection::Lease, name, "")), name);
        }
    }

    /// The digest was computed apart from this code, with lengths of eight bytes.
    #[test]
    fn a_name_is_the_same_on_every_architecture() {
        let name = name(&Key::new(Collection::Lease, "feeds/shard/0", ""));
        assert_eq!(name, "leasehold.lease.feeds-shard-0.2f3f1190d69b060932f8f0ff49945fea");
    }

    #[test]
    fn object_names_are_valid_and_unique() {
        let edge_cases =
            ["Feed", "feed/", "-a", "a-", "a..b", ".", "é", "🦀", "a b", "leasehold.lease.a", "%"];
        let long = "Ä".repeat(100);
        let mut names = BTreeSet::new();
        for group in edge_cases.into_iter().chain(["a", "b", &long]) {
            for (collection, item) in [
                (Collection::Lease, ""),
                (Collection::FenceMark, "b"),
                (Collection::FenceMark, "B"),
                (Collection::Gate, "b"),
                (Collection::Schedule, ""),
            ] {
                let name = name(&Key::new(collection, group, item));
                assert!(is_subdomain(&name), "{name}");
                assert!(names.insert(name.clone()), "{name}");
            }
        }
        assert_ne!(digest(&["ab", "c"]), digest(&["a", "bc"]));
    }
}
