//! Notices that the database cannot be used. The replica then hands its shards to one that can use it, if there is any.
//!
//! A replica is unfit while it has fresh evidence: one sort of request has kept failing or hanging, or a task keeps panicking.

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

/// A shorter outage moves no shard.
const UNFIT_AFTER: Duration = Duration::from_secs(5);
const FORGET_AFTER: Duration = Duration::from_secs(15);
/// How often the log repeats that an outage lasts.
const REMIND_EVERY: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_secs(1);
/// After how many ticks a request counts as failing, and one that follows a failure. A pause of the process is only one tick.
const PATIENCE: (u32, u32) = (6, 2);

pub(crate) struct Health {
    checks: Mutex<BTreeMap<u64, Evidence>>,
    pub(crate) unfit: watch::Sender<Option<Unfit>>,
    pub(crate) runtime: Handle,
    /// While nothing can be committed, and the committer only probes.
    is_down: watch::Sender<bool>,
}

/// Reports on one sort of request. Each can fail alone, so the success of another proves nothing.
pub(crate) struct Check(Arc<Health>, u64);

struct Evidence {
    what: &'static str,
    /// The ticks since the running request was sent.
    waited: Option<u32>,
    outage: Option<Outage>,
}

struct Outage {
    why: String,
    began: Instant,
    failed_last: Instant,
    logged: Instant,
    /// Whether all replicas must have it, so that moving shards would not help.
    is_shared: bool,
}

impl Health {
    pub(crate) fn start() -> Arc<Self> {
        let (checks, unfit, runtime) = (Mutex::default(), watch::Sender::default(), Handle::current());
        let health = Arc::new(Self { checks, unfit, runtime, is_down: watch::Sender::new(false) });
        tokio::spawn(Watchdog(Arc::downgrade(&health)).run());
        health
    }

    /// The latest error of a request that still fails.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.checks).values().find_map(|check| Some(check.outage.as_ref()?.why.clone()))
    }

    pub(crate) fn is_down(&self) -> bool {
        *self.is_down.borrow()
    }

    /// Waits while nothing can be committed. A call that has not begun can be told the cause, and that it has had no effect.
    pub(crate) async fn until_up(&self) {
        if self.is_down() {
            // Boxed, because it is rare, and each active key has this future.
            Box::pin(async { drop(self.is_down.subscribe().wait_for(|is_down| !is_down).await) }).await;
        }
    }

    pub(crate) fn check(self: &Arc<Self>, what: &'static str) -> Check {
        let mut checks = lock(&self.checks);
        let number = checks.last_key_value().map_or(0, |(last, _)| last + 1);
        checks.insert(number, Evidence { what, waited: None, outage: None });
        Check(self.clone(), number)
    }

    /// Runs a task on the runtime of the storage, which may outlive the caller's. After a panic, it is started again.
    pub(crate) fn supervise<F: Future<Output = ()> + Send>(
        self: &Arc<Self>,
        what: &'static str,
        task: impl Fn(Check) -> F + Send + 'static,
    ) {
        let panics = self.check(what);
        self.runtime.spawn(async move {
            while AssertUnwindSafe(task(panics.0.check(what))).catch_unwind().await.is_err() {
                panics.record(Some("its task has panicked"));
                sleep(TICK).await;
            }
        });
    }

    fn judge(&self, checks: &BTreeMap<u64, Evidence>) {
        let cause = checks.values().find_map(|Evidence { what, outage, .. }| {
            let lasting = outage
                .as_ref()
                .filter(|outage| !outage.is_shared && outage.failed_last - outage.began >= UNFIT_AFTER)?;
            Some(format!("it cannot use the database of the entities ({what}: {})", lasting.why))
        });
        if cause.is_some() != self.unfit.borrow().is_some() {
            if let Some(error) = &cause {
                tracing::warn!(target: TARGET, error, "the database still fails; this replica leads only if no other can");
            }
            self.unfit.send_replace(cause.map(|why| Unfit { why: why.into(), is_certain: true }));
        }
    }
}

