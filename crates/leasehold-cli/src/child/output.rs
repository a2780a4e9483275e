//! Relays a command's output through pipes. This is needed to prefix its lines, to capture the tail of its
//! standard error, or to deny another user direct access to this process's stdout and stderr.
//!
//! A thread for each command reads the pipes, and a thread for each of our two streams writes. Memory is
//! bounded, and no file is used. A slow reader of our streams slows the command, as it would without the
//! pipes. If the reader stops reading altogether, the output is dropped instead.

use super::Account;
use leasehold_core::internal::{name::masked_line, sync::lock};
use rustix::{
    event::{PollFd, PollFlags, poll},
    fd::BorrowedFd,
    io::{Errno, ioctl_fionread, write},
    stdio,
};
use std::{
    collections::VecDeque,
    io::{self, PipeReader, PipeWriter, Read},
    process::Command,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};
use tokio::sync::oneshot;

/// The size of one read from a pipe, and of one batch of labelled lines for the queue.
const CHUNK_BYTES: usize = 16 * 1024;
/// The longest labelled line, in bytes. A longer one is split.
const MAX_LINE: usize = 16 * 1024;
/// The most bytes that follow the first byte of a character in UTF-8.
const MAX_CONTINUATION_BYTES: usize = 3;
/// The most bytes of standard error that are reported.
const MAX_TAIL: usize = 1024;
/// How many bytes of standard error are buffered. This exceeds [`MAX_TAIL`], because colour codes are removed
/// before the text is reported.
const RAW_TAIL: usize = 4 * MAX_TAIL;
/// With this many bytes in a queue, running commands wait.
const QUEUE_SOFT_LIMIT: usize = 256 * 1024;
/// With this many bytes in a queue, even the last output of commands that have ended is dropped.
const QUEUE_HARD_LIMIT: usize = 4 * 1024 * 1024;
/// Linux's `PIPE_BUF`: pipe writes up to this size are not interleaved with those of other writers.
const ATOMIC_WRITE: usize = 4096;
/// The length of one wait for a queue to shrink, and the pause after a failed `poll`.
const WAIT_STEP: Duration = Duration::from_millis(50);
/// After this many waits without any progress, 5 s, the reader counts as stalled.
const STALL_STEPS: u32 = 100;

static STDOUT: Sink = Sink::new(stdio::stdout(), "standard output");
static STDERR: Sink = Sink::new(stdio::stderr(), "standard error");

/// What to do with the output of a command. By default it writes to our streams itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Capture {
    /// The prefix for each line of stdout and stderr.
    pub(crate) label: Option<String>,
    /// Receives the end of standard error.
    pub(crate) tail: Option<Tail>,
}

/// Where the standard output of a command goes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Destination {
    Stdout,
    Stderr,
    Null,
}

/// The end of a command's standard error. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tail(Arc<Mutex<VecDeque<u8>>>);

impl Tail {
    fn push(&self, bytes: &[u8]) {
        let mut buffer = lock(&self.0);
        buffer.extend(&bytes[bytes.len().saturating_sub(RAW_TAIL)..]);
        let excess = buffer.len().saturating_sub(RAW_TAIL);
        buffer.drain(..excess);
    }

    /// Returns the last `lines` lines that are not blank, as plain text of at most 1 KiB with passwords
    /// masked. Returns `None` if there are none.
    pub(crate) fn text(&self, lines: usize) -> Option<String> {
        let raw: Vec<u8> = lock(&self.0).iter().copied().collect();
        let text = strip_control_codes(&String::from_utf8_lossy(skip_truncated_word(&raw)));
        // A progress bar overwrites its line after each carriage return.
        let visible_lines = text.lines().filter_map(|line| line.trim_end().rsplit('\r').next());
        let visible_lines: Vec<_> = visible_lines.filter(|line| !line.is_empty()).map(masked_line).collect();
        let text = visible_lines[visible_lines.len().saturating_sub(lines)..].join("\n");
        let start =
            (text.len().saturating_sub(MAX_TAIL)..text.len()).find(|at| text.is_char_boundary(*at))?;
        Some(text[start..].to_owned())
    }
}

/// Skips the first word of a full tail buffer. That word may be the rest of a URL, whose password could no
/// longer be recognised and masked.
fn skip_truncated_word(raw: &[u8]) -> &[u8] {
    if raw.len() != RAW_TAIL {
        return raw;
    }
    let word_end = raw.iter().take(MAX_TAIL).position(u8::is_ascii_whitespace).unwrap_or(0);
    &raw[word_end..]
}

