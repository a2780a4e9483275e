//! Measures how late the timers of a node's runtimes fire while leases are held.
//!
//! A busy runtime delays renewals. The probe measures the delay, and warns if stalls would often cost the
//! lease with the shortest ttl. It runs only while this node holds a lease, so waiting for one costs nothing.
//!
//! Each runtime gets a task that sleeps for [`SAMPLE_INTERVAL`] and records how late it wakes up. A node has
//! one runtime for its workers (the user's code), and optionally a second one for renewals. The last long
//! delay is kept, so that the warning about a lost lease can name the stall as its cause.

use crate::observe::{
    measurement::{Measurement, Meters},
    telemetry,
};
use leasehold_core::{
    BootClock, Clock, Moment, Stalls, Timing,
    internal::sync::{lock, spawn_on},
};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    task::AbortHandle,
    time::{Instant, sleep_until},
};

/// The name of the workers' runtime in measurements.
const WORKERS: &str = "workers";
/// The name of the renewals' runtime in measurements, if it is a separate one.
const RENEWALS: &str = "renewals";
/// The interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// How long samples are taken before they are evaluated.
const EVALUATION_PERIOD: Duration = Duration::from_mins(1);
/// Warn if stalls would cost a lease more often than once in this time.
const TOLERATED_LOSS_INTERVAL: Duration = Duration::from_hours(24);
/// The warning suggests a ttl with which stalls would cost a lease at most once in this time.
const TARGET_LOSS_INTERVAL: Duration = Duration::from_hours(30 * 24);
/// A stall is dangerous if it lasts at least a quarter of the longest stall that the lease survives: 2 s for
/// a lease that survives 8 s. Shorter stalls cause no warning, however often they occur.
const DANGEROUS_STALL_DIVISOR: u32 = 4;

/// A runtime, with its name in measurements.
#[derive(Clone)]
struct ProbedRuntime {
    name: &'static str,
    runtime: Handle,
    /// Whether renewals are sent from this runtime.
    renews: bool,
    lag: Arc<Mutex<Lag>>,
}

/// The recent timer delays of one runtime.
#[derive(Default)]
struct Lag {
    /// When the next sample is due, while the probe runs. After a stall, a loss may be logged before that
    /// sample is taken.
    due: Option<Moment>,
    /// The last delay that has endangered a lease.
    last_stall: Option<PastStall>,
}

impl Lag {
    /// Returns how late the next sample is, or zero if it is not due.
    fn overdue_by(&self, now: Moment) -> Duration {
        self.due.map_or(Duration::ZERO, |due| now.since(due))
    }
}

/// A dangerous stall that is over.
struct PastStall {
    length: Duration,
    ended_at: Moment,
}

/// A stall of this process, as the cause of a late renewal or a loss.
pub(super) struct Stall {
    length: Duration,
    /// Whether workers and renewals have the same runtime.
    is_single_runtime: bool,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.length.as_secs_f64();
        write!(
            f,
            "this process's runtime was stalled for {seconds:.1} s: give the process more processor time; \
             in your own Rust code, move blocking calls to `spawn_blocking`"
        )?;
        if self.is_single_runtime {
            f.write_str(", or use `Node::with_renewal_thread`")?;
        }
        Ok(())
    }
}

/// The probe of a node's runtimes. It is cheap to clone, because each held lease keeps a clone.
#[derive(Clone)]
pub(crate) struct Probe {
    shared: Arc<Shared>,
}

/// The state that the clones of a [`Probe`] share.
struct Shared {
    /// The workers' runtime, followed by that of the renewals if it is separate. Empty in an idle probe.
    runtimes: Vec<ProbedRuntime>,
    /// The last *tick*: when a task of the probe last ran on the workers' runtime, in nanoseconds of the boot
    /// clock. `None` if renewals have no runtime of their own.
    workers_seen: Option<AtomicU64>,
    meters: Meters,
    leases: Mutex<HeldLeases>,
}

/// The number of held leases by ttl, and the tasks that run while there are any.
#[derive(Default)]
struct HeldLeases {
    by_ttl: BTreeMap<Duration, LeaseCount>,
    tasks: Vec<AbortHandle>,
    /// Kept because the loss of a lease is logged only after the lease has been removed from `by_ttl`.
    last_ended: Option<EndedLease>,
}

/// How many leases with one ttl are held.
struct LeaseCount {
    timing: Timing,
    count: usize,
}

/// A lease that is no longer held.
#[derive(Clone, Copy)]
struct EndedLease {
    timing: Timing,
    at: Moment,
}

