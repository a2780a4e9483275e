//! The guard process: it reads deadlines, and kills the family when the last one received has passed.
//!
//! Its parent holds a lease for a command, and sends the command's family and each new deadline on standard
//! input. The family is also killed if the parent dies. The [`guard`](super) module has the protocol.

use super::super::family::{Family, FamilyId};
use leasehold_core::{BootClock, Clock, Moment};
use nix::sys::signal::SigSet;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{Errno, read, write},
    stdio::{stdin, stdout},
};
use std::{path::PathBuf, thread::sleep, time::Duration};

/// The pause between two checks of a killed family.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// The number of checks before the guard gives up on a family that does not die.
const MAX_CHECKS: u32 = 2_000;

/// The longest wait without reading the clock. The timeout of `poll` does not count the time of a suspend.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The state that the guard has read from its parent.
#[derive(Debug, Default)]
struct Watchdog {
    /// An incomplete line. It is not parsed yet, because a truncated number would be a wrong deadline or
    /// family.
    partial_line: Vec<u8>,
    family: Option<FamilyId>,
    deadline: Option<Moment>,
    exit_reason: Option<ExitReason>,
}

/// Why the guard stops reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExitReason {
    /// The family is gone.
    Dismissed,
    /// The pipe was closed without the empty line.
    ParentGone,
}

/// Guards the family that is named on standard input. Removes the directory `scratch` if the parent dies.
pub(super) fn run(scratch: Option<PathBuf>) {
    // The guard must outlive its parent, so it blocks all signals.
    SigSet::all().thread_block().ok();
    let mut watchdog = Watchdog::default();
    if let Some(family) = watchdog.watch() {
        // Report the kill first, so that the parent does not take it for the command's own exit.
        write(stdout(), b"!").ok();
        kill(&Family::new(family));
    }
    if let Some(scratch) = scratch
        && watchdog.exit_reason == Some(ExitReason::ParentGone)
    {
        // No process is left to report a failure to.
        std::fs::remove_dir_all(scratch).ok();
    }
}

/// Sends KILL until no member is running, at most [`MAX_CHECKS`] times. One signal may not be enough, because
/// a member may fork in the meantime.
fn kill(family: &Family) {
    for _ in 0..MAX_CHECKS {
        family.kill();
        if family.was_seen_gone() {
            break;
        }
        sleep(CHECK_INTERVAL);
    }
}

impl Watchdog {
    /// Blocks until the family must be killed, and returns its id. Returns `None` if there is nothing to kill.
    fn watch(&mut self) -> Option<FamilyId> {
        loop {
            let wait = self.poll_timeout(BootClock.now());
            let was_ready = self.poll_input(wait);
            match self.exit_reason {
                Some(ExitReason::Dismissed) => return None,
                Some(ExitReason::ParentGone) => return self.family,
                None => {}
            }
            // Kill only if the pipe has no newer deadline, because the guard itself may have been paused.
            if wait == Some(Duration::ZERO) && !was_ready {
                return self.family;
            }
        }
    }

    /// Returns how long to wait for input: zero if the deadline has passed, `None` without a family or a
    /// deadline.
    fn poll_timeout(&self, now: Moment) -> Option<Duration> {
        self.family?;
        Some(self.deadline?.since(now).min(MAX_WAIT))
    }

    /// Waits at most `wait` for input, and applies it. Returns whether the pipe was ready. The end of the
    /// input or a permanent read error is recorded as [`ExitReason::ParentGone`].
    fn poll_input(&mut self, wait: Option<Duration>) -> bool {
        // The conversion cannot fail, because the wait is at most a second.
        let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
        match poll(&mut [PollFd::from_borrowed_fd(stdin(), PollFlags::IN)], wait.as_ref()) {
            Ok(0) | Err(Errno::INTR) => return false,
            Ok(_) => {}
            Err(_) => {
                // The host is short of memory. The deadline is still checked.
                sleep(CHECK_INTERVAL);
                return false;
            }
        }
        let mut buffer = [0; 4096];
        match read(stdin(), &mut buffer) {
            Ok(length) if length > 0 => self.feed(&buffer[..length]),
            Err(Errno::INTR | Errno::AGAIN) => {}
            Ok(_) | Err(_) => self.exit_reason = Some(ExitReason::ParentGone),
        }
        true
    }

