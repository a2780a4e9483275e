//! What the program says to people.
//!
//! `println!` and `eprintln!` panic when their stream is closed; here a reader that went away is no error. Standard
//! output belongs to the command in `run`, `elect` and `fence check`: only the other verbs write to it.

use crate::{background_writer::BackgroundWriter, escape, exit::Exit, log};
use rustix::io::Errno;
use std::{
    fmt::Display,
    io::{IsTerminal, Write},
    time::Duration,
};

/// Standard output takes no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unwritten {
    /// Nobody reads it: what is left to write may be left unwritten, quietly.
    #[error("standard output was closed by its reader")]
    ReaderGone,
    /// Somebody wants it, and does not get it whole: a disk is full.
    #[error("cannot write to standard output: {0}")]
    Failed(Errno),
}

impl Unwritten {
    /// How a program ends whose text could not be written; says why, if that is worth a word.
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

/// A sentence to standard error, under the program's name. Never waits for a reader.
pub fn note(text: impl Display) {
    if !log::takes(&text) {
        raw(&format!("leasehold: {}\n", escape::line(&text.to_string())));
    }
}

/// The same, if a person reads it: what is ordinary is no reason for a mail from cron. Otherwise it stands in the log.
pub fn to_a_person(text: impl Display) {
    if std::io::stderr().is_terminal() {
        note(text);
    } else {
        tracing::info!("{text}");
    }
}

/// Text to standard error, with control characters escaped.
pub fn raw(text: &str) {
    BackgroundWriter::stderr().put(escape::lines(text).into_bytes());
}

/// Text to standard output, with control characters escaped, flushed.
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

/// The text that was asked for, to standard output, and the end of the program: as `exit` says, unless whoever reads it does
/// not get it whole.
pub fn answer(text: &str, exit: Exit) -> Exit {
    match out(text) {
        Ok(()) | Err(Unwritten::ReaderGone) => exit,
        Err(failed) => failed.exit(),
    }
}

/// Whether somebody can still read standard output; a pipe tells.
///
/// # Errors
/// [`Unwritten::ReaderGone`] if not.
pub fn still_read() -> Result<(), Unwritten> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let stdout = rustix::stdio::stdout();
    let mut state = [PollFd::new(&stdout, PollFlags::empty())];
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    match poll(&mut state, Some(&at_once)) {
        Ok(_) if state[0].revents().intersects(PollFlags::ERR | PollFlags::NVAL) => {
            Err(Unwritten::ReaderGone)
        }
        _ => Ok(()),
    }
}

/// Lets standard error catch up at the end of the program, for a moment.
pub fn finish() {
    BackgroundWriter::flush_stderr(Duration::from_millis(500));
}
