//! What the callers do. They check exclusion and their results, and report their waits.

use super::progress::{Progress, Waiter};
use crate::{MS, SECOND};
use leasehold::{
    BoxError, Fence, HoldError, Lease, Node, Release, Term,
    schedule::{AtMostOnce, Run},
};
use leasehold_core::internal::sync::lock;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(super) const NAMES: [&str; 3] = ["x", "y", "z"];
pub(super) const TTL: Duration = Duration::from_secs(10);
/// How often work checks its term.
const STEP: Duration = Duration::from_millis(100);
/// After the end of its wait, a caller has 2 s each for the roster, for the window of a writer ahead, and for the store's answer.
const OVERTIME: Duration = Duration::from_secs(6);

/// One call. Its ranges are milliseconds.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    /// Each with whether it is shared.
    pub(super) names: Vec<(&'static str, bool)>,
    pub(super) ttl: Duration,
    pub(super) priority: i32,
    /// Zero stands for `try_once`.
    pub(super) wait: Option<Duration>,
    pub(super) cancel_after: Option<Duration>,
    pub(super) pause_before: Range<u32>,
    pub(super) work: Range<u32>,
}

impl Plan {
    /// Readers of one node overlap, and never pause.
    pub(super) fn read() -> Self {
        Self {
            names: vec![(NAMES[0], true)],
            ttl: TTL,
            priority: 0,
            wait: None,
            cancel_after: None,
            pause_before: 1..2,
            work: 100..400,
        }
    }

    pub(super) fn write() -> Self {
        Self { names: vec![(NAMES[0], false)], pause_before: 1000..3000, work: 0..100, ..Self::read() }
    }

    fn lease(&self, node: &Node) -> Lease {
        let (first, is_shared) = self.names[0];
        let mut lease = if is_shared { node.lease(first).shared() } else { node.lease(first) };
        for (name, is_shared) in &self.names[1..] {
            lease = if *is_shared { lease.and_shared(name) } else { lease.and(name) };
        }
        if let Some(wait) = self.wait {
            lease = lease.wait(wait);
        }
        lease.ttl(self.ttl).priority(self.priority)
    }
}

#[derive(Debug, Clone)]
pub(super) enum Role {
    /// Its wait lasts until one of its calls is served, however many are refused.
    Repeat(Plan),
    /// It draws each call, whose wait also ends with a refusal or a cancellation.
    Draw(fn(&mut StdRng) -> Plan),
    Once(Plan),
    /// A schedule of the first name, with this interval. Only one replica may have it.
    Schedule(Duration),
}

impl Role {
    pub(super) const fn within(self, bound: Duration) -> Caller {
        Caller { role: self, bound }
    }

