//! The user's code: a worker that loads its state, starts, works, and flushes.

use std::fmt;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold::{BoxError, Term};
use tokio::time::sleep;

use super::record::Record;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Workload {
    /// The time to load the state, in a warm-up or else in the term. With zero, no warm-up is configured.
    pub(super) warm_up: Duration,
    /// Whether all loads read from one source, which serves the leases of one replica at full speed.
    pub(super) shares_source: bool,
    pub(super) keeps_warm: bool,
    /// The time before a worker with its state begins to work. It cannot be cut short.
    pub(super) start: Duration,
    pub(super) flush: Duration,
}

impl Workload {
    pub(super) fn has_warm_up(&self) -> bool {
        !self.warm_up.is_zero()
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [warm_up, start, flush] = [self.warm_up, self.start, self.flush].map(|time| time.as_secs_f64());
        let source = if self.shares_source { "-shared" } else { "" };
        let kept = if self.keeps_warm { "-kept" } else { "" };
        write!(f, "warm-up={warm_up}{source}{kept},start={start},flush={flush}")
    }
}

/// Where the state is loaded from. Readers beyond its capacity slow all of them down.
#[derive(Clone)]
pub(super) struct Source {
    capacity: u32,
    /// Each reader holds a weak reference, so one that is cancelled no longer counts.
    readers: Arc<()>,
}

impl Source {
    const STEP: Duration = Duration::from_millis(250);

    pub(super) fn new(capacity: u32) -> Self {
        Self { capacity, readers: Arc::default() }
    }

    async fn load(&self, mut remaining: Duration) {
        let _reader = Arc::downgrade(&self.readers);
        while !remaining.is_zero() {
            let slowdown = (Arc::weak_count(&self.readers) as f64 / f64::from(self.capacity)).max(1.0);
            sleep(Self::STEP.min(remaining.mul_f64(slowdown))).await;
            remaining = remaining.saturating_sub(Self::STEP.div_f64(slowdown));
        }
    }
}

/// Only warm-ups have the fault. A cold start on the same replica succeeds.
#[derive(Debug, Clone, Copy)]
pub(super) enum WarmUpFault {
    Hangs,
    Fails,
}

pub(super) struct LoadedState;

/// The code of one replica.
#[derive(Clone)]
pub(super) struct Program {
    pub(super) replica: u32,
    pub(super) workload: Workload,
    pub(super) record: Record,
    source: Source,
    fault: Arc<OnceLock<WarmUpFault>>,
    /// Each running warm-up holds a weak reference.
    warm_ups: Arc<()>,
}

impl Program {
    pub(super) fn new(replica: u32, workload: Workload, source: Source, record: Record) -> Self {
        Self { replica, workload, record, source, fault: Arc::default(), warm_ups: Arc::default() }
    }

    pub(super) fn break_warm_ups(&self, fault: WarmUpFault) {
        self.fault.get_or_init(|| fault);
    }

    pub(super) fn is_loading(&self) -> bool {
        Arc::weak_count(&self.warm_ups) > 0
    }

    pub(super) async fn warm_up(self) -> Result<LoadedState, BoxError> {
        let _running = Arc::downgrade(&self.warm_ups);
        self.record.on_warm_up();
        match self.fault.get() {
            Some(WarmUpFault::Hangs) => pending().await,
            Some(WarmUpFault::Fails) => return Err("the source refuses this replica".into()),
            None => self.source.load(self.workload.warm_up).await,
        }
        Ok(LoadedState)
    }

    pub(super) async fn work(self, lease: u32, term: Term) {
        let is_cold = self.workload.has_warm_up() && term.take_warmed::<LoadedState>().is_none();
        let mut probe = self.record.begin_term(lease, self.replica, is_cold);
        if is_cold {
            tokio::select! {
                biased;
                _ = term.quiescing() => return,
                () = self.source.load(self.workload.warm_up) => {}
            }
        }
        sleep(self.workload.start).await;
        // A worker that starts only to stop does not end the gap.
        if !term.is_quiescing() {
            probe.begin_work();
            term.quiescing().await;
            probe.end_work();
        }
        sleep(self.workload.flush).await;
        probe.on_flushed();
    }
}
