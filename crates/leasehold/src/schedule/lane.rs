//! A lane: one lease, which allows one run at a time.

use super::{
    attempt::attempt,
    message::{AttemptEnd, ScheduleMsg},
    settings::Settings,
};
use crate::{
    client::{
        store_client::{READ_WITHIN, StoreClientMsg},
        watcher::Following,
    },
    error::HoldError,
    lease::{Lease, StopHandle},
    support::reply::Reply,
};
use leasehold_core::{
    LeaseName, LeaseRecord, LeaseState,
    campaign::Defeat,
    schedule::StoredLedger,
    sync::{AbortOnDrop, spawn},
};
use ractor::ActorRef;
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::task::AbortHandle;

/// What this replica is doing about a lane. Dropping it stops that.
pub(super) enum Lane {
    /// It asks for the lease, and runs due slots under it.
    Trying { task: AbortHandle, hold: Option<StopHandle> },
    /// Another replica holds the lease. This one waits until that is over.
    StandingBy(StandingBy),
    /// The lease is free. The ledger may contain an unfinished run.
    Free,
}

impl Lane {
    /// Asks once for the lease, and runs due slots under it.
    pub(super) fn attempt(
        me: &ActorRef<ScheduleMsg>,
        settings: &Arc<Settings>,
        lease: Lease,
        lane: u8,
        known: Option<StoredLedger>,
    ) -> Self {
        let (me, settings) = (me.clone(), settings.clone());
        let task = spawn(async move {
            let on_start = |hold: &StopHandle| {
                drop(me.cast(ScheduleMsg::HoldStarted { lane, hold: hold.clone() }));
            };
            let by = me.clone();
            let claimed = move |ledger| drop(by.cast(ScheduleMsg::Changed(ledger)));
            let work = move |term| async move {
                Ok::<_, Infallible>(attempt(settings, lane, known, term, claimed).await)
            };
            let held = lease.hold_as(work, on_start).await;
            let end = match held {
                Ok(finished) => AttemptEnd::Held(finished.output),
                Err(HoldError::NotAcquired { defeat: Defeat::Busy(_), .. }) => AttemptEnd::Busy,
                Err(error) => AttemptEnd::Failed(error),
            };
            let _ = me.cast(ScheduleMsg::Ended { lane, end });
        });
        Self::Trying { task: task.abort_handle(), hold: None }
    }

    /// Asks the job to stop within this time.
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

/// Waits until another replica's claim ends, by watching the lease and by its remaining time.
pub(super) struct StandingBy {
    settings: Arc<Settings>,
    lease: LeaseName,
    _following: Following,
    lane: u8,
    me: ActorRef<ScheduleMsg>,
    timer: Option<AbortOnDrop>,
}

impl StandingBy {
    pub(super) fn begin(
        me: &ActorRef<ScheduleMsg>,
        settings: &Arc<Settings>,
        lease: LeaseName,
        lane: u8,
    ) -> Self {
        let by = me.clone();
        let subscriber = move |record| drop(by.cast(ScheduleMsg::LeaseSeen { lane, record }));
        let _following = Following::begin(&settings.ctx.watcher, &lease, subscriber);
        let mut standing_by =
            Self { settings: settings.clone(), lease, _following, lane, me: me.clone(), timer: None };
        standing_by.read_after(Duration::ZERO);
        standing_by
    }

    /// Whether the lease is free now. If not, it is read again when the claim would expire, because the watch reports neither expiry
    /// nor renewals.
    pub(super) fn is_free(&mut self, record: &LeaseRecord) -> bool {
        match record.state {
            LeaseState::Held { remaining, .. } | LeaseState::Reserved { remaining, .. }
                if !remaining.is_zero() =>
            {
                self.read_after(remaining);
                false
            }
            _ => true,
        }
    }

    fn read_after(&mut self, pause: Duration) {
        let (client, name) = (self.settings.ctx.store_client.clone(), self.lease.clone());
        let (lane, me) = (self.lane, self.me.clone());
        let read = async move {
            tokio::time::sleep(pause).await;
            let done = Reply::new(move |read| {
                let message = match read {
                    Ok(record) => ScheduleMsg::LeaseSeen { lane, record },
                    Err(_) => ScheduleMsg::LeaseUnreadable { lane },
                };
                drop(me.cast(message));
            });
            let _ = client.cast(StoreClientMsg::Inspect { name, within: READ_WITHIN, done });
        };
        self.timer = Some(spawn(read).into());
    }

    /// The lease could not be read.
    pub(super) fn retry_read(&mut self) {
        self.read_after(Duration::from_secs(1));
    }
}
