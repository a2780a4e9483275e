//! Makes a replica unfit while it cannot use a resource that its terms have opened (decision 0039).
//!
//! A request that succeeds proves health. Without one, a probe stands in for it. A probe cannot show every
//! fault, so it does not count while our own steps on the resource, such as `begin`, keep failing.
//!
//! The probes go on between terms. So a replica that has handed its work over declines it until the resource
//! answers, and in an outage for everybody, no replica accepts the work of another.
//!
//! Replicas notice the beginning and the end of such an outage at different times. So a replica declines work
//! some seconds before it becomes unfit, and for some seconds after it is fit again.

mod handlers;

pub(crate) use handlers::{HandlerHealth, Peek, Stall};

use crate::{
    observe::{
        resources::{ResourceTelemetry, cause_of},
        telemetry,
    },
    support::reply::Callback,
    unfit::{Check, Unfit},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    BoxFuture, FencedError, Mark, ResourceName, TraceContext,
    resource::Resource,
    sync::{AbortOnDrop, lock, spawn_on},
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, timeout},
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
/// Our own steps *keep failing* if two failures are this far apart, with no success between them.
const LASTING_FAILURE: Duration = Duration::from_secs(2);
/// Only a term can repeat a step, so a replica that has handed its work over is tried again after this time.
const FAILURE_EXPIRY: Duration = Duration::from_mins(2);
/// Bounds the probes of an election or a group. Further names are not watched.
const MAX_MONITORS: usize = 64;
/// Bounds the sources that the monitor of a consumer keeps beside the one that it probes.
const MAX_OTHER_SOURCES: usize = 8;

/// [`Resource::probe`] without its types.
pub(crate) trait Probe: Send + Sync {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>>;

    fn subject(&self) -> Subject {
        Subject::Resource
    }
}

/// What a monitor watches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Resource,
    /// The sources of a consumer. One of them may be down for all replicas, so the probes try each in turn.
    Source,
    /// The handler of a consumer.
    Handler,
}

impl<R: Resource> Probe for R {
    fn probe(&self) -> BoxFuture<'_, Result<(), FencedError>> {
        Box::pin(Resource::probe(self))
    }
}

/// The monitors of an election or a group. Dropping this ends their probes.
#[derive(Default)]
pub(crate) struct Monitors {
    tasks: Mutex<BTreeMap<ResourceName, MonitorTask>>,
    /// By the names of their consumers. Each lives as long as its monitor.
    handlers: Mutex<BTreeMap<ResourceName, Weak<HandlerHealth>>>,
}

struct MonitorTask {
    monitor: Weak<Monitor>,
    _task: AbortOnDrop,
}

/// Watches the resource of one name. Its task and the handles of the resource share it.
pub(crate) struct Monitor {
    /// The value that was opened last, because an earlier one may have a connection that is closed for good.
    resource: Mutex<Arc<dyn Probe>>,
    /// The sources that were opened or probed before that one.
    other_sources: Mutex<VecDeque<Arc<dyn Probe>>>,
    /// Whether a request has succeeded since the last tick.
    has_answered: AtomicBool,
    /// Why this replica declines handoffs, even if it is fit.
    decline_reason: Mutex<Option<&'static str>>,
    /// A copy of [`Verdict::unfit_reason`].
    unfit_reason: Mutex<Option<String>>,
    failures: Mutex<Option<Failures>>,
}

/// The failures of our own steps since the last success, unless a probe has shown the fault too.
struct Failures {
    first_at: Instant,
    last_at: Instant,
    cause: String,
}

impl Monitors {
    /// Returns why this replica should not accept a handoff now, even if it is fit.
    pub(crate) fn decline_reason(&self) -> Option<Arc<str>> {
        lock(&self.tasks).iter().find_map(|(name, task)| {
            let monitor = task.monitor.upgrade()?;
            let reason = (*lock(&monitor.decline_reason))?;
            Some(format!("its resource {name} {reason}").into())
        })
    }

