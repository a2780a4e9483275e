//! Notices that the database cannot be used. The replica then hands its shards to one that can use it, if
//! there is any.
//!
//! Each type of request reports to a [`Check`] of its own, whose [`Watchdog`] decides what its failures mean for the
//! replica. A task that keeps panicking counts like a request that keeps failing. This module gives the watchdogs
//! their ticks, logs their outages, and publishes the gravest finding.
//!
//! Independently of that, the task that commits marks the database as *down* while even its empty probes
//! fail. This makes new calls wait.

use crate::{TARGET, database::Fault, lock};
use futures_util::FutureExt;
use leasehold_runtime::extension::{Unfit, Watchdog};
use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{runtime::Handle, sync::watch, time::sleep};

/// How often the log repeats that an outage lasts. Logging each failure would be too noisy, because requests
/// are retried twice a second.
const REMIND_EVERY_SECS: u64 = 30;
const TICK: Duration = Watchdog::TICK;

/// The health of one database, as this process sees it.
pub(crate) struct Health {
    /// The state of each [`Check`], by its number.
    checks: Mutex<BTreeMap<u64, CheckState>>,
    /// Why the replica is unfit or declines handoffs, if it does.
    pub(crate) unfit: watch::Sender<Option<Unfit>>,
    /// The runtime on which the storage was created.
    pub(crate) runtime: Handle,
    /// Whether nothing can be committed, so that the batcher only probes.
    is_down: watch::Sender<bool>,
}

/// Tracks the health of one type of request, such as reads or commits. Each type has its own check, because
/// one can fail while the others succeed.
pub(crate) struct Check {
    health: Arc<Health>,
    number: u64,
}

/// What one [`Check`] has observed.
struct CheckState {
    /// The name of the type of request, for the log.
    name: &'static str,
    watchdog: Watchdog,
}

impl Health {
    /// Creates a healthy state, and spawns its ticker on the current runtime.
    pub(crate) fn start() -> Arc<Self> {
        let health = Arc::new(Self {
            checks: Mutex::default(),
            unfit: watch::Sender::default(),
            runtime: Handle::current(),
            is_down: watch::Sender::new(false),
        });
        tokio::spawn(Ticker(Arc::downgrade(&health)).run());
        health
    }

    /// The latest error of the first check that has an outage, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.checks).values().find_map(|check| Some(check.watchdog.outage()?.1.to_owned()))
    }

    pub(crate) fn is_unfit(&self) -> bool {
        self.unfit.borrow().as_ref().is_some_and(|finding| finding.is_certain)
    }

    pub(crate) fn is_down(&self) -> bool {
        *self.is_down.borrow()
    }

    /// Waits while nothing can be committed. Calls wait here before they begin, so that one which times out
    /// is known to have had no effect.
    pub(crate) async fn until_up(&self) {
        if self.is_down() {
            // Box the rare wait, to keep this future small: each active key embeds it.
            Box::pin(async { drop(self.is_down.subscribe().wait_for(|is_down| !is_down).await) }).await;
        }
    }

    /// Registers a check. `name` identifies its type of request in the log.
    pub(crate) fn check(self: &Arc<Self>, name: &'static str) -> Check {
        let mut checks = lock(&self.checks);
        let number = checks.last_key_value().map_or(0, |(last, _)| last + 1);
        let watchdog = Watchdog::new(format!("the database of the entities for {name}"));
        checks.insert(number, CheckState { name, watchdog });
        Check { health: self.clone(), number }
    }

    /// Spawns `task` with a new [`Check`] on the runtime of the storage, which may outlive the caller's. A
    /// panic is recorded as a failure, and the task is restarted after one [`TICK`].
    pub(crate) fn supervise<F: Future<Output = ()> + Send>(
        self: &Arc<Self>,
        name: &'static str,
        task: impl Fn(Check) -> F + Send + 'static,
    ) {
        let panic_check = self.check(name);
        self.runtime.spawn(async move {
            loop {
                let check = panic_check.health.check(name);
                let has_panicked = AssertUnwindSafe(task(check)).catch_unwind().await.is_err();
                if !has_panicked {
                    return;
                }
                panic_check.record_failure("its task has panicked");
                sleep(TICK).await;
            }
        });
    }

    /// Publishes the gravest finding, if that has changed.
    fn publish_fitness(&self, checks: &BTreeMap<u64, CheckState>) {
        let findings = checks.values().filter_map(|check| check.watchdog.finding());
        let finding = findings.min_by_key(|finding| !finding.is_certain);
        if finding == self.unfit.borrow().as_ref() {
            return;
        }
        if let Some(Unfit { why, is_certain: true }) = finding
            && !self.is_unfit()
        {
            tracing::warn!(
                target: TARGET, error = &**why,
                "the database still fails; this replica leads only if no other can"
            );
        }
        self.unfit.send_replace(finding.cloned());
    }
}

