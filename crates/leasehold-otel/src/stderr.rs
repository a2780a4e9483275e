//! Writes the log to standard error from a separate thread, so that a pipe that nobody reads cannot freeze
//! the process.
//!
//! A caller waits until its line is written, because nothing would flush a queue at `process::exit`, or after
//! the last line of `main`. If that takes too long, callers only queue their lines, until the thread has
//! caught up.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError},
    thread,
    time::Duration,
};

/// The log counts as blocked if a line waits for this long.
const MAX_WAIT: Duration = Duration::from_millis(100);
/// The size of a blocked log's queue above which its oldest lines are dropped.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    lines: VecDeque::new(),
    bytes: 0,
    total_queued: 0,
    total_finished: 0,
    dropped: 0,
    is_blocked: false,
});
/// Wakes the writer thread.
static LINE_QUEUED: Condvar = Condvar::new();
/// Wakes the callers that wait for their lines.
static LINE_WRITTEN: Condvar = Condvar::new();

/// The lines that wait for the writer thread, and that thread's progress.
struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The total size of `lines`.
    bytes: usize,
    /// The number of lines that were ever queued.
    total_queued: u64,
    /// How many of those were written, or reported as dropped.
    total_finished: u64,
    /// The number of dropped lines that the writer thread has yet to report.
    dropped: u64,
    /// Whether callers return without waiting. Set when a wait times out, and cleared when the queue is
    /// empty.
    is_blocked: bool,
}

impl Queue {
    /// Appends a line. If the log is blocked and the queue is full, drops the oldest lines first.
    fn push(&mut self, line: &[u8]) {
        while self.is_blocked
            && self.bytes > MAX_QUEUED_BYTES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
            self.dropped += 1;
        }

        self.lines.push_back(line.to_vec());
        self.bytes += line.len();
        self.total_queued += 1;
    }
}

fn lock_queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The log's writer. Each call of `write` must pass one whole line.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        static HAS_THREAD: OnceLock<bool> = OnceLock::new();
        let spawn_writer =
            || thread::Builder::new().name("leasehold-log".to_owned()).spawn(write_lines).is_ok();
        // The first line starts the writer thread. If that fails, all lines are written directly.
        let has_thread = *HAS_THREAD.get_or_init(spawn_writer);
        if !has_thread {
            return io::stderr().write(line);
        }

        let mut queue = lock_queue();
        queue.push(line);
        LINE_QUEUED.notify_one();

        if !queue.is_blocked {
            wait_until_written(queue, MAX_WAIT);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        // `write` has already waited for as long as a caller may be delayed.
        Ok(())
    }
}

/// Blocks until the queued lines are written, for at most `within`.
pub(crate) fn flush(within: Duration) {
    wait_until_written(lock_queue(), within);
}

/// Waits for the lines queued so far, and marks the log as blocked if that times out.
fn wait_until_written(queue: MutexGuard<'_, Queue>, within: Duration) {
    let target_count = queue.total_queued;
    let wait_result =
        LINE_WRITTEN.wait_timeout_while(queue, within, |queue| queue.total_finished < target_count);
    let (mut queue, _) = wait_result.unwrap_or_else(PoisonError::into_inner);
    queue.is_blocked |= queue.total_finished < target_count;
}

/// The main loop of the writer thread.
fn write_lines() {
    let mut queue = lock_queue();
    loop {
        let Some(line) = queue.lines.pop_front() else {
            queue.is_blocked = false;
            queue = LINE_QUEUED.wait(queue).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        queue.bytes -= line.len();
        let dropped = std::mem::take(&mut queue.dropped);
        drop(queue);

        // Write errors are ignored, because there is nowhere left to report them.
        if dropped > 0 {
            let warning = format!(
                "WARN leasehold: the log was not read, so lines are missing here dropped={dropped}\n"
            );
            let _ = io::stderr().write_all(warning.as_bytes());
        }
        let _ = io::stderr().write_all(&line);

        queue = lock_queue();
        queue.total_finished += dropped + 1;
        LINE_WRITTEN.notify_all();
    }
}
