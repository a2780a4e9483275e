//! The trace of code that has no node, such as the producer of a topic.

use super::spans::{Propagator, Traces};
use leasehold_core::{TraceContext, internal::sync::lock};
use std::sync::{Mutex, Weak};

/// Those of this process, with the newest last.
static PROPAGATORS: Mutex<Vec<Weak<dyn Propagator>>> = Mutex::new(Vec::new());

/// Lets code without a node use this propagator, for as long as it lives.
pub fn register_propagator(propagator: Weak<dyn Propagator>) {
    let mut propagators = lock(&PROPAGATORS);
    propagators.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&propagator));
    propagators.push(propagator);
}

/// Returns the trace of the caller's span, which is empty in a process without a propagator.
pub(crate) fn current_trace() -> TraceContext {
    let propagator = lock(&PROPAGATORS).iter().rev().find_map(Weak::upgrade);
    Traces::new(propagator).here()
}
