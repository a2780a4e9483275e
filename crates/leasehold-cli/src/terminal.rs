//! Shares the controlling terminal with the child process.
//!
//! A terminal has one foreground group, which gets Ctrl-C and Ctrl-Z and may read. The child runs in its
//! own group, and gets the terminal when it tries to read from it or to change its modes. We take the
//! terminal back before a shell needs it. Until the child has it, Ctrl-C reaches us and is passed on, so a
//! second one can kill a child that ignores it. An editor or a shell takes the terminal, and handles each
//! Ctrl-C itself.

// In a PID namespace, as in a container, the ids of groups and sessions outside of it read as 0. nix can
// return that, while rustix assumes that it never happens.
use nix::{sys::termios::tcgetsid, unistd};
use rustix::{
    io::Errno,
    process::{Pid, test_kill_process_group},
    stdio::stdin,
    termios::{OptionalActions, Termios, isatty, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp},
};
use std::fs;

/// How far up the process tree to look for a shell with job control.
const MAX_ANCESTORS: usize = 64;

/// The controlling terminal of this process, on its standard input.
#[derive(Debug)]
pub struct Terminal {
    /// The group in which we were started.
    process_group: Pid,
    /// The initial terminal modes, saved in case the child is killed before it restores them.
    modes: Option<Termios>,
    /// The process group that was last given the terminal. It stays set after the terminal is taken back.
    lent_to: Option<Pid>,
}

impl Terminal {
    /// Returns the controlling terminal, or `None` if standard input is not connected to it.
    ///
    /// Also returns `None` if our process group is outside our PID namespace. Such a group has no id here, so
    /// we could never move it back to the foreground.
    #[must_use]
    pub fn of_this_process() -> Option<Self> {
        let process_group = Pid::from_raw(unistd::getpgrp().as_raw())?;
        let is_controlling = isatty(stdin()) && tcgetsid(stdin()).ok()? == unistd::getsid(None).ok()?;
        is_controlling.then(|| Self { process_group, modes: tcgetattr(stdin()).ok(), lent_to: None })
    }

    /// Returns whether our group is in the foreground.
    fn is_foreground(&self) -> bool {
        tcgetpgrp(stdin()) == Ok(self.process_group)
    }

    /// Makes `group` the foreground process group, provided that we are in the foreground. Returns `true` on
    /// success.
    pub(crate) fn lend(&mut self, group: Pid) -> bool {
        // SIGTTOU is blocked for this whole process (see `signals::prepare`), so that this cannot stop us.
        let lent = self.is_foreground() && tcsetpgrp(stdin(), group).is_ok();
        if lent {
            self.lent_to = Some(group);
        }
        lent
    }

    /// Gives the terminal to a group that had it before it was stopped.
    pub(crate) fn lend_again(&mut self, group: Pid) {
        if self.lent_to == Some(group) {
            self.lend(group);
        }
    }

    /// Returns whether the terminal was ever given to a child's group.
    pub(crate) const fn was_lent(&self) -> bool {
        self.lent_to.is_some()
    }

    /// Takes the terminal back, unless a third group has it by now and still exists. A shell that was killed
    /// leaves the terminal with the group of its last job.
    pub(crate) fn take_back(&self) {
        if let Some(group) = self.lent_to
            && let Ok(foreground) = tcgetpgrp(stdin())
            && (foreground == group || test_kill_process_group(foreground) == Err(Errno::SRCH))
        {
            tcsetpgrp(stdin(), self.process_group).ok();
        }
    }

    /// Restores the initial modes, if the terminal was lent and we are in the foreground again. A child that
    /// was killed may have left it without echo.
    pub(crate) fn restore_modes(&self) {
        if let Some(modes) = &self.modes
            && self.was_lent()
            && self.is_foreground()
        {
            tcsetattr(stdin(), OptionalActions::Now, modes).ok();
        }
    }

    /// Returns whether a shell would notice that our group stops, and could continue it. Otherwise a stop
    /// would last for ever.
    pub(crate) fn has_job_control(&self) -> bool {
        let mut process = rustix::process::getppid();
        // Skip the ancestors in our own group, such as a script, to find the process that started the group.
        for _ in 0..MAX_ANCESTORS {
            match process {
                Some(pid) if group_of(pid) == Some(self.process_group) => process = parent_of(pid),
                // A process in another group of our session is taken for a shell with job control.
                Some(pid) => return unistd::getsid(Some(to_nix_pid(pid))) == unistd::getsid(None),
                None => return false,
            }
        }
        false
    }
}

fn to_nix_pid(pid: Pid) -> unistd::Pid {
    unistd::Pid::from_raw(pid.as_raw_pid())
}

/// Returns the process group of `pid`, or `None` if that is outside of our PID namespace.
fn group_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(unistd::getpgid(Some(to_nix_pid(pid))).ok()?.as_raw())
}

/// Reads the parent of `pid` from `/proc`.
fn parent_of(pid: Pid) -> Option<Pid> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    // The format is `pid (name) state parent …`, and the name may contain spaces and parentheses.
    let (_, after_name) = stat.rsplit_once(')')?;
    let parent = after_name.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Pid::from_raw(parent)
}
