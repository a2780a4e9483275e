//! Limits how many acquire requests the elections of a group have in flight.
//!
//! A *group* has one election for each of its *shards*. If it requested all their leases at once, the store
//! could answer renewals too late. The lost shards would be requested again, and the store would never
//! recover. So the limit is a congestion window: it grows with each prompt answer, and is halved by a late
//! one.

use crate::client::store_client::{StoreClientMsg, StoreClientRef};
use leasehold_core::{AttemptId, internal::sync::lock};
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// The window at the beginning of each burst.
const INITIAL_WINDOW: usize = 8;
const MIN_WINDOW: usize = 2;
const MAX_WINDOW: usize = 128;
/// An answer is late if it takes longer than twice the lowest latency of its burst plus this allowance.
const QUEUEING_ALLOWANCE: Duration = Duration::from_millis(250);

/// The congestion window of one group, shared by all clones. A candidate is identified by the [`AttemptId`]
/// of its campaign, and has at most one request at a time.
#[derive(Debug, Clone)]
pub(crate) struct Pacer {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    store_client: StoreClientRef,
    /// How many requests may be in flight.
    window: usize,
    /// The lowest latency of the current burst. A burst begins when no request is in flight.
    min_latency: Duration,
    /// The candidates in the order of their requests. Those no longer in `queued_requests` are skipped.
    order: VecDeque<AttemptId>,
    queued_requests: HashMap<AttemptId, StoreClientMsg>,
    /// When each unanswered request was sent.
    in_flight: HashMap<AttemptId, Instant>,
}

impl Pacer {
    pub(crate) fn new(store_client: StoreClientRef) -> Self {
        let state = State {
            store_client,
            window: INITIAL_WINDOW,
            min_latency: Duration::MAX,
            order: VecDeque::new(),
            queued_requests: HashMap::new(),
            in_flight: HashMap::new(),
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Queues the request, and sends it when the window has room. Resets the window if nothing is in flight.
    pub(super) fn send(&self, candidate: AttemptId, request: StoreClientMsg) {
        let mut state = lock(&self.state);
        if state.in_flight.is_empty() {
            state.window = INITIAL_WINDOW;
            state.min_latency = Duration::MAX;
        }
        state.order.push_back(candidate);
        state.queued_requests.insert(candidate, request);
        state.fill_window();
    }

    /// Sends a successor's queued request at once, regardless of the window, because the lease is reserved
    /// for it only briefly.
    pub(super) fn send_now(&self, candidate: AttemptId) {
        lock(&self.state).dispatch(candidate);
    }

    /// Adjusts the window by the latency of an answer, and sends the next requests. A failed request counts
    /// as late.
    pub(super) fn on_answer(&self, candidate: AttemptId, has_failed: bool) {
        let mut state = lock(&self.state);
        let Some(sent_at) = state.in_flight.remove(&candidate) else { return };
        let latency = sent_at.elapsed();
        if !has_failed {
            state.min_latency = state.min_latency.min(latency);
        }
        let is_late = has_failed || latency > state.min_latency * 2 + QUEUEING_ALLOWANCE;
        let window = if is_late { state.window / 2 } else { state.window + 1 };
        state.window = window.clamp(MIN_WINDOW, MAX_WINDOW);
        state.fill_window();
    }

    /// Removes a candidate that has ended, and sends the next requests if the window has room. Returns
    /// whether the candidate's request was still queued, and so was never sent.
    pub(super) fn cancel(&self, candidate: AttemptId) -> bool {
        let mut state = lock(&self.state);
        let was_queued = state.queued_requests.remove(&candidate).is_some();
        state.in_flight.remove(&candidate);
        state.fill_window();
        was_queued
    }
}

impl State {
    /// Sends queued requests, the oldest first, until the window is full.
    fn fill_window(&mut self) {
        while self.in_flight.len() < self.window
            && let Some(candidate) = self.order.pop_front()
        {
            self.dispatch(candidate);
        }
    }

    /// Sends the candidate's queued request. This happens under the lock, so that the message that undoes a
    /// cancelled request cannot overtake the request itself.
    fn dispatch(&mut self, candidate: AttemptId) {
        if let Some(request) = self.queued_requests.remove(&candidate) {
            self.in_flight.insert(candidate, Instant::now());
            let _ = self.store_client.cast(request);
        }
    }
}
