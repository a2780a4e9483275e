//! Limits how many requests for leases the elections of a group have in flight.
//!
//! A store that is asked for all shards at once answers renewals too late. The lost shards are then asked for again, and it never
//! recovers. So the limit is a congestion window: it grows with each prompt answer, and is halved by a late one.

use crate::client::store_client::StoreClientMsg;
use leasehold_core::{AttemptId, sync::lock};
use ractor::ActorRef;
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// The window at the beginning of each burst.
const INITIAL: usize = 8;
const SMALLEST: usize = 2;
const LARGEST: usize = 128;
/// An answer is late if it takes twice as long as the fastest of its burst, and this much more.
const QUEUEING: Duration = Duration::from_millis(250);

/// Clones share the same window. A candidate has one request at a time.
#[derive(Debug, Clone)]
pub(crate) struct Pacer(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    store_client: ActorRef<StoreClientMsg>,
    window: usize,
    fastest: Duration,
    order: VecDeque<AttemptId>,
    waiting: HashMap<AttemptId, StoreClientMsg>,
    in_flight: HashMap<AttemptId, Instant>,
}

impl Pacer {
    pub(crate) fn new(store_client: ActorRef<StoreClientMsg>) -> Self {
        Self(Arc::new(Mutex::new(State {
            store_client,
            window: INITIAL,
            fastest: Duration::MAX,
            order: VecDeque::new(),
            waiting: HashMap::new(),
            in_flight: HashMap::new(),
        })))
    }

    /// Sends the request when it is the turn of this candidate.
    pub(super) fn send(&self, candidate: AttemptId, request: StoreClientMsg) {
        let mut state = lock(&self.0);
        if state.in_flight.is_empty() {
            state.window = INITIAL;
            state.fastest = Duration::MAX;
        }
        state.order.push_back(candidate);
        state.waiting.insert(candidate, request);
        state.fill();
    }

    /// Sends the waiting request of a successor now, because its reservation is short.
    pub(super) fn hurry(&self, candidate: AttemptId) {
        lock(&self.0).start(candidate);
    }

    pub(super) fn on_answer(&self, candidate: AttemptId, has_failed: bool) {
        let mut state = lock(&self.0);
        let Some(took) = state.in_flight.remove(&candidate).map(|sent| sent.elapsed()) else { return };
        if !has_failed {
            state.fastest = state.fastest.min(took);
        }
        let is_late = has_failed || took > state.fastest * 2 + QUEUEING;
        state.window = if is_late { state.window / 2 } else { state.window + 1 }.clamp(SMALLEST, LARGEST);
        state.fill();
    }

    /// The candidate has ended. Returns whether it had a request that is now never sent.
    pub(super) fn cancel(&self, candidate: AttemptId) -> bool {
        let mut state = lock(&self.0);
        let is_unsent = state.waiting.remove(&candidate).is_some();
        state.in_flight.remove(&candidate);
        state.fill();
        is_unsent
    }
}

impl State {
    fn fill(&mut self) {
        while self.in_flight.len() < self.window
            && let Some(candidate) = self.order.pop_front()
        {
            self.start(candidate);
        }
    }

    /// Under the lock, so that the undoing of a request cannot overtake it (I7).
    fn start(&mut self, candidate: AttemptId) {
        if let Some(request) = self.waiting.remove(&candidate) {
            self.in_flight.insert(candidate, Instant::now());
            let _ = self.store_client.cast(request);
        }
    }
}