/// Removes colour codes, and replaces control characters other than line ends.
fn strip_control_codes(text: &str) -> String {
    let mut plain = String::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\x1b' if chars.next_if_eq(&'[').is_some() => {
                // Skip an ANSI control sequence: its parameter and intermediate bytes, then its final byte.
                while chars.next_if(|c| matches!(c, ' '..='?')).is_some() {}
                chars.next_if(|c| matches!(c, '@'..='~'));
            }
            '\t' => plain.push(' '),
            '\n' | '\r' => plain.push(c),
            _ if c.is_control() => plain.push(char::REPLACEMENT_CHARACTER),
            _ => plain.push(c),
        }
    }
    plain
}

/// The handle of the thread that reads the pipes of one command.
#[derive(Debug)]
pub(super) struct Relay {
    /// Set when the command has ended, after which the thread no longer waits for a full queue.
    has_ended: Arc<AtomicBool>,
    /// Closing it wakes the thread.
    wake: PipeWriter,
    /// Closed by the thread when it has emptied the pipes after being woken.
    drained: oneshot::Receiver<()>,
}

impl Relay {
    /// Connects the streams of `command` that need it to pipes, and starts to read them. `None` if none does.
    /// Another `user` never inherits our streams, because it could read from a terminal, or overwrite a log.
    pub(super) fn start(
        capture: &Capture,
        stdout: Destination,
        user: Option<&Account>,
        command: &mut Command,
    ) -> io::Result<Option<Self>> {
        let relays_stdout = capture.label.is_some() || user.is_some();
        if !relays_stdout && capture.tail.is_none() {
            return Ok(None);
        }

        let has_ended = Arc::new(AtomicBool::new(false));
        let mut streams = Vec::new();
        let mut open = |sink: &'static Sink, tail| {
            sink.start()?;
            let (pipe, writer) = io::pipe()?;
            if let Some(user) = user {
                // A failure is ignored, because plain writes to the pipe still work.
                user.share(&writer).ok();
            }
            let label = capture.label.clone();
            let has_ended = has_ended.clone();
            streams.push(Stream { pipe, sink, label, tail, line: Vec::new(), has_ended });
            io::Result::Ok(writer)
        };

        command.stderr(open(&STDERR, capture.tail.clone())?);
        match stdout {
            Destination::Stdout if relays_stdout => _ = command.stdout(open(&STDOUT, None)?),
            Destination::Stderr if relays_stdout => _ = command.stdout(open(&STDERR, None)?),
            _ => {}
        }

        let (wake_rx, wake) = io::pipe()?;
        let (drained_tx, drained) = oneshot::channel();
        thread::Builder::new().name("leasehold-relay".into()).spawn(move || {
            relay(&mut streams, Some(&wake_rx));
            for stream in &mut streams {
                stream.drain();
            }
            drop((wake_rx, drained_tx));
            // A daemon that has left the command's session may still write.
            relay(&mut streams, None);
        })?;
        Ok(Some(Self { has_ended, wake, drained }))
    }

    /// Waits until all that the command wrote before its end has been read. This does not wait for the reader
    /// of our streams.
    pub(super) async fn finish(self) {
        self.has_ended.store(true, Ordering::Relaxed);
        drop(self.wake);
        self.drained.await.ok();
    }
}

/// Passes output on until all streams are closed, or the other end of `wake` is closed.
fn relay(streams: &mut Vec<Stream>, wake: Option<&PipeReader>) {
    while !streams.is_empty() {
        let pipes = streams.iter().map(|stream| &stream.pipe).chain(wake);
        let mut poll_fds: Vec<_> = pipes.map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
        if poll(&mut poll_fds, None).is_err() {
            thread::sleep(WAIT_STEP);
        }

        let ready: Vec<_> = poll_fds.iter().map(|pipe| !pipe.revents().is_empty()).collect();
        let (streams_ready, wake_ready) = ready.split_at(streams.len());
        let mut streams_ready = streams_ready.iter();
        // Read from the streams that are ready, and remove those that were closed.
        streams.retain_mut(|stream| {
            let is_ready = streams_ready.next() == Some(&true);
            if !is_ready {
                return true;
            }
            stream.forward_once(CHUNK_BYTES)
        });

        if wake_ready.contains(&true) {
            return;
        }
    }
}

/// One output stream of a command.
struct Stream {
    pipe: PipeReader,
    sink: &'static Sink,
    label: Option<String>,
    tail: Option<Tail>,
    /// The current partial line. Used only when lines are labelled.
    line: Vec<u8>,
    has_ended: Arc<AtomicBool>,
}

