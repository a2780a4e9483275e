//! Tells a relay from a consumer. Both are stored as subscriptions, so only the name shows which one it is.

/// The beginning of the stored name of a relay.
pub const RELAY_PREFIX: &str = "relay:";

/// What reads a topic through a subscription, with the name that its user has given it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subscriber<'a> {
    /// A consumer, which has shards.
    Consumer(&'a str),
    /// A relay, which has one shard, and a queue for each key.
    Relay(&'a str),
}

impl<'a> Subscriber<'a> {
    /// Parses the stored name of a subscription.
    #[must_use]
    pub fn of(stored_name: &'a str) -> Self {
        stored_name.strip_prefix(RELAY_PREFIX).map_or(Self::Consumer(stored_name), Self::Relay)
    }

    /// Returns the user's name for it.
    #[must_use]
    pub const fn name(self) -> &'a str {
        let (Self::Consumer(name) | Self::Relay(name)) = self;
        name
    }

    /// Returns whether it is a relay.
    #[must_use]
    pub const fn is_relay(self) -> bool {
        matches!(self, Self::Relay(_))
    }
}
