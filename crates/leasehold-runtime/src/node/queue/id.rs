//! The layout of the ids of roster entries and attempts. This is a stored format.
//!
//! The *roster* is the store's list of waiters, and an *attempt* is one try to acquire the lease. A *window*
//! is the time that a node has to take a free lease, and an *extension* is an entry that asks for a longer
//! one. An entry that stands for several callers has one *turn* for each.
//!
//! | id | bytes 0 to 3 | bytes 4 to 15; the rest is random |
//! |---|---|---|
//! | waiter | queue id | 4 bytes that identify the waiter |
//! | waiter with a long window | queue id | 4 bytes that identify the waiter, `trn`, the window in milliseconds (`u16`) |
//! | attempt | queue id | the 4 identifying bytes of its waiter |
//! | attempt for an entry that has further turns | queue id | the 4 identifying bytes of that entry, inverted |
//! | extension | queue id | `extend`, the window in milliseconds (`u16`) |
//!
//! A claim's attempt id thus shows which waiter was served, and the others move up without reading the
//! roster. If a caller wants shared access, the ids of its entry and attempts end with `shr`. The entry of an
//! exclusive caller whose store can wake it ends with `zzz`.

use super::window::SHORTEST_WINDOW;
use leasehold_core::{AttemptId, Candidacy, internal::roster::QueuePrefix};
use std::time::Duration;

/// The length of the prefix that identifies a queue.
const QUEUE_BYTES: usize = size_of::<QueuePrefix>();
/// The length of the prefix that identifies a waiter. It includes the prefix of the queue.
const WAITER_BYTES: usize = 8;
/// Precedes the window in the id of an extension.
const EXTENSION_MARK: &[u8] = b"extend";
/// Precedes the window in the id of a waiter with a long window.
const LONG_WINDOW_MARK: &[u8] = b"trn";

/// An extension is no waiter, so it sorts last.
pub(super) const EXTENSION_PRIORITY: i32 = i32::MIN;

/// The part of an id that all entries and attempts of one queue share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct QueueId(pub(super) QueuePrefix);

/// The part of an id that a waiter shares with its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct WaiterId([u8; WAITER_BYTES]);

impl QueueId {
    pub(super) fn of(id: AttemptId) -> Self {
        Self(id.queue_prefix())
    }

    /// Returns the id for a waiter's entry. A window above the shortest is encoded in the id, so that a node
    /// which learns of releases late needs no extension.
    pub(super) fn waiter(self, random: AttemptId, window: Duration) -> AttemptId {
        let id = overwrite(random, 0, &self.0);
        if window > SHORTEST_WINDOW { write_window(id, WAITER_BYTES, LONG_WINDOW_MARK, window) } else { id }
    }

    /// Returns the id for an extension.
    pub(super) fn extension(self, random: AttemptId, window: Duration) -> AttemptId {
        write_window(overwrite(random, 0, &self.0), QUEUE_BYTES, EXTENSION_MARK, window)
    }
}

impl WaiterId {
    pub(super) fn of(id: AttemptId) -> Self {
        Self(std::array::from_fn(|offset| id.as_bytes()[offset]))
    }
}

/// Returns a new attempt id for the waiter or candidate whose entry has this id.
pub(crate) fn new_attempt(entry: AttemptId) -> AttemptId {
    overwrite(AttemptId::random(), 0, &WaiterId::of(entry).0)
}

/// Returns the id for a turn that is not the last of its entry. Applying this twice yields the entry's id
/// again. Other nodes read these ids, so the rule is part of the stored format.
pub(super) fn of_earlier_turn(entry: AttemptId) -> AttemptId {
    let mut id = *entry.as_bytes();
    for byte in &mut id[QUEUE_BYTES..WAITER_BYTES] {
        *byte = !*byte;
    }
    AttemptId::from_bytes(id)
}

/// Returns whether both ids have the same [`WaiterId`]. That is not so for an [earlier
/// turn](of_earlier_turn).
pub(crate) fn is_attempt_of(attempt: AttemptId, entry: AttemptId) -> bool {
    WaiterId::of(attempt) == WaiterId::of(entry)
}

/// Returns whether the entry stands for an exclusive waiter. Candidates of elections count as exclusive, and
/// so do all waiters of versions without shared holds.
pub(crate) fn is_exclusive_waiter(entry: &Candidacy) -> bool {
    !entry.id.is_shared() && window_of_extension(entry).is_none()
}

/// Returns the window that the entry asks for, if it is an extension.
pub(super) fn window_of_extension(entry: &Candidacy) -> Option<Duration> {
    if entry.priority != EXTENSION_PRIORITY {
        return None;
    }
    read_window(entry.id, QUEUE_BYTES, EXTENSION_MARK)
}

/// Returns the window that the entry asks for, if it is a waiter with a long one.
pub(super) fn window_of_waiter(entry: &Candidacy) -> Option<Duration> {
    read_window(entry.id, WAITER_BYTES, LONG_WINDOW_MARK)
}

/// Decodes the window that follows `mark`. Returns `None` if `mark` is not at `offset`.
fn read_window(id: AttemptId, offset: usize, mark: &[u8]) -> Option<Duration> {
    let millis = id.as_bytes()[offset..].strip_prefix(mark)?.first_chunk()?;
    Some(Duration::from_millis(u16::from_be_bytes(*millis).into()))
}

/// Writes `mark` at `offset`, followed by the window in milliseconds as a saturated, big-endian `u16`.
fn write_window(id: AttemptId, offset: usize, mark: &[u8], window: Duration) -> AttemptId {
    let millis = u16::try_from(window.as_millis()).unwrap_or(u16::MAX);
    overwrite(overwrite(id, offset, mark), offset + mark.len(), &millis.to_be_bytes())
}

/// Returns `id` with `bytes` written at `offset`.
fn overwrite(id: AttemptId, offset: usize, bytes: &[u8]) -> AttemptId {
    let mut id = *id.as_bytes();
    id[offset..offset + bytes.len()].copy_from_slice(bytes);
    AttemptId::from_bytes(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_layout_is_stable() {
        let queue = QueueId(*b"QQQQ");
        let random = AttemptId::from_bytes(*b"0123456789abcdef");
        let waiter = queue.waiter(random, Duration::from_millis(100));
        assert_eq!(waiter.as_bytes(), b"QQQQ456789abcdef");
        assert_eq!(queue.waiter(random, Duration::from_secs(2)).as_bytes(), b"QQQQ4567trn\x07\xd0def");
        assert_eq!(queue.extension(random, Duration::from_secs(2)).as_bytes(), b"QQQQextend\x07\xd0cdef");
        assert_eq!(queue.extension(random, Duration::from_secs(99)).as_bytes(), b"QQQQextend\xff\xffcdef");
        assert!(new_attempt(waiter).as_bytes().starts_with(b"QQQQ4567"));
        assert_ne!(new_attempt(waiter), new_attempt(waiter));
    }
}