    /// Returns what all terms know about the handlers of a consumer.
    pub(crate) fn handler_health(&self, consumer: &ResourceName) -> Arc<HandlerHealth> {
        let mut handlers = lock(&self.handlers);
        if let Some(health) = handlers.get(consumer).and_then(Weak::upgrade) {
            return health;
        }
        handlers.retain(|_, health| health.strong_count() > 0);
        let health = Arc::default();
        handlers.insert(consumer.clone(), Arc::downgrade(&health));
        health
    }

    /// Returns the monitor of a resource. A new one passes its check to `register`.
    pub(crate) fn watch(
        &self,
        mark: &Mark,
        resource: Arc<dyn Probe>,
        runtime: &Handle,
        register: &Callback<Check>,
        telemetry: &Arc<ResourceTelemetry>,
    ) -> Option<Arc<Monitor>> {
        let mut tasks = lock(&self.tasks);
        if let Some(monitor) = tasks.get(&mark.resource).and_then(|task| task.monitor.upgrade()) {
            monitor.replace_resource(resource);
            return Some(monitor);
        }
        tasks.retain(|_, task| task.monitor.strong_count() > 0);
        if tasks.len() >= MAX_MONITORS {
            return None;
        }
        let (unfit, check) = watch::channel(None);
        let verdict = Verdict::new(mark.clone(), resource.subject(), unfit, telemetry.clone());
        let monitor = Arc::new(Monitor {
            resource: Mutex::new(resource),
            other_sources: Mutex::default(),
            has_answered: AtomicBool::new(true),
            decline_reason: Mutex::default(),
            unfit_reason: Mutex::default(),
            failures: Mutex::default(),
        });
        register.call(check);
        let task = spawn_on(runtime, monitor.clone().run(verdict));
        tasks.insert(
            mark.resource.clone(),
            MonitorTask { monitor: Arc::downgrade(&monitor), _task: task.into() },
        );
        Some(monitor)
    }
}

impl Monitor {
    /// Returns why this resource makes the replica unfit. This quotes the error, so do not store it.
    pub(crate) fn unfit_reason(&self) -> Option<String> {
        lock(&self.unfit_reason).clone()
    }

    pub(crate) fn on_answer(&self) {
        self.has_answered.store(true, Relaxed);
        *lock(&self.failures) = None;
    }

    fn replace_resource(&self, resource: Arc<dyn Probe>) {
        let previous = std::mem::replace(&mut *lock(&self.resource), resource);
        if previous.subject() == Subject::Source {
            let mut others = lock(&self.other_sources);
            others.push_back(previous);
            if others.len() > MAX_OTHER_SOURCES {
                others.pop_front();
            }
        }
    }

    fn try_other_source(&self) {
        let next = lock(&self.other_sources).pop_front();
        if let Some(next) = next {
            self.replace_resource(next);
        }
    }

    pub(crate) fn on_own_failure(&self, cause: String) {
        let now = Instant::now();
        let mut failures = lock(&self.failures);
        let recent = failures.as_ref().filter(|failures| now - failures.last_at < FAILURE_EXPIRY);
        let first_at = recent.map_or(now, |failures| failures.first_at);
        *failures = Some(Failures { first_at, last_at: now, cause });
    }

    /// Returns why the resource is unusable, given the result of a probe.
    fn fault(&self, probe: Result<(), FencedError>) -> Option<String> {
        let mut failures = lock(&self.failures);
        if let Err(error @ FencedError::Unknown(_)) = &probe {
            // The probes see this fault, so they will also see its end.
            *failures = None;
            return Some(cause_of(error));
        }
        let Failures { first_at, last_at, cause } = failures.as_ref()?;
        let is_lasting = *last_at - *first_at >= LASTING_FAILURE && last_at.elapsed() < FAILURE_EXPIRY;
        if is_lasting { Some(cause.clone()) } else { None }
    }

