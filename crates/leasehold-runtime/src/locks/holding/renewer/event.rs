//! The events that the *renewer*, which keeps a lease alive and supervises the worker, reports to the
//! *holder*, which decides when the lease is released.

use crate::{observe::event::WorkerOutcome, support::reply::Callback, term::Notice};
use leasehold_core::Standing;
use std::{sync::Arc, time::Duration};

/// A change in the state of the worker or of its lease.
#[derive(Debug)]
pub(crate) enum RenewerEvent {
    /// The worker was spawned, and receives notices, such as a request to stop, through `notify`.
    WorkerSpawned { notify: Callback<Notice> },
    /// The worker has ended. Tasks that it started may still run.
    WorkerEnded(WorkerOutcome),
    /// The worker and all tasks of its term have been dropped. If the worker failed to start, `not_started`
    /// has the reason.
    WorkerJoined { not_started: Option<Arc<str>> },
    /// The lease was renewed, is at risk after a failed or late renewal, or is lost.
    StandingChanged(Standing),
    /// Renewals are failing, so the worker should stop. `within` is how much longer the lease is valid.
    LastCall { within: Duration },
}
