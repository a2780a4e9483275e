//! The messages that the actor of a schedule receives from its handle and its tasks.
//!
//! The *ledger* is the store's record of which slots (due times) were run. A *lane* is a numbered lease that
//! allows one run at a time.

use super::{attempt::AttemptResult, reading::LedgerRead};
use crate::{locks::lease::StopHandle, node::error::HoldError};
use leasehold_core::{LeaseRecord, StoreError, schedule::StoredLedger};
use std::{sync::Arc, time::Duration};

#[derive(Debug)]
pub(crate) enum ScheduleMsg {
    /// The timer has fired, so a slot may be due.
    Wake,
    /// Read the ledger: the leader of the election has changed, or another replica has reported a change.
    Refresh,
    /// Start no more runs, and stop when those in progress have ended.
    Drain,
    /// Drain, and record that the schedule is removed on purpose.
    Retire,
    /// A read of the ledger has completed or failed.
    Read(Result<LedgerRead, StoreError>),
    /// This replica has changed the ledger, for example by claiming a slot, and this is the updated ledger.
    Changed(StoredLedger),
    /// An attempt has started to use the lease of a lane. `hold` lets the actor stop it.
    HoldStarted { lane: u8, hold: StopHandle },
    /// The attempt in this lane has ended.
    Ended { lane: u8, end: AttemptEnd },
    /// The current record of a lane's lease, which this replica watches in order to take over.
    LeaseSeen { lane: u8, record: LeaseRecord },
    /// The lease of a lane could not be read.
    LeaseUnreadable { lane: u8 },
    /// Start no more runs, give the running job `within` to end, and then stop. `by` names the requester.
    Stop { within: Duration, by: Arc<str> },
}

#[cfg(feature = "cluster")]
impl ractor::Message for ScheduleMsg {}

/// How an attempt to acquire the lease of a lane and run a slot has ended.
#[derive(Debug)]
pub(crate) enum AttemptEnd {
    /// This replica acquired the lease. Carries the result of the work done under it.
    Held(Result<AttemptResult, StoreError>),
    /// Another replica holds the lease, or the wait for it was cancelled.
    Busy,
    /// The lease was lost, or the store failed.
    Failed(HoldError),
}
