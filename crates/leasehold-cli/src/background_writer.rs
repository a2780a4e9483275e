//! The background writers for standard error and for files.
//!
//! A write blocks on a full pipe or a dead network file system. That must not happen to the thread that
//! renews leases, and standard error cannot be made non-blocking, since the command shares it.

pub use leasehold_otel::background_writer::BackgroundWriter;
use rustix::{
    fs::{Mode, OFlags},
    io::{Errno, retry_on_intr, write},
};
use std::{
    fs::{File, Metadata},
    io,
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::OnceLock,
    time::Duration,
};

static STDERR: OnceLock<BackgroundWriter> = OnceLock::new();

/// Returns the shared writer for standard error, which starts on first use.
pub fn stderr() -> &'static BackgroundWriter {
    STDERR.get_or_init(|| start(Target { path: None, file: None, ends_mid_line: false }))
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
pub fn append(path: &Path) -> Result<BackgroundWriter, Errno> {
    let mut target = Target { path: Some(path.to_owned()), file: None, ends_mid_line: false };
    match target.open() {
        // ENXIO means that the FIFO has no reader yet. Each write tries to open it again.
        Ok(()) | Err(Errno::NXIO) => Ok(start(target)),
        Err(errno) => Err(errno),
    }
}

fn start(mut target: Target) -> BackgroundWriter {
    // No line lingers, so that it stays close to the output of the command.
    BackgroundWriter::start(Duration::ZERO, move |line, _| target.write(line))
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
        let writer = append(&path).unwrap();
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
        let writer = append(&path).unwrap();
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
