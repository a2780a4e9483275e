//! The file lock that serialises all reads and writes of a fenced file, across processes.

use leasehold_core::{BootClock, Clock, FencedError, Moment, Writer};
use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
    thread,
    time::Duration,
};

/// The system has no lock with a timeout, so the lock is polled at this interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a caller without a time limit waits. The wait is bounded because the lock's holder may be paused.
const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// An exclusive file lock. It is held until it is dropped, or until its process ends.
#[derive(Debug)]
pub(super) struct Lock {
    /// The lock file. It is never written to and never replaced, because a lock belongs to a file, not to its
    /// name.
    #[expect(dead_code, reason = "the lock ends when it is closed")]
    file: File,
    /// The deadline for beginning the write, if the writer has a time limit.
    write_deadline: Option<Moment>,
}

impl Lock {
    /// Blocks until the lock is acquired, for at most `time_limit` or else [`DEFAULT_LOCK_TIMEOUT`]. An
    /// explicit limit also applies to the start of the write: see [`Self::check_writer`].
    pub(super) fn acquire(path: &Path, time_limit: Option<Duration>) -> Result<Self, FencedError> {
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path)
            .map_err(FencedError::failed)?;

        let wait = time_limit.unwrap_or(DEFAULT_LOCK_TIMEOUT);
        let deadline = BootClock.now().after(wait);
        loop {
            match file.try_lock() {
                Ok(()) => {
                    let write_deadline = if time_limit.is_some() { Some(deadline) } else { None };
                    return Ok(Self { file, write_deadline });
                }
                Err(TryLockError::WouldBlock) if BootClock.now() < deadline => {}
                Err(TryLockError::WouldBlock) => {
                    let problem = format!(
                        "other writers held the lock {} for {wait:?}; `fuser` names their processes",
                        path.display()
                    );
                    return Err(FencedError::failed(io::Error::new(io::ErrorKind::TimedOut, problem)));
                }
                Err(TryLockError::Error(error)) => return Err(FencedError::failed(error)),
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Checks, right before the write, that the writer still holds its lease and is within its time limit.
    pub(super) fn check_writer(&self, writer: &impl Writer) -> Result<(), FencedError> {
        writer.present().map_err(FencedError::Lost)?;
        match self.write_deadline {
            // A grant knows of renewals, so its own check suffices.
            Some(deadline) if writer.live_grant().is_none() => check_deadline(deadline),
            _ => Ok(()),
        }
    }
}

/// Fails if `deadline` has passed. Nothing was written yet, so the error is `Failed` and not
/// `Unknown`.
fn check_deadline(deadline: Moment) -> Result<(), FencedError> {
    if BootClock.now() < deadline {
        return Ok(());
    }
    let problem =
        "the time for the write ended before it began: other writers held the lock, or the disk is slow";
    Err(FencedError::failed(io::Error::new(io::ErrorKind::TimedOut, problem)))
}
