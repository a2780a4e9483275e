//! Captures the output of a child process, and lets tests wait for its lines.
//!
//! A background thread moves the bytes from a non-blocking pipe into a buffer that only grows. Each [`Lines`]
//! is a cursor into that buffer, and can wait for more from either a thread or an async task.

use leasehold_core::{BootClock, Clock, internal::sync::lock};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::{Errno, ioctl_fionbio, read},
};
use std::{
    io,
    os::fd::OwnedFd,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::sync::Notify;

/// The default capacity of a pipe on Linux. One read of this size empties the pipe.
const PIPE_CAPACITY: usize = 64 * 1024;
/// One read empties the pipe, and a second detects its end. More would let a busy writer keep the buffer
/// locked.
const MAX_READS_PER_DRAIN: usize = 2;

/// A reader of one output of a [`Process`](super::Process). All lines are kept, and each clone has its own
/// position.
///
/// Lines come without their line ending. Bytes that are not UTF-8 are replaced.
#[derive(Debug, Clone)]
pub struct Lines {
    output: Arc<Output>,
    /// The index of the next line to return.
    position: usize,
}

/// The state that the background thread shares with all readers.
#[derive(Debug)]
struct Output {
    buffer: Mutex<Buffer>,
    /// Wakes waiting threads when the buffer may have changed.
    blocking_readers: Condvar,
    /// Wakes waiting tasks at the same times.
    async_readers: Notify,
}

/// A pipe, and everything that has been read from it.
#[derive(Debug, Default)]
struct Buffer {
    /// `None` once the output has ended.
    pipe: Option<Arc<OwnedFd>>,
    bytes: Vec<u8>,
    /// Where each complete line ends in `bytes`.
    line_ends: Vec<usize>,
}

impl Lines {
    /// Starts reading `pipe` on a separate thread, so that a test without a runtime, or with a blocked one,
    /// never blocks the process. Without a pipe, the output is empty and has already ended.
    pub(super) fn capture(pipe: Option<impl Into<OwnedFd>>) -> io::Result<Self> {
        let pipe: Option<Arc<OwnedFd>> = pipe.map(|pipe| Arc::new(pipe.into()));
        let buffer = Mutex::new(Buffer { pipe: pipe.clone(), ..Buffer::default() });
        let output =
            Arc::new(Output { buffer, blocking_readers: Condvar::new(), async_readers: Notify::new() });

        if let Some(pipe) = pipe {
            ioctl_fionbio(&pipe, true)?;
            let output = output.clone();
            std::thread::Builder::new().name("process output".into()).spawn(move || {
                while !output.drain().is_closed() {
                    let _ = poll(&mut [PollFd::new(&pipe, PollFlags::IN)], None);
                }
            })?;
        }
        Ok(Self { output, position: 0 })
    }

    /// Waits for the next line. Returns `None` at the end of the output. This method is cancel safe.
    pub async fn next_line(&mut self) -> Option<String> {
        loop {
            // Register before checking the buffer, so that a line that arrives in between is not missed.
            let changed = self.output.async_readers.notified();
            {
                let buffer = self.output.lock();
                if let Some(line) = buffer.line(self.position) {
                    self.position += 1;
                    return Some(line);
                }
                if buffer.is_closed() {
                    return None;
                }
            }
            changed.await;
        }
    }

    /// Waits for the next line that contains `text`, and skips those before it. Returns `None` at the end of
    /// the output, or on timeout.
    pub async fn find(&mut self, text: &str, within: Duration) -> Option<String> {
        let search = async {
            loop {
                let line = self.next_line().await?;
                if line.contains(text) {
                    return Some(line);
                }
            }
        };
        tokio::time::timeout(within, search).await.ok().flatten()
    }

    /// Blocks until a line satisfies `fits`, and returns it. Earlier lines are skipped. Returns `None`
    /// at the end of the output, or on timeout.
    pub fn blocking_find(&mut self, within: Duration, mut fits: impl FnMut(&str) -> bool) -> Option<String> {
        let deadline = BootClock.now().after(within);
        loop {
            let remaining = deadline.since(BootClock.now());
            let line =
                self.output.wait(remaining, |line_count| line_count > self.position).line(self.position)?;
            self.position += 1;
            if fits(&line) {
                return Some(line);
            }
            // A timeout of zero still searches all lines that have already been written.
            if BootClock.now() >= deadline && !within.is_zero() {
                return None;
            }
        }
    }

    /// Blocks until every process that has the output open has closed it, and returns the whole
    /// [text](Self::text). Returns `None` on timeout.
    #[must_use]
    pub fn blocking_to_end(&self, within: Duration) -> Option<String> {
        let has_ended = self.output.wait(within, |_| false).is_closed();
        has_ended.then(|| self.text())
    }

    /// Returns every complete line that was written before this call, from the first one on.
    #[must_use]
    pub fn all(&self) -> Vec<String> {
        let buffer = self.output.drain();
        (0..).map_while(|number| buffer.line(number)).collect()
    }

    /// Returns everything that was written before this call, with its line endings.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.output.drain().bytes).into_owned()
    }

    pub(super) fn clone_from_start(&self) -> Self {
        Self { output: self.output.clone(), position: 0 }
    }
}