    /// Buffers input, and applies each line that it completes.
    fn feed(&mut self, bytes: &[u8]) {
        for byte in bytes {
            if *byte == b'\n' {
                let line = std::mem::take(&mut self.partial_line);
                self.apply(&line);
            } else {
                self.partial_line.push(*byte);
            }
        }
    }

    /// Applies one line of the protocol. An unknown line is ignored.
    fn apply(&mut self, line: &[u8]) {
        let Ok(line) = std::str::from_utf8(line) else { return };
        match line.split_once(' ') {
            None if line.is_empty() => self.exit_reason = Some(ExitReason::Dismissed),
            Some(("family", id)) => self.family = FamilyId::parse(id).or(self.family),
            Some(("until", nanos)) => {
                if let Ok(nanos) = nanos.parse() {
                    self.deadline = Some(Moment::from_nanos(nanos));
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::child::mark::Mark;

    fn watchdog_with_input(chunks: &[&str]) -> Watchdog {
        let mut watchdog = Watchdog::default();
        let mark = Mark::random().to_string();
        chunks.iter().for_each(|chunk| watchdog.feed(chunk.replace("MARK", &mark).as_bytes()));
        watchdog
    }

    const NOW: Moment = Moment::from_nanos(1_000_000_000);

    #[test]
    fn uses_last_deadline_received() {
        let watchdog = watchdog_with_input(&["until 1100000000\nfamily 7 5 MARK\n"]);
        assert_eq!(watchdog.poll_timeout(NOW), Some(Duration::from_millis(100)));
        let watchdog =
            watchdog_with_input(&["until 1100000000\nfamily 7 5 MARK\nun", "til 12000", "00000\n"]);
        assert_eq!(watchdog.poll_timeout(NOW), Some(Duration::from_millis(200)));
        let watchdog = watchdog_with_input(&["until 1200000000\nfamily 7 5 MARK\n", "until 0\n"]);
        assert_eq!(watchdog.poll_timeout(NOW), Some(Duration::ZERO), "a deadline can move backwards");
    }

    #[test]
    fn without_a_family_or_a_deadline_it_only_waits_for_input() {
        assert_eq!(watchdog_with_input(&["until 5\n"]).poll_timeout(NOW), None, "nobody to be killed yet");
        assert_eq!(
            watchdog_with_input(&["family 7 5 MARK\n"]).poll_timeout(NOW),
            None,
            "as for a command without a lease"
        );
    }

    #[test]
    fn poll_timeout_is_capped() {
        assert_eq!(
            watchdog_with_input(&["family 7 5 MARK\nuntil 999999999999999999\n"]).poll_timeout(NOW),
            Some(MAX_WAIT)
        );
    }

    #[test]
    fn ignores_partial_and_malformed_lines() {
        let mut watchdog = watchdog_with_input(&[
            "family 71 5 MARK\nuntil 1100000000\n",
            "until soon\nuntil -1\nuntil 99999999999999999999999\n",
            "family 0 5 MARK\nfamily 1 5 MARK\nfamily -9 5 MARK\nfamily 7\nwhat\n",
            "until 9 9\n \nfamily 7 5 MARK",
        ]);
        assert_eq!(watchdog.family.unwrap().leader.as_raw_pid(), 71);
        assert_eq!(
            (watchdog.poll_timeout(NOW), watchdog.exit_reason),
            (Some(Duration::from_millis(100)), None)
        );
        watchdog.feed(b"\xff\xfe\n");
        assert_eq!(watchdog.family.unwrap().leader.as_raw_pid(), 71, "a line with invalid UTF-8 is ignored");
    }

    #[test]
    fn an_empty_line_ends_the_watchdog() {
        assert_eq!(
            watchdog_with_input(&["family 7 5 MARK\n", "\n"]).exit_reason,
            Some(ExitReason::Dismissed)
        );
    }
}
