//! Reports the changes that any process makes to the store.
//!
//! A [`Signal`] prompts the subscription to read the rows written since its last read, or to check sessions.
//! What it finds becomes the [`Event`]s that it delivers.
//!
//! Signals come from the operating system's *file events*, and from a periodic *safety poll*. File events
//! only reduce latency: if one is lost, the next poll finds the change.
//!
//! A *session* is a file that a process keeps locked. Once it is unlocked, that process has ended, and so
//! have its ephemeral entries.

use crate::{
    database::Progress,
    files::Files,
    platform::SessionState,
    session,
    shared::Shared,
    wake::{FileEvents, Signal, Signals},
    worker::Worker,
};
use leasehold_core::{
    LeaseName, ReplicaId,
    driver::{Collection, DriverError, Event, Key, SessionId, Subscription, Topic},
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};

/// The poll interval without file events. Linux allows only 128 inotify instances per user by default.
const POLL_WITHOUT_EVENTS: Duration = Duration::from_millis(20);
/// The poll interval if the system does not report that a file was closed.
const POLL_WITHOUT_CLOSES: Duration = Duration::from_millis(100);
/// Pauses in milliseconds between checks of a closed session file, because the kernel reports the close a
/// moment before it releases the lock.
const RECHECK_PAUSES_MS: [u64; 5] = [0, 1, 3, 10, 30];

/// A subscription to the changes in the store of a [`SqliteDriver`](crate::SqliteDriver).
#[derive(Debug)]
pub struct SqliteSubscription {
    reader: Arc<Worker>,
    topics: BTreeSet<Topic>,
    /// How far the changes of the store have been read.
    progress: Progress,
    /// Events that were not delivered yet.
    events: VecDeque<Event>,
    signals: Arc<Signals>,
    /// Signals that have been received but not fully handled. They stay here until they are handled, because
    /// `next` may be dropped at any await.
    pending: BTreeSet<Signal>,
    /// The watcher of the store's files. `None` if the system provides no file events.
    file_events: Option<FileEvents>,
    polls: Interval,
}

impl SqliteSubscription {
    /// Creates a subscription without topics, which starts after the store's latest change.
    pub(crate) async fn new(reader: Arc<Worker>) -> Result<Self, DriverError> {
        let mut subscription = Self {
            polls: interval(reader.shared.config.safety_poll),
            reader,
            topics: BTreeSet::new(),
            progress: Progress::default(),
            events: VecDeque::new(),
            signals: Arc::default(),
            pending: BTreeSet::new(),
            file_events: None,
        };
        // Listens before it reads, so that changes in between are not missed.
        subscription.listen().await?;
        subscription.progress = subscription.reader.run(|database| database.progress()).await?;
        Ok(subscription)
    }

    /// Listens to file events if the system provides them, and otherwise polls more often.
    async fn listen(&mut self) -> Result<(), DriverError> {
        let signals = self.signals.clone();
        let file_events =
            self.reader.run(|database| Ok(FileEvents::new(&database.shared.files, signals))).await?;

        let Shared { address, config, .. } = &*self.reader.shared;
        let period = match &file_events {
            Ok(_) if cfg!(target_os = "linux") => config.safety_poll,
            Ok(_) => config.safety_poll.min(POLL_WITHOUT_CLOSES),
            Err(_) => config.safety_poll.min(POLL_WITHOUT_EVENTS),
        };
        // Each poll tries to listen again, so warn only when the period changes.
        if let Err(cause) = &file_events
            && self.polls.period() != period
        {
            tracing::warn!(
                store = %address,
                %cause,
                "the filesystem provides no events; reading the store every {period:?} instead"
            );
        }

        self.polls = interval(period);
        self.polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Skip the first tick, which would be immediate.
        self.polls.reset();
        self.file_events = file_events.ok();
        Ok(())
    }

    /// Handles one pending signal, if any. It stays pending if this fails or is cancelled.
    async fn handle_next_signal(&mut self) -> Result<(), DriverError> {
        if let Some(signal) = self.pending.first().cloned() {
            self.on_signal(&signal).await?;
            self.pending.remove(&signal);
        }
        Ok(())
    }

