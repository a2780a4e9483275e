//! Cross-process notifications. After each change that others may be waiting for, a process writes to the
//! *wake file*, which subscriptions watch.
//!
//! Watching the database file instead would wake every process on every renewal.
//!
//! Subscriptions also watch the *session* files, which processes keep open and locked until they end.

use crate::{
    error::Fault,
    files::Files,
    platform::{self, FileId},
};
use leasehold_core::{driver::SessionId, internal::sync::lock};
use notify::{
    Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher,
    event::{AccessKind, AccessMode},
};
use std::{
    collections::BTreeSet,
    fs::File,
    sync::{Arc, Mutex},
};
use tokio::sync::Notify;

/// Wakes other processes by writing to the wake file.
#[derive(Debug, Default)]
pub(crate) struct Notifier {
    /// The wake file, which on Unix stays open between writes.
    file: Option<File>,
}

impl Notifier {
    /// Wakes the waiting subscriptions in all processes. If this fails, they find the change with their
    /// periodic poll.
    pub(crate) fn notify(&mut self, files: &Files) {
        if let Err(cause) = self.write_wake_file(files) {
            tracing::debug!(%cause, "cannot notify other processes; they will find the change by polling");
        }
    }

    fn write_wake_file(&mut self, files: &Files) -> Result<(), Fault> {
        // Writing to a removed file would not wake any process, so such a file is opened anew.
        let open_file = self.file.take().filter(platform::is_linked);
        let file = match open_file {
            Some(file) => file,
            None => files.open_beside(&files.wake)?,
        };
        self.file = platform::write_wake_file(file).map_err(Fault::file(&files.wake))?;
        Ok(())
    }
}

/// A reason to check for changes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    /// A process has changed something.
    Written,
    /// The file of a session was closed, so its process may have ended.
    Closed(SessionId),
    /// Events were lost, or the poll interval has passed.
    Poll,
}

/// Signals that were not handled yet. Duplicates are coalesced.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    // A std mutex is enough, because it is never held across an await.
    pending: Mutex<BTreeSet<Signal>>,
    arrived: Notify,
}

impl Signals {
    fn send(&self, signal: Signal) {
        lock(&self.pending).insert(signal);
        self.arrived.notify_one();
    }

    /// Waits for signals, and moves them into `received`. Cancel safe.
    pub(crate) async fn receive(&self, received: &mut BTreeSet<Signal>) {
        self.arrived.notified().await;
        received.append(&mut lock(&self.pending));
    }
}

/// A watcher that turns the operating system's events for the store's files into signals, until dropped.
#[derive(Debug)]
pub(crate) struct FileEvents {
    _watcher: RecommendedWatcher,
    /// The identities of the watched paths. A watch does not follow a path that is removed and created again,
    /// so [`Self::is_current`] compares these with the present ones.
    watched_ids: [Option<FileId>; 2],
}

impl FileEvents {
    /// Watches the wake file and the directory of sessions, creating both if they are missing.
    pub(crate) fn new(files: &Files, signals: Arc<Signals>) -> notify::Result<Self> {
        let to_notify_error = |fault: Fault| notify::Error::generic(&fault.to_string());
        // Only existing paths can be watched, so create both.
        drop(files.open_beside(&files.wake).map_err(to_notify_error)?);
        files.make_dir(&files.sessions).map_err(to_notify_error)?;
        let watched_files = files.clone();
        let mut watcher = notify::recommended_watcher(move |event| {
            if let Some(signal) = signal_for_event(&watched_files, event) {
                signals.send(signal);
            }
        })?;
        let watched_ids = Self::current_ids(files);
        watcher.watch(&files.wake, RecursiveMode::NonRecursive)?;
        watcher.watch(&files.sessions, RecursiveMode::NonRecursive)?;
        Ok(Self { _watcher: watcher, watched_ids })
    }

    /// Whether the watches are still on the files that have these names now.
    pub(crate) fn is_current(&self, files: &Files) -> bool {
        self.watched_ids.iter().all(Option::is_some) && self.watched_ids == Self::current_ids(files)
    }

    fn current_ids(files: &Files) -> [Option<FileId>; 2] {
        [platform::file_id(&files.wake), platform::file_id(&files.sessions)]
    }
}

/// Translates a file event, or returns `None` if it is irrelevant. If events may be lost, asks for a poll.
fn signal_for_event(files: &Files, event: notify::Result<Event>) -> Option<Signal> {
    let Ok(event) = event else { return Some(Signal::Poll) };
    if event.need_rescan() {
        return Some(Signal::Poll);
    }
    let path = event.paths.first()?;
    match event.kind {
        EventKind::Modify(kind) if platform::is_write(kind) && *path == files.wake => Some(Signal::Written),
        // Only closes by a writer count, because probing a session opens and closes its file for reading.
        EventKind::Access(AccessKind::Close(AccessMode::Write)) if path.parent() == Some(&files.sessions) => {
            Some(Signal::Closed(path.file_name()?.to_str()?.into()))
        }
        _ => None,
    }
}
