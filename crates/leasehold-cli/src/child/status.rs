//! How a process ended.

use nix::sys::signal::Signal;
use rustix::process::WaitStatus;
use std::{fmt, ops::RangeInclusive};

/// A shell reports a death by signal n as this number plus n.
const SIGNAL_BASE: u8 = 128;
/// The statuses by which a shell reports the standard signals, 1 to 31.
const SIGNAL_STATUSES: RangeInclusive<u8> = 129..=159;

/// How the command itself ended, whatever happened to the rest of its family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildStatus {
    /// The command exited with this status.
    Exited(u8),
    /// The command was ended by the signal with this number.
    Signalled(i32),
}

impl fmt::Display for ChildStatus {
    /// Writes `status 7` or `signal KILL`, and explains a status that may stand for a signal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Exited(code) if SIGNAL_STATUSES.contains(&code) => {
                let signal = Self::Signalled(i32::from(code - SIGNAL_BASE));
                write!(f, "status {code}, which is how a shell reports {signal}")
            }
            Self::Exited(code) => write!(f, "status {code}"),
            Self::Signalled(number) => match Signal::try_from(number) {
                Ok(signal) => write!(f, "signal {}", signal.as_str().trim_start_matches("SIG")),
                Err(_) => write!(f, "signal {number}"),
            },
        }
    }
}

impl ChildStatus {
    /// Returns the value that a shell would put in `$?`: the exit code, or 128 plus the signal number.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Exited(code) => code,
            // Signals are 1 to 64, so the sum fits.
            Self::Signalled(signal) => SIGNAL_BASE.wrapping_add(signal as u8),
        }
    }

    /// Converts a wait status. Returns `None` for a process that was only stopped or continued.
    pub(super) fn from_wait_status(status: WaitStatus) -> Option<Self> {
        match (status.exit_status(), status.terminating_signal()) {
            // The kernel keeps only the low eight bits of the argument of exit(2).
            (Some(code), _) => Some(Self::Exited(code as u8)),
            (_, Some(signal)) => Some(Self::Signalled(signal)),
            _ => None,
        }
    }
}
