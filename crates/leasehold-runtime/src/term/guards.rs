//! Counts the guards of a term. Code under a guard cannot be ended, so the term has to wait for it.

use crate::health::unfit::Unfit;
use leasehold_core::internal::sync::lock;
use std::sync::Mutex;
use tokio::sync::{Notify, watch};

/// The guards of one term: a single `LeaseGuard`, or any number of `LeaderGuard`s.
#[derive(Default)]
pub(crate) struct Guards {
    state: Mutex<State>,
    /// Notified when the last guard is dropped, and when the guards are abandoned.
    idle: Notify,
}

#[derive(Default)]
struct State {
    count: usize,
    stage: Stage,
    /// Keeps a health check failing while abandoned guards live.
    unfit: Option<watch::Sender<Option<Unfit>>>,
}

/// Whether further guards may be taken. A term passes through the stages in this order, and may skip some.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Open,
    /// The term ends at the first moment without a guard.
    Draining,
    Closed,
    /// The lease is lost, and the term no longer waits for its guards.
    Abandoned,
}

impl Guards {
    /// Counts a new guard. Returns `false` if the term gives out no more.
    pub(crate) fn add(&self) -> bool {
        let mut state = lock(&self.state);
        let is_allowed = state.stage == Stage::Open || (state.stage == Stage::Draining && state.count > 0);
        if is_allowed {
            state.count += 1;
        }
        is_allowed
    }

    /// Records the drop of a guard that [`add`](Self::add) has counted.
    pub(crate) fn remove(&self) {
        let mut state = lock(&self.state);
        state.count -= 1;
        if state.count == 0 {
            state.unfit = None;
            drop(state);
            self.idle.notify_waiters();
        }
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.state).count
    }

    pub(crate) fn is_held(&self) -> bool {
        self.count() > 0
    }

    /// From now on, allows a new guard only while another one is held.
    pub(crate) fn drain(&self) {
        lock(&self.state).advance(Stage::Draining);
    }

    pub(crate) fn is_draining(&self) -> bool {
        lock(&self.state).stage == Stage::Draining
    }

    /// Ends the wait of [`join`](Self::join). The lease must still not be released while a guard is held.
    pub(crate) fn abandon(&self, unfit: watch::Sender<Option<Unfit>>) {
        let mut state = lock(&self.state);
        state.advance(Stage::Abandoned);
        if state.count > 0 {
            state.unfit = Some(unfit);
        }
        drop(state);
        self.idle.notify_waiters();
    }

    /// Waits until no guard is held or the guards are abandoned, and refuses new ones from that moment on.
    /// Cancel safe.
    pub(crate) async fn join(&self) {
        loop {
            let idle = self.idle.notified();
            {
                let mut state = lock(&self.state);
                if state.count == 0 || state.stage == Stage::Abandoned {
                    return state.advance(Stage::Closed);
                }
            }
            idle.await;
        }
    }
}

impl State {
    fn advance(&mut self, stage: Stage) {
        self.stage = self.stage.max(stage);
    }
}
