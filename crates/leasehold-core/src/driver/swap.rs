//! [`Swap`], the compare-and-swap request through which a driver changes an entry.

use super::{Collection, DriverError, Entry, Key, Version};
use crate::StoreErrorKind;
use std::{sync::Arc, time::Duration};

/// A change that the store makes only if its condition holds at that moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Swap {
    /// The key of the entry.
    pub key: Key,
    /// The condition. If it does not hold, nothing is changed.
    pub condition: Condition,
    /// The change of the entry's value.
    pub write: Write,
    /// The change of the entry's attachment.
    pub attachment: Attachment,
    /// How long from now the entry is *live*, that is, within its time to live. With `None`, the entry is not
    /// live after the swap, like that of a released lease.
    pub ttl: Option<Duration>,
    /// Whether the entry ends with the session of this process. The driver opens the session before it
    /// writes, and refuses an entry whose session it cannot see. Only for stores with
    /// [`Capabilities::crash_witness`](crate::Capabilities).
    pub ephemeral: bool,
    /// Whether the driver must wait for the write to be replicated. The store's address sets the required
    /// number of replicas. If fewer acknowledge the write, the result is [`Swapped::Unconfirmed`].
    pub confirmed: bool,
}

/// The condition of a swap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The swap is unconditional. An entry that is live keeps its position in the order of creation.
    Always,
    /// There is no such entry.
    Absent,
    /// The entry is as it was read: it has the same version, and has neither expired nor become live since.
    Unchanged {
        /// The version that was read.
        version: Version,
        /// Whether the entry was live then.
        live: bool,
    },
}

impl Condition {
    /// Returns whether the condition holds for the present entry.
    #[must_use]
    pub fn holds(&self, entry: Option<&Entry>) -> bool {
        match (self, entry) {
            (Self::Always, _) | (Self::Absent, None) => true,
            (Self::Unchanged { version, live }, Some(entry)) => {
                *version == entry.version && *live == entry.liveness.is_live()
            }
            (Self::Absent, Some(_)) | (Self::Unchanged { .. }, None) => false,
        }
    }
}

/// The change of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// The value and its version stay; only the time to live is set.
    Extend,
    /// The new value.
    Put(Arc<str>),
    /// The entry is removed, with its attachment.
    Delete,
}

/// The change of an entry's attachment. An attachment is up to 256 KiB of data beside the value, which is
/// read separately with [`Driver::attachment`](super::Driver::attachment).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attachment {
    /// The attachment stays.
    Keep,
    /// The new attachment.
    Put(Arc<[u8]>),
    /// The attachment is removed.
    Delete,
}

/// The result of a swap.
#[derive(Debug, Clone, PartialEq)]
pub enum Swapped {
    /// The change was made. This is the new version.
    Done(Version),
    /// The change was made, and this is the new version, but it reached fewer replicas of the store than
    /// required; the error kind gives both counts. Returned only for swaps that are marked as
    /// [confirmed](Swap::confirmed).
    Unconfirmed(Version, StoreErrorKind),
    /// The condition did not hold. This is the present entry.
    Conflict(Option<Entry>),
}

impl Swap {
    /// Derives the result of this swap from the entry that was just read. Returns `None` if the swap must be
    /// sent, perhaps again.
    ///
    /// `new_version` is the version that the swap writes, and `earlier_error` the error of an earlier attempt
    /// that may have taken effect.
    #[doc(hidden)]
    #[must_use]
    pub fn settle(
        &self,
        new_version: &Version,
        entry: Option<&Entry>,
        earlier_error: Option<&DriverError>,
    ) -> Option<Result<Swapped, DriverError>> {
        let condition_holds = self.condition.holds(entry);
        let Some(earlier_error) = earlier_error else {
            return if condition_holds { None } else { Some(Ok(Swapped::Conflict(entry.cloned()))) };
        };

        let has_taken_effect = match entry {
            Some(entry) => entry.version == *new_version,
            None => self.write == Write::Delete,
        };
        if has_taken_effect {
            return Some(Ok(Swapped::Done(new_version.clone())));
        }

        // If the condition no longer holds, another client may have overwritten the earlier attempt. A
        // message may have been delivered and removed already. In both cases the outcome stays unknown.
        if !condition_holds || self.sends_message() {
            return Some(Err(earlier_error.clone()));
        }
        None
    }

    /// Returns whether this swap writes a message, in which case a retry could deliver it twice.
    pub(super) fn sends_message(&self) -> bool {
        self.key.collection == Collection::Message && matches!(self.write, Write::Put(_))
    }

    /// Creates a swap that writes a value.
    #[must_use]
    pub fn put(key: Key, condition: Condition, value: impl Into<Arc<str>>, ttl: Option<Duration>) -> Self {
        let write = Write::Put(value.into());
        Self { key, condition, write, attachment: Attachment::Keep, ttl, ephemeral: false, confirmed: false }
    }

    /// Creates a swap that extends an entry that is live and has this version.
    #[must_use]
    pub fn extend(key: Key, version: Version, ttl: Duration) -> Self {
        Self {
            key,
            condition: Condition::Unchanged { version, live: true },
            write: Write::Extend,
            attachment: Attachment::Keep,
            ttl: Some(ttl),
            ephemeral: false,
            confirmed: false,
        }
    }

    /// Creates a swap that removes an entry.
    #[must_use]
    pub const fn delete(key: Key, condition: Condition) -> Self {
        Self {
            key,
            condition,
            write: Write::Delete,
            attachment: Attachment::Delete,
            ttl: None,
            ephemeral: false,
            confirmed: false,
        }
    }
}
