//! The data model of a driver: entries, their keys, and their remaining time.
//!
//! A [`Key`] has three parts: the *collection* is the kind of entry, the *group* names what it belongs to,
//! such as a lease, and the *item* tells the entries of one group apart.

use crate::LeaseName;
use std::{fmt, sync::Arc, time::Duration};

/// The version of an entry, which a swap compares. Only the driver interprets it.
pub type Version = Arc<str>;

/// The session that shows the store whether a process is alive. Only the driver interprets it.
pub type SessionId = Arc<str>;

/// The group of [`Collection::FenceMark`] in which the store has entries of its own.
pub(crate) const OWN_GROUP: &str = "leasehold";

/// The kind of an entry. Drivers map it to a table, a bucket or a part of the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Collection {
    /// Leases. The group is the lease's name.
    Lease,
    /// The highest fencing token that a resource has accepted. The group is the lease, the item the resource.
    FenceMark,
    /// The current writer to a resource. Group and item are as for fence marks.
    Gate,
    /// The candidates for a lease. The group is the lease, the item the candidacy.
    Candidate,
    /// Messages. The group is the receiving replica.
    Message,
    /// The records of which runs of a schedule were made or skipped. The group is the schedule's name.
    Schedule,
}

impl Collection {
    /// All collections.
    pub const ALL: [Self; 6] =
        [Self::Lease, Self::FenceMark, Self::Gate, Self::Candidate, Self::Message, Self::Schedule];

    /// Returns whether entries stay after they expire. In the other collections an expired entry counts as
    /// absent and may be removed.
    #[must_use]
    pub const fn is_permanent(self) -> bool {
        matches!(self, Self::Lease | Self::FenceMark | Self::Schedule)
    }

    /// Returns whether a [`Topic`](super::Topic) covers changes in this collection.
    #[must_use]
    pub const fn is_watched(self) -> bool {
        matches!(self, Self::Lease | Self::Message)
    }

    /// Returns whether a group has several entries, each with an item.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_items(self) -> bool {
        !matches!(self, Self::Lease | Self::Schedule)
    }

    /// Returns the collection called `name`. This is the inverse of [`Self::as_str`].
    #[doc(hidden)]
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|collection| collection.as_str() == name)
    }

    /// Returns the collection's name, as it appears in keys.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::FenceMark => "fence",
            Self::Gate => "gate",
            Self::Candidate => "candidate",
            Self::Message => "message",
            Self::Schedule => "schedule",
        }
    }
}

/// The key of an entry. A driver may keep the entries of one group together: in one slot of a cluster, under
/// one prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The kind of the entry.
    pub collection: Collection,
    /// The name of the lease, replica or schedule: 1 to 200 bytes of UTF-8 without control characters.
    pub group: Arc<str>,
    /// The item within the group. The same limits as for the group apply; empty for a lease or a schedule.
    pub item: Arc<str>,
}

impl Key {
    /// Creates the key of the entry `item` of a group.
    #[must_use]
    pub fn new(collection: Collection, group: &str, item: &str) -> Self {
        Self { collection, group: group.into(), item: item.into() }
    }

    /// Creates the key of a lease.
    #[must_use]
    pub fn lease(name: &LeaseName) -> Self {
        // Unlike `"".into()`, the default allocates nothing.
        Self { collection: Collection::Lease, group: name.into(), item: Arc::default() }
    }
}

/// Formats the key as `COLLECTION/GROUP[/ITEM]`. This is the default of
/// [`Driver::name`](super::Driver::name).
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.collection.as_str(), self.group)?;
        if self.item.is_empty() { Ok(()) } else { write!(f, "/{}", self.item) }
    }
}

/// Selects the entries of a collection to list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection<'a> {
    /// The entries of all groups whose names begin with this text, compared by bytes, without wildcards.
    Prefix(&'a str),
    /// The entries of one group.
    Group(&'a str),
}

impl Selection<'_> {
    /// Returns whether the selection includes a group.
    #[must_use]
    pub fn covers(&self, group: &str) -> bool {
        match self {
            Self::Prefix(prefix) => group.starts_with(prefix),
            Self::Group(selected) => group == *selected,
        }
    }
}

/// An entry as stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Changes with each [`Put`](super::Write::Put), and may change when the entry is extended.
    pub version: Version,
    /// The entry's text. The limit is 90 KiB for a message, and 4 KiB for any other entry.
    pub value: Arc<str>,
    /// How much of its time to live is left.
    pub liveness: Liveness,
    /// The session that the entry is bound to, if it was written as [ephemeral](super::Swap::ephemeral).
    pub session: Option<SessionId>,
}

/// The remaining time of an entry, as the store judges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// The entry expires after this time, unless it is extended.
    Live(Duration),
    /// The entry has expired, or never had a time to live.
    Expired,
    /// The entry has not expired, but the store does not see the session that it is bound to.
    Orphaned,
}

impl Liveness {
    /// Returns whether the entry is neither expired nor orphaned.
    #[must_use]
    pub const fn is_live(self) -> bool {
        matches!(self, Self::Live(_))
    }

    /// Returns the time left, or zero if the entry is expired or orphaned.
    #[must_use]
    pub const fn left(self) -> Duration {
        match self {
            Self::Live(left) => left,
            Self::Expired | Self::Orphaned => Duration::ZERO,
        }
    }
}