impl HeldLeases {
    /// Returns the timing of the held lease with the shortest ttl, which a stall would cost first.
    fn shortest_timing(&self) -> Option<Timing> {
        self.by_ttl.values().next().map(|held| held.timing)
    }

    /// Like `shortest_timing`, but also considers the last lease if it ended less than its ttl ago.
    fn shortest_recent_timing(&self) -> Option<Timing> {
        let recently_ended = match self.last_ended {
            Some(EndedLease { timing, at }) if BootClock.now().since(at) < timing.ttl() => Some(timing),
            _ => None,
        };
        [self.shortest_timing(), recently_ended].into_iter().flatten().min_by_key(Timing::ttl)
    }
}

/// Returns whether a stall is long enough to endanger a lease with this timing.
fn is_dangerous(stall: Duration, timing: &Timing) -> bool {
    let survivable_stall = timing.longest_stall();
    stall >= survivable_stall / DANGEROUS_STALL_DIVISOR
}

impl Probe {
    /// Creates a probe for the runtime of the workers and, if it is a separate one, that of the renewals.
    pub(crate) fn new(
        workers: &Handle,
        renewals: &Handle,
        has_renewal_runtime: bool,
        meters: Meters,
    ) -> Self {
        let mut runtimes = vec![ProbedRuntime {
            name: WORKERS,
            runtime: workers.clone(),
            renews: !has_renewal_runtime,
            lag: Arc::default(),
        }];
        if has_renewal_runtime {
            runtimes.push(ProbedRuntime {
                name: RENEWALS,
                runtime: renewals.clone(),
                renews: true,
                lag: Arc::default(),
            });
        }
        let workers_seen = has_renewal_runtime.then(|| AtomicU64::new(BootClock.now().as_nanos()));
        Self { shared: Arc::new(Shared { runtimes, workers_seen, meters, leases: Mutex::default() }) }
    }

    /// Creates a probe that never runs, for clocks that do not match the runtime's timers.
    pub(crate) fn idle() -> Self {
        let runtimes = Vec::new();
        let meters = Meters::default();
        Self { shared: Arc::new(Shared { runtimes, workers_seen: None, meters, leases: Mutex::default() }) }
    }

    /// Returns when the workers' runtime was last seen running if it is stalled, and otherwise `now`. If
    /// renewals share that runtime, the result is always `now`.
    pub(crate) fn workers_seen(&self, now: Moment) -> Moment {
        let Some(nanos) = &self.shared.workers_seen else { return now };
        let last_tick = Moment::from_nanos(nanos.load(Ordering::Relaxed));
        // Ticks are one interval apart, so only a clearly longer gap means that the runtime is stalled.
        let is_stalled = now.since(last_tick) > 2 * SAMPLE_INTERVAL;
        if is_stalled { last_tick } else { now }
    }

    /// Returns a dangerous stall of the renewals' runtime, ongoing or within the last ttl.
    pub(super) fn stall_of_renewals(&self) -> Option<Stall> {
        self.stall_of(self.shared.runtimes.iter().find(|target| target.renews)?)
    }

    /// Returns a dangerous stall of the workers' runtime, ongoing or within the last ttl.
    pub(super) fn stall_of_workers(&self) -> Option<Stall> {
        self.stall_of(self.shared.runtimes.iter().find(|target| target.name == WORKERS)?)
    }

    /// Returns the longer of the ongoing stall of `target` and its last one within a ttl, if it is dangerous.
    fn stall_of(&self, target: &ProbedRuntime) -> Option<Stall> {
        let timing = self.lock().shortest_recent_timing()?;
        let now = BootClock.now();
        let lag = lock(&target.lag);
        // An overdue sample means that the runtime is stalled right now.
        let mut length = lag.overdue_by(now);
        if let Some(stall) = &lag.last_stall
            && now.since(stall.ended_at) < timing.ttl()
        {
            length = length.max(stall.length);
        }
        if !is_dangerous(length, &timing) {
            return None;
        }
        Some(Stall { length, is_single_runtime: self.shared.runtimes.len() == 1 })
    }

    /// Records the delay of this sample if it is dangerous, and sets when the next sample is due.
    fn record_lag(&self, target: &ProbedRuntime) {
        let timing = self.lock().shortest_recent_timing();
        let now = BootClock.now();
        let mut lag = lock(&target.lag);
        let late = lag.overdue_by(now);
        lag.due = Some(now.after(SAMPLE_INTERVAL));
        if timing.is_some_and(|timing| is_dangerous(late, &timing)) {
            lag.last_stall = Some(PastStall { length: late, ended_at: now });
        }
    }

