//! Writes lines on a thread of their own, so that a pipe that nobody reads cannot freeze the process.
//!
//! This module is only for the leasehold crates, and may change in any release.
//!
//! `tracing_appender::non_blocking` does nearly this. But it cannot wait for one line, it does not count the
//! lines that could not be written, and it reports a full queue on standard output.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

/// The longest wait of [`BackgroundWriter::put_patiently`].
const MAX_WAIT: Duration = Duration::from_millis(100);
/// The size of the queue above which patient callers wait, so that a slow reader misses nothing.
const BACKPRESSURE_BYTES: usize = 64 * 1024;
/// The size of the queue above which its oldest lines are dropped.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;
const STACK_BYTES: usize = 128 * 1024;

/// A bounded queue of lines, and the thread that writes them until the process ends. Clones share both.
#[derive(Clone)]
pub struct BackgroundWriter {
    shared: Arc<Shared>,
    has_thread: bool,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Wakes the thread.
    has_work: Condvar,
    /// Wakes the callers that wait for their lines.
    has_written: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Line>,
    /// The total size of `lines`.
    bytes: usize,
    /// The number of lines that were ever queued.
    total_queued: u64,
    /// How many of those the thread has left behind, written or not.
    total_finished: u64,
    /// How many lines did not fit, or could not be written.
    total_dropped: u64,
    /// The number of lines that were dropped just before the first of `lines`.
    gap: u64,
    /// Whether a caller waits for a line that has left `lines`.
    is_current_awaited: bool,
    /// Whether the thread sleeps until it is woken.
    is_idle: bool,
    /// Set when nothing was written during a whole wait, and cleared when the queue is empty.
    is_blocked: bool,
}

struct Line {
    text: Vec<u8>,
    is_awaited: bool,
}

impl BackgroundWriter {
    /// Starts the thread. `write` gets each line and the number of lines that were dropped just before it,
    /// and returns whether it has written the line.
    ///
    /// When the queue is empty, the thread lets lines gather for `linger`, so that a busy caller need not
    /// wake it for each.
    pub fn start(linger: Duration, mut write: impl FnMut(Vec<u8>, u64) -> bool + Send + 'static) -> Self {
        let shared = Arc::new(Shared::default());
        let of_thread = shared.clone();
        let thread = thread::Builder::new().name("leasehold-log".to_owned()).stack_size(STACK_BYTES);
        let has_thread = thread.spawn(move || of_thread.write_lines(linger, &mut write)).is_ok();
        Self { shared, has_thread }
    }

    /// Returns whether the thread could be started. Without it, every line is dropped.
    #[must_use]
    pub const fn has_thread(&self) -> bool {
        self.has_thread
    }

    /// Queues a line that ends with a newline. Never blocks.
    pub fn put(&self, line: Vec<u8>) {
        drop(self.push(line));
    }

    /// Queues a line, and waits up to 100 ms for its write if it `is_urgent` or the queue is long. After a
    /// wait in which nothing was written, no caller waits until the thread has caught up.
    pub fn put_patiently(&self, line: Vec<u8>, is_urgent: bool) {
        let queue = self.push(line);
        if !queue.is_blocked && (is_urgent || queue.bytes > BACKPRESSURE_BYTES) {
            self.shared.wait_until_written(queue, MAX_WAIT);
        }
    }

    /// Blocks until the queued lines are written or dropped. Returns `false` if `timeout` is over first.
    pub fn flush(&self, timeout: Duration) -> bool {
        self.shared.wait_until_written(self.shared.lock(), timeout)
    }

    /// Returns how many lines were dropped so far, because the queue was full or a write failed.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.shared.lock().total_dropped
    }

    fn push(&self, line: Vec<u8>) -> MutexGuard<'_, Queue> {
        let mut queue = self.shared.lock();
        if self.has_thread {
            queue.push(line);
        } else {
            queue.total_dropped += 1;
        }
        if std::mem::take(&mut queue.is_idle) {
            self.shared.has_work.notify_one();
        }
        queue
    }
}