impl Stream {
    /// Reads at most `limit` bytes with one call, and forwards them. Returns whether the pipe is still open.
    fn forward_once(&mut self, limit: usize) -> bool {
        let mut buffer = vec![0; limit];
        match self.pipe.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
            Ok(0) | Err(_) => {
                self.end_line();
                false
            }
            Ok(length) => {
                self.forward(&buffer[..length]);
                true
            }
        }
    }

    /// Forwards what is in the pipe now, including an incomplete last line.
    fn drain(&mut self) {
        if let Ok(unread @ 1..) = ioctl_fionread(&self.pipe) {
            self.forward_once(usize::try_from(unread).unwrap_or(CHUNK_BYTES));
        }
        self.end_line();
    }

    /// Queues the incomplete last line, if there is one.
    fn end_line(&mut self) {
        if !self.line.is_empty() {
            self.label_lines(b"\n");
        }
    }

    fn forward(&mut self, bytes: &[u8]) {
        if let Some(tail) = &self.tail {
            tail.push(bytes);
        }
        match self.label {
            Some(_) => self.label_lines(bytes),
            None => self.sink.push(bytes, &self.has_ended),
        }
    }

    /// Queues each complete line with the label in front, and buffers the rest.
    fn label_lines(&mut self, bytes: &[u8]) {
        let label = self.label.as_deref().unwrap_or_default();
        let mut lines = Vec::new();
        for &byte in bytes {
            // A line may exceed the limit slightly, so that it is not split inside a UTF-8 character.
            let is_continuation_byte = byte & 0xc0 == 0x80;
            let limit = if is_continuation_byte { MAX_LINE + MAX_CONTINUATION_BYTES } else { MAX_LINE };
            if byte == b'\n' || self.line.len() >= limit {
                lines.extend_from_slice(label.as_bytes());
                lines.append(&mut self.line);
                lines.push(b'\n');
            }
            if byte != b'\n' {
                self.line.push(byte);
            }
            if lines.len() >= CHUNK_BYTES {
                self.sink.push(&std::mem::take(&mut lines), &self.has_ended);
            }
        }
        self.sink.push(&lines, &self.has_ended);
    }
}

/// This process's stdout or stderr, with the output queued for it.
struct Sink {
    fd: BorrowedFd<'static>,
    name: &'static str,
    queue: Mutex<Queue>,
    changed: Condvar,
}

struct Queue {
    /// The queued output, including the bytes that are being written.
    bytes: VecDeque<u8>,
    /// Whether the writer thread was started.
    has_writer: bool,
    /// The number of bytes that have left the queue.
    written: u64,
    /// Whether the reader has stopped reading. The next completed write clears it.
    is_stalled: bool,
    /// The number of bytes dropped since the last warning.
    dropped: usize,
}

impl Sink {
    const fn new(fd: BorrowedFd<'static>, name: &'static str) -> Self {
        let queue =
            Queue { bytes: VecDeque::new(), has_writer: false, written: 0, is_stalled: false, dropped: 0 };
        Self { fd, name, queue: Mutex::new(queue), changed: Condvar::new() }
    }

    /// Starts the writer thread, unless it is running.
    fn start(&'static self) -> io::Result<()> {
        let mut queue = lock(&self.queue);
        if !queue.has_writer {
            thread::Builder::new().name("leasehold-output".into()).spawn(|| self.write_forever())?;
            queue.has_writer = true;
        }
        Ok(())
    }

    /// Queues `bytes`, blocking while the queue is at its soft limit. Once the command has ended, this no
    /// longer blocks, so that the command's result is recorded in time.
    ///
    /// The bytes are dropped if the queue is at its hard limit, or at its soft limit with a stalled reader.
    fn push(&self, bytes: &[u8], has_ended: &AtomicBool) {
        if bytes.is_empty() {
            return;
        }
        let mut queue = self
            .wait_while(|queue| queue.bytes.len() >= QUEUE_SOFT_LIMIT && !has_ended.load(Ordering::Relaxed));
        let limit = if queue.is_stalled { QUEUE_SOFT_LIMIT } else { QUEUE_HARD_LIMIT };
        if queue.bytes.len() >= limit {
            queue.dropped += bytes.len();
        } else {
            queue.bytes.extend(bytes);
            self.changed.notify_all();
        }
    }

