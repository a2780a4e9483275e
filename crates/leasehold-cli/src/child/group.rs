//! The process group of a command: all processes that it has started, except those that left on purpose.

use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process_group, test_kill_process_group},
};
use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
};

// The process states in `/proc/PID/stat`; see proc(5).
const UNINTERRUPTIBLE_SLEEP: char = 'D';
const STOPPED: char = 'T';
const ZOMBIE: char = 'Z';
const DEAD: char = 'X';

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
            Err(errno) => {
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

    /// Returns whether the leader seems to wait for a member that was stopped between vfork and exec: the
    /// leader is in uninterruptible sleep, and another member is stopped.
    pub(super) fn waits_in_vfork(&self) -> bool {
        let Ok(stat) = fs::read_to_string(format!("/proc/{}/stat", self.id.as_raw_pid())) else {
            return false;
        };
        let Some((leader_state, _)) = parse_state_and_group(&stat) else { return false };
        leader_state == UNINTERRUPTIBLE_SLEEP && self.member_states().any(|state| state == STOPPED)
    }

    /// Returns whether only zombies are left. They do no work, and their parents outside of the group may
    /// never reap them. This reads all of `/proc`, so it is slow. Without `/proc` it returns false.
    pub(super) fn has_only_zombies(&self) -> bool {
        let mut members = self.member_states().peekable();
        members.peek().is_some() && members.all(|state| matches!(state, ZOMBIE | DEAD))
    }

    /// Returns the state letter of each member. Empty without `/proc`.
    fn member_states(&self) -> impl Iterator<Item = char> {
        let processes = fs::read_dir("/proc").into_iter().flatten();
        processes
            .filter_map(|entry| fs::read_to_string(entry.ok()?.path().join("stat")).ok())
            .filter_map(|stat| parse_state_and_group(&stat))
            .filter(|(_, group)| *group == self.id.as_raw_pid())
            .map(|(state, _)| state)
    }
}

/// Parses the state and the group from `/proc/PID/stat`: `pid (name) state parent group …`. The name may
/// contain spaces and parentheses.
fn parse_state_and_group(stat: &str) -> Option<(char, i32)> {
    let mut fields = stat[stat.rfind(')')? + 1..].split_ascii_whitespace();
    let state = fields.next()?.chars().next()?;
    let _parent = fields.next()?;
    let group = fields.next()?.parse().ok()?;
    Some((state, group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_stat_with_parentheses_in_process_name() {
        assert_eq!(parse_state_and_group("7 (a) S 1 (b) c) Z 1 42 42 0 -1"), Some(('Z', 42)));
        assert_eq!(parse_state_and_group(""), None);
    }
}
