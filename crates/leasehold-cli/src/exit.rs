//! Exit statuses: the numbers that scripts rely on.

use crate::child::{ChildStatus, SpawnError};
use rustix::io::Errno;
use std::io;

/// How the program ends. [`code`](Self::code) is what a shell sees in `$?`.
///
/// The numbers follow `sysexits.h` and shell conventions, so they rarely collide with the child process's own
/// exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exit {
    /// Success: 0.
    Done,
    /// The command ended by itself: its own status, or 128+n if signal n ended it.
    Child(ChildStatus),
    /// This process received termination signal n before it had started a command: 128+n.
    Signalled(i32),
    /// `schedule list --check` found a schedule that needs attention, `feed list --check` a stall, or `doctor`
    /// damage from a move of the database: 1.
    Failing,
    /// The command line was wrong: 64. Nothing was sent to any store, no command was started.
    Usage,
    /// The store could not be reached or used: 69.
    Unreachable,
    /// A fault of this program, or of the operating system under it: 70.
    Internal,
    /// The store failed, and it is unknown whether the requested change was applied: 69.
    Unknown,
    /// The lease was not acquired, so the command was not started: 75, or `--conflict-exit-code`.
    NotAcquired(u8),
    /// The lease was lost while the command ran: 76, or `--lost-exit-code`. The command's own status is
    /// ignored.
    Lost(u8),
    /// A fencing token was refused, because a higher one was accepted before: 77.
    Stale,
    /// The lease was not handed over; the leader still leads: 78.
    Aborted,
    /// A handoff ended the leader's term, but did not complete: 79. The lease is free, another replica took
    /// it, or the successor has not started.
    Vacated,
    /// The command exists and cannot be executed: 126.
    NotExecutable,
    /// There is no such command: 127.
    NotFound,
}

impl Exit {
    /// The default status of [`Self::NotAcquired`].
    pub const NOT_ACQUIRED: u8 = 75;
    /// The default status of [`Self::Lost`].
    pub const LOST: u8 = 76;

    /// Adjusts the status for a subcommand that runs until a signal ends it, where that signal counts as
    /// success.
    pub(crate) const fn for_daemon(self) -> Self {
        match self {
            Self::Signalled(_) => Self::Done,
            other => other,
        }
    }

    /// Returns whether the requested change may have been made, or `None` if the store has not failed.
    pub(crate) const fn may_have_happened(self) -> Option<bool> {
        match self {
            Self::Unknown => Some(true),
            Self::Unreachable => Some(false),
            _ => None,
        }
    }

    /// Returns the exit status, 0 to 255.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Child(status) => status.code(),
            Self::Signalled(signal) => ChildStatus::Signalled(signal).code(),
            Self::Failing => 1,
            Self::Usage => 64,
            Self::Unreachable | Self::Unknown => 69,
            Self::Internal => 70,
            Self::NotAcquired(code) | Self::Lost(code) => code,
            Self::Stale => 77,
            Self::Aborted => 78,
            Self::Vacated => 79,
            Self::NotExecutable => 126,
            Self::NotFound => 127,
        }
    }
}

/// Maps a failure to start the command to 126 or 127, as shells do, or to 70 if the host is out of resources.
impl From<SpawnError> for Exit {
    fn from(error: SpawnError) -> Self {
        match error.source.kind() {
            io::ErrorKind::NotFound => Self::NotFound,
            // The host is short of processes or memory, which is not the command's fault.
            io::ErrorKind::WouldBlock | io::ErrorKind::OutOfMemory => Self::Internal,
            _ if matches!(Errno::from_io_error(&error.source), Some(Errno::MFILE | Errno::NFILE)) => {
                Self::Internal
            }
            _ => Self::NotExecutable,
        }
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        exit.code().into()
    }
}

/// The "Exit status" help section for `run`.
pub(crate) const RUN_HELP: &str = "\
Exit status:
  the command's own, or 128+n if signal n ended it. Those of leasehold itself:
   64  wrong usage; nothing was started
   69  the store could not be reached
   70  internal error
   75  the lease was not acquired (--conflict-exit-code)
   76  the lease was lost while the command ran (--lost-exit-code)
  126  the command cannot be executed
  127  the command was not found";

/// The "Exit status" help section for `elect`.
pub(crate) const ELECT_HELP: &str = "\
Exit status:
    0  ended by a signal; the command has ended, and the lease was released unless a warning says otherwise
   64  wrong usage; nothing was started
   69  the store cannot be used as configured; leasehold waits for one that is not reachable yet
   70  internal error
   75  not elected in time, with --wait or --try (--conflict-exit-code)
   76  the lease was lost while the last term was ending (--lost-exit-code)
  126  the command cannot be executed
  127  the command was not found";

/// The "Exit status" help section for `cron`.
pub(crate) const CRON_HELP: &str = "\
Exit status:
    0  ended by INT or TERM; the running command has ended
   64  wrong usage; nothing was started
   69  the store cannot be used as configured; leasehold waits for one that is not reachable yet
   70  internal error
  126  the command cannot be executed
  127  the command was not found";

/// The "Exit status" help section for `slot`.
pub(crate) const SLOT_HELP: &str = "\
Exit status:
    0  the command exited with 0, or another host has taken the slot
       otherwise the status of the command's last attempt on this host;
       128+n if signal n ended leasehold or the command. Those of leasehold itself:
   64  wrong usage; nothing was started
   69  the store could not be reached
   70  internal error
   75  another run held the lease for longer than --wait
   76  the lease was lost while the command ran (--lost-exit-code)
  126  the command cannot be executed
  127  the command was not found";

/// The "Exit status" help section for `fence check`.
pub(crate) const FENCE_CHECK_HELP: &str = "\
Exit status:
    0  the token was accepted; with a command: the command's own status
   64  wrong usage, or the token was never issued for the lease
   69  the store could not be reached
   70  internal error
   75  another command holds the gate, with --wait or --try (--conflict-exit-code)
   76  the gate was lost while the command ran
   77  the token is stale: a higher one was accepted before
  126  the command cannot be executed
  127  the command was not found";

/// The "Exit status" help section for `fence raise`.
pub(crate) const FENCE_RAISE_HELP: &str = "\
Exit status:
    0  all later tokens are higher
   64  wrong usage, or the token is implausibly high
   69  the store could not be reached; the command can be repeated
   70  internal error
   75  a lease is held under a lower token, and was not raised";

/// The "Exit status" help section for `handoff`.
pub(crate) const HANDOFF_HELP: &str = "\
Exit status:
    0  handed over
   64  wrong usage
   69  the store could not be reached; the message says if the lease may still be handed over
   70  internal error
   78  aborted: the old leader still leads
   79  the lease is free, was taken over, or its successor has not started";

/// The "Exit status" help section for the subcommands that change the store.
pub(crate) const CHANGE_HELP: &str = "\
Exit status:
    0  done
   64  wrong usage
   69  the store could not be reached; the message says if the change may have been made
   70  internal error";

/// The "Exit status" help section for `schedule list`.
pub(crate) const LIST_HELP: &str = "\
Exit status:
    0  done
    1  with --check: a schedule needs attention
   64  wrong usage; with --check also: there is no such schedule
   69  the store could not be reached, or a ledger could not be read
   70  internal error";

/// The "Exit status" help section for the other subcommands.
pub(crate) const DEFAULT_HELP: &str = "\
Exit status:
    0  done
   64  wrong usage
   69  the store could not be reached
   70  internal error";
