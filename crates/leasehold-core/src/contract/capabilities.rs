//! What a store guarantees.

use std::time::Duration;

/// The guarantees and limits of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// The kind of store, as a label: `memory`, `sqlite`, …
    pub kind: &'static str,
    /// The shortest ttl that it supports.
    pub min_ttl: Duration,
    /// The longest ttl that it supports.
    pub max_ttl: Duration,
    /// Which processes can share it.
    pub reach: Reach,
    /// What its contents survive.
    pub durability: Durability,
    /// Whether a failover of the store can lose a claim or the fence counter.
    pub failover_may_lose: bool,
    /// Whether it detects the end of a holder's process, and ends its claims at once.
    pub crash_witness: bool,
    /// The largest note, in bytes. A release with a larger note is refused.
    pub max_note: usize,
    /// How soon a waiting candidate usually learns of a release. Waiting candidates ask one after the other, this far
    /// apart.
    pub wake_up: Duration,
    /// The URL of its server, without secrets, if the store's address does not show it.
    pub server: Option<String>,
}

/// Which processes can share a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reach {
    /// The tasks of one process.
    Process,
    /// The processes of one host.
    Host,
    /// Many hosts.
    Network,
}

/// What the contents of a store survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// Nothing: they are lost when the process ends.
    Process,
    /// The end of every process that uses it, but not of the server that keeps it. A restart of the server may lose them,
    /// including the fence counters.
    Server,
    /// A crash of every process that uses or keeps it, but perhaps not of the operating system: the last changes before a
    /// power loss may be lost.
    ProcessCrash,
    /// A crash of the operating system or a loss of power.
    PowerLoss,
}

impl Capabilities {
    /// Default capabilities: the library's limits for ttls and notes, no crash witness, and a wake-up within 10 ms.
    #[must_use]
    pub const fn new(kind: &'static str, reach: Reach, durability: Durability) -> Self {
        Self {
            kind,
            min_ttl: crate::timing::MIN_TTL,
            max_ttl: crate::timing::MAX_TTL,
            reach,
            durability,
            failover_may_lose: false,
            crash_witness: false,
            max_note: crate::note::MAX_NOTE_BYTES,
            wake_up: Duration::from_millis(10),
            server: None,
        }
    }
}