impl Output {
    fn lock(&self) -> MutexGuard<'_, Buffer> {
        lock(&self.buffer)
    }

    /// Moves the contents of the pipe into the buffer, and wakes all readers. Readers call this too, so that
    /// what they see does not depend on when the background thread last ran.
    fn drain(&self) -> MutexGuard<'_, Buffer> {
        let mut buffer = self.lock();
        let mut chunk = vec![0; PIPE_CAPACITY];
        for _ in 0..MAX_READS_PER_DRAIN {
            let Some(pipe) = &buffer.pipe else { break };
            match read(pipe, &mut chunk[..]) {
                Ok(length @ 1..) => buffer.append(&chunk[..length]),
                Err(Errno::AGAIN | Errno::INTR) => break,
                Ok(_) | Err(_) => buffer.close(),
            }
        }

        self.blocking_readers.notify_all();
        self.async_readers.notify_waiters();
        buffer
    }

    /// Blocks until `has_enough_lines` returns `true` for the line count, the output ends, or `within`
    /// elapses.
    fn wait(&self, within: Duration, has_enough_lines: impl Fn(usize) -> bool) -> MutexGuard<'_, Buffer> {
        let should_wait =
            |buffer: &mut Buffer| !buffer.is_closed() && !has_enough_lines(buffer.line_ends.len());
        let (buffer, wait_result) = self
            .blocking_readers
            .wait_timeout_while(self.lock(), within, should_wait)
            .unwrap_or_else(PoisonError::into_inner);
        if !wait_result.timed_out() {
            return buffer;
        }

        // The background thread may not have run since the process wrote, so read the pipe before giving up.
        drop(buffer);
        self.drain()
    }
}

impl Buffer {
    const fn is_closed(&self) -> bool {
        self.pipe.is_none()
    }

    fn append(&mut self, bytes: &[u8]) {
        for (index, byte) in bytes.iter().enumerate() {
            if *byte == b'\n' {
                self.line_ends.push(self.bytes.len() + index + 1);
            }
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Marks the end of the output. Any text after the last newline becomes the last line.
    fn close(&mut self) {
        self.pipe = None;
        if self.bytes.last().is_some_and(|last| *last != b'\n') {
            self.line_ends.push(self.bytes.len());
        }
    }

    /// Returns the line with this zero-based number, or `None` if it is not complete yet.
    fn line(&self, number: usize) -> Option<String> {
        let end = *self.line_ends.get(number)?;
        let start = number.checked_sub(1).map_or(0, |before| self.line_ends[before]);
        Some(String::from_utf8_lossy(&self.bytes[start..end]).trim_end_matches(['\n', '\r']).to_owned())
    }
}
