//! A second process that kills a command's [family](super::family) if this process is killed or paused.
//!
//! The parent-death signal reaches only the command itself. In `sh -c 'import; publish'` it kills the shell,
//! and leaves `import` running without a lease. If this process is only paused, by STOP or a debugger, no
//! signal is sent at all, and the command would run past the lease's deadline, beside the next holder. So
//! this program is started once more as a guard, with a pipe from us as its standard input. Each message is
//! one line, short enough to be written atomically:
//!
//! | line | means |
//! |---|---|
//! | `until N` | the family may work until the boot clock shows N nanoseconds; the last such line counts |
//! | `family GROUP SESSION MARK` | the family to be guarded; the child sends this line itself, between fork and exec |
//! | empty | the family is gone: the guard may exit |
//!
//! The guard kills the family when the latest deadline has passed, or when the pipe closes without the empty
//! line. In the second case it also removes the directory in its arguments, if there is one. Without an
//! `until`, there is no deadline.
//!
//! Before the guard kills the family, it writes a byte to its standard output, which is another pipe. This
//! matters if we were paused between renewing the lease and sending the new deadline: we then resume with a
//! valid lease, and without the byte would mistake the kill for the command's own exit.
//!
//! If both processes are paused, as in a frozen container or on a suspended host, nothing is killed, and only
//! the fencing token protects the resource.

mod guarded;
mod watchdog;

pub(super) use guarded::GuardHandle;

use super::family::{FamilyId, GUARD_NAME};
use leasehold_core::Moment;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{ioctl_fionbio, ioctl_fionread, write},
};
use std::{
    ffi::OsString,
    io::{self, PipeReader, PipeWriter, Write},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

/// A handle to a guard process. Clones share the pipes, which close when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Guard {
    /// The guard's standard input. It is non-blocking, so that a guard that does not read cannot block us.
    input: Arc<PipeWriter>,
    /// The guard's standard output. It is never read: an unread byte shows that the guard has killed the
    /// family.
    report: Arc<PipeReader>,
}

/// The argument that makes the program a guard.
const GUARD_ARG: &str = "__guard";

/// With this many unread bytes in the pipe, the guard is assumed to be paused, and no more deadlines are
/// sent. Even the smallest pipe then has room for the empty line that dismisses the guard. A guard that
/// missed that line would later kill a group whose id may have been reused.
const MAX_UNREAD_BYTES: u64 = 1024;

/// Enough for the longest line: `family`, two process ids and a mark.
const MAX_LINE_BYTES: usize = 64;

impl Guard {
    /// Creates the pipes, and returns the handle together with the `Command` that spawns the guard.
    /// If this process is killed, the guard also removes `scratch`.
    pub(super) fn prepare(scratch: Option<&Path>) -> io::Result<(Self, Command)> {
        let (guard_stdin, input) = io::pipe()?;
        ioctl_fionbio(&input, true)?;
        let (report, guard_stdout) = io::pipe()?;
        let mut command = Command::new(this_program()?);
        command.arg0(GUARD_NAME).arg(GUARD_ARG).args(scratch).env_clear();
        // The guard has its own group, so that signals to our group or the command's do not reach it.
        command.process_group(0).stdin(guard_stdin).stdout(guard_stdout).stderr(Stdio::null());
        Ok((Self { input: Arc::new(input), report: Arc::new(report) }, command))
    }

    /// Sends a deadline, and returns whether that succeeded. On failure, the guard keeps its previous
    /// deadline.
    pub(super) fn set_deadline(&self, until: Moment) -> bool {
        let unread_bytes = ioctl_fionread(&*self.input).unwrap_or(0);
        if unread_bytes >= MAX_UNREAD_BYTES {
            return false;
        }
        self.send(format_args!("until {}\n", until.as_nanos()))
    }

    /// Sends the id of the family. Async-signal-safe, except that a closed pipe may raise SIGPIPE.
    pub(super) fn set_family(&self, family: FamilyId) {
        self.send(format_args!("family {family}\n"));
    }

    /// Lets the guard exit, because the family is gone.
    pub(super) fn dismiss(&self) {
        self.send(format_args!("\n"));
    }

    /// Returns whether the guard has killed the family, or is about to.
    pub(super) fn has_killed(&self) -> bool {
        ioctl_fionread(&*self.report).is_ok_and(|unread| unread > 0)
    }

    /// Returns whether the guard has exited or was killed.
    pub(super) fn is_gone(&self) -> bool {
        // The write end of a pipe reports POLLERR once its reader has closed it.
        let zero_timeout = Timespec { tv_sec: 0, tv_nsec: 0 };
        let mut input = [PollFd::new(&*self.input, PollFlags::empty())];
        poll(&mut input, Some(&zero_timeout)).is_ok() && input[0].revents().contains(PollFlags::ERR)
    }

    /// Writes a line atomically, and returns whether that succeeded. If the guard is gone, this fails, and
    /// the parent-death signal still applies.
    fn send(&self, line: std::fmt::Arguments<'_>) -> bool {
        // The buffer is on the stack, because a forked child must not allocate.
        let mut buffer = [0; MAX_LINE_BYTES];
        let mut rest = &mut buffer[..];
        if rest.write_fmt(line).is_err() {
            return false;
        }
        let length = MAX_LINE_BYTES - rest.len();
        write(&*self.input, &buffer[..length]) == Ok(length)
    }

    /// Returns whether `arguments`, which begin with the program name, tell this process to run as a guard.
    #[must_use]
    pub fn is_requested(mut arguments: impl Iterator<Item = OsString>) -> bool {
        arguments.nth(1).is_some_and(|word| word == GUARD_ARG)
    }

    /// Runs this process as a guard.
    pub(crate) fn run() {
        // `prepare` passes the directory after the program name and `GUARD_ARG`.
        let scratch = std::env::args_os().nth(2).map(PathBuf::from);
        watchdog::run(scratch);
    }
}

/// Returns the path of the current executable. On Linux it works even if the file has been replaced or
/// removed.
fn this_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::child::mark::Mark;
    use std::io::Read;

    /// Only deadlines are dropped, which a paused guard could not enforce anyway.
    #[test]
    fn stalled_guard_does_not_block_sender_or_miss_dismissal() {
        let (mut other_end, input) = io::pipe().unwrap();
        ioctl_fionbio(&input, true).unwrap();
        let guard = Guard { input: Arc::new(input), report: Arc::new(io::pipe().unwrap().0) };
        assert!(!guard.is_gone());
        let sent =
            (0..10_000).filter(|nanos| guard.set_deadline(Moment::from_nanos(u64::MAX - nanos))).count();
        assert!((10..100).contains(&sent), "{sent}");
        let family = FamilyId::new(rustix::process::getpid(), false, Mark::random());
        guard.set_family(family);
        guard.dismiss();
        drop(guard);
        let mut received = String::new();
        other_end.read_to_string(&mut received).unwrap();
        assert_eq!(received.matches("until ").count(), sent, "each line is whole");
        assert!(received.ends_with(&format!("family {family}\n\n")), "{received}");
    }
}
