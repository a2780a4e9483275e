//! Fence marks in the memory of a service.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] is its key. A
//! request with a lower token is refused. One with a higher token raises the mark, and waits until all
//! requests with lower tokens have ended.

use super::Marks;
use leasehold_core::{BoxFuture, Fence, FencedError, GateGuard, Mark, fenced::compare, internal::sync::lock};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
};
use tokio::sync::{Notify, watch};

/// The highest accepted fencing tokens, in the memory of this process. Clones share them, and they are lost
/// when the process ends.
#[derive(Debug, Clone, Default)]
pub struct InProcess(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    gates: Mutex<HashMap<Mark, Gate>>,
    /// Wakes the requests that wait for those with lower tokens.
    request_ended: Notify,
}

/// The state of one mark: the highest accepted token, and the requests that are running.
#[derive(Debug, Default)]
struct Gate {
    /// The mark; `None` before the first request. Running requests watch it to learn that a newer holder
    /// waits.
    highest: Option<watch::Sender<Fence>>,
    /// The number of requests in progress under each fencing token.
    running: BTreeMap<Fence, usize>,
}

/// Counts a request as running until it is dropped.
struct RequestGuard {
    shared: Arc<Shared>,
    mark: Mark,
    fence: Fence,
}

impl Shared {
    /// Runs `change` on the gate of `mark`, under the lock. The key is cloned only if the gate is new.
    fn with_gate<T>(&self, mark: &Mark, change: impl FnOnce(&mut Gate) -> T) -> T {
        let mut gates = lock(&self.gates);
        if let Some(gate) = gates.get_mut(mark) {
            return change(gate);
        }
        change(gates.entry(mark.clone()).or_default())
    }
}

impl Gate {
    /// Raises the mark to `fence`, counts the request as running, and returns a receiver for the mark.
    ///
    /// While requests with lower tokens are running, this only raises the mark, and returns `None`. It fails
    /// if `fence` is below the mark, or implausibly far above it.
    fn enter(&mut self, fence: Fence) -> Result<Option<watch::Receiver<Fence>>, FencedError> {
        let highest = self.highest.get_or_insert_with(|| watch::Sender::new(fence));
        compare(Some(*highest.borrow()), fence)?;
        highest.send_if_modified(|current| {
            let is_raised = fence > *current;
            *current = fence;
            is_raised
        });

        let has_older_requests = self.running.range(..fence).next().is_some();
        if has_older_requests {
            return Ok(None);
        }
        *self.running.entry(fence).or_default() += 1;
        Ok(Some(highest.subscribe()))
    }

    /// Stops counting one request under `fence` as running.
    fn leave(&mut self, fence: Fence) {
        if let Some(count) = self.running.get_mut(&fence) {
            *count -= 1;
            if *count == 0 {
                self.running.remove(&fence);
            }
        }
    }
}

impl Marks for InProcess {
    fn admit<'a>(&'a self, mark: &'a Mark, fence: Fence) -> BoxFuture<'a, Result<GateGuard, FencedError>> {
        let Self(shared) = self;
        Box::pin(async move {
            loop {
                // The wait is registered before the gate is checked, so that no notification in between is
                // missed.
                let mut request_ended = std::pin::pin!(shared.request_ended.notified());
                request_ended.as_mut().enable();
                match shared.with_gate(mark, |gate| gate.enter(fence)) {
                    Ok(Some(highest)) => {
                        let request = RequestGuard { shared: shared.clone(), mark: mark.clone(), fence };
                        return Ok(GateGuard::new(request).with_highest(highest));
                    }
                    // Requests with lower tokens are running. Try again when one has ended.
                    Ok(None) => {}
                    Err(FencedError::Stale(stale)) => {
                        return Err(FencedError::Stale(stale.logged(&mark.resource)));
                    }
                    Err(error) => return Err(error),
                }
                request_ended.await;
            }
        })
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.shared.with_gate(&self.mark, |gate| gate.leave(self.fence));
        self.shared.request_ended.notify_waiters();
    }
}