    /// Waits while `condition` holds and the reader is not stalled. Steps are counted instead of time, so
    /// that a pause of this process is not blamed on the reader.
    fn wait_while(&self, condition: impl Fn(&Queue) -> bool) -> MutexGuard<'_, Queue> {
        let mut queue = lock(&self.queue);
        let mut idle_steps = 0;
        while condition(&queue) && !queue.is_stalled {
            let before = queue.written;
            let waited = self.changed.wait_timeout_while(queue, WAIT_STEP, |queue| queue.written == before);
            (queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
            idle_steps = if queue.written == before { idle_steps + 1 } else { 0 };
            queue.is_stalled |= idle_steps >= STALL_STEPS;
        }
        queue
    }

    /// The loop of the writer thread, which moves the queued bytes to the descriptor.
    fn write_forever(&self) {
        loop {
            let waited = self.changed.wait_while(lock(&self.queue), |queue| queue.bytes.is_empty());
            let queue = waited.unwrap_or_else(PoisonError::into_inner);
            let chunk: Vec<u8> = queue.bytes.iter().copied().take(ATOMIC_WRITE).collect();
            drop(queue);

            // Write whole lines where possible, so that other writers cannot interleave within a line.
            let write_len = chunk.iter().rposition(|byte| *byte == b'\n').map_or(chunk.len(), |at| at + 1);
            let written = match write(self.fd, &chunk[..write_len]) {
                Ok(written) => written,
                Err(Errno::INTR) => continue,
                Err(Errno::AGAIN) => {
                    poll(&mut [PollFd::new(&self.fd, PollFlags::OUT)], None).ok();
                    continue;
                }
                // The reader is gone, or the disk is full. Discard the output, so that the job can go on.
                Err(_) => write_len,
            };

            let mut queue = lock(&self.queue);
            queue.bytes.drain(..written);
            queue.written += written as u64;
            queue.is_stalled = false;
            self.changed.notify_all();
            self.report_dropped(queue);
        }
    }

    /// Resets the count of dropped bytes, unlocks the queue, and logs a warning if there were any.
    fn report_dropped(&self, mut queue: MutexGuard<'_, Queue>) {
        let bytes = std::mem::take(&mut queue.dropped);
        drop(queue);
        if bytes > 0 {
            tracing::warn!(bytes, "output of commands was dropped, because {} was not read", self.name);
        }
    }
}

/// Blocks until the queued output is written, or its reader is stalled. Called at exit.
pub(crate) fn flush() {
    for sink in [&STDOUT, &STDERR] {
        // Wait only for the bytes that are queued now, because a daemon may go on writing.
        let queue = lock(&sink.queue);
        let end = queue.written + queue.bytes.len() as u64;
        drop(queue);
        sink.report_dropped(sink.wait_while(|queue| queue.written < end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(bytes: &[u8], lines: usize) -> Option<String> {
        let tail = Tail::default();
        bytes.chunks(7).for_each(|chunk| tail.push(chunk));
        tail.text(lines)
    }

    #[test]
    fn the_tail_is_the_last_lines_as_plain_text() {
        assert_eq!(tail(b"one\ntwo\r\n\n10%\r99%\rthree", 2).unwrap(), "two\nthree");
        assert_eq!(tail(b"\x1b[1;31mred\x1b[0m\t\x07\xff\n", 5).unwrap(), "red \u{fffd}\u{fffd}");
        assert_eq!(tail(b"at redis://app:swordfish@db\n", 5).unwrap(), "at redis://app:***@db");
        assert_eq!(tail(b" \n\n", 5), None);
    }

    #[test]
    fn password_masking_stops_at_end_of_line() {
        for (written, kept) in [
            (
                "connect(host=host, password=password)\nError: no",
                "connect(host=host, password=***\nError: no",
            ),
            ("host=db\npassword=one\npwd=two\nend", "host=db\npassword=***\npwd=***\nend"),
            ("+ PGPASSWORD=one psql\nend", "+ PGPASSWORD=***\nend"),
            ("at redis://db?token=swordfish\nend", "at redis://db?token=***\nend"),
            ("postgres://db:5432/app\nask ops@db", "postgres://db:5432/app\nask ops@db"),
        ] {
            assert_eq!(tail(written.as_bytes(), 5).unwrap(), kept);
        }
    }

    #[test]
    fn truncates_tail_at_char_boundary() {
        let text = tail(("€".repeat(50_000) + "end\n").as_bytes(), 20).unwrap();
        assert_eq!(text, "€".repeat(340) + "end");
    }
}