    /// For the victim of a fault.
    pub(super) const fn without_bound(self) -> Caller {
        self.within(Duration::MAX)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Caller {
    role: Role,
    /// The longest wait that is no starvation.
    bound: Duration,
}

pub(super) struct Workload {
    rng: Mutex<StdRng>,
    seen: Mutex<Seen>,
    pub(super) progress: Progress,
}

#[derive(Default)]
struct Seen {
    /// The latest term of each name, and whether it is shared.
    terms: BTreeMap<&'static str, (Fence, bool)>,
    joins: usize,
    has_faults: bool,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            rng: StdRng::seed_from_u64(seed).into(),
            seen: Mutex::default(),
            progress: Progress::default(),
        })
    }

    pub(super) fn millis(&self, range: Range<u32>) -> Duration {
        lock(&self.rng).random_range(range) * MS
    }

    /// From now on, holds may be lost, and limited waits may end late.
    pub(super) fn expect_faults(&self) {
        lock(&self.seen).has_faults = true;
    }

    pub(super) fn joins(&self) -> usize {
        lock(&self.seen).joins
    }

    pub(super) async fn play(self: Arc<Self>, node: Node, caller: Caller) {
        let waiter = self.progress.add_waiter(node.replica(), caller.bound);
        match caller.role {
            Role::Repeat(plan) => loop {
                self.call(&node, &plan, &waiter).await;
            },
            Role::Draw(draw) => loop {
                let plan = draw(&mut lock(&self.rng));
                self.call(&node, &plan, &waiter).await;
                waiter.end_wait();
            },
            Role::Once(plan) => self.call(&node, &plan, &waiter).await,
            Role::Schedule(interval) => self.run_schedule(&node, interval, waiter.clone()).await,
        }
    }

    async fn run_schedule(self: Arc<Self>, node: &Node, interval: Duration, waiter: Arc<Waiter>) {
        let await_next_slot = move || {
            waiter.end_wait();
            waiter.begin_wait(Instant::now() + interval, "the schedule");
        };
        await_next_slot();
        let job = move |run: Run| {
            await_next_slot();
            let workload = self.clone();
            async move {
                workload.work(&Plan::write(), run.term()).await;
                Ok::<_, BoxError>(())
            }
        };
        // A node that is stopping refuses the schedule. Any other error shows as starvation.
        let _schedule = node.schedule(NAMES[0], AtMostOnce).every(interval).ttl(TTL / 2).run(job).await;
        std::future::pending::<()>().await;
    }

    async fn call(self: &Arc<Self>, node: &Node, plan: &Plan, waiter: &Arc<Waiter>) {
        sleep(self.millis(plan.pause_before.clone())).await;
        let asked = Instant::now();
        waiter.begin_wait(asked, plan.clone());
        let hold = Box::pin(self.clone().hold(node, plan.clone(), waiter.clone()));
        let Ok(result) = timeout(plan.cancel_after.unwrap_or(Duration::MAX), hold).await else { return };
        let has_faults = lock(&self.seen).has_faults;
        match result {
            Ok(Some(Release::Released)) => {}
            Ok(release) => {
                assert!(has_faults, "I19: without a fault, the release of {plan:?} is {release:?}");
            }
            Err(HoldError::NotAcquired { .. }) if plan.wait.is_some() => self.check_overtime(plan, asked),
            Err(HoldError::Lost(_) | HoldError::Stopped { .. }) if has_faults => sleep(SECOND / 2).await,
            Err(error) => panic!("{plan:?}: {error}"),
        }
    }

    async fn hold(
        self: Arc<Self>,
        node: &Node,
        plan: Plan,
        waiter: Arc<Waiter>,
    ) -> Result<Option<Release>, HoldError> {
        let lease = plan.lease(node);
        let method = lock(&self.rng).random_range(0..4);
        let asked = Instant::now();
        let work = move |term| async move {
            waiter.end_wait();
            self.check_overtime(&plan, asked);
            self.work(&plan, &term).await;
            Ok::<_, std::io::Error>(())
        };
        match method {
            0 | 1 => Ok(lease.hold(work).await?.release),
            2 => Ok(lease.hold_scoped(work).await?.release),
            _ => {
                let guard = lease.acquire().await?;
                work(guard.term().clone()).await.unwrap();
                // A guard does not show the store's answer.
                guard.release().await.map(|()| Some(Release::Released))
            }
        }
    }

    fn check_overtime(&self, plan: &Plan, asked: Instant) {
        let waited = asked.elapsed();
        let is_in_time = plan.wait.is_none_or(|wait| waited <= wait + OVERTIME);
        assert!(is_in_time || lock(&self.seen).has_faults, "{plan:?} has waited for {waited:?}");
    }

    /// It checks only the term of the first name, which must stand for all.
    async fn work(&self, plan: &Plan, term: &Term) {
        let end = Instant::now() + self.millis(plan.work.clone());
        let mut is_first_step = true;
        while term.check().is_ok() {
            for (name, is_shared) in &plan.names {
                let own = (term.of(name).unwrap().fence(), *is_shared);
                let seen = &mut *lock(&self.seen);
                let Some(latest) = seen.terms.insert(name, own) else { continue };
                assert!(own.0 >= latest.0, "I29, I30: {own:?} of {name} is trusted beside {latest:?}");
                if is_first_step && own.0 == latest.0 {
                    assert!(own.1 && latest.1, "I29: an exclusive term of {name} has two holders");
                    seen.joins += 1;
                }
            }
            if Instant::now() >= end {
                return;
            }
            is_first_step = false;
            sleep_until(end.min(Instant::now() + STEP)).await;
        }
    }
}
