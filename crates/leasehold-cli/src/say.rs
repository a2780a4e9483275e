//! The program's messages and output.
//!
//! `println!` and `eprintln!` panic when their stream is closed; these functions tolerate that.
//! Subcommands that run a command, such as `run` and `elect`, leave standard output to that command.

use crate::{background_writer, escape, exit::Exit, log};
use rustix::io::Errno;
use std::{
    fmt::Display,
    io::{IsTerminal, Write},
    time::Duration,
};

/// How long a slow reader of standard error may delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// A write to standard output failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unwritten {
    /// The reader has closed the pipe, as `head` does. This does not make the program fail.
    #[error("standard output was closed by its reader")]
    ReaderGone,
    /// The output is incomplete, for example because the disk is full.
    #[error("cannot write to standard output: {0}")]
    Failed(Errno),
}

impl Unwritten {
    /// Returns the exit status after this failure. Prints the cause, unless the reader has gone.
    #[must_use]
    pub fn exit(self) -> Exit {
        match self {
            Self::ReaderGone => Exit::Done,
            Self::Failed(_) => {
                note(self);
                Exit::Internal
            }
        }
    }
}

/// Prints `leasehold: {text}` on standard error, or logs `text` as a warning if the log format is JSON. Never
/// blocks.
pub fn note(text: impl Display) {
    let was_logged_as_json = log::takes(&text);
    if !was_logged_as_json {
        raw(&format!("leasehold: {}\n", escape::line(&text.to_string())));
    }
}

/// Prints a message that only matters in interactive use.
///
/// If standard error is a terminal, this calls [`note`]. Otherwise it logs at the level `info`, which is off
/// by default, so that cron sends no mail.
pub fn to_a_person(text: impl Display) {
    if std::io::stderr().is_terminal() {
        note(text);
    } else {
        tracing::info!("{text}");
    }
}

/// Queues text for standard error, with control characters escaped.
pub fn raw(text: &str) {
    background_writer::stderr().put(escape::lines(text).into_bytes());
}

/// Writes text to standard output, with control characters escaped, and flushes it.
///
/// # Errors
/// [`Unwritten`] if not all of it was written.
pub fn out(text: &str) -> Result<(), Unwritten> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(escape::lines(text).as_bytes()).and_then(|()| stdout.flush()).map_err(|error| {
        match Errno::from_io_error(&error) {
            None | Some(Errno::PIPE) => Unwritten::ReaderGone,
            Some(errno) => Unwritten::Failed(errno),
        }
    })
}

/// Prints the result of a subcommand. Returns `exit`, or [`Exit::Internal`] if the write fails for a reason
/// other than a closed pipe.
pub fn answer(text: &str, exit: Exit) -> Exit {
    match out(text) {
        Ok(()) | Err(Unwritten::ReaderGone) => exit,
        Err(failed) => failed.exit(),
    }
}

/// Checks that standard output still has a reader, if it is a pipe.
///
/// # Errors
/// [`Unwritten::ReaderGone`] if not.
pub fn still_read() -> Result<(), Unwritten> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let stdout = rustix::stdio::stdout();
    // The write end of a pipe reports POLLERR once its reader has closed it, even if no event is requested.
    let mut fds = [PollFd::new(&stdout, PollFlags::empty())];
    let zero_timeout = Timespec { tv_sec: 0, tv_nsec: 0 };
    match poll(&mut fds, Some(&zero_timeout)) {
        Ok(_) if fds[0].revents().intersects(PollFlags::ERR | PollFlags::NVAL) => Err(Unwritten::ReaderGone),
        _ => Ok(()),
    }
}

/// Flushes standard error at the end of the program, for at most half a second.
pub fn finish() {
    background_writer::flush_stderr(FLUSH_TIMEOUT);
}
