//! The faults of a run and the log messages of its replicas, in their order.

use crate::faults::{Host, name};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::Write,
    hash::{DefaultHasher, Hash, Hasher},
    panic,
    sync::Once,
    time::Duration,
};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
};

/// How many of the libraries' last log messages a failure shows.
const SHOWN: usize = 30;
/// What the targets of their messages begin with.
const LIBRARIES: [&str; 4] = ["leasehold", "ractor", "h2::", "hyper"];

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) now: Duration,
    /// Whose tasks are running.
    pub(crate) host: Host,
    /// Set while a process is killed, because a real one says nothing then.
    pub(crate) is_muted: bool,
    /// The first panic of any task.
    pub(crate) panic: Option<String>,
    pub(crate) reached: BTreeMap<String, u64>,
    /// Whether each is a message of a library, and its text.
    lines: Vec<(bool, String)>,
    digest: DefaultHasher,
}

thread_local! {
    /// A run stays on one thread.
    pub(crate) static LOG: RefCell<Log> = RefCell::default();
}

impl Log {
    /// Adds a line that a failure always shows.
    pub(crate) fn note(&mut self, text: &str) {
        self.push(false, text);
    }

    fn push(&mut self, is_of_library: bool, text: &str) {
        if !self.is_muted {
            self.witness(text);
            self.lines.push((is_of_library, format!("{:8.2} s  {text}\n", self.now.as_secs_f64())));
        }
    }

    pub(crate) fn reach(&mut self, what: &str) {
        *self.reached.entry(what.into()).or_default() += 1;
    }

    /// Adds an event to the digest, by which two runs are compared.
    pub(crate) fn witness(&mut self, event: impl Hash) {
        (self.now, self.host, event).hash(&mut self.digest);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub(crate) fn show(&self, is_whole: bool) -> String {
        let of_libraries = self.lines.iter().filter(|(is_of_library, _)| *is_of_library && !is_whole);
        let mut hidden = of_libraries.count().saturating_sub(SHOWN);
        let shown = self.lines.iter().filter(|(is_of_library, _)| {
            let is_hidden = *is_of_library && hidden > 0;
            hidden -= usize::from(is_hidden);
            !is_hidden
        });
        shown.map(|(_, text)| text.as_str()).collect()
    }
}

/// Tokio and leasehold catch the panics of tasks and workers, so a failed assertion in one would pass in silence.
pub(crate) fn record_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            // A thread that is ending has no log, and one that writes to it cannot borrow it again.
            let _ = LOG.try_with(|log| {
                if let Ok(mut log) = log.try_borrow_mut() {
                    let text = format!("{} {}", name(log.host), panic.to_string().replacen('\n', " ", 1));
                    log.panic.get_or_insert(text);
                }
            });
            before(panic);
        }));
    });
}

/// Takes no spans, because they would cost more time than the calls.
pub(crate) struct Recorder;

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !metadata.is_span() && *metadata.level() <= Level::INFO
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
        let is_of_library = LIBRARIES.iter().any(|library| event.metadata().target().starts_with(library));
        LOG.with_borrow_mut(|log| {
            log.push(is_of_library, &format!("    {} {}{fields}", name(log.host), event.metadata().level()));
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
