//! Writes machine-readable events, one JSON object per line, to a file, a FIFO or standard error.
//!
//! The names and fields are a stable interface. Writing an event never blocks or fails the caller; see
//! [`background_writer`].

mod event;

pub(crate) use event::ms;
pub use event::{Event, Past};

use crate::{
    background_writer::{self, BackgroundWriter},
    child::ChildStatus,
    log::Level,
};
use jiff::Timestamp;
use leasehold::{Fence, LeaseName, ReplicaId, Term, observe::Happening};
use leasehold_core::internal::sync::lock;
use rustix::io::Errno;
use serde::Serialize;
use std::{
    collections::HashMap,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

/// The writer of events. Clones share it.
#[derive(Debug, Clone)]
pub struct Events {
    /// The destination, or `None` without `--events`.
    writer: Option<BackgroundWriter>,
    replica: ReplicaId,
    /// Renewals are written only at the log level `debug` or `trace`.
    includes_renewals: bool,
    /// The outcome of the last command under each lease, which the library does not know.
    outcomes: Arc<Mutex<HashMap<LeaseName, CommandOutcome>>>,
}

/// The file of `--events` cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot write events to {path}: {errno}; the lease was not requested")]
pub struct EventsError {
    path: String,
    #[source]
    errno: Errno,
}

/// The JSON object of one event. The fields are written in this order.
#[derive(Serialize)]
struct EventRecord<'a> {
    at: String,
    #[serde(flatten)]
    event: &'a Event,
    lease: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    replica: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<u64>,
    /// Whether the lease is held in shared mode. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shared: bool,
}

impl<'a> EventRecord<'a> {
    fn new(
        at: Timestamp,
        lease: &LeaseName,
        replica: Option<&ReplicaId>,
        fence: Option<Fence>,
        event: &'a Event,
    ) -> Self {
        Self {
            at: format!("{at:.3}"),
            event,
            lease: lease.to_string(),
            replica: replica.map(ToString::to_string),
            fence: fence.map(Fence::get),
            shared: replica.is_some_and(ReplicaId::is_shared),
        }
    }

    fn to_json_line(&self) -> String {
        // Serializing strings and numbers cannot fail.
        serde_json::to_string(self).map_or_else(|_| String::new(), |json| crate::escape::line(&json) + "\n")
    }
}

/// The `outcome` and the `status` for [`Event::WorkerEnded`]. A command that was not started has no status.
#[derive(Debug)]
struct CommandOutcome {
    outcome: &'static str,
    exit_code: Option<u8>,
}

impl Events {
    /// Opens the destination of `--events`. A `path` of `-` means standard error, and `None` disables events.
    /// Each event is tagged with `replica`. Renewals are included only if `log` is `debug` or `trace`.
    ///
    /// # Errors
    /// [`EventsError`] if the path cannot be opened now. Later failures only drop events.
    pub fn open(path: Option<&Path>, replica: &ReplicaId, log: Level) -> Result<Self, EventsError> {
        let writer = match path {
            None => None,
            Some(path) if path == Path::new("-") => Some(background_writer::stderr().clone()),
            Some(path) => Some(
                background_writer::append(path)
                    .map_err(|errno| EventsError { path: path.display().to_string(), errno })?,
            ),
        };
        Ok(Self {
            writer,
            replica: replica.clone(),
            includes_renewals: log >= Level::Debug,
            outcomes: Arc::default(),
        })
    }

    /// Writes an event for `lease`, stamped with the current time.
    pub fn put(&self, lease: &LeaseName, fence: Option<Fence>, event: &Event) {
        let is_shared = false;
        self.write(Timestamp::now(), lease, fence, is_shared, event);
    }

    /// Writes an event with the lease and fencing token of `term`, stamped with the current time.
    pub(crate) fn put_for_term(&self, term: &Term, event: &Event) {
        self.write(Timestamp::now(), term.name(), Some(term.fence()), term.is_shared(), event);
    }

    /// Converts and writes a library event, unless it is filtered out or has no [`Event`] counterpart.
    pub fn observe(&self, observed: &leasehold::observe::Event) {
        let is_filtered_out = matches!(observed.what, Happening::Renewed { .. }) && !self.includes_renewals;
        if self.writer.is_none() || is_filtered_out {
            return;
        }
        let Some(mut event) = Event::from_happening(&observed.what) else { return };
        // Consume the recorded outcome, so that a later term does not report it again.
        if let Event::WorkerEnded { outcome, status } = &mut event
            && let Some(command) = lock(&self.outcomes).remove(&observed.lease)
        {
            *status = command.exit_code;
            // The library's worker supervises the command, and finishes even if the command fails. Report the
            // command's outcome in that case.
            if *outcome == "finished" {
                *outcome = command.outcome;
            }
        }
        // Clamp a time that `Timestamp` cannot represent, instead of dropping the event.
        let at = Timestamp::try_from(observed.at).unwrap_or(Timestamp::MAX);
        self.write(at, &observed.lease, observed.fence, observed.is_shared, &event);
    }

    /// Records how the command ended, for the next `worker-ended` event.
    pub(crate) fn record_outcome(
        &self,
        lease: &LeaseName,
        outcome: &'static str,
        status: Option<ChildStatus>,
    ) {
        let entry = CommandOutcome { outcome, exit_code: status.map(ChildStatus::code) };
        lock(&self.outcomes).insert(lease.clone(), entry);
    }

    /// Flushes the events, for at most `within`. Returns how many were dropped.
    #[must_use]
    pub fn finish(&self, within: Duration) -> u64 {
        self.writer.as_ref().map_or(0, |writer| {
            writer.flush(within);
            writer.dropped()
        })
    }

    fn write(&self, at: Timestamp, lease: &LeaseName, fence: Option<Fence>, shared: bool, event: &Event) {
        if let Some(writer) = &self.writer {
            let record =
                EventRecord { shared, ..EventRecord::new(at, lease, Some(&self.replica), fence, event) };
            writer.put(record.to_json_line().into_bytes());
        }
    }
}

/// Formats one event as a line of JSON with its newline.
#[must_use]
pub fn line(
    at: Timestamp,
    lease: &LeaseName,
    replica: Option<&ReplicaId>,
    fence: Option<Fence>,
    event: &Event,
) -> String {
    EventRecord::new(at, lease, replica, fence, event).to_json_line()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_line_format_is_stable() {
        let at: Timestamp = "2026-03-01T12:00:00.1234Z".parse().unwrap();
        let lease = LeaseName::new("a \"b\" ü").unwrap();
        let replica = ReplicaId::new("r1").unwrap();
        let event = Event::Acquired {
            predecessor: Past { fate: "expired", fence: Some(6) },
            waited_ms: Some(12),
            trusted_ms: Some(9000),
        };
        assert_eq!(
            line(at, &lease, Some(&replica), Some(Fence::new(7).unwrap()), &event),
            concat!(
                r#"{"at":"2026-03-01T12:00:00.123Z","event":"acquired","#,
                r#""predecessor":{"fate":"expired","fence":6},"waited_ms":12,"trusted_ms":9000,"#,
                r#""lease":"a \"b\" ü","replica":"r1","fence":7}"#,
                "\n"
            )
        );
        assert_eq!(
            line(at, &lease, None, None, &Event::Campaigning),
            "{\"at\":\"2026-03-01T12:00:00.123Z\",\"event\":\"campaigning\",\"lease\":\"a \\\"b\\\" ü\"}\n"
        );
    }
}