impl fmt::Debug for BackgroundWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackgroundWriter").finish_non_exhaustive()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the lines queued so far, and returns whether they were finished in time.
    fn wait_until_written(&self, mut queue: MutexGuard<'_, Queue>, timeout: Duration) -> bool {
        let finished_before = queue.total_finished;
        let target = queue.total_queued;
        match queue.lines.back_mut() {
            Some(last) => last.is_awaited = true,
            None => queue.is_current_awaited = true,
        }
        self.has_work.notify_one();
        let result =
            self.has_written.wait_timeout_while(queue, timeout, |queue| queue.total_finished < target);
        let (mut queue, wait) = result.unwrap_or_else(PoisonError::into_inner);
        queue.is_blocked |= wait.timed_out() && queue.total_finished == finished_before;
        !wait.timed_out()
    }

    fn write_lines(&self, linger: Duration, write: &mut dyn FnMut(Vec<u8>, u64) -> bool) {
        let mut queue = self.lock();
        loop {
            while let Some(line) = queue.pop() {
                let gap = std::mem::take(&mut queue.gap);
                drop(queue);
                let is_written = write(line, gap);

                queue = self.lock();
                queue.total_finished += gap + 1;
                queue.total_dropped += u64::from(!is_written);
                if queue.is_current_awaited {
                    // An awaited line that was dropped meanwhile is finished only with the next one.
                    queue.is_current_awaited = queue.gap > 0;
                    self.has_written.notify_all();
                }
            }
            queue.is_blocked = false;
            if !linger.is_zero() {
                (queue, _) =
                    self.has_work.wait_timeout(queue, linger).unwrap_or_else(PoisonError::into_inner);
            }
            while queue.lines.is_empty() {
                queue.is_idle = true;
                queue = self.has_work.wait(queue).unwrap_or_else(PoisonError::into_inner);
            }
        }
    }
}

impl Queue {
    fn push(&mut self, text: Vec<u8>) {
        // The oldest line does not count, so that a single huge one is not dropped at once.
        while self.lines.front().is_some_and(|oldest| self.bytes - oldest.text.len() > MAX_QUEUED_BYTES) {
            self.pop();
            self.gap += 1;
            self.total_dropped += 1;
        }
        self.bytes += text.len();
        self.total_queued += 1;
        self.lines.push_back(Line { text, is_awaited: false });
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.text.len();
        self.is_current_awaited |= line.is_awaited;
        Some(line.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// Returns a writer whose writes block until they are received.
    fn unread() -> (BackgroundWriter, mpsc::Receiver<u64>) {
        let (gap_tx, gap_rx) = mpsc::sync_channel(0);
        (BackgroundWriter::start(Duration::ZERO, move |_, gap| gap_tx.send(gap).is_ok()), gap_rx)
    }

    #[test]
    fn a_caller_waits_only_for_an_urgent_line_or_a_long_queue() {
        for (bytes, is_urgent, waits) in
            [(1, false, false), (1, true, true), (BACKPRESSURE_BYTES + 1, false, true)]
        {
            let (writer, _gaps) = unread();
            writer.put_patiently(vec![0; bytes], is_urgent);
            // Only a wait finds out that nobody reads.
            assert_eq!(writer.shared.lock().is_blocked, waits, "{bytes} bytes, urgent: {is_urgent}");
        }
    }

    #[test]
    fn a_flush_ends_the_lingering() {
        let writer = BackgroundWriter::start(10 * PATIENCE, |_, _| true);
        for _ in 0..3 {
            writer.put(vec![0]);
            assert!(writer.flush(PATIENCE));
        }
    }

    #[test]
    fn each_line_is_written_or_counted() {
        let (writer, gaps) = unread();
        for _ in 0..10 {
            writer.put(vec![0; MAX_QUEUED_BYTES / 2]);
        }
        let dropped = writer.dropped();
        assert!(dropped > 0);
        assert_eq!((dropped..10).map(|_| gaps.recv_timeout(PATIENCE).unwrap()).sum::<u64>(), dropped);
        assert!(writer.flush(PATIENCE));
    }
}