    async fn run(self: Arc<Self>, mut verdict: Verdict) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut probes = FuturesUnordered::new();
        let mut unused_ticks = 0;
        while unused_ticks < FORGET_AFTER_TICKS {
            *lock(&self.decline_reason) = verdict.decline_reason();
            lock(&self.unfit_reason).clone_from(&verdict.unfit_reason);
            tokio::select! {
                biased;
                Some(result) = probes.next() => match result {
                    Ok(probe) => match self.fault(probe) {
                        Some(cause) => verdict.on_fault(cause),
                        None => verdict.on_answer(),
                    },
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
                        if verdict.silent_ticks > 1 {
                            self.try_other_source();
                        }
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
    subject: Subject,
    unfit: watch::Sender<Option<Unfit>>,
    telemetry: Arc<ResourceTelemetry>,
    silent_ticks: u32,
    /// What is left of [`RECOVERY_TICKS`].
    recovery_ticks: u32,
    /// The error of the last probe, if one has failed since the last answer.
    cause: Option<String>,
    /// What `unfit` publishes, but with the text of the error.
    unfit_reason: Option<String>,
}

impl Verdict {
    const fn new(
        mark: Mark,
        subject: Subject,
        unfit: watch::Sender<Option<Unfit>>,
        telemetry: Arc<ResourceTelemetry>,
    ) -> Self {
        Self {
            mark,
            subject,
            unfit,
            telemetry,
            silent_ticks: 0,
            recovery_ticks: 0,
            cause: None,
            unfit_reason: None,
        }
    }

    const fn decline_reason(&self) -> Option<&'static str> {
        if self.silent_ticks >= DECLINE_AFTER_TICKS {
            Some(match self.subject {
                Subject::Resource | Subject::Source => "has stopped answering",
                Subject::Handler => "keeps failing",
            })
        } else if self.recovery_ticks > 0 {
            Some("has only just recovered from an outage")
        } else {
            None
        }
    }

    fn on_answer(&mut self) {
        self.silent_ticks = 0;
        self.cause = None;
        self.unfit_reason = None;
        if self.unfit.send_if_modified(|unfit| unfit.take().is_some()) {
            self.recovery_ticks = RECOVERY_TICKS;
            telemetry::resource_recovered(&self.mark);
            self.telemetry.record_health(&self.mark, true);
        }
    }

    fn on_fault(&mut self, cause: String) {
        let is_first = self.cause.replace(cause).is_none();
        // A slow server may give its reason only after the verdict.
        if is_first && self.silent_ticks >= UNFIT_AFTER_TICKS {
            self.publish_cause();
        }
    }

    fn on_silent_tick(&mut self) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        if self.silent_ticks == UNFIT_AFTER_TICKS {
            self.publish_cause();
            self.telemetry.record_health(&self.mark, false);
        }
    }

    fn publish_cause(&mut self) {
        let cause = self.cause.as_deref().unwrap_or("it does not answer");
        let name = &self.mark.resource;
        let (message, problem) = match self.subject {
            Subject::Resource | Subject::Source => (
                "a resource cannot be reached; this replica leads only if no other can",
                format!("it cannot reach the resource {name}"),
            ),
            Subject::Handler => (
                "a consumer's handler keeps failing; this replica leads only if no other can",
                format!("its {name} keeps failing"),
            ),
        };
        telemetry::resource_failed(&self.mark, message, cause);
        self.unfit_reason = Some(format!("{problem} ({cause})"));

        // The reason of a check goes to the store, in handoffs and rosters.
        let stored_cause = match (&self.cause, &self.telemetry.stored_errors) {
            (Some(error), Some(stored_errors)) => stored_errors.text(error, &TraceContext::NONE),
            _ => cause.into(),
        };
        let why = format!("{problem} ({stored_cause})").into();
        self.unfit.send_replace(Some(Unfit { why, is_certain: true }));
    }
}

/// A resource that nobody watches any more is no fault of the replica.
impl Drop for Verdict {
    fn drop(&mut self) {
        if self.unfit.borrow().is_some() {
            self.telemetry.record_health(&self.mark, true);
        }
    }
}
