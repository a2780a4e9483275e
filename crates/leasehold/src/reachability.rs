//! Makes a replica unfit while it cannot reach a resource that its terms have opened (decision 0039).
//!
//! The probes go on between terms. So a replica that has handed its work over declines it until the resource
//! answers, and in an outage for everybody, no replica accepts the work of another.
//!
//! Replicas notice the beginning and the end of such an outage at different times. So a replica declines work
//! some seconds before it becomes unfit, and for some seconds after it is fit again.

use crate::{
    observe::{resources::cause_of, telemetry},
    support::reply::Callback,
    unfit::{Check, Unfit},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    BoxFuture, FencedError, Mark, ResourceName,
    resource::Resource,
    sync::{AbortOnDrop, lock, spawn_on},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{MissedTickBehavior, interval, timeout},
};

/// Time is counted in ticks, so that a pause of the process is not taken for an outage.
const TICK: Duration = Duration::from_secs(1);
/// A shorter outage moves no work.
const UNFIT_AFTER_TICKS: u32 = 7;
/// After this long without an answer, a replica declines handoffs, but keeps its own work.
const DECLINE_AFTER_TICKS: u32 = 3;
/// How long a replica that is fit again still declines handoffs, so that the others can recover too.
const RECOVERY_TICKS: u32 = 10;
/// Probes overlap, so that a slow server can answer, and one on a dead connection does not hide a recovery.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// A resource without a handle is forgotten after an hour, because the work may no longer need it.
const FORGET_AFTER_TICKS: u32 = 3600;
/// Bounds the probes of an election or a group. Further names are not watched.
const MAX_MONITORS: usize = 64;

/// [`Resource::probe`] without its types.
pub(crate) trait Probe: Send + Sync {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>>;
}

impl<R: Resource> Probe for R {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>> {
        Box::pin(Resource::probe(self))
    }
}

/// The monitors of an election or a group. Dropping this ends their probes.
#[derive(Default)]
pub(crate) struct Monitors(Mutex<BTreeMap<ResourceName, MonitorTask>>);

struct MonitorTask {
    monitor: Weak<Monitor>,
    _task: AbortOnDrop,
}

/// Watches the resource of one name. Its task and the handles of the resource share it.
pub(crate) struct Monitor {
    /// The value that was opened last, because an earlier one may have a connection that is closed for good.
    resource: Mutex<Arc<dyn Probe>>,
    /// Whether a request has succeeded since the last tick.
    has_answered: AtomicBool,
    /// Why this replica declines handoffs, even if it is fit.
    decline_reason: Mutex<Option<&'static str>>,
}

impl Monitors {
    /// Returns why this replica should not accept a handoff now, even if it is fit.
    pub(crate) fn decline_reason(&self) -> Option<Arc<str>> {
        lock(&self.0).iter().find_map(|(name, task)| {
            let monitor = task.monitor.upgrade()?;
            let reason = (*lock(&monitor.decline_reason))?;
            Some(format!("its resource {name} {reason}").into())
        })
    }

    /// Returns the monitor of a resource. A new one passes its check to `register`.
    pub(crate) fn watch(
        &self,
        mark: &Mark,
        resource: Arc<dyn Probe>,
        runtime: &Handle,
        register: &Callback<Check>,
    ) -> Option<Arc<Monitor>> {
        let mut tasks = lock(&self.0);
        if let Some(monitor) = tasks.get(&mark.resource).and_then(|task| task.monitor.upgrade()) {
            *lock(&monitor.resource) = resource;
            return Some(monitor);
        }
        tasks.retain(|_, task| task.monitor.strong_count() > 0);
        if tasks.len() >= MAX_MONITORS {
            return None;
        }
        let monitor = Arc::new(Monitor {
            resource: Mutex::new(resource),
            has_answered: AtomicBool::new(true),
            decline_reason: Mutex::default(),
        });
        let (unfit, check) = watch::channel(None);
        register.call(check);
        let task = spawn_on(runtime, monitor.clone().run(Verdict::new(mark.clone(), unfit)));
        tasks.insert(
            mark.resource.clone(),
            MonitorTask { monitor: Arc::downgrade(&monitor), _task: task.into() },
        );
        Some(monitor)
    }
}

impl Monitor {
    pub(crate) fn on_answer(&self) {
        self.has_answered.store(true, Relaxed);
    }

    async fn run(self: Arc<Self>, mut verdict: Verdict) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut probes = FuturesUnordered::new();
        let mut unused_ticks = 0;
        while unused_ticks < FORGET_AFTER_TICKS {
            *lock(&self.decline_reason) = verdict.decline_reason();
            tokio::select! {
                biased;
                Some(result) = probes.next() => match result {
                    Ok(Err(error @ FencedError::Unknown(_))) => verdict.cause = Some(cause_of(&error)),
                    Ok(_) => verdict.on_answer(),
                    Err(_elapsed) => {}
                },
                _ = ticks.tick() => {
                    unused_ticks = if Arc::strong_count(&self) > 1 { 0 } else { unused_ticks + 1 };
                    verdict.recovery_ticks = verdict.recovery_ticks.saturating_sub(1);
                    if self.has_answered.swap(false, Relaxed) {
                        unused_ticks = 0;
                        verdict.on_answer();
                        continue;
                    }
                    verdict.on_silent_tick();
                    // Beside an unanswered probe, only every other tick adds one, to spare the user's pool.
                    if probes.is_empty() || verdict.silent_ticks.is_multiple_of(2) {
                        let resource = lock(&self.resource).clone();
                        probes.push(timeout(PROBE_TIMEOUT, async move { resource.probe().await }));
                    }
                }
            }
        }
    }
}

/// Publishes whether a resource has been without an answer for too long.
struct Verdict {
    mark: Mark,
    unfit: watch::Sender<Option<Unfit>>,
    silent_ticks: u32,
    /// What is left of [`RECOVERY_TICKS`].
    recovery_ticks: u32,
    /// The error of the last probe, if one has failed since the last answer.
    cause: Option<String>,
}

impl Verdict {
    const fn new(mark: Mark, unfit: watch::Sender<Option<Unfit>>) -> Self {
        Self { mark, unfit, silent_ticks: 0, recovery_ticks: 0, cause: None }
    }

    const fn decline_reason(&self) -> Option<&'static str> {
        if self.silent_ticks >= DECLINE_AFTER_TICKS {
            Some("has stopped answering")
        } else if self.recovery_ticks > 0 {
            Some("has only just recovered from an outage")
        } else {
            None
        }
    }

    fn on_answer(&mut self) {
        self.silent_ticks = 0;
        self.cause = None;
        if self.unfit.send_if_modified(|unfit| unfit.take().is_some()) {
            self.recovery_ticks = RECOVERY_TICKS;
            telemetry::resource_recovered(&self.mark);
        }
    }

    fn on_silent_tick(&mut self) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        if self.silent_ticks == UNFIT_AFTER_TICKS {
            let cause = self.cause.as_deref().unwrap_or("it does not answer");
            let message = "a resource cannot be reached; this replica leads only if no other can";
            telemetry::resource_failed(&self.mark, message, cause);
            let why = format!("it cannot reach the resource {} ({cause})", self.mark.resource);
            self.unfit.send_replace(Some(Unfit { why: why.into(), is_certain: true }));
        }
    }
}