    /// Records that the workers' runtime is running tasks. Does nothing for any other runtime.
    fn record_tick(&self, runtime: &'static str) {
        if runtime == WORKERS
            && let Some(last_tick) = &self.shared.workers_seen
        {
            last_tick.store(BootClock.now().as_nanos(), Ordering::Relaxed);
        }
    }

    /// Registers a held lease with this `timing`, and keeps the probe running until the returned guard is
    /// dropped.
    pub(crate) fn track_lease(&self, timing: Timing) -> ProbeGuard {
        let mut leases = self.lock();
        let held = leases.by_ttl.entry(timing.ttl()).or_insert(LeaseCount { timing, count: 0 });
        held.count += 1;

        if leases.tasks.is_empty() {
            self.record_tick(WORKERS);
            let start = |target: &ProbedRuntime| {
                lock(&target.lag).due = Some(BootClock.now().after(SAMPLE_INTERVAL));
                spawn_on(&target.runtime, sample_lag(self.clone(), target.clone())).abort_handle()
            };
            leases.tasks = self.shared.runtimes.iter().map(start).collect();
            if let [workers, renewals] = &self.shared.runtimes[..] {
                let pings = ping_workers(self.clone(), workers.runtime.clone());
                leases.tasks.push(spawn_on(&renewals.runtime, pings).abort_handle());
            }
        }
        drop(leases);
        ProbeGuard { probe: self.clone(), ttl: timing.ttl() }
    }

    /// Stops the probe's tasks if no lease is held, and returns whether it did. This is checked at each
    /// sample and not when a lease ends, so that short-lived leases do not each start new tasks.
    fn stop_if_no_leases(&self) -> bool {
        let mut leases = self.lock();
        if leases.by_ttl.is_empty() {
            for task in leases.tasks.drain(..) {
                task.abort();
            }
            for target in &self.shared.runtimes {
                lock(&target.lag).due = None;
            }
        }
        leases.by_ttl.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, HeldLeases> {
        lock(&self.shared.leases)
    }
}

/// A guard that keeps the probe running while one lease is held.
pub(crate) struct ProbeGuard {
    probe: Probe,
    ttl: Duration,
}

impl Drop for ProbeGuard {
    fn drop(&mut self) {
        let mut leases = self.probe.lock();
        let Some(held) = leases.by_ttl.get_mut(&self.ttl) else { return };
        held.count -= 1;
        if held.count == 0 {
            let timing = held.timing;
            leases.by_ttl.remove(&self.ttl);
            leases.last_ended = Some(EndedLease { timing, at: BootClock.now() });
        }
    }
}

/// Checks that the workers' runtime is alive by spawning empty tasks on it. Timers alone would mislead: they
/// fire much later than such a task runs if the runtime is busy, or if the thread that drives them is
/// blocked.
async fn ping_workers(probe: Probe, workers: Handle) {
    while spawn_on(&workers, async {}).await.is_ok() {
        probe.record_tick(WORKERS);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// Samples the timer lag of one runtime, and reports it to the meters. If that runtime sends the renewals,
/// warns when its stalls would often cost a lease. Stops all tasks of the probe once no lease is held.
async fn sample_lag(probe: Probe, target: ProbedRuntime) {
    let runtime = target.name;
    let mut stalls = Stalls::default();
    loop {
        let evaluate_at = Instant::now() + EVALUATION_PERIOD;
        while Instant::now() < evaluate_at {
            let started_at = Instant::now();
            sleep_until(started_at + SAMPLE_INTERVAL).await;
            probe.record_lag(&target);
            if probe.stop_if_no_leases() {
                return;
            }
            probe.record_tick(runtime);
            let elapsed = started_at.elapsed();
            let late = elapsed.saturating_sub(SAMPLE_INTERVAL);
            probe.shared.meters.record(&Measurement::RuntimeLag { runtime, late });
            stalls.add(elapsed, late);
        }

        let shortest_timing = probe.lock().shortest_timing();
        if target.renews
            && let Some(timing) = shortest_timing
            && is_dangerous(stalls.longest(), &timing)
            && let Some(loss_interval) = stalls.loses(&timing)
            && loss_interval < TOLERATED_LOSS_INTERVAL
        {
            let longest_observed = stalls.longest();
            let suggested_ttl = stalls.ttl(timing.ttl(), TARGET_LOSS_INTERVAL);
            telemetry::stalls(runtime, &timing, loss_interval, longest_observed, suggested_ttl);
            // Discard the samples, so that the same stalls do not cause another warning.
            stalls = Stalls::default();
        }
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Probe({} runtimes)", self.shared.runtimes.len())
    }
}
