//! [`Ticket`], the handle through which a hold reports to its queue.
//!
//! A *hold* is one caller's use of a *place*: a plain lease, or one lease of a semaphore. *Sharers* hold a
//! lease together. The first on a node *joins* by a request, which creates an entry in the store called a
//! *seat*, and later ones *attach* to that seat.

use super::{
    arbiter::{Arbiter, Blocker, Progress},
    choice::LeaseChoice,
    key::Key,
    runner::{Caller, InheritedRequest, Queue, QueueEvent, Queues, Runner},
    seats::Join,
};
use crate::{
    client::store_client::{AcquireMode, PendingRelease, ReleaseRequest},
    node::context::Context,
    support::reply::Reply,
};
use leasehold_core::{AttemptId, Fence, Held, Moment, Obstacle, Predecessor, ReleaseOptions};
use std::{ops::Range, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Represents a caller while it waits in a queue, and then while it holds a place. Dropping it lets the next
/// caller proceed.
pub(crate) struct Ticket {
    queues: Arc<Queues>,
    runner: Runner,
    key: Key,
    /// The id that the queue gave the caller. It shows whether the caller is a sharer.
    id: AttemptId,
    state: State,
    /// Set if this sharer has finished while other holds still use its seat. During this period, the sharer
    /// waits for a read of the lease to confirm that the seat outlasted its work.
    pub(crate) seat_check_period: Option<Range<Moment>>,
    /// Dropping this sender lets the next caller proceed, if its request carried this caller's release.
    unblock_successor: Option<oneshot::Sender<()>>,
}

/// What the caller has got so far, which decides what dropping its ticket reports.
#[derive(Clone, Copy)]
enum State {
    Waiting,
    Holding { place: usize, fence: Fence },
    Sharing,
}

impl Ticket {
    /// Enters the queue. The first *offer*, a permission to request a place, may be made before this returns.
    pub(crate) fn take(ctx: &Context, queues: &Arc<Queues>, choice: &LeaseChoice, caller: Caller) -> Self {
        // A queue and its waiter use different bytes of the number, so one system call serves both.
        let random = AttemptId::random();
        let runner = queues.runner(ctx, choice, random);
        let (key, id) = runner.step(|queue, now| queue.join(queues, now, caller, random));
        Self {
            queues: queues.clone(),
            runner,
            key,
            id,
            state: State::Waiting,
            seat_check_period: None,
            unblock_successor: None,
        }
    }

    /// Reports that the request was not granted, with the holder if that is known. The caller keeps its
    /// position, and gets another offer.
    pub(crate) fn on_refused(&self, held: Option<Held>) {
        self.runner.step(|queue, now| {
            let is_new_lease = false;
            queue.record_first_answer(&self.queues, is_new_lease);
            queue.arbiter.on_answer(now, self.key, held);
        });
    }

    /// Reports an exclusive grant of `place`, which expires after `remaining` unless it is renewed.
    pub(crate) fn on_granted(
        &mut self,
        place: usize,
        fence: Fence,
        remaining: Duration,
        predecessor: &Predecessor,
    ) {
        self.state = State::Holding { place, fence };
        let follows_other_node =
            predecessor.ended().is_some_and(|ended| ended.replica != self.runner.ctx.replica);
        self.runner.step(|queue, now| {
            // The first request for an unseen lease is granted only if that lease is new.
            let is_new_lease = true;
            queue.record_first_answer(&self.queues, is_new_lease);
            queue.record_predecessor(&self.queues, follows_other_node);
            let emptied_entry = queue.arbiter.on_granted(now, self.key, place, fence, remaining);
            queue.remove_caller(&self.runner.ctx, self.key, emptied_entry);
        });
    }

    /// Reports a sharer's grant. Other holds may attach only from now on, when the attempt can no longer be
    /// undone.
    pub(crate) fn on_joined(&mut self, join: Join) {
        self.state = State::Sharing;
        self.runner.step(|queue, now| {
            queue.arbiter.on_joined(now, self.key, join);
            queue.remove_caller(&self.runner.ctx, self.key, None);
        });
    }

    /// Records that the sharer has accepted the seat that the queue gave it.
    pub(crate) const fn on_attached(&mut self) {
        self.state = State::Sharing;
    }

    /// Passes the request of a leaving caller to a waiter that could have sent it, and removes the caller
    /// from the queue. If there is no such waiter, only drops the request.
    pub(crate) fn hand_over(&self, request: InheritedRequest) {
        // A request that nobody inherits is returned from the closure, so that it is dropped outside of the
        // queue's lock.
        let _orphaned_request = self.runner.step(|queue, now| {
            let Some((heir, place)) = queue.arbiter.hand_over(self.key) else { return Some(request) };
            queue.notify(heir, QueueEvent::Inherited { place, request });
            queue.leave(&self.runner.ctx, now, self.key);
            None
        });
    }

    /// Reports that the sharer's time limit has run out. It is still served if no term blocks it.
    pub(crate) fn on_impatient(&self) {
        self.runner.step(|queue, _| queue.arbiter.on_impatient(self.key));
    }

    /// Releases the place. If the next waiter is on this node, the release may be combined with that waiter's
    /// acquire request, unless the lease `is_lost` or the node is stopping its holds.
    ///
    /// A sharer's seat is released only when its last hold ends. For an earlier hold, this may set
    /// `seat_check_period`.
    pub(crate) fn release(&mut self, request: ReleaseRequest, is_lost: bool) {
        if matches!(self.state, State::Sharing) {
            let within = request.within;
            self.seat_check_period = self.runner.step(|queue, now| {
                self.detach(queue, now, request);
                let check_timeout = queue.arbiter.seats.time_for_check(self.key)?.min(within);
                Some(now..now.after(check_timeout))
            });
            return;
        }

        let ctx = &self.runner.ctx;
        let State::Holding { place, fence } = self.state else {
            return request.send(&ctx.store_client, &ctx.store);
        };
        let may_pass_on = !is_lost && ctx.stop_holds.borrow().is_none();
        self.runner.step(|queue, now| {
            let next = if may_pass_on { queue.arbiter.pass_on(now, place, fence) } else { None };
            let Some(next) = next else { return request.send(&ctx.store_client, &ctx.store) };
            let release = PendingRelease::new(ctx.store_client.clone(), ctx.store.clone(), request);
            let (reported_tx, reported_rx) = oneshot::channel();
            self.unblock_successor = Some(reported_tx);
            queue.offer(next, place, AcquireMode::After(Box::new(release), reported_rx));
        });
    }

    /// Detaches this hold from its seat, and sends the release if no other hold works under the seat.
    fn detach(&self, queue: &mut Queue, now: Moment, request: ReleaseRequest) {
        if let Some(final_release) = queue.arbiter.seats.detach(now, self.key, request) {
            final_release.send(&self.runner.ctx.store_client, &self.runner.ctx.store);
        }
    }

    /// Gives back a seat that was assigned to the caller just as it left, and under which it has not worked.
    fn decline_seat(&self, queue: &mut Queue, now: Moment) {
        let Some(join) = queue.arbiter.seats.join_of(self.key) else { return };
        let request = ReleaseRequest {
            claim: join.granted.claim.clone(),
            options: ReleaseOptions { unused: true, ..ReleaseOptions::default() },
            within: join.timing.ttl(),
            ttl: join.timing.ttl(),
            done: Reply::new(drop),
        };
        self.detach(queue, now, request);
        queue.arbiter.on_sharer_left(now, self.key);
    }

    /// Returns the places that the caller may still try as it gives up: those that are not known to be taken,
    /// and are neither offered nor left to other callers.
    pub(crate) fn free_places(&self) -> Vec<usize> {
        self.runner.step(|queue, _| queue.arbiter.free_places(self.key))
    }

    /// Reports an obstacle, which also applies to the callers behind this one.
    pub(crate) fn on_obstacle(&self, obstacle: Obstacle) {
        self.runner.step(|queue, _| queue.arbiter.obstacle = Some(obstacle));
    }

    /// Reports that the caller's join is losing races against other nodes, which shows that the store works.
    pub(crate) fn on_contention(&self) {
        self.runner.step(|queue, now| queue.arbiter.contended_at = Some(now));
    }

    /// Returns the holder or the store failure that last kept this queue from the lease.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        self.runner.read(|arbiter| arbiter.obstacle.clone())
    }

    /// Returns what decides whether the caller stays beyond its time limit.
    pub(crate) fn progress(&self) -> Progress {
        self.runner.read(Arbiter::progress)
    }

    /// Returns what keeps this caller out of a shared term, if it is a sharer.
    pub(crate) fn blocker(&self) -> Option<Blocker> {
        if self.id.is_shared() { self.runner.step(|queue, _| queue.arbiter.blocker(self.key)) } else { None }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let dispensable = self.runner.step(|queue, now| {
            match self.state {
                State::Waiting => {
                    queue.leave(&self.runner.ctx, now, self.key);
                    self.decline_seat(queue, now);
                }
                // This does not detach, because the work may still run.
                State::Sharing => queue.arbiter.on_sharer_left(now, self.key),
                State::Holding { place, fence } => queue.arbiter.on_term_ended(now, place, fence),
            }
            queue.key_if_dispensable()
        });
        if let Some(key) = dispensable {
            self.queues.remove_if_unused(&key, &self.runner);
        }
    }
}
