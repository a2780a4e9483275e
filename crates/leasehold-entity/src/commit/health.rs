//! Notices that the database cannot be used. The replica then hands its shards to one that can use it, if
//! there is any.
//!
//! A replica is *unfit*, and leads only if no other can, while one type of request keeps failing or hanging,
//! or a task keeps panicking. Each type of request reports to a [`Check`] of its own. A watchdog ticks once a
//! second, finds the requests that hang, and lets old failures expire.
//!
//! Independently of that, the task that commits marks the database as *down* while even its empty probes
//! fail. This makes new calls wait.

use crate::{TARGET, database::Fault, lock};
use futures_util::FutureExt;
use leasehold::extension::Unfit;
use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, sleep},
};

/// How long requests must fail until the replica is unfit. A shorter outage moves no shard.
const UNFIT_AFTER: Duration = Duration::from_secs(5);
/// How long a failure counts if no other follows. Without an expiry, a request that is not sent again would
/// leave the replica unfit.
const FORGET_AFTER: Duration = Duration::from_secs(15);
/// How often the log repeats that an outage lasts. Logging each failure would be too noisy, because requests
/// are retried twice a second.
const REMIND_EVERY: Duration = Duration::from_secs(30);
/// The period of the watchdog. Waits are counted in ticks, so that a process pause of any length counts as
/// one tick and is not mistaken for a hanging request.
const TICK: Duration = Duration::from_secs(1);
/// After how many ticks a request without an answer counts as failing. The first tick can come at once, so it
/// takes six ticks to guarantee that 5 s have passed.
const HANGS_AFTER_TICKS: u32 = 6;
/// After how many ticks a request without an answer prolongs an outage that has begun. Two ticks guarantee
/// that a full second has passed.
const STILL_HANGS_AFTER_TICKS: u32 = 2;

/// The health of one database, as this process sees it.
pub(crate) struct Health {
    /// The state of each [`Check`], by its number.
    checks: Mutex<BTreeMap<u64, CheckState>>,
    /// Why the replica is unfit, or `None` while it is fit.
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
    /// The ticks since the running request was sent. `None` if no request runs.
    pending_ticks: Option<u32>,
    outage: Option<Outage>,
}

/// An unbroken series of failures.
struct Outage {
    why: String,
    began_at: Instant,
    last_failed_at: Instant,
    logged_at: Instant,
    scope: OutageScope,
}

/// Which replicas an outage affects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OutageScope {
    /// Possibly only this one, so another replica may be able to serve its shards.
    ThisReplica,
    /// All of them, so moving shards would not help.
    AllReplicas,
}

impl Health {
    /// Creates a healthy state, and spawns its watchdog on the current runtime.
    pub(crate) fn start() -> Arc<Self> {
        let health = Arc::new(Self {
            checks: Mutex::default(),
            unfit: watch::Sender::default(),
            runtime: Handle::current(),
            is_down: watch::Sender::new(false),
        });
        tokio::spawn(Watchdog(Arc::downgrade(&health)).run());
        health
    }

    /// The latest error of the first check that has an outage, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.checks).values().find_map(|check| Some(check.outage.as_ref()?.why.clone()))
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
        checks.insert(number, CheckState { name, pending_ticks: None, outage: None });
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

    /// Publishes whether the replica is unfit, if that has changed.
    fn publish_fitness(&self, checks: &BTreeMap<u64, CheckState>) {
        let cause = checks.values().find_map(CheckState::why_unfit);
        let was_unfit = self.unfit.borrow().is_some();
        if cause.is_some() != was_unfit {
            if let Some(error) = &cause {
                tracing::warn!(
                    target: TARGET, error,
                    "the database still fails; this replica leads only if no other can"
                );
            }
            self.unfit.send_replace(cause.map(|why| Unfit { why: why.into(), is_certain: true }));
        }
    }
}

impl CheckState {
    /// Returns the reason if this check's outage makes the replica unfit.
    fn why_unfit(&self) -> Option<String> {
        let outage = self.outage.as_ref()?;
        if outage.scope == OutageScope::AllReplicas || outage.last_failed_at - outage.began_at < UNFIT_AFTER {
            return None;
        }
        Some(format!("it cannot use the database of the entities ({}: {})", self.name, outage.why))
    }

