//! The state of one *lane* of a schedule: a lease that allows one run at a time.
//!
//! A schedule has one lane, or several if its runs may overlap. A lane's lease is an ordinary lease, so other
//! code may hold it too, even in shared mode, like a read lock. Such *sharers* can keep it held indefinitely
//! by overlapping. A replica that finds them therefore queues for the lease, which keeps new sharers out,
//! instead of only watching it.
//!
//! A *slot* is one time at which the schedule is due, and the *ledger* is the store's record of the runs.

use super::{
    attempt::attempt,
    message::{AttemptEnd, ScheduleMsg},
    settings::Settings,
};
use crate::{
    client::{
        store_client::{READ_WITHIN, StoreClientMsg},
        watcher::LeaseWatch,
    },
    locks::lease::{Lease, StopHandle},
    node::error::HoldError,
    support::reply::Reply,
    term::Term,
};
use leasehold_core::{
    Defeat, LeaseName, LeaseRecord, LeaseState,
    internal::sync::{AbortOnDrop, spawn},
    schedule::StoredLedger,
};
use ractor::ActorRef;
use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::oneshot, task::AbortHandle};

/// How long to wait before reading a lease again after a read has failed.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What this replica is doing in a lane. Dropping the value cancels that activity.
pub(super) enum Lane {
    /// This replica asks for the lease, or runs a due slot under it.
    Trying {
        task: AbortHandle,
        /// Stops the job. `None` until the task has sent it with `ScheduleMsg::HoldStarted`.
        hold: Option<StopHandle>,
        /// Set while the task may queue for the lease. Dropping the sender ends that wait, but not a running
        /// job.
        cancel_wait: Option<oneshot::Sender<()>>,
    },
    /// Another replica holds the lease, and this one waits for the end of its term.
    StandingBy(StandingBy),
    /// The lease is free. The ledger may contain an unfinished run.
    Free,
    /// Sharers hold the lease, and the ledger may contain an unfinished run. The lease may never become free
    /// unless a replica queues for it.
    Shared,
}

impl Lane {
    /// Spawns a task that acquires the lease, runs the next due slot, and reports `ScheduleMsg::Ended`. If
    /// the lease is held, the task gives up at once, unless `should_queue` is set.
    ///
    /// The task also sends its stop handle as `ScheduleMsg::HoldStarted`, and the ledger as
    /// `ScheduleMsg::Changed` when it claims a slot. `cached_ledger` is the actor's copy of the ledger, and
    /// `lag` is how far the attempt's clock is behind.
    pub(super) fn attempt(
        me: &ActorRef<ScheduleMsg>,
        settings: &Arc<Settings>,
        lease: Lease,
        should_queue: bool,
        lane: u8,
        lag: Duration,
        cached_ledger: Option<StoredLedger>,
    ) -> Self {
        let me = me.clone();
        let settings = settings.clone();
        let lease = if should_queue { lease } else { lease.try_once() };
        let (cancel_tx, cancel_rx) = oneshot::channel();
        let task = spawn(async move {
            let on_start = |hold: &StopHandle| {
                drop(me.cast(ScheduleMsg::HoldStarted { lane, hold: hold.clone() }));
            };
            let actor = me.clone();
            let on_claim = move |ledger| drop(actor.cast(ScheduleMsg::Changed(ledger)));

            // A cancellation can race with the grant of the lease, and must never drop a job that has begun.
            // Whichever side sets this flag first wins. A cancelled wait yields `Ok(None)`.
            let race_flag = Arc::new(AtomicBool::new(false));
            let work_race_flag = race_flag.clone();
            let work = move |term: Term| async move {
                let is_cancelled = work_race_flag.swap(true, Ordering::Relaxed);
                if is_cancelled {
                    // No job runs, so leave the previous holder's state for the next one.
                    term.pass_on();
                    return Ok(None);
                }
                Ok::<_, Infallible>(Some(attempt(settings, lane, lag, cached_ledger, term, on_claim).await))
            };
            let cancelled_before_work = async {
                let _ = cancel_rx.await;
                let has_work_begun = race_flag.swap(true, Ordering::Relaxed);
                !has_work_begun
            };

            let hold_result = tokio::select! {
                biased;
                hold_result = lease.hold_with_stop_handle(work, on_start) => {
                    hold_result.map(|finished| finished.output)
                }
                true = cancelled_before_work, if should_queue => Ok(None),
            };
            let end = match hold_result {
                Ok(Some(result)) => AttemptEnd::Held(result),
                Ok(None) => AttemptEnd::Busy,
                // While a semaphore has the name, the lease looks free, so only a back-off can wait for it.
                Err(HoldError::NotAcquired { defeat: Defeat::Busy(held), .. })
                    if held.by.other_form().is_none() =>
                {
                    AttemptEnd::Busy
                }
                Err(error) => AttemptEnd::Failed(error),
            };
            let _ = me.cast(ScheduleMsg::Ended { lane, end });
        });
        let cancel_wait = if should_queue { Some(cancel_tx) } else { None };
        Self::Trying { task: task.abort_handle(), hold: None, cancel_wait }
    }

