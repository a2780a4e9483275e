//! What a caller tells its queue.

use super::{
    arbiter::Key,
    choice::LeaseChoice,
    runner::{Caller, Queues, Runner},
};
use crate::{
    client::store_client::{AcquireMode, PendingRelease, ReleaseRequest},
    context::Context,
};
use leasehold_core::{AttemptId, Fence, Held, campaign::Obstacle};
use std::time::Duration;
use tokio::sync::oneshot;

/// A caller's position in a queue, and then its place. Dropping it lets the next caller go on.
pub(crate) struct Ticket {
    runner: Runner,
    key: Key,
    /// The id of its roster entry.
    pub(crate) id: AttemptId,
    state: State,
    /// The caller that has taken the lease with the release gets its answer when this is dropped.
    successor: Option<oneshot::Sender<()>>,
}

#[derive(Clone, Copy)]
enum State {
    Waiting,
    Holding { place: usize, fence: Fence },
    Sharing { fence: Fence },
}

impl Ticket {
    /// Joins the queue. The first offer may be made before this returns.
    pub(crate) fn take(ctx: &Context, queues: &Queues, wanted: &LeaseChoice, caller: Caller) -> Self {
        let runner = queues.runner(ctx, wanted);
        let (key, id) = runner.step(|queue, now| queue.join(now, caller));
        Self { runner, key, id, state: State::Waiting, successor: None }
    }

    /// The place was held, or with `None`, it was not new. The caller keeps its position, and gets another offer.
    pub(crate) fn on_refused(&self, held: Option<Held>) {
        self.runner.step(|queue, now| {
            queue.record_first_answer(false);
            queue.arbiter.on_answer(now, self.key, held);
        });
    }

    pub(crate) fn on_granted(&mut self, place: usize, fence: Fence, remaining: Duration) {
        self.state =
            if self.id.is_shared() { State::Sharing { fence } } else { State::Holding { place, fence } };
        self.runner.step(|queue, now| {
            queue.record_first_answer(true);
            queue.arbiter.on_granted(now, self.key, place, fence, remaining);
            queue.remove_caller(&self.runner.ctx, self.key, self.id);
        });
    }

    /// Sends the release of the place. If the next waiter is on this node, the release goes with its request.
    pub(crate) fn release(&mut self, request: ReleaseRequest) {
        let ctx = &self.runner.ctx;
        // If no waiter gets it, its drop sends it.
        let release = PendingRelease::new(ctx.store_client.clone(), ctx.store.clone(), request);
        let State::Holding { place, fence } = self.state else { return };
        if ctx.stop_holds.borrow().is_some() {
            return;
        }
        self.runner.step(|queue, now| {
            let Some(next) = queue.arbiter.pass_on(now, place, fence) else { return };
            let (successor, reported) = oneshot::channel();
            self.successor = Some(successor);
            queue.offer(next, place, AcquireMode::After(Box::new(release), reported));
        });
    }

    /// The places that are not known to be taken, and that no other caller asks for.
    pub(crate) fn free_places(&self) -> Vec<usize> {
        self.runner.step(|queue, _| queue.arbiter.free_places(self.id))
    }

    /// What stands in this caller's way also stands in the way of those behind it.
    pub(crate) fn on_obstacle(&self, obstacle: Obstacle) {
        self.runner.step(|queue, _| queue.arbiter.obstacle = Some(obstacle));
    }

    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        self.runner.step(|queue, _| queue.arbiter.obstacle.clone())
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.runner.step(|queue, now| match self.state {
            State::Waiting => {
                queue.arbiter.leave(now, self.key);
                queue.remove_caller(&self.runner.ctx, self.key, self.id);
            }
            State::Sharing { fence } => queue.arbiter.on_sharer_left(now, fence),
            State::Holding { place, fence } => queue.arbiter.on_term_ended(now, place, fence),
        });
    }
}
