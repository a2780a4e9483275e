//! The actors that a shutdown must stop before the root, and the result of the shutdown.

use crate::stopped::Stopped;
use ractor::{ActorCell, ActorId, ActorStatus};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::sync::Notify;

/// The actors that a shutdown must stop before the root. Clones share the same list.
#[derive(Clone, Default)]
pub(super) struct Members(Arc<Shared>);

#[derive(Default)]
struct Shared {
    roll: Mutex<Roll>,
    /// Notified when a start has completed or failed.
    arrived: Notify,
}

#[derive(Default)]
struct Roll {
    list: HashMap<ActorId, Member>,
    // Starts in progress. Such an actor may already run, but is not in the list yet.
    starting: usize,
    // Actors that ended during a start, before they were in the list.
    ended_early: HashSet<ActorId>,
    // Set when the shutdown begins. From then on, no actor is started.
    closed: bool,
    outcome: Option<Stopped>,
}

/// An election or a held lease, and how to stop it.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) cell: ActorCell,
    pub(super) stop: Arc<dyn Fn(Duration) + Send + Sync>,
}

/// A reservation for an actor that is being started. A shutdown waits until it is filled or dropped.
pub(super) struct Place(Members);

impl Members {
    /// Reserves a place; `None` once the shutdown has begun. Both are decided under one lock, so a shutdown either
    /// prevents a start or waits for it.
    pub(super) fn place(&self) -> Option<Place> {
        let mut roll = self.roll();
        if roll.closed {
            return None;
        }
        roll.starting += 1;
        Some(Place(self.clone()))
    }

    /// Refuses all later starts. Returns whether this was the first call.
    pub(super) fn close(&self) -> bool {
        !std::mem::replace(&mut self.roll().closed, true)
    }

    /// Waits until there are actors to stop, or no start is in progress. Returns the actors; none if all have ended.
    /// They stay in the list, so that two concurrent shutdowns both wait for all of them.
    pub(super) async fn alive(&self) -> Vec<Member> {
        loop {
            let mut arrived = std::pin::pin!(self.0.arrived.notified());
            // Registered before the list is read, so that no arrival in between is missed.
            arrived.as_mut().enable();
            {
                let roll = self.roll();
                let alive: Vec<_> = roll.list.values().filter(|member| member.is_alive()).cloned().collect();
                if !alive.is_empty() || roll.starting == 0 {
                    return alive;
                }
            }
            arrived.await;
        }
    }

    /// An actor below the root has ended.
    pub(super) fn ended(&self, id: ActorId) {
        let mut roll = self.roll();
        if roll.list.remove(&id).is_none() && roll.starting > 0 {
            roll.ended_early.insert(id);
        }
    }

    /// Records the result of the first shutdown, and returns it to all others, because a node ends only once.
    pub(super) fn settle(&self, outcome: Stopped) -> Stopped {
        *self.roll().outcome.get_or_insert(outcome)
    }

    fn roll(&self) -> MutexGuard<'_, Roll> {
        self.0.roll.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Member {
    fn is_alive(&self) -> bool {
        self.cell.get_status() != ActorStatus::Stopped
    }
}

impl Place {
    /// The actor has started. It is added to the list before its reservation ends.
    pub(super) fn fill(self, member: Member) {
        let (mut roll, id) = (self.0.roll(), member.cell.get_id());
        if !roll.ended_early.remove(&id) {
            roll.list.insert(id, member);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut roll = self.0.roll();
        roll.starting -= 1;
        if roll.starting == 0 {
            roll.ended_early.clear();
        }
        drop(roll);
        self.0.0.arrived.notify_waiters();
    }
}
