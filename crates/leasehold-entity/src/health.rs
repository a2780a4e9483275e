//! Notices that the database cannot be used. The replica then hands its shards to one that can use it, if there is any.

use crate::{TARGET, database::Fault, lock};
use leasehold::extension::Unfit;
use std::{sync::Mutex, time::Duration};
use tokio::{sync::watch, time::Instant};

/// A shorter outage moves no shard.
const UNFIT_AFTER: Duration = Duration::from_secs(5);
/// A replica without shards sends nothing on two of its connections, so their failures must not count for ever.
const FORGET_AFTER: Duration = Duration::from_secs(15);

/// Each can fail alone, for example if the server accepts no new connections.
#[derive(Clone, Copy)]
pub(crate) enum Connection {
    Commits,
    Reads,
    Background,
}

struct Outage {
    why: String,
    began: Instant,
    failed_last: Instant,
}

#[derive(Default)]
pub(crate) struct Health {
    outages: Mutex<[Option<Outage>; 3]>,
    pub(crate) unfit: watch::Sender<Option<Unfit>>,
}

impl Health {
    /// The latest error of a connection that still fails.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.outages).iter().flatten().next().map(|outage| outage.why.clone())
    }

    /// Records how a request that was sent at `sent` has ended.
    pub(crate) fn record(&self, on: Connection, sent: Instant, fault: Option<&Fault>) {
        let mut outages = lock(&self.outages);
        let was_failing = outages.iter().any(Option::is_some);
        if fault.is_none() && !was_failing {
            return;
        }
        let now = Instant::now();
        let Some(Fault { why, .. }) = fault else {
            outages[on as usize] = None;
            outages
                .iter_mut()
                .for_each(|other| _ = other.take_if(|other| now - other.failed_last > FORGET_AFTER));
            if outages.iter().all(Option::is_none) {
                tracing::info!(target: TARGET, "the database of the entities answers again");
                self.unfit.send_if_modified(|unfit| unfit.take().is_some());
            }
            return;
        };
        if !was_failing {
            tracing::warn!(target: TARGET, error = why, "the database of the entities has failed; calls wait for it");
        }
        let began = outages[on as usize].as_ref().map_or(sent, |outage| outage.began);
        outages[on as usize] = Some(Outage { why: why.clone(), began, failed_last: now });
        if now - began >= UNFIT_AFTER && self.unfit.borrow().is_none() {
            tracing::warn!(target: TARGET, error = why, "the database still fails; this replica leads only if no other can");
            let why = format!("it cannot use the database of the entities ({why})").into();
            self.unfit.send_replace(Some(Unfit { why, is_certain: true }));
        }
    }
}
