//! Joins the events of successive terms into one sequence, for all subscribers of a proxy.
//!
//! There is no gap between two terms if the first was read to its end, and the second names it as its predecessor. The
//! stream is always read, so that a slow subscriber cannot fill the connection's window.

use super::{client::Route, target::Target};
use crate::{Gap, Reason, TARGET, Task, ring::Ring, wire::Batch};
use bytes::Bytes;
use futures_util::StreamExt;
use leasehold::{Fence, Leader};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::Mutex, time::sleep};

/// An event with its fence token and sequence number.
pub(super) type Item = Result<(Fence, u64, Bytes), Gap>;

pub(super) struct Relay {
    pub(super) target: Arc<Target>,
    pub(super) items: Arc<Ring<Item>>,
    _reading: Task,
}

/// What the clones of a proxy share. The relay runs only while there are subscribers.
pub(super) struct Hub {
    pub(super) target: Arc<Target>,
    relay: Mutex<Weak<Relay>>,
}

impl Hub {
    pub(super) fn new(target: Arc<Target>) -> Arc<Self> {
        Arc::new(Self { target, relay: Mutex::default() })
    }

    /// The relay, and the position from which a new subscriber reads.
    pub(super) async fn join(&self) -> Result<(Arc<Relay>, u64), Reason> {
        let (target, mut shared) = (&self.target, self.relay.lock().await);
        if let Some(relay) = shared.upgrade() {
            let end = relay.items.end();
            return Ok((relay, end));
        }
        let (fence, next) = loop {
            let route = target.route(0).await?;
            let probed = tokio::select! {
                probed = route.link.probe(false) => probed,
                () = target.wait_for_next_term(route.fence()) => Err(Reason::LeaderLost),
            };
            match probed {
                Ok(info) => break (route.fence(), info.next_event),
                Err(reason) => target.on_route_failed(&route, reason),
            }
        };
        let client = &target.leases.client;
        let items = Arc::new(Ring::new(target.limits.event_bytes));
        let reader = Reader { target: target.clone(), items: items.clone(), fence, next, is_complete: false };
        let relay = Arc::new(Relay {
            target: target.clone(),
            items,
            _reading: Task(client.runtime.spawn(reader.run())),
        });
        *shared = Arc::downgrade(&relay);
        Ok((relay, 0))
    }
}

struct Reader {
    target: Arc<Target>,
    items: Arc<Ring<Item>>,
    fence: Fence,
    next: u64,
    /// Whether the term of `fence` was read to its end.
    is_complete: bool,
}

impl Reader {
    async fn run(mut self) {
        let (target, mut refusal) = (self.target.clone(), None);
        loop {
            let latest = match target.route(self.lowest()).await {
                Ok(route) => route,
                Err(reason) => {
                    if refusal.replace(reason.clone()).as_ref() != Some(&reason) {
                        tracing::warn!(target: TARGET, lease = %target.name, %reason, "the leader refuses a subscription");
                        self.gap(Gap::Unreadable);
                    }
                    sleep(Duration::from_millis(250)).await;
                    continue;
                }
            };
            refusal = None;
            for route in self.unread_terms(latest).await.iter().rev() {
                let reason = tokio::select! {
                    biased;
                    reason = self.read(route) => reason,
                    () = target.wait_for_next_term(route.fence()) => Reason::LeaderLost,
                };
                target.on_route_failed(route, reason);
            }
        }
    }

    /// The lowest fence token that may have unread events.
    fn lowest(&self) -> u64 {
        self.fence.get() + u64::from(self.is_complete)
    }

    /// `route`, and the unread terms before it that can still be reached. A watch may skip short terms.
    async fn unread_terms(&self, mut route: Arc<Route>) -> Vec<Arc<Route>> {
        let lost = self.target.view.borrow().lost;
        let mut terms = vec![route.clone()];
        while let Some((replica, fence)) = route.info.predecessor.clone()
            && (self.lowest()..route.fence().get()).contains(&fence.get())
            && Some(fence) != lost
            && let Ok(earlier) = self.target.route_to_ended(&Leader { replica, fence }).await
        {
            terms.push(earlier.clone());
            route = earlier;
        }
        terms
    }

    /// Reads a term for as long as that is possible, and says why it stopped.
    async fn read(&mut self, route: &Route) -> Reason {
        let fence = route.fence();
        if fence != self.fence {
            let follows = route.info.predecessor.as_ref().is_some_and(|(_, before)| *before == self.fence);
            if !(follows && self.is_complete) {
                self.gap(Gap::LeaderLost);
            }
            (self.fence, self.next, self.is_complete) = (fence, 0, false);
        }
        let mut batches = match route.link.subscribe(self.next).await {
            Ok(batches) => batches,
            Err(reason) => return reason,
        };
        while let Some(Batch { first, events }) = batches.next().await {
            if first != self.next {
                self.gap(Gap::Lagged);
            }
            self.is_complete = events.is_empty();
            self.next = first + events.len() as u64;
            self.items.push(events.into_iter().zip(first..).map(|(event, sequence)| {
                let size = event.len();
                (Ok((fence, sequence, event)), size)
            }));
            // Subscribers on this thread get their turn before the buffer is overwritten.
            tokio::task::yield_now().await;
        }
        if self.is_complete { Reason::NotReady } else { Reason::Unreachable("its events broke off".into()) }
    }

    fn gap(&self, gap: Gap) {
        self.items.push([(Err(gap), 0)]);
    }
}