    /// Lets an old failure expire, and counts a request that hangs as a failure.
    fn on_tick(&mut self) {
        if self.outage.as_ref().is_some_and(|outage| outage.last_failed_at.elapsed() > FORGET_AFTER) {
            self.outage = None;
        }
        let Some(pending_ticks) = self.pending_ticks else { return };
        let pending_ticks = pending_ticks.saturating_add(1);
        self.pending_ticks = Some(pending_ticks);
        match &mut self.outage {
            Some(outage) if pending_ticks >= STILL_HANGS_AFTER_TICKS => {
                outage.last_failed_at = Instant::now();
            }
            None if pending_ticks >= HANGS_AFTER_TICKS => {
                self.fail("it does not answer".into(), OutageScope::ThisReplica);
            }
            _ => {}
        }
    }

    /// Begins an outage and logs it, or prolongs the current one with a new reason and scope.
    fn fail(&mut self, why: String, scope: OutageScope) {
        if self.outage.is_none() {
            tracing::warn!(
                target: TARGET, request = self.name, error = why,
                "the database of the entities has failed; calls wait for it"
            );
        }
        let now = Instant::now();
        let began_at = self.outage.as_ref().map_or(now, |outage| outage.began_at);
        let logged_at = self.outage.as_ref().map_or(now, |outage| outage.logged_at);
        self.outage = Some(Outage { why, began_at, last_failed_at: now, logged_at, scope });
    }

    /// Logs a continuing outage again, once in each [`REMIND_EVERY`].
    fn log_reminder(&mut self) {
        if let Some(outage) = &mut self.outage
            && outage.logged_at.elapsed() >= REMIND_EVERY
        {
            let request = self.name;
            let error = &outage.why;
            let seconds = outage.began_at.elapsed().as_secs();
            tracing::warn!(
                target: TARGET, request, error, seconds,
                "the database of the entities is still failing"
            );
            outage.logged_at = Instant::now();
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
        self.replace_pending_ticks(Some(0));
        let answer = request.await;
        let pending_ticks = self.replace_pending_ticks(None);
        let has_hung = pending_ticks.is_some_and(|ticks| ticks >= HANGS_AFTER_TICKS);
        if has_hung && answer.is_ok() {
            self.record_success();
        }
        answer
    }

    /// Sets the tick count of the running request, and returns the previous count.
    fn replace_pending_ticks(&self, ticks: Option<u32>) -> Option<u32> {
        let mut checks = lock(&self.health.checks);
        let state = checks.get_mut(&self.number)?;
        std::mem::replace(&mut state.pending_ticks, ticks)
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
            state.fail(why.to_owned(), OutageScope::AllReplicas);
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
            state.fail(why.to_owned(), OutageScope::ThisReplica);
        } else if state.outage.is_some() {
            state.outage = None;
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

/// Notices requests that hang, so that they need no timers, and lets old failures expire.
struct Watchdog(Weak<Health>);

impl Watchdog {
    async fn run(self) {
        loop {
            sleep(TICK).await;
            let Some(health) = self.0.upgrade() else { return };
            let mut checks = lock(&health.checks);
            for state in checks.values_mut() {
                state.on_tick();
                state.log_reminder();
            }
            health.publish_fitness(&checks);
        }
    }
}

/// The error after the storage's tasks were dropped with their runtime.
pub(crate) const RUNTIME_ENDED: &str = "the runtime on which the `Storage` was made has ended";

impl Drop for Watchdog {
    /// Marks the replica as unfit. The watchdog is dropped before its [`Health`] only if the runtime shuts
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
    let is_unfit = || health.unfit.borrow().is_some();
    let hanging = async {
        sleep(9 * TICK).await;
        assert!(!is_unfit());
        sleep(3 * TICK).await;
        Err::<(), _>(Fault { kind: crate::database::FaultKind::Unknown, why: String::new() })
    };
    assert!(check.run(hanging).await.is_err() && is_unfit());
    sleep(FORGET_AFTER + 2 * TICK).await;
    assert!(!is_unfit());
}
