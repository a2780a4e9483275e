//! [`Subscription`], through which a driver reports changes, with its topics and events.

use super::{DriverError, Entry, Key, SessionId};
use crate::{LeaseName, ReplicaId};

/// What a subscription reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// Every lease, including those that do not exist yet.
    Leases,
    /// One lease.
    Lease(LeaseName),
    /// Messages for one replica.
    Messages(ReplicaId),
    /// The end of another process's session, while a lease depends on it.
    Session(SessionId),
}

impl Topic {
    /// Returns whether the topic includes changes of this entry.
    #[must_use]
    pub fn covers(&self, key: &Key) -> bool {
        use super::Collection::{Lease, Message};
        match self {
            Self::Leases => key.collection == Lease,
            Self::Lease(name) => key.collection == Lease && *key.group == *name.as_str(),
            Self::Messages(replica) => key.collection == Message && *key.group == *replica.as_str(),
            Self::Session(_) => false,
        }
    }
}

/// An event of a subscription.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// An entry was written, with this content.
    Changed(Key, Entry),
    /// An entry may have changed: read it again.
    Touched(Key),
    /// A session has ended, or the store cannot see it at present.
    SessionEnded(SessionId),
    /// Changes may have been missed: read everything again.
    Missed,
}

/// The changes of a store, delivered over one connection or by one thread. Dropping it ends the subscription.
///
/// A subscription need not reconnect by itself: after an error the reader opens a new one, and reads what it
/// missed.
pub trait Subscription: Send + 'static {
    /// Adds topics, then removes others. Once it returns, changes of the added topics are reported, but not
    /// their present state. Adding a topic twice does no harm.
    ///
    /// # Errors
    /// If the store refuses a topic. The earlier topics stay; the new ones may or may not have been added.
    /// After [`Denied`](crate::StoreErrorKind::Denied), the caller retries with subsets of the topics, and
    /// polls those that the store still refuses.
    fn update(
        &mut self,
        add: &[Topic],
        remove: &[Topic],
    ) -> impl Future<Output = Result<(), DriverError>> + Send;

    /// Receives the next event. Cancel safe.
    ///
    /// # Errors
    /// If the subscription has ended.
    fn next(&mut self) -> impl Future<Output = Result<Event, DriverError>> + Send;

    /// Called once a second to check that the store still sends events: a broken network does not close the
    /// connection by itself.
    ///
    /// # Errors
    /// If the subscription has ended.
    fn check(&mut self) -> impl Future<Output = Result<(), DriverError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Returns whether [`Topic::Leases`] is currently served by polling. If so, the caller also stays
    /// subscribed to individual leases, although that topic covers them.
    fn polls_leases(&self) -> bool {
        false
    }
}
