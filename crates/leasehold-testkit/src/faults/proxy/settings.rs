//! The faults that are set on a proxy, and its counters.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The direction of the traffic that a fault applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Up,
    /// From the server to the client.
    Down,
    /// Both directions.
    Both,
}

/// A single direction. Unlike [`Direction`], it cannot be both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Up,
    Down,
}

impl Direction {
    pub(super) fn for_each_way(self, mut apply: impl FnMut(Way)) {
        if self != Self::Down {
            apply(Way::Up);
        }
        if self != Self::Up {
            apply(Way::Down);
        }
    }
}

/// The faults of one direction.
#[derive(Debug, Clone, Default)]
pub(super) struct Lane {
    /// The pause before each chunk is forwarded. These pauses add up.
    pub(super) delay: Duration,
    /// The transit time of each chunk. The transit times of successive chunks overlap.
    pub(super) latency: Duration,
    /// Whether bytes are discarded.
    pub(super) blackhole: bool,
    /// Whether bytes are held back, to be delivered later.
    pub(super) hold: bool,
    /// The number of bytes after which a connection is closed.
    pub(super) truncate_after: Option<usize>,
}

/// The current faults, which every connection watches.
///
/// One-off actions are published as *epochs*: a connection remembers the counter, and acts when it changes.
#[derive(Debug, Clone, Default)]
pub(super) struct Settings {
    up: Lane,
    down: Lane,
    /// Whether new connections are reset at once.
    pub(super) refuse: bool,
    /// How many more connections are answered with `rejection`, and never reach the server.
    pub(super) rejections_left: usize,
    pub(super) rejection: Vec<u8>,
    /// Counts the calls of `Proxy::reset`. Connections that were opened before the latest call are reset.
    pub(super) reset_epoch: u64,
    /// Counts the calls of `Proxy::forget`. Connections that were opened before the latest call are silent.
    pub(super) forget_epoch: u64,
    /// Changes whenever `truncate_after` is set or cleared, so that each connection restarts its byte count.
    pub(super) truncate_epoch: u64,
}

impl Settings {
    /// Clears the faults, except that silenced connections stay silent. Open connections stay open.
    pub(super) fn heal(&mut self) {
        *self = Self {
            reset_epoch: self.reset_epoch,
            forget_epoch: self.forget_epoch,
            truncate_epoch: self.truncate_epoch + 1,
            ..Self::default()
        };
    }

    /// Consumes one of the remaining rejections, if any, and returns the bytes to send to the rejected
    /// client.
    pub(super) fn take_rejection(&mut self) -> Option<Vec<u8>> {
        self.rejections_left = self.rejections_left.checked_sub(1)?;
        Some(self.rejection.clone())
    }

    pub(super) const fn lane_mut(&mut self, way: Way) -> &mut Lane {
        match way {
            Way::Up => &mut self.up,
            Way::Down => &mut self.down,
        }
    }

    pub(super) const fn lane(&self, way: Way) -> &Lane {
        match way {
            Way::Up => &self.up,
            Way::Down => &self.down,
        }
    }
}

/// A fault that breaks the connection of a future command.
#[derive(Debug, Clone)]
pub(super) struct Trigger {
    /// The number of matching commands until the trigger fires.
    pub(super) remaining: u64,
    pub(super) reply: ReplyFault,
    /// The bytes that the command must contain. If empty, any command matches.
    pub(super) word: Vec<u8>,
}

/// What happens to the reply to the command that fires a [`Trigger`].
#[derive(Debug, Clone)]
pub(super) enum ReplyFault {
    /// The connection is cut without waiting for the reply.
    Cut,
    /// The connection is cut when the reply arrives, and the reply is discarded.
    Lost,
    /// The client gets these bytes instead, and the connection is closed gracefully.
    Replaced(Vec<u8>),
}

impl Trigger {
    /// Returns whether `command` contains the word, ignoring ASCII case.
    pub(super) fn matches(&self, command: &[u8]) -> bool {
        self.word.is_empty()
            || command.windows(self.word.len()).any(|part| part.eq_ignore_ascii_case(&self.word))
    }
}

/// The statistics of a proxy, summed over all its connections.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) connections: AtomicU64,
    pub(super) commands: AtomicU64,
    /// Bytes that were discarded.
    pub(super) swallowed: AtomicU64,
    /// Connections that a fault has ended.
    pub(super) broken: AtomicU64,
}

impl Counts {
    pub(super) fn add(count: &AtomicU64, n: usize) {
        count.fetch_add(n as u64, Ordering::SeqCst);
    }

    pub(super) fn read(count: &AtomicU64) -> u64 {
        count.load(Ordering::SeqCst)
    }
}
