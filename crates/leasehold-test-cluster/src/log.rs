//! Collects the faults of a run and the `tracing` events of its replicas, in the order they occur.

use crate::{
    faults::{Host, host_name},
    journal::{Journal, Line, Source, Turn},
};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::Write,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
};

/// The prefixes of the log targets that belong to libraries, and not to the user's code.
const LIBRARY_TARGETS: [&str; 4] = ["leasehold", "ractor", "h2::", "hyper"];

/// The record of one run: its log lines, its coverage counters, and a digest of what has happened.
#[derive(Default)]
pub(crate) struct Log {
    /// The simulated time since the start of the run.
    pub(crate) now: Duration,
    /// The host whose tasks are running.
    pub(crate) host: Host,
    /// Set while a process is being killed, because a real process logs nothing then.
    pub(crate) is_muted: bool,
    /// Coverage counters: how often each fault has begun, and each rare state was reached.
    pub(crate) reached: BTreeMap<String, u64>,
    /// Stores the lines where other threads can read them, even if the run hangs.
    pub(crate) journal: Arc<Journal>,
    /// A hash of all events so far. Two runs of a seed have the same digest if the replay was exact.
    digest: DefaultHasher,
}

thread_local! {
    /// The log of the current run. It is thread-local, because a run stays on one thread.
    pub(crate) static LOG: RefCell<Log> = RefCell::default();
}

impl Log {
    pub(crate) fn new(journal: Arc<Journal>) -> Self {
        Self { journal, ..Self::default() }
    }

    /// Records that the scheduler gives `host` its next time slice, and unmutes the log.
    pub(crate) fn begin_turn(&mut self, at: Duration, host: Host) {
        self.now = at;
        self.host = host;
        self.is_muted = false;
        self.journal.begin_turn(Turn { at, host });
    }

    /// Adds a line from the test itself, for the report of a failure.
    pub(crate) fn note(&mut self, text: &str) {
        self.push(Source::Test, text.into());
    }

    /// Records the start of a fault, with its number if the seed has planned it.
    pub(crate) fn note_fault(&mut self, number: Option<u32>, text: &str) {
        let suffix = number.map(|number| format!(" (fault {number})")).unwrap_or_default();
        self.push(Source::Fault(number), format!("+ {text}{suffix}"));
    }

    /// Adds a line to the journal and the digest, unless the log is muted.
    fn push(&mut self, source: Source, text: String) {
        if !self.is_muted {
            self.add_to_digest(&text);
            self.journal.push(Line { at: self.now, source, text });
        }
    }

    /// Increments the counter of a fault or a rare state.
    pub(crate) fn count(&mut self, counter: &str) {
        *self.reached.entry(counter.into()).or_default() += 1;
    }

    /// Adds an event to the digest, by which two runs are compared.
    pub(crate) fn add_to_digest(&mut self, event: impl Hash) {
        (self.now, self.host, event).hash(&mut self.digest);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.finish()
    }
}

/// A subscriber that writes events to [`LOG`]. It ignores spans, which would cost more time than the calls
/// that they trace.
pub(crate) struct Recorder;

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // The lease events of single shards are at debug level, but explain many failures. Renewals, which
        // have the field `remaining`, are too frequent to keep.
        let is_lease_event =
            metadata.target() == "leasehold::event" && metadata.fields().field("remaining").is_none();
        !metadata.is_span() && (*metadata.level() <= Level::INFO || is_lease_event)
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = String::new();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            let _ = if field.name() == "message" {
                write!(fields, " {value:?}")
            } else {
                write!(fields, " {field}={value:?}")
            };
        });

        let level = *event.metadata().level();
        let target = event.metadata().target();
        let is_from_library = LIBRARY_TARGETS.iter().any(|prefix| target.starts_with(prefix));
        // Warnings, errors and acquisitions of leases are notable. In `tracing`, a more severe level compares
        // as lower.
        let is_notable = level <= Level::WARN || fields.starts_with(" acquired");
        let source = if !is_from_library {
            Source::Test
        } else if is_notable {
            Source::Notable
        } else {
            Source::Library
        };
        LOG.with_borrow_mut(|log| log.push(source, format!("    {} {level}{fields}", host_name(log.host))));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        // Spans are disabled, so any valid (non-zero) id will do.
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
