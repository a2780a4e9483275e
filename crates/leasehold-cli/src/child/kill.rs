//! The reasons for escalating to SIGKILL when a command is shut down.

use std::{fmt, time::Duration};

/// Why a command's family was sent SIGKILL. `Display` gives a user-facing explanation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kill {
    /// The command itself was still running.
    Command {
        /// The grace period between TERM and KILL.
        grace: Duration,
    },
    /// The command had exited, but other members of its family had not.
    Leftovers {
        /// The grace period between TERM and KILL.
        grace: Duration,
    },
    /// The user has sent INT a second time.
    SecondInterrupt,
}

impl Kill {
    /// Returns whether a longer grace period might have prevented the KILL.
    #[must_use]
    pub const fn is_after_grace(self) -> bool {
        !matches!(self, Self::SecondInterrupt)
    }
}

impl fmt::Display for Kill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, grace) = match self {
            Self::Command { grace } => ("the command was killed", grace),
            Self::Leftovers { grace } => ("processes that the command has started were killed", grace),
            Self::SecondInterrupt => return f.write_str("the command was killed, because INT was repeated"),
        };
        // Truncate to milliseconds for display: a computed grace period has nanosecond precision.
        match Duration::new(grace.as_secs(), grace.subsec_millis() * 1_000_000) {
            Duration::ZERO => write!(f, "{what} at once"),
            grace => write!(f, "{what} after a grace of {}", humantime::format_duration(grace)),
        }
    }
}
