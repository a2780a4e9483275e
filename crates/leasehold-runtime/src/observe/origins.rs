//! The traces in which the terms of a lease were acquired and lost, for span links.
//!
//! A *term* is one uninterrupted holding of a lease, identified by its fencing token. This is a best-effort
//! cache: a map that reaches its limit is simply cleared.

use leasehold_core::{Fence, LeaseName, Moment, Predecessor, TraceContext, internal::sync::lock};
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex},
};

/// The most lease names for which a node remembers traces. This bounds memory if a service uses a new name
/// for each order, for example. Forgetting a trace only costs span links.
///
/// The node's cache of the highest fencing tokens has the same limit. Evicting from that cache is safe too: a
/// store that can lose its token counter uses its clock as a lower bound for new tokens.
pub(crate) const MAX_REMEMBERED_LEASES: usize = 1 << 14;

/// The traces of the latest terms of each lease, as far as this process knows them. A stale write is linked
/// to the trace of its term. Stays empty unless the node has a trace propagator.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origins {
    /// The recent terms of each lease, oldest first.
    terms: Arc<Mutex<HashMap<LeaseName, VecDeque<Acquisition>>>>,
    /// The latest loss of each lease.
    losses: Arc<Mutex<HashMap<LeaseName, Loss>>>,
}

/// A term that this node won in an election and then lost.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    pub(crate) fence: Fence,
    pub(crate) at: Moment,
    pub(crate) trace: TraceContext,
}

/// The trace in which the term with this fencing token was acquired.
#[derive(Debug)]
struct Acquisition {
    fence: Fence,
    trace: TraceContext,
}

/// How many terms of each lease are remembered.
const MAX_TERMS_PER_LEASE: usize = 8;

impl Origins {
    /// Records the trace in which a term was acquired, unless the trace is empty or the term is known. To
    /// make room, this may evict the lease's oldest term, or the terms of all leases.
    pub(crate) fn remember(&self, name: &LeaseName, fence: Fence, trace: &TraceContext) {
        if trace.traceparent().is_none() {
            return;
        }
        let mut terms_by_lease = lock(&self.terms);
        if terms_by_lease.len() >= MAX_REMEMBERED_LEASES && !terms_by_lease.contains_key(name) {
            terms_by_lease.clear();
        }
        let terms = terms_by_lease.entry(name.clone()).or_default();
        if terms.iter().any(|term| term.fence == fence) {
            return;
        }
        if terms.len() == MAX_TERMS_PER_LEASE {
            terms.pop_front();
        }
        terms.push_back(Acquisition { fence, trace: trace.clone() });
    }

    /// Records the trace that the store has kept of the previous term, if there was one.
    pub(crate) fn remember_ended(&self, name: &LeaseName, predecessor: &Predecessor) {
        if let Some(ended) = predecessor.ended() {
            self.remember(name, ended.fence, &ended.trace);
        }
    }

    /// Records a loss, so that this node's next takeover of the lease can link to it. If the map is full, all
    /// earlier losses are evicted.
    pub(crate) fn remember_loss(&self, name: &LeaseName, loss: Loss) {
        let mut losses = lock(&self.losses);
        if losses.len() >= MAX_REMEMBERED_LEASES {
            losses.clear();
        }
        losses.insert(name.clone(), loss);
    }

    /// Returns the latest recorded loss of the lease.
    pub(crate) fn last_loss(&self, name: &LeaseName) -> Option<Loss> {
        lock(&self.losses).get(name).cloned()
    }

    /// Removes and returns the latest recorded loss of the lease.
    pub(crate) fn take_loss(&self, name: &LeaseName) -> Option<Loss> {
        lock(&self.losses).remove(name)
    }

    /// Returns the trace of the term with this fencing token, or an empty context if it is unknown.
    pub(crate) fn of(&self, name: &LeaseName, fence: Fence) -> TraceContext {
        let terms_by_lease = lock(&self.terms);
        let term = terms_by_lease.get(name).and_then(|terms| terms.iter().find(|term| term.fence == fence));
        term.map(|term| term.trace.clone()).unwrap_or_default()
    }
}
