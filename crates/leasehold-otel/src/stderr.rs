//! The log on standard error, and which of its lines their callers wait for.
//!
//! A wait costs a round trip between two threads, but nothing flushes the queue at `process::exit`. So callers
//! wait for warnings and errors, and for all lines that follow the last flush.

use crate::background_writer::BackgroundWriter;
use std::{
    io::{self, Write},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

const LINGER: Duration = Duration::from_millis(1);
const MIN_FLUSH_TIME: Duration = Duration::from_millis(100);

static WRITER: OnceLock<BackgroundWriter> = OnceLock::new();
/// Whether a `Telemetry` has installed the log, and is still to flush it.
static IS_FLUSH_AHEAD: AtomicBool = AtomicBool::new(false);

/// The destination of the log.
pub(crate) struct Stderr;

impl MakeWriter<'_> for Stderr {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter { is_urgent: true }
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> LineWriter {
        LineWriter { is_urgent: *metadata.level() <= Level::WARN || !IS_FLUSH_AHEAD.load(Relaxed) }
    }
}

/// Each call of `write` must pass one whole line.
pub(crate) struct LineWriter {
    is_urgent: bool,
}

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let writer =
            WRITER.get_or_init(|| BackgroundWriter::start(LINGER, |line, gap| write_line(&line, gap)));
        if !writer.has_thread() {
            return io::stderr().write(line);
        }
        writer.put_patiently(line.to_vec(), self.is_urgent);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        // `write` has already waited for as long as a caller may be delayed.
        Ok(())
    }
}

fn write_line(line: &[u8], dropped: u64) -> bool {
    if dropped > 0 {
        let warning =
            format!("WARN leasehold: the log was not read, so lines are missing here dropped={dropped}\n");
        // There is nowhere left to report an error.
        let _ = io::stderr().write_all(warning.as_bytes());
    }
    io::stderr().write_all(line).is_ok()
}

/// Lets callers leave their lines in the queue, until [`flush`] is called.
pub(crate) fn expect_flush() {
    IS_FLUSH_AHEAD.store(true, Relaxed);
}

/// Blocks until the queued lines are written, for at most `within` or [`MIN_FLUSH_TIME`].
pub(crate) fn flush(within: Duration) {
    IS_FLUSH_AHEAD.store(false, Relaxed);
    if let Some(writer) = WRITER.get() {
        // A collector that hangs may have used up all the time, which must not cost the last lines.
        writer.flush(within.max(MIN_FLUSH_TIME));
    }
}
