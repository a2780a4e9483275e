//! The error of joining a group, or of checking its layout.

use super::{MAX_GROUP_BYTES, MAX_SHARDS};
use crate::node::error::{ConfigError, HoldError, StartError};
use leasehold_core::{Defeat, LeaseName, NameError, StoreError};

/// A group cannot be used. No worker was started.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ShardsError {
    /// A name or a setting was refused.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The name is longer than 181 bytes, which leaves no room for the names of the group's leases.
    #[error("a group name of {} bytes is too long: shorten it to at most {MAX_GROUP_BYTES} bytes", group.as_str().len())]
    #[non_exhaustive]
    NameTooLong {
        /// The group.
        group: LeaseName,
    },
    /// There are no shards, or more than [`MAX_SHARDS`] shards or partitions.
    #[error("group {group} cannot have {count} shards: give it 1 to {MAX_SHARDS}")]
    #[non_exhaustive]
    Count {
        /// The group.
        group: LeaseName,
        /// The requested number.
        count: usize,
    },
    /// The group was created with another layout.
    #[error(
        "group {group} has {stored}, not {requested}: use the same on every replica, or start a group with another name"
    )]
    #[non_exhaustive]
    Mismatch {
        /// The group.
        group: LeaseName,
        /// A description of the stored layout, such as `256 shards` or `named partitions`.
        stored: String,
        /// The requested layout, in the same form.
        requested: String,
    },
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The layout of a new group may not have been stored.
    #[error("the group may not have been created: {0}")]
    NotCreated(Box<HoldError>),
    /// The node has ended.
    #[error(transparent)]
    Start(#[from] StartError),
}

leasehold_core::debug_as_message!(ShardsError);

impl From<NameError> for ShardsError {
    fn from(error: NameError) -> Self {
        Self::Config(error.into())
    }
}

impl ShardsError {
    /// Returns whether the store may have been changed despite the error. It may then have the layout of a
    /// new group, or an entry that expires.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Store(error) => error.is_unknown(),
            // The layout is recorded by acquiring a marker lease, which may have been granted before the
            // error.
            Self::NotCreated(_) => true,
            _ => false,
        }
    }

    /// Converts an error from holding one of the leases that lock and record a new group's layout. Only
    /// errors without a more specific variant become `NotCreated`.
    pub(super) fn not_created(error: HoldError) -> Self {
        match error {
            HoldError::NotAcquired { defeat: Defeat::Store(error), .. } => Self::Store(error),
            HoldError::Stopped { .. } => Self::Start(StartError::Stopped),
            error => Self::NotCreated(Box::new(error)),
        }
    }
}
