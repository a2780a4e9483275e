//! The guarantees and limits that a store reports about itself.

use std::time::Duration;

/// The guarantees and limits of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// The kind of store, as a label: `memory`, `sqlite`, …
    pub kind: &'static str,
    /// The shortest ttl that the store supports.
    pub min_ttl: Duration,
    /// The longest ttl that the store supports.
    pub max_ttl: Duration,
    /// Which processes can share the store.
    pub reach: Reach,
    /// Which failures the store's contents survive.
    pub durability: Durability,
    /// Whether a failover of the store can lose a claim (the record of a lease's holder) or the counter of
    /// fencing tokens.
    pub failover_may_lose: bool,
    /// Whether the store detects that a holder's process has ended, and then ends that holder's claims at
    /// once.
    pub crash_witness: bool,
    /// The maximum size, in bytes, of the note that a holder leaves for the next one. A release with a larger
    /// note is refused.
    pub max_note: usize,
    /// How soon a waiting candidate usually learns of a release. Waiting candidates stagger their attempts to
    /// acquire by this interval.
    pub wake_up: Duration,
    /// The URL of the store's server, without secrets, if the store's address does not show it.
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
    /// The contents are lost when the process ends.
    Process,
    /// The contents survive the end of every client. A restart of the server may lose them, including the
    /// fence counters.
    Server,
    /// The contents survive a crash of any client or server process. The last changes before a crash of the
    /// operating system or a power loss may be lost.
    ProcessCrash,
    /// The contents survive a crash of the operating system or a power loss.
    PowerLoss,
}

impl Capabilities {
    /// Creates the default capabilities: the library's limits for ttls and notes, no crash witness, and a
    /// wake-up within 10 ms.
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
