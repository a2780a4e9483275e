//! The process group that a command leads. Nothing here blocks.

use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process_group, test_kill_process_group},
};
use std::sync::atomic::{AtomicBool, Ordering};

/// The group of a child.
///
/// Once observed to be empty, it is never signalled again, because its id may be reused.
#[derive(Debug)]
pub(super) struct Group {
    id: Pid,
    was_seen_empty: AtomicBool,
    /// Set after the first failure to signal the group, so that the warning is logged only once.
    has_warned: AtomicBool,
}

impl Group {
    pub(super) const fn new(id: Pid) -> Self {
        Self { id, was_seen_empty: AtomicBool::new(false), has_warned: AtomicBool::new(false) }
    }

    pub(super) const fn id(&self) -> Pid {
        self.id
    }

    /// Sends a signal to every member, unless the group is gone. The first failure is logged as a warning.
    pub(super) fn signal(&self, signal: Signal) {
        if self.is_gone() {
            return;
        }
        match kill_process_group(self.id, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(errno) => self.warn_of_other_user(errno),
        }
    }

    /// Logs that a process of the command has refused a signal, the first time that this happens.
    pub(super) fn warn_of_other_user(&self, errno: Errno) {
        let had_warned = self.has_warned.swap(true, Ordering::Relaxed);
        if !had_warned {
            tracing::warn!(
                group = %self.id, %errno,
                "the command runs as another user and cannot be ended from here: end it by hand, \
                 and next time start leasehold itself as that user, as in \
                 `sudo leasehold run … -- COMMAND`"
            );
        }
    }

    /// Returns whether no member is left, zombies included. Each member must have been reaped, by us or by
    /// its parent.
    pub(super) fn is_gone(&self) -> bool {
        if !self.was_seen_empty.load(Ordering::Relaxed)
            && test_kill_process_group(self.id) == Err(Errno::SRCH)
        {
            self.was_seen_empty.store(true, Ordering::Relaxed);
        }
        self.was_seen_empty.load(Ordering::Relaxed)
    }
}
