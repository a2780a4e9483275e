//! Writes lines on a background thread, so that a slow reader never blocks the caller.
//!
//! A write blocks on a full pipe or a dead network file system. That must not happen to the thread that
//! renews leases, and standard error cannot be made non-blocking, since the command shares it. So a separate
//! thread writes from a bounded queue. Lines that do not fit are dropped and counted.
//!
//! `tracing_appender::non_blocking` does nearly this. But it does not count the lines that could not be
//! written, and if its queue is full at the end, it prints that to standard output, which belongs to the
//! command.

use rustix::{
    fs::{Mode, OFlags},
    io::{Errno, retry_on_intr, write},
};
use std::{
    fs::{File, Metadata},
    io,
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Duration,
};

/// The capacity of the queue, in lines.
const QUEUE_CAPACITY: usize = 1024;

/// The stack size of the writer thread, in bytes.
const STACK_SIZE: usize = 128 * 1024;

static STDERR: OnceLock<BackgroundWriter> = OnceLock::new();

/// Writes lines to a file, a FIFO or standard error. Cheap to clone; the clones share one queue.
#[derive(Debug, Clone)]
pub struct BackgroundWriter {
    queue: SyncSender<Job>,
    dropped: Arc<AtomicU64>,
}

#[derive(Debug)]
enum Job {
    Line(Vec<u8>),
    /// Answered when all earlier lines are written or dropped.
    Flush(SyncSender<()>),
}