    /// Stops standing by if sharers hold the lease, so that the next attempt queues for it.
    pub(super) fn notice_sharers(&mut self) {
        if matches!(self, Self::StandingBy(standing_by) if standing_by.is_shared) {
            *self = Self::Shared;
        }
    }

    /// Leaves the queue of the lease. A job that has begun goes on.
    pub(super) fn stop_waiting(&mut self) {
        if let Self::Trying { cancel_wait, .. } = self {
            *cancel_wait = None;
        }
    }

    /// Returns whether sharers may be waiting behind this replica, or soon will.
    pub(super) const fn holds_up_sharers(&self) -> bool {
        matches!(self, Self::Shared | Self::Trying { cancel_wait: Some(_), .. })
    }

    /// Returns whether this replica is neither trying nor standing by in this lane.
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self, Self::Free | Self::Shared)
    }

    /// Asks the job to stop before `within` has elapsed. `by` names the requester.
    pub(super) fn stop(&self, within: Duration, by: &str) {
        if let Self::Trying { hold: Some(hold), .. } = self {
            hold.stop(within, by.to_owned().into(), "the schedule is being stopped");
        }
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        if let Self::Trying { task, .. } = self {
            task.abort();
        }
    }
}

/// Whether a watched lease can be acquired.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    Free,
    /// The lease is held, or reserved for a successor.
    Taken,
}

/// Waits until another replica releases the lease of a lane, or lets it expire.
pub(super) struct StandingBy {
    settings: Arc<Settings>,
    lease: LeaseName,
    _lease_watch: LeaseWatch,
    lane: u8,
    me: ActorRef<ScheduleMsg>,
    /// The task that reads the lease next.
    read_task: Option<AbortOnDrop>,
    /// Whether sharers had the lease when it was last seen.
    pub(super) is_shared: bool,
}

impl StandingBy {
    /// Starts to watch the lease, and reads it once. Each record reaches the actor as
    /// `ScheduleMsg::LeaseSeen`.
    pub(super) fn begin(
        me: &ActorRef<ScheduleMsg>,
        settings: &Arc<Settings>,
        lease: LeaseName,
        lane: u8,
    ) -> Self {
        let actor = me.clone();
        let subscriber = move |record| drop(actor.cast(ScheduleMsg::LeaseSeen { lane, record }));
        let lease_watch = LeaseWatch::begin(&settings.ctx.watcher, &lease, subscriber);
        let mut standing_by = Self {
            settings: settings.clone(),
            lease,
            _lease_watch: lease_watch,
            lane,
            me: me.clone(),
            read_task: None,
            is_shared: false,
        };
        standing_by.read_after(Duration::ZERO);
        standing_by
    }

    /// Updates `is_shared` from a record of the lease, and returns its availability. If the lease is taken,
    /// schedules another read for when it would expire, because the watch reports neither expiry nor
    /// renewals.
    pub(super) fn observe(&mut self, record: &LeaseRecord) -> Availability {
        self.is_shared = record.claim().is_some_and(|claim| claim.replica.is_shared());
        match record.state {
            LeaseState::Held { remaining, .. } | LeaseState::Reserved { remaining, .. }
                if !remaining.is_zero() =>
            {
                self.read_after(remaining);
                Availability::Taken
            }
            _ => Availability::Free,
        }
    }

    /// Schedules a read of the lease, replacing any that has not been sent yet.
    fn read_after(&mut self, delay: Duration) {
        let client = self.settings.ctx.store_client.clone();
        let name = self.lease.clone();
        let lane = self.lane;
        let me = self.me.clone();
        let read = async move {
            tokio::time::sleep(delay).await;
            let done = Reply::new(move |result| {
                let message = match result {
                    Ok(record) => ScheduleMsg::LeaseSeen { lane, record },
                    Err(_) => ScheduleMsg::LeaseUnreadable { lane },
                };
                drop(me.cast(message));
            });
            let _ = client.cast(StoreClientMsg::Inspect { name, within: READ_WITHIN, done });
        };
        self.read_task = Some(spawn(read).into());
    }

    /// Schedules another read of the lease after one has failed.
    pub(super) fn retry_read(&mut self) {
        self.read_after(READ_RETRY_DELAY);
    }
}
