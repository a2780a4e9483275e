//! A replica's events, and the route by which its clients get them: `GET /ws?after=N`.

use super::{
    event::{Event, Stamped},
    feed::After,
    journal::{Journal, JournalError},
};
use axum::{
    Router,
    extract::{
        Query, State,
        ws::{Message, WebSocket, WebSocketUpgrade},
    },
    response::Response,
    routing::get,
};
use leasehold::Fence;
use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::watch;

/// The events of this replica. It checks neither numbers nor fences, so its journal shows what the service delivered.
#[derive(Debug, Clone)]
pub struct Endpoint {
    journal: Arc<Mutex<Journal>>,
    // Number n is at n − 1. A service that runs for months would drop what its slowest client has.
    events: watch::Sender<Vec<Stamped>>,
}

impl Endpoint {
    /// The endpoint with the journal at `path`, as it was when its process ended.
    ///
    /// # Errors
    /// When the journal cannot be used.
    pub fn open(path: &Path) -> Result<Self, JournalError> {
        let (journal, told) = Journal::open(path)?;
        Ok(Self { journal: Arc::new(Mutex::new(journal)), events: watch::Sender::new(told.events) })
    }

    /// The number of the last event; 0 before the first.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.events.borrow().len() as u64
    }

    /// Writes events down, and sends them to the clients.
    ///
    /// # Errors
    /// When the journal cannot be written.
    pub fn append(&self, fence: Fence, events: Vec<Event>) -> io::Result<()> {
        let new: Vec<_> =
            events.into_iter().map(|Event { seq, payload }| Stamped { fence, seq, payload }).collect();
        self.journal.lock().unwrap_or_else(PoisonError::into_inner).append(&new)?;
        self.events.send_modify(|events| events.extend(new));
        Ok(())
    }

    /// Its route.
    pub fn router(self) -> Router {
        Router::new().route("/ws", get(subscribe)).with_state(self)
    }
}

async fn subscribe(
    State(from): State<Endpoint>,
    Query(query): Query<After>,
    up: WebSocketUpgrade,
) -> Response {
    up.on_upgrade(move |socket| feed_client(from, query.after, socket))
}

/// Sends everything after `seen`, then each event as it comes, until the client goes away.
async fn feed_client(from: Endpoint, mut seen: u64, mut socket: WebSocket) {
    let mut events = from.events.subscribe();
    loop {
        let news: Vec<_> = events.borrow_and_update().iter().skip(seen as usize).cloned().collect();
        for event in &news {
            // Three plain fields always have a JSON form.
            let Ok(text) = serde_json::to_string(event) else { return };
            if socket.send(Message::Text(text.into())).await.is_err() {
                return;
            }
            seen += 1;
        }
        tokio::select! {
            ring = events.changed() => if ring.is_err() { return },
            // Reading is what notices a client that closed.
            message = socket.recv() => if !matches!(message, Some(Ok(_))) { return },
        }
    }
}