impl Evidence {
    fn fail(&mut self, why: String, is_shared: bool) {
        if self.outage.is_none() {
            tracing::warn!(target: TARGET, request = self.what, error = why, "the database of the entities has failed; calls wait for it");
        }
        let now = Instant::now();
        let (began, logged) = self.outage.as_ref().map_or((now, now), |outage| (outage.began, outage.logged));
        self.outage = Some(Outage { why, began, failed_last: now, logged, is_shared });
    }

    fn remind(&mut self) {
        if let Some(outage) = self.outage.as_mut().filter(|outage| outage.logged.elapsed() >= REMIND_EVERY) {
            let (request, error, seconds) = (self.what, &outage.why, outage.began.elapsed().as_secs());
            tracing::warn!(target: TARGET, request, error, seconds, "the database of the entities is still failing");
            outage.logged = Instant::now();
        }
    }
}

/// Calls wait while this exists.
pub(crate) struct Down(Arc<Health>);

impl Drop for Down {
    fn drop(&mut self) {
        self.0.is_down.send_replace(false);
    }
}

impl Check {
    pub(crate) fn name(&self) -> &'static str {
        lock(&self.0.checks).get(&self.1).map_or("", |own| own.what)
    }

    /// Only for the committer.
    pub(crate) fn down(&self) -> Down {
        self.0.is_down.send_replace(true);
        Down(self.0.clone())
    }

    /// Awaits an answer. While it takes too long, that counts as a failure.
    pub(crate) async fn wait<T>(&self, answer: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let set = |to| std::mem::replace(&mut lock(&self.0.checks).get_mut(&self.1)?.waited, to);
        set(Some(0));
        let answer = answer.await;
        if set(None) >= Some(PATIENCE.0) && answer.is_ok() {
            self.record(None);
        }
        answer
    }

    /// Awaits an answer, and records it.
    pub(crate) async fn run<T>(&self, answer: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let answer = self.wait(answer).await;
        self.record(answer.as_ref().err().map(|fault| &*fault.why));
        answer
    }

    /// For a failure that no other replica can escape.
    pub(crate) fn record_shared(&self, why: &str) {
        if let Some(own) = lock(&self.0.checks).get_mut(&self.1) {
            own.fail(why.to_owned(), true);
        }
    }

    pub(crate) fn record(&self, failure: Option<&str>) {
        let mut checks = lock(&self.0.checks);
        let Some(own) = checks.get_mut(&self.1) else { return };
        match failure {
            Some(why) => own.fail(why.to_owned(), false),
            None if own.outage.take().is_none() => return,
            None => {
                tracing::info!(target: TARGET, request = own.what, "the database of the entities answers again");
            }
        }
        self.0.judge(&checks);
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        lock(&self.0.checks).remove(&self.1);
    }
}

/// Notices requests that hang, so that they need no timers, and lets evidence expire.
struct Watchdog(Weak<Health>);

impl Watchdog {
    async fn run(self) {
        loop {
            sleep(TICK).await;
            let Some(health) = self.0.upgrade() else { return };
            let mut checks = lock(&health.checks);
            for check in checks.values_mut() {
                check.outage.take_if(|outage| outage.failed_last.elapsed() > FORGET_AFTER);
                check.waited = check.waited.map(|ticks| ticks.saturating_add(1));
                match &mut check.outage {
                    Some(outage) if check.waited >= Some(PATIENCE.1) => outage.failed_last = Instant::now(),
                    None if check.waited >= Some(PATIENCE.0) => {
                        check.fail("it does not answer".into(), false);
                    }
                    _ => {}
                }
                check.remind();
            }
            health.judge(&checks);
        }
    }
}

pub(crate) const RUNTIME_ENDED: &str = "the runtime on which the `Storage` was made has ended";

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Some(health) = self.0.upgrade() {
            health.unfit.send_replace(Some(Unfit { why: RUNTIME_ENDED.into(), is_certain: true }));
        }
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_is_evidence_and_evidence_expires() {
    let health = Health::start();
    let (check, is_unfit) = (health.check("reads"), || health.unfit.borrow().is_some());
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
