//! [`Mark`]: a number that all descendants of a command inherit, and by which they are found again.
//!
//! In a shared session, nothing else tells whose an orphan is. Its group may be new, and its parent is the
//! subreaper of all commands, or init once this process was killed.
//!
//! A command carries its mark in two places, because each can be lost:
//!
//! * The soft value of `RLIMIT_LOCKS`. Linux has not enforced that limit since 2.4.25, and keeps it across
//!   fork, exec and setuid. PAM resets it, as in `runuser`, and a finite hard limit leaves no room for it.
//! * A variable. It does not survive `env -i` or a daemon that rewrites its title, and other users cannot
//!   read it.

use std::{
    fmt,
    hash::{BuildHasher, RandomState},
};

/// The smallest mark. Marks fit into a signed word, and are far above any limit that a person would set.
const FIRST: u64 = 1 << (usize::BITS - 2);

/// Identifies the processes of one run of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark(u64);

impl Mark {
    pub(super) const VARIABLE: &str = "LEASEHOLD_MARK";

    pub(super) fn random() -> Self {
        Self(FIRST + RandomState::new().hash_one(()) % FIRST)
    }

    /// Parses what `Display` writes. Returns `None` for a value that is not a mark, such as `unlimited`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let value = text.parse().ok()?;
        (FIRST..2 * FIRST).contains(&value).then_some(Self(value))
    }

    /// Finds the mark in the text of `/proc/PID/limits`.
    pub(super) fn in_limits(limits: &str) -> Option<Self> {
        let values = limits.lines().find_map(|line| line.strip_prefix("Max file locks"))?;
        Self::parse(values.split_ascii_whitespace().next()?)
    }

    /// Finds the mark in the text of `/proc/PID/environ`.
    pub(super) fn in_environment(environment: &str) -> Option<Self> {
        let mut variables = environment.split('\0');
        Self::parse(variables.find_map(|variable| variable.strip_prefix(Self::VARIABLE)?.strip_prefix('='))?)
    }

    /// Sets the limit of this process, if the hard one allows that. Safe to call between fork and exec.
    #[cfg(target_os = "linux")]
    pub(super) fn apply(self) {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        setrlimit(Resource::Locks, Rlimit { current: Some(self.0), ..getrlimit(Resource::Locks) }).ok();
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ordinary_limit_is_no_mark() {
        let read =
            |soft: &str| Mark::in_limits(&format!("Limit\nMax file locks   {soft} unlimited  locks\n"));
        let mark = Mark::random();
        assert_eq!(read(&mark.to_string()), Some(mark));
        assert_eq!((read("unlimited"), read("65536")), (None, None));
        assert_ne!(Mark::random(), mark);
    }
}