    async fn on_signal(&mut self, signal: &Signal) -> Result<(), DriverError> {
        match signal {
            Signal::Written => self.read_changes().await,
            Signal::Closed(session) => {
                self.check_closed(session).await;
                Ok(())
            }
            Signal::Poll => {
                let files = &self.reader.shared.files;
                if !self.file_events.as_ref().is_some_and(|events| events.is_current(files)) {
                    self.listen().await?;
                }
                self.read_changes().await?;
                // There may be thousands of lease topics, so skip ahead to the sessions in the ordered set.
                let sessions = self.topics.range(Topic::Session(SessionId::default())..);
                self.events.extend(session_end_events(&self.reader.shared.files, sessions));
                Ok(())
            }
        }
    }

    /// Reads the rows written since the last read, and queues an event for each that a topic covers.
    async fn read_changes(&mut self) -> Result<(), DriverError> {
        let since = self.progress;
        let (progress, changes) = self.reader.run(move |database| database.changes_since(since)).await?;
        self.progress = progress;
        let Some(changes) = changes else {
            // The database was reopened and may be a different file, so changes may have been missed.
            self.events.push_back(Event::Missed);
            return Ok(());
        };
        for (key, entry) in changes {
            if covers(&self.topics, &key) {
                self.events.push_back(match entry {
                    Some(entry) => Event::Changed(key, entry),
                    None => Event::Touched(key),
                });
            }
        }
        Ok(())
    }

    /// Queues an event if a subscribed session, whose file was just closed, has ended.
    async fn check_closed(&mut self, session: &SessionId) {
        if !self.topics.contains(&Topic::Session(session.clone())) {
            return;
        }
        for pause in RECHECK_PAUSES_MS {
            if pause > 0 {
                sleep(Duration::from_millis(pause)).await;
            }
            match session::state(&self.reader.shared.files, session) {
                SessionState::Alive => {}
                SessionState::Ended => {
                    self.events.push_back(Event::SessionEnded(session.clone()));
                    return;
                }
                SessionState::Unknown => return,
            }
        }
    }
}

impl Subscription for SqliteSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.topics.extend(add.iter().cloned());
        for topic in remove {
            self.topics.remove(topic);
        }
        // A session may have ended after its entry was read.
        self.events.extend(session_end_events(&self.reader.shared.files, add));
        Ok(())
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            if !self.pending.is_empty() {
                self.handle_next_signal().await?;
                continue;
            }
            tokio::select! {
                () = self.signals.receive(&mut self.pending) => {}
                _ = self.polls.tick() => {
                    self.pending.insert(Signal::Poll);
                }
            }
        }
    }

    /// Handles one pending signal to completion. The caller drops `next` for each periodic check, so on a
    /// slow disk `next` alone might never finish a read.
    async fn check(&mut self) -> Result<(), DriverError> {
        self.handle_next_signal().await
    }
}

/// Returns an event for each session in `topics` that has ended.
fn session_end_events<'t>(
    files: &Files,
    topics: impl IntoIterator<Item = &'t Topic>,
) -> impl Iterator<Item = Event> {
    topics.into_iter().filter_map(|topic| match topic {
        Topic::Session(id) if session::state(files, id) == SessionState::Ended => {
            Some(Event::SessionEnded(id.clone()))
        }
        _ => None,
    })
}

/// Like [`Topic::covers`], but fast for thousands of topics.
fn covers(topics: &BTreeSet<Topic>, key: &Key) -> bool {
    let group = || key.group.clone();
    match key.collection {
        Collection::Lease if topics.contains(&Topic::Leases) => true,
        Collection::Lease => {
            LeaseName::from_stored(group()).is_ok_and(|name| topics.contains(&Topic::Lease(name)))
        }
        Collection::Message => ReplicaId::from_stored(group())
            .is_ok_and(|recipient| topics.contains(&Topic::Messages(recipient))),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
