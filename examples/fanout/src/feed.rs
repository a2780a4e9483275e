//! The upstream feed: numbered events, readable from any number that is still retained.
//!
//! `GET /events?after=N` waits for the events after N, and answers with a JSON array of some. An event that is no longer
//! retained is `410 Gone`, never silently skipped.

use super::event::Event;
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::sync::watch;

/// A feed. Clones are the same feed.
#[derive(Debug, Clone)]
pub struct Feed {
    retained: Arc<Mutex<VecDeque<Event>>>,
    retention: usize,
    // The number of the newest event: readers sleep on it. Its lock is never held together with the other.
    head: Arc<watch::Sender<u64>>,
}

/// What a reader asks for.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct After {
    /// The last event that it has.
    #[serde(default)]
    pub after: u64,
}

/// The event asked for is no longer kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the feed retains no event before {oldest}: nothing was read, and a reader cannot resume from where it was"
)]
pub struct Gone {
    /// The oldest event that is kept.
    pub oldest: u64,
}

impl Feed {
    /// An empty feed that keeps the newest `retention` events (at least 1).
    #[must_use]
    pub fn new(retention: usize) -> Self {
        Self { retained: Arc::default(), retention: retention.max(1), head: Arc::new(watch::Sender::new(0)) }
    }

    /// Emits the next event, and returns it.
    pub fn emit(&self, payload: String) -> Event {
        let event = {
            let mut retained = self.lock();
            let event = Event { seq: *self.head.borrow() + 1, payload };
            if retained.len() == self.retention {
                retained.pop_front();
            }
            retained.push_back(event.clone());
            event
        };
        self.head.send_replace(event.seq);
        event
    }

    /// The number of the newest event; 0 before the first.
    #[must_use]
    pub fn head(&self) -> u64 {
        *self.head.borrow()
    }

    /// The events from `from` on, at most `limit` of them: empty if none is there yet.
    ///
    /// # Errors
    /// [`Gone`] if that event is no longer retained.
    pub fn read(&self, from: u64, limit: usize) -> Result<Vec<Event>, Gone> {
        let retained = self.lock();
        let Some(oldest) = retained.front().map(|e| e.seq) else { return Ok(Vec::new()) };
        let skip = from.max(1).checked_sub(oldest).ok_or(Gone { oldest })?;
        let skip = usize::try_from(skip).unwrap_or(usize::MAX);
        Ok(retained.iter().skip(skip).take(limit).cloned().collect())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Event>> {
        // No code of a caller runs under this lock.
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The handler of `GET /events`.
pub async fn events(State(feed): State<Feed>, Query(After { after }): Query<After>) -> Response {
    let _ = feed.head.subscribe().wait_for(|newest| *newest > after).await;
    feed.read(after + 1, CHUNK).map(Json).map_err(|gone| (StatusCode::GONE, Json(gone))).into_response()
}

/// Events in one answer, at most.
const CHUNK: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(events: u64, retention: usize) -> Feed {
        let feed = Feed::new(retention);
        for _ in 0..events {
            feed.emit("an event".to_owned());
        }
        feed
    }

    fn numbers(events: &[Event]) -> Vec<u64> {
        events.iter().map(|e| e.seq).collect()
    }

    #[test]
    fn a_reader_resumes_at_any_retained_event_and_learns_what_is_gone() {
        let feed = feed(10, 4);
        assert_eq!(feed.head(), 10);
        assert_eq!(numbers(&feed.read(8, 99).unwrap()), [8, 9, 10]);
        assert_eq!(numbers(&feed.read(7, 2).unwrap()), [7, 8]);
        assert_eq!(feed.read(6, 1), Err(Gone { oldest: 7 }));
        assert_eq!(numbers(&feed.read(11, 99).unwrap()), [0; 0], "the future is empty, not gone");
    }
}
