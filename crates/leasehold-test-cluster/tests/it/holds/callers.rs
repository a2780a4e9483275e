//! The callers and their work. They check what needs no clock: exclusion, the limit, tokens and results.

use super::history::{Call, Ending, History, Method, NAME, Plan, Scene, Settings, TermRecord};
use crate::{MS, SECOND};
use futures_util::FutureExt;
use leasehold::{Defeat, Finished, HoldError, LeaseGuard, Node, Release, Term, WorkEnd};
use leasehold_core::internal::sync::lock;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    io,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

/// How often work checks its term.
const STEP: Duration = Duration::from_millis(100);
/// This call works for longer than an entry of the roster lasts, so those who wait must refresh theirs.
const LONG_CALL: usize = 20;

pub(super) struct Workload {
    settings: Settings,
    rng: Mutex<StdRng>,
    history: Mutex<History>,
    is_draining: AtomicBool,
}

impl Workload {
    pub(super) fn new(settings: Settings, seed: u64) -> Arc<Self> {
        let rng = StdRng::seed_from_u64(seed).into();
        Arc::new(Self { settings, rng, history: Mutex::default(), is_draining: AtomicBool::new(false) })
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    /// The callers end when the result is dropped.
    pub(super) fn start_callers(self: &Arc<Self>, node: &Node) -> JoinSet<()> {
        (0..self.settings.callers).map(|_| self.clone().keep_calling(node.clone())).collect()
    }

    /// Waits until so many further terms have begun.
    pub(super) async fn until_terms(&self, count: usize) -> Result<(), String> {
        let before = self.history().terms.len();
        for known in before..before + count {
            self.until("no term begins", |history| history.terms.len() > known).await?;
        }
        Ok(())
    }

    /// Waits for the end of all calls. No new one begins, because its arrival could wake a waiter that was forgotten.
    pub(super) async fn drain(&self) -> Result<(), String> {
        self.is_draining.store(true, Relaxed);
        self.until("a call does not end", |history| history.calls.iter().all(|call| call.left.is_some()))
            .await?;
        self.until("work outlives its call", |history| history.terms.iter().all(|term| term.ended.is_some()))
            .await
    }

    pub(super) fn resume(&self) {
        self.is_draining.store(false, Relaxed);
    }

    async fn until(&self, problem: &str, is_done: impl Fn(&History) -> bool) -> Result<(), String> {
        let done = async {
            while !is_done(&self.history()) {
                sleep(STEP).await;
            }
        };
        timeout(30 * SECOND, done).await.map_err(|_| format!("I10: {problem}"))
    }

    async fn keep_calling(self: Arc<Self>, node: Node) {
        loop {
            sleep(self.up_to(self.settings.longest_pause)).await;
            if !self.is_draining.load(Relaxed) {
                self.call(&node).await;
            }
        }
    }

    /// Short times are frequent, so that events meet.
    fn up_to(&self, longest: Duration) -> Duration {
        let mut rng = lock(&self.rng);
        let millis = if rng.random_bool(0.3) { 4 } else { longest.as_millis() as u32 };
        rng.random_range(0..=millis) * MS
    }

    fn plan(&self, call: usize) -> Plan {
        let scene = self.settings.scene;
        let work = self.up_to(if scene == Scene::Faults { SECOND } else { 200 * MS });
        let patience = self.up_to(600 * MS);
        let rng = &mut *lock(&self.rng);
        let mut plan = Plan {
            method: match rng.random() {
                false => Method::Hold,
                true if call.is_multiple_of(2) => Method::HoldScoped,
                true => Method::Acquire,
            },
            priority: *[-1, 0, 0, 0, 1].choose(rng).unwrap(),
            wait: None,
            cancel_after: None,
            work: if call == LONG_CALL && scene != Scene::Crash { 14 * SECOND } else { work },
            has_task: rng.random(),
            leaves_note: rng.random(),
            ending: match rng.random_range(0..10) {
                0 => Ending::Error,
                1 => Ending::Panic,
                _ => Ending::Output,
            },
        };
        match (scene, rng.random_range(0..8)) {
            (Scene::Patient | Scene::Crash, _) | (_, 0..3) => {}
            (_, 3 | 4) => plan.cancel_after = Some(patience),
            (Scene::Leaving, _) => plan.wait = Some(300 * MS + patience),
            (_, 5) => plan.wait = Some(Duration::ZERO),
            _ => plan.wait = Some(patience),
        }
        plan
    }

    async fn call(self: &Arc<Self>, node: &Node) {
        let call = self.history().calls.len();
        let plan = self.plan(call);
        self.history().calls.push(Call {
            node: node.replica().to_string(),
            plan,
            arrived: Instant::now(),
            began: None,
            left: None,
            was_refused: false,
        });
        let _leaves = OnDrop(|| self.history().calls[call].left = Some(Instant::now()));
        let hold = AssertUnwindSafe(Box::pin(self.clone().hold(node, call, plan))).catch_unwind();
        match timeout(plan.cancel_after.unwrap_or(Duration::MAX), hold).await {
            Ok(Ok(result)) => self.check_result(call, plan, &result),
            Ok(Err(_)) => {
                assert!(plan.method != Method::Hold && plan.ending == Ending::Panic, "{plan:?} panics");
            }
            Err(_) => {}
        }
    }

    async fn hold(self: Arc<Self>, node: &Node, call: usize, plan: Plan) -> Result<Returned, HoldError> {
        let Settings { limit, ttl, .. } = self.settings;
        // A lease and a semaphore have the same setters, but no common trait.
        macro_rules! hold {
            ($builder:expr, $work:expr) => {{
                let builder = $builder.ttl(ttl).priority(plan.priority);
                let builder = match plan.wait {
                    None => builder,
                    Some(Duration::ZERO) => builder.try_once(),
                    Some(wait) => builder.wait(wait),
                };
                if plan.method == Method::Acquire {
                    self.work_under_guard(call, plan, builder.acquire().await?).await
                } else if plan.method == Method::HoldScoped {
                    let held = builder.hold_scoped($work).await?;
                    Ok(Returned::of(&held, if held.output.is_ok() { Ending::Output } else { Ending::Error }))
                } else {
                    match builder.hold($work).await {
                        Ok(held) => Ok(Returned::of(&held, Ending::Output)),
                        Err(HoldError::Failed { held, .. }) => Ok(Returned::of(&held, Ending::Error)),
                        Err(error) => Err(error),
                    }
                }
            }};
        }
        match limit {
            None => hold!(node.lease(NAME), move |term| self.work(call, plan, 0, term)),
            Some(limit) => {
                hold!(node.semaphore(NAME, limit), move |place, term| self.work(call, plan, place, term))
            }
        }
    }

    /// This work goes on after a loss.
    async fn work_under_guard(
        self: Arc<Self>,
        call: usize,
        plan: Plan,
        guard: LeaseGuard,
    ) -> Result<Returned, HoldError> {
        let term = guard.term().clone();
        assert!(term.check().is_ok(), "a new guard is not trusted");
        if self.work(call, plan, guard.place().unwrap_or(0), term.clone()).await.is_err() {
            term.work_ended(WorkEnd::Failed);
        }
        let was_trusted = term.check().is_ok();
        guard.release().await?;
        assert!(was_trusted, "the release hides a loss");
        Ok(Returned { fence: term.fence().get(), ending: plan.ending, is_released: true })
    }

    fn check_result(&self, call: usize, plan: Plan, result: &Result<Returned, HoldError>) {
        let scene = self.settings.scene;
        let history = &mut *self.history();
        let term = history.terms.iter().rfind(|term| term.call == call);
        match result {
            Ok(returned) => {
                let term = term.unwrap();
                assert_eq!((returned.fence, Some(returned.ending)), (term.fence, term.ending));
                assert!(returned.is_released || !scene.is_calm(), "{term:?} was not released");
                assert!(term.ended.is_some() || !returned.is_released, "I6: a task outlives {term:?}");
            }
            Err(error) => {
                let has_begun = history.calls[call].began.is_some();
                assert_eq!(error.is_unknown(), has_begun, "whether the work has run: {error}");
                history.calls[call].was_refused = !has_begun;
                let is_expected = match error {
                    // A node learns of a holder from its first acquire, which may follow a read of the roster.
                    // A caller behind that request can give up before its answer.
                    HoldError::NotAcquired { defeat: Defeat::TimedOut { last: None }, .. }
                        if scene.is_calm() =>
                    {
                        plan.wait.is_some_and(|wait| !wait.is_zero() && wait <= 2 * self.settings.latency)
                    }
                    HoldError::NotAcquired { .. } => {
                        plan.wait.is_some() && (error.is_busy() || !scene.is_calm())
                    }
                    HoldError::Panicked { .. } => plan.ending == Ending::Panic && plan.method == Method::Hold,
                    _ => scene == Scene::Faults,
                };
                assert!(is_expected, "{plan:?}: {error}");
            }
        }
    }

    async fn work(self: Arc<Self>, call: usize, plan: Plan, place: u32, term: Term) -> io::Result<()> {
        self.history().calls[call].began = Some(Instant::now());
        if term.check().is_err() {
            // A pause came between the grant and the work, which is about to be dropped.
            return std::future::pending().await;
        }
        let index = self.begin_term(call, place, &term);
        let workload = self.clone();
        let running = Arc::new(OnDrop(move || workload.history().terms[index].ended = Some(Instant::now())));
        if plan.has_task {
            let running = running.clone();
            let task = self.clone().use_place(place, term.clone());
            term.spawn(async move {
                let _running = running;
                task.await;
            });
        }
        let _ = timeout(plan.work, self.clone().use_place(place, term.clone())).await;
        if plan.leaves_note {
            term.leave_as(1, &term.fence().get()).unwrap();
        }
        self.history().terms[index].ending = Some(plan.ending);
        match plan.ending {
            Ending::Output => Ok(()),
            Ending::Error => Err(io::Error::other("a planned error")),
            Ending::Panic => resume_unwind(Box::new("a planned panic")),
        }
    }

    fn begin_term(&self, call: usize, place: u32, term: &Term) -> usize {
        assert!(place < self.settings.places(), "the place {place} is beyond the limit");
        assert_eq!(term.name().as_str(), self.settings.lease(place));
        let new = TermRecord {
            call,
            place,
            fence: term.fence().get(),
            began: Instant::now(),
            ended: None,
            ending: None,
            inherited: term.inherited_as(1).unwrap(),
            previous_work: term.predecessor().work(),
        };
        let mut history = self.history();
        if let Some(last) = history.terms_of(place).next_back() {
            assert!(new.fence > last.fence, "I2: {new:?} follows {last:?}");
            // The work of a paused process still exists, but its checks fail.
            assert!(
                last.ended.is_some() || self.settings.scene == Scene::Faults,
                "I6: {new:?} overlaps {last:?}"
            );
            let is_released = !term.predecessor().was_lost()
                && term.predecessor().ended().is_some_and(|ended| ended.fence.get() == last.fence);
            assert!(last.ended.is_some() || !is_released, "I6: {last:?} was released under its work");
            assert!(new.inherited.is_none_or(|from| from == last.fence), "I9: {new:?} follows {last:?}");
        }
        history.terms.push(new);
        history.terms.len() - 1
    }

    async fn use_place(self: Arc<Self>, place: u32, term: Term) {
        loop {
            if term.check().is_ok() {
                let latest = self.history().terms_of(place).next_back().unwrap().fence;
                assert_eq!(term.fence().get(), latest, "I4: a term is trusted beside its successor");
            }
            sleep(STEP).await;
        }
    }
}

/// What all methods say of work that returned.
struct Returned {
    fence: u64,
    ending: Ending,
    is_released: bool,
}

impl Returned {
    fn of<T>(held: &Finished<T>, ending: Ending) -> Self {
        let is_released = held.lost.is_none() && held.release == Some(Release::Released);
        Self { fence: held.fence.get(), ending, is_released }
    }
}

struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}