impl BackgroundWriter {
    /// Returns the shared writer for standard error, which starts on first use.
    pub fn stderr() -> &'static Self {
        STDERR.get_or_init(|| Self::start(Target { path: None, file: None, ends_mid_line: false }))
    }

    /// Flushes standard error, if it was used, for at most `timeout`.
    pub fn flush_stderr(timeout: Duration) {
        if let Some(stderr) = STDERR.get() {
            stderr.flush(timeout);
        }
    }

    /// Starts a writer that appends to the file or FIFO at `path`. A missing file is created. A FIFO does not
    /// need to have a reader yet. The file is reopened if it is rotated.
    ///
    /// # Errors
    /// If `path` cannot be opened for appending. Later failures only drop lines.
    pub fn append(path: &Path) -> Result<Self, Errno> {
        let mut target = Target { path: Some(path.to_owned()), file: None, ends_mid_line: false };
        match target.open() {
            // ENXIO means that the FIFO has no reader yet. Each write tries to open it again.
            Ok(()) | Err(Errno::NXIO) => Ok(Self::start(target)),
            Err(errno) => Err(errno),
        }
    }

    fn start(target: Target) -> Self {
        let (queue, jobs) = sync_channel(QUEUE_CAPACITY);
        let dropped = Arc::new(AtomicU64::new(0));
        let dropped_by_thread = dropped.clone();
        let thread = std::thread::Builder::new().name("leasehold-writer".into()).stack_size(STACK_SIZE);
        // If the thread cannot be started, every line is dropped.
        thread.spawn(move || run_jobs(target, jobs, &dropped_by_thread)).ok();
        Self { queue, dropped }
    }

    /// Queues one newline-terminated line, or drops it if the queue is full. Never blocks.
    pub fn put(&self, line: Vec<u8>) {
        if self.queue.try_send(Job::Line(line)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns how many lines were dropped so far, because the queue was full or a write failed.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits at most `timeout` until all queued lines are written or dropped. It blocks, so use it only at
    /// exit. Returns `false` if the time ran out, or if the queue is full.
    pub fn flush(&self, timeout: Duration) -> bool {
        let (done_tx, done_rx) = sync_channel(1);
        self.queue.try_send(Job::Flush(done_tx)).is_ok() && done_rx.recv_timeout(timeout).is_ok()
    }
}

/// The loop of the writer thread, which ends when all senders are dropped.
fn run_jobs(mut target: Target, jobs: Receiver<Job>, dropped: &AtomicU64) {
    for job in jobs {
        match job {
            Job::Line(line) => {
                let is_written = target.write(line);
                if !is_written {
                    dropped.fetch_add(1, Ordering::Relaxed);
                }
            }
            Job::Flush(done) => _ = done.send(()),
        }
    }
}

/// The file, FIFO or standard error that the thread writes to.
struct Target {
    /// The path to reopen, or `None` for standard error.
    path: Option<PathBuf>,
    /// The open file, or `None` for standard error and for a FIFO without a reader.
    file: Option<File>,
    /// Whether only the beginning of the last line could be written.
    ends_mid_line: bool,
}

impl Target {
    /// Opens or reopens the path. Standard error cannot be reopened, so for it this fails with EPIPE.
    fn open(&mut self) -> Result<(), Errno> {
        let path = self.path.as_ref().ok_or(Errno::PIPE)?;
        // Without NONBLOCK, opening a FIFO that has no reader would block the program's start.
        let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::NONBLOCK | OFlags::CLOEXEC;
        // Close the old file first, so that it is not kept if the open fails.
        self.file = None;
        self.file = Some(File::from(rustix::fs::open(path, flags, Mode::from_raw_mode(0o666))?));
        Ok(())
    }

    /// Reopens the file if it was rotated. If that fails, the old one stays in use.
    fn reopen_if_rotated(&mut self) {
        let (Some(path), Some(file)) = (&self.path, &self.file) else { return };
        let file_id = |metadata: Metadata| (metadata.dev(), metadata.ino());
        let is_same_file = match std::fs::metadata(path) {
            Ok(at_path) => file.metadata().is_ok_and(|open_file| file_id(open_file) == file_id(at_path)),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        if !is_same_file {
            let old = self.file.take();
            if self.open().is_err() {
                self.file = old;
            }
        }
    }

    /// Writes a line, and returns whether all of it was written.
    fn write(&mut self, mut line: Vec<u8>) -> bool {
        self.reopen_if_rotated();
        if self.ends_mid_line {
            // End the partial line, so that this one can be parsed.
            line.insert(0, b'\n');
        }
        let result = match self.write_once(&line) {
            // The FIFO has lost its reader, or never had one. Reopen it, in case there is a new reader.
            Err(Errno::PIPE) => self.open().and_then(|()| self.write_once(&line)),
            other => other,
        };
        let written = result.unwrap_or(0);
        // After a partial write, the output ends in the middle of a line. If nothing was written, the flag
        // keeps its value.
        self.ends_mid_line = written < line.len() && (self.ends_mid_line || written > 0);
        written == line.len()
    }

    /// Writes with a single write(2), so that the lines of several processes in one file stay whole.
    fn write_once(&self, line: &[u8]) -> Result<usize, Errno> {
        let file = match self.path {
            // The descriptor is not duplicated, so that running out of descriptors can still be reported.
            None => rustix::stdio::stderr(),
            Some(_) => self.file.as_ref().ok_or(Errno::PIPE)?.as_fd(),
        };
        retry_on_intr(|| write(file, line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn appends_in_order_and_reopens_after_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let [path, old] = ["events", "events.1"].map(|name| dir.path().join(name));
        std::fs::write(&path, "old\n").unwrap();
        let writer = BackgroundWriter::append(&path).unwrap();
        writer.put(b"one\n".to_vec());
        writer.put(b"more\n".to_vec());
        assert!(writer.flush(FLUSH_TIMEOUT));
        std::fs::rename(&path, &old).unwrap();
        writer.put(b"two\n".to_vec());
        assert!(writer.flush(FLUSH_TIMEOUT));
        assert_eq!(std::fs::read_to_string(&old).unwrap(), "old\none\nmore\n");
        assert_eq!((&*std::fs::read_to_string(&path).unwrap(), writer.dropped()), ("two\n", 0));
    }

    #[test]
    fn drops_lines_while_fifo_has_no_reader() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fifo");
        leasehold_testkit::process::make_fifo(&path);
        let writer = BackgroundWriter::append(&path).unwrap();
        writer.put(b"nobody\n".to_vec());
        assert!(writer.flush(FLUSH_TIMEOUT));
        assert_eq!(writer.dropped(), 1);

        let flags = OFlags::RDONLY | OFlags::NONBLOCK;
        let mut reader = File::from(rustix::fs::open(&path, flags, Mode::empty()).unwrap());
        writer.put(b"somebody\n".to_vec());
        assert!(writer.flush(FLUSH_TIMEOUT));
        let mut read = [0; 64];
        let n = reader.read(&mut read).unwrap();
        assert_eq!(&read[..n], b"somebody\n");

        drop(reader);
        writer.put(b"gone\n".to_vec());
        assert!(writer.flush(FLUSH_TIMEOUT));
        assert_eq!(writer.dropped(), 2);
    }
}
