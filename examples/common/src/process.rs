//! Replicas as child processes: the demo's own program, started again with other arguments.

pub use rustix::process::Signal;

use percent_encoding::percent_decode_str;
use rusqlite::{Connection, OpenFlags};
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process, waitid};
use serde::Serialize;
use std::{
    fmt::Display,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    time::Duration,
};

/// How long a demo waits for a step. Only a hang takes this long.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// This program again. Its input takes the commands of a [`Hold`](crate::hold::Hold), and its errors go to the terminal.
///
/// # Errors
/// If the path of this program is unknown.
pub fn command() -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    // In a group of its own, so that a Ctrl-C reaches only the parent.
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
    Ok(command)
}

/// Pauses the child with this process id, which uses the store at the URL `store`. It returns when the child stands still.
///
/// A process that is paused in the middle of a write to SQLite keeps the file locked, and no other one could take its lease. So
/// the parent holds that lock while the replica stops.
///
/// # Errors
/// If there is no such child.
pub fn pause(replica: u32, store: &str) -> io::Result<()> {
    let _lock = lock_sqlite(store);
    signal(replica, Signal::STOP)?;
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(pid(replica)?), options)?;
    Ok(())
}

/// Sends a signal to the child with this process id.
///
/// # Errors
/// If there is no such process.
pub fn signal(replica: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process(pid(replica)?, signal)?)
}

fn pid(id: u32) -> io::Result<Pid> {
    Pid::from_raw(id.cast_signed()).ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

fn lock_sqlite(store: &str) -> Option<Connection> {
    let path = percent_decode_str(store.strip_prefix("sqlite:")?.split('?').next()?).decode_utf8().ok()?;
    let db = Connection::open_with_flags(&*path, OpenFlags::SQLITE_OPEN_READ_WRITE).ok()?;
    db.busy_timeout(PATIENCE).ok()?;
    db.execute_batch("BEGIN IMMEDIATE").ok()?;
    Some(db)
}

/// Prints a line. Whoever closed the pipe does not want to read on, and the verdict is in the exit status, too.
pub fn print(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// In a replica: sends one line of JSON to the parent.
pub fn say(report: &impl Serialize) {
    // One write, so that a replica that is killed leaves no half line. If the parent is gone, the replica is about to end.
    let line = serde_json::to_string(report).unwrap_or_default() + "\n";
    let _ = io::stdout().write_all(line.as_bytes());
}
