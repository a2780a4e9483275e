//! The mapping of keys to shards, and the names of a group in the store. Both are stored formats, and never
//! change.
//!
//! ```text
//! GROUP/shard/INDEX, GROUP/partition/NAME         the leases
//! GROUP/members                                   the roster of the replicas
//! GROUP/layout/COUNT-sha256, GROUP/layout/named   a vacant lease that marks the layout;
//!                                                 its note keeps it from being pruned
//! GROUP/layout                                    held while a marker is created or revoked
//! ```

use super::{MAX_GROUP_BYTES, MAX_SHARDS, ShardsError};
use crate::client::handle::StoreHandle;
use leasehold_core::{LeaseName, NameError, SharedStore};
use sha2::{Digest, Sha256};

/// The name of a group and its number of shards.
///
/// Use it to map application keys to shards. A process can do that without joining the group.
///
/// ```
/// let orders = leasehold::shards::Layout::new("orders", 256)?;
/// assert_eq!(orders.shard_of("abc"), 234);
/// assert_eq!(orders.lease(234).as_str(), "orders/shard/234");
/// # Ok::<_, leasehold::shards::ShardsError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    pub(super) names: Names,
    count: u32,
}

impl Layout {
    /// Describes a group, without contacting the store.
    ///
    /// # Errors
    /// Fails if `count` is zero or exceeds [`MAX_SHARDS`], or if `name` is invalid or longer than 181 bytes.
    pub fn new(name: impl AsRef<str>, count: u32) -> Result<Self, ShardsError> {
        let group = LeaseName::new(name.as_ref())?;
        if !(1..=MAX_SHARDS).contains(&count) {
            return Err(ShardsError::Count { group, count: count as usize });
        }
        Ok(Self { names: Names::new(group, "shard", &format!("{count}-sha256"))?, count })
    }

    /// Returns the name of the group.
    #[must_use]
    pub const fn name(&self) -> &LeaseName {
        &self.names.group
    }

    /// Returns the number of shards.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Returns the shard that an application key, such as a customer id, belongs to.
    ///
    /// The first eight bytes of the key's SHA-256 are read as a big-endian number. The shard is that number
    /// modulo the shard count.
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        (hash(key) % u64::from(self.count)) as u32
    }

    /// Returns the lease of a shard: `GROUP/shard/INDEX`.
    ///
    /// # Panics
    /// If `shard` is not below the count.
    #[must_use]
    pub fn lease(&self, shard: u32) -> LeaseName {
        assert!(shard < self.count, "group {} has {} shards, and no shard {shard}", self.name(), self.count);
        self.names.lease(&shard.to_string()).expect("shorter than the name of the marker")
    }

    /// Checks that this layout matches the one in the store.
    ///
    /// Returns `true` if it matches, and `false` if no replica has created the group yet.
    ///
    /// # Errors
    /// Returns [`ShardsError::Mismatch`] if the layouts differ, and [`ShardsError::Store`] if the store fails
    /// or does not answer in time.
    pub async fn check(&self, store: &SharedStore) -> Result<bool, ShardsError> {
        self.names.check(&StoreHandle::new(store.clone())).await
    }
}

/// Returns the first eight bytes of the SHA-256, as a big-endian number.
pub(crate) fn hash(bytes: impl AsRef<[u8]>) -> u64 {
    let digest = Sha256::digest(bytes);
    u64::from_be_bytes(std::array::from_fn(|index| digest[index]))
}

/// The names that a group uses in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Names {
    pub(super) group: LeaseName,
    /// The list of the group's members.
    pub(super) members: LeaseName,
    /// The vacant lease whose name records the layout.
    pub(super) marker: LeaseName,
    /// The lease that is held while a marker is created or revoked.
    pub(super) lock: LeaseName,
    /// The common prefix of the shards' leases.
    pub(super) prefix: String,
}

impl Names {
    /// Derives the names. `kind` is `shard` or `partition`, and `layout` is the last part of the marker's
    /// name.
    fn new(group: LeaseName, kind: &str, layout: &str) -> Result<Self, ShardsError> {
        if group.as_str().len() > MAX_GROUP_BYTES {
            return Err(ShardsError::NameTooLong { group });
        }
        Ok(Self {
            marker: LeaseName::new(format!("{group}/layout/{layout}"))?,
            lock: LeaseName::new(format!("{group}/layout"))?,
            members: LeaseName::new(format!("{group}/members"))?,
            prefix: format!("{group}/{kind}/"),
            group,
        })
    }

    /// Derives the names of a group of named partitions.
    pub(super) fn of_partitions(group: &str) -> Result<Self, ShardsError> {
        Self::new(LeaseName::new(group)?, "partition", "named")
    }

    /// Returns the lease for a shard's index or a partition's name.
    pub(super) fn lease(&self, key: &str) -> Result<LeaseName, NameError> {
        LeaseName::new(format!("{}{key}", self.prefix))
    }

    /// Extracts the shard's index or the partition's name from one of the group's leases.
    pub(super) fn key<'a>(&self, lease: &'a LeaseName) -> &'a str {
        &lease.as_str()[self.prefix.len()..]
    }
}