impl CheckState {
    /// Passes an observation to the watchdog, and logs an outage that it begins.
    fn observe(&mut self, observation: impl FnOnce(&mut Watchdog)) {
        let had_outage = self.watchdog.outage().is_some();
        observation(&mut self.watchdog);
        if !had_outage && let Some((_, error)) = self.watchdog.outage() {
            tracing::warn!(
                target: TARGET, request = self.name, error,
                "the database of the entities has failed; calls wait for it"
            );
        }
    }

    fn on_tick(&mut self) {
        self.observe(Watchdog::on_tick);
        if let Some((age, error)) = self.watchdog.outage()
            && age.as_secs().is_multiple_of(REMIND_EVERY_SECS)
        {
            tracing::warn!(
                target: TARGET, request = self.name, error, seconds = age.as_secs(),
                "the database of the entities is still failing"
            );
        }
    }
}

/// A guard that marks the database as down. Calls wait until it is dropped.
pub(crate) struct OutageGuard(Arc<Health>);

impl Drop for OutageGuard {
    fn drop(&mut self) {
        self.0.is_down.send_replace(false);
    }
}

impl Check {
    pub(crate) fn name(&self) -> &'static str {
        lock(&self.health.checks).get(&self.number).map_or("", |state| state.name)
    }

    /// Declares that nothing can be committed, until the result is dropped. Only the batcher may call this.
    pub(crate) fn mark_down(&self) -> OutageGuard {
        self.health.is_down.send_replace(true);
        OutageGuard(self.health.clone())
    }

    /// Awaits `request` under the watchdog, which records a failure if it hangs. If a hanging request
    /// eventually succeeds, this method clears that failure. The caller must record all other outcomes.
    pub(crate) async fn wait<T>(&self, request: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        self.with_watchdog(Watchdog::on_request);
        let answer = request.await;
        let has_hung = self.with_watchdog(Watchdog::on_request_ended) == Some(true);
        if has_hung && answer.is_ok() {
            self.record_success();
        }
        answer
    }

    fn with_watchdog<T>(&self, call: impl FnOnce(&mut Watchdog) -> T) -> Option<T> {
        Some(call(&mut lock(&self.health.checks).get_mut(&self.number)?.watchdog))
    }

    /// Like [`wait`](Self::wait), but also records the success or failure of `request`.
    pub(crate) async fn run<T>(&self, request: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let answer = self.wait(request).await;
        self.record(answer.as_ref().err().map(|fault| &*fault.why));
        answer
    }

    /// Records a failure that affects all replicas, such as a full disk. It is logged, but does not make this
    /// replica unfit.
    pub(crate) fn record_shared_failure(&self, why: &str) {
        if let Some(state) = lock(&self.health.checks).get_mut(&self.number) {
            state.observe(|watchdog| watchdog.on_failure(why.into(), true));
        }
    }

    /// Records a success, which ends this check's outage.
    pub(crate) fn record_success(&self) {
        self.record(None);
    }

    /// Records a failure, which begins or prolongs this check's outage.
    pub(crate) fn record_failure(&self, why: &str) {
        self.record(Some(why));
    }

    /// Records the error of a request, or with `None` its success.
    fn record(&self, failure: Option<&str>) {
        let mut checks = lock(&self.health.checks);
        let Some(state) = checks.get_mut(&self.number) else { return };
        if let Some(why) = failure {
            state.observe(|watchdog| watchdog.on_failure(why.into(), false));
        } else if state.watchdog.outage().is_some() {
            state.watchdog.on_answer();
            tracing::info!(
                target: TARGET, request = state.name,
                "the database of the entities answers again"
            );
        } else {
            return;
        }
        self.health.publish_fitness(&checks);
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        lock(&self.health.checks).remove(&self.number);
    }
}

/// Gives all watchdogs their ticks, so that requests need no timers.
struct Ticker(Weak<Health>);

impl Ticker {
    async fn run(self) {
        loop {
            sleep(TICK).await;
            let Some(health) = self.0.upgrade() else { return };
            let mut checks = lock(&health.checks);
            for state in checks.values_mut() {
                state.on_tick();
            }
            health.publish_fitness(&checks);
        }
    }
}

/// The error after the storage's tasks were dropped with their runtime.
pub(crate) const RUNTIME_ENDED: &str = "the runtime on which the `Storage` was made has ended";

impl Drop for Ticker {
    /// Marks the replica as unfit. The ticker is dropped before its [`Health`] only if the runtime shuts
    /// down, and then nothing can be committed any more.
    fn drop(&mut self) {
        if let Some(health) = self.0.upgrade() {
            health.unfit.send_replace(Some(Unfit { why: RUNTIME_ENDED.into(), is_certain: true }));
        }
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn hanging_request_makes_replica_unfit_until_failure_expires() {
    let health = Health::start();
    let check = health.check("reads");
    let is_unfit = || health.is_unfit();
    let hanging = async {
        sleep(9 * TICK).await;
        assert!(!is_unfit());
        sleep(4 * TICK).await;
        Err::<(), _>(Fault { kind: crate::database::FaultKind::Unknown, why: String::new() })
    };
    assert!(check.run(hanging).await.is_err() && is_unfit());
    sleep(17 * TICK).await;
    assert!(!is_unfit());
}
