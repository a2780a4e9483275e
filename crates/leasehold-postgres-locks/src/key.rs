//! The keys of advisory locks, and their derivation from names.

use leasehold_core::{LeaseName, ResourceName};
use sha2::{Digest, Sha256};
use std::{fmt, sync::Arc};

/// Separates leasehold's keys from those of other programs that hash names to advisory locks.
const DOMAIN: &[u8] = b"leasehold advisory key 1\0";

/// The key of an advisory lock.
///
/// PostgreSQL identifies an advisory lock by one 64-bit number or by two 32-bit numbers; the two kinds never
/// collide. Locks belong to one database, and all programs that use it share them.
///
/// # From names
/// To derive a key, the text `leasehold advisory key 1`, a zero byte and the UTF-8 name are concatenated and
/// hashed with SHA-256. The key is the first eight bytes of the hash, read as a big-endian integer.
///
/// Two names with the same key would block each other, which is slow but safe. The probability of any
/// collision is one in 37 trillion among 1,000 names, and one in 37 million among a million names.
///
/// A collision with a small number that a program has chosen itself (1, 2, 42) is just as unlikely.
///
/// ```
/// # mod leasehold { pub use leasehold_postgres_locks as postgres_locks; }
/// use leasehold::postgres_locks::Key;
///
/// assert_eq!(Key::named("invoice-run").to_string(), "invoice-run (advisory key 2644414337460672441)");
/// // A password in a name is masked when the key is displayed.
/// assert!(!Key::named("postgres://app:secret@db").to_string().contains("secret"));
/// assert_eq!(Key::from(42), Key::from(42));
/// assert_ne!(Key::from(42), Key::from((0, 42)), "PostgreSQL keeps the two kinds apart");
/// ```
#[derive(Clone)]
pub struct Key {
    number: Number,
    name: Option<Arc<str>>,
}

/// The number of the lock in PostgreSQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Number {
    Single(i64),
    Pair(i32, i32),
}

/// The columns that identify an advisory lock in the view `pg_locks`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LockTag {
    /// The high half of a 64-bit key, or the first of two 32-bit keys.
    pub(crate) classid: u32,
    /// The low half of a 64-bit key, or the second of two 32-bit keys.
    pub(crate) objid: u32,
    /// 1 for a 64-bit key, and 2 for two 32-bit keys.
    pub(crate) objsubid: i16,
}

impl Key {
    /// Derives a key from a name. The name can be any text, of any length.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let hash = Sha256::new().chain_update(DOMAIN).chain_update(name).finalize();
        let mut hash_prefix = [0; 8];
        hash_prefix.copy_from_slice(&hash[..8]);
        Self { number: Number::Single(i64::from_be_bytes(hash_prefix)), name: Some(name.into()) }
    }

    /// Returns the name that the key was made from, if there is one.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Formats the numeric key for display, without its name: `advisory key 42` or `advisory key (1, 42)`.
    #[must_use]
    pub fn number(&self) -> String {
        match self.number {
            Number::Single(key) => format!("advisory key {key}"),
            Number::Pair(first, second) => format!("advisory key ({first}, {second})"),
        }
    }

    /// Returns the arguments of a lock function, as SQL. They are only numbers, so no user input gets into a
    /// statement.
    pub(crate) fn args(&self) -> String {
        match self.number {
            Number::Single(key) => format!("({key})::bigint"),
            Number::Pair(first, second) => format!("({first})::integer, ({second})::integer"),
        }
    }

    /// Returns the lock's columns in `pg_locks`.
    pub(crate) const fn in_pg_locks(&self) -> LockTag {
        match self.number {
            Number::Single(key) => {
                let bits = key.cast_unsigned();
                LockTag { classid: (bits >> 32) as u32, objid: bits as u32, objsubid: 1 }
            }
            Number::Pair(first, second) => {
                LockTag { classid: first.cast_unsigned(), objid: second.cast_unsigned(), objsubid: 2 }
            }
        }
    }
}

/// Two keys are equal if they are the same lock, even if only one has a name.
impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Key {}

impl std::hash::Hash for Key {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.number.hash(state);
    }
}

impl From<&str> for Key {
    fn from(name: &str) -> Self {
        Self::named(name)
    }
}

impl From<&String> for Key {
    fn from(name: &String) -> Self {
        Self::named(name)
    }
}

impl From<&LeaseName> for Key {
    fn from(name: &LeaseName) -> Self {
        Self::named(name.as_str())
    }
}

impl From<&ResourceName> for Key {
    fn from(name: &ResourceName) -> Self {
        Self::named(name.as_str())
    }
}

impl From<&Self> for Key {
    fn from(key: &Self) -> Self {
        key.clone()
    }
}

impl From<i64> for Key {
    fn from(key: i64) -> Self {
        Self { number: Number::Single(key), name: None }
    }
}

impl From<(i32, i32)> for Key {
    fn from((first, second): (i32, i32)) -> Self {
        Self { number: Number::Pair(first, second), name: None }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{} ({})", leasehold_core::internal::name::masked(name), self.number()),
            None => f.write_str(&self.number()),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_derivation_is_stable() {
        // Two versions of a program must derive the same key, or they would not exclude each other. The value
        // is from `printf 'leasehold advisory key 1\0a' | sha256sum`.
        assert_eq!(Key::named("a"), Key::from(0x2f4c_e660_e015_273d));
    }

    #[test]
    fn maps_keys_to_pg_locks_columns() {
        assert_eq!(Key::from(-1).in_pg_locks(), LockTag { classid: u32::MAX, objid: u32::MAX, objsubid: 1 });
        assert_eq!(Key::from(1 << 32).in_pg_locks(), LockTag { classid: 1, objid: 0, objsubid: 1 });
        assert_eq!(Key::from((-1, 7)).in_pg_locks(), LockTag { classid: u32::MAX, objid: 7, objsubid: 2 });
    }
}
