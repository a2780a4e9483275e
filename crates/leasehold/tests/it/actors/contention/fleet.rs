//! Nodes that contend for one name, and a journal of their holds. Each hold checks that it overlaps no other,
//! and that its token has risen.

use super::link::Link;
use crate::actors::stage::{MS, SECOND};
use leasehold::{
    BoxError, Node,
    store::{DriverStore, TokioClock, memory::MemoryDriver},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    ops::{Range, RangeInclusive},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, sleep};

pub(super) const PATIENT: Duration = Duration::from_secs(600);

/// Runs a case in paused time, on a store that wakes and on one that does not.
pub(super) fn on_both_stores(case: impl AsyncFn(bool)) {
    for can_wake in [true, false] {
        println!("can wake: {can_wake}");
        simulate(case(can_wake));
    }
}

/// A runtime of its own ends all nodes of the case.
pub(super) fn simulate<T>(case: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(case)
}

/// Prints a figure, and checks its bound.
#[track_caller]
pub(super) fn at_most<T: PartialOrd + std::fmt::Debug + Copy>(what: &str, figure: T, bound: T) {
    println!("{what}: {figure:?}");
    assert!(figure <= bound, "{what}: {figure:?}, but at most {bound:?} is allowed");
}

/// What a caller asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) work: Duration,
    pub(super) wait: Duration,
    pub(super) priority: i32,
    pub(super) is_shared: bool,
    /// More than one make a semaphore.
    pub(super) places: u32,
}

impl Call {
    pub(super) const fn of(work_ms: u64) -> Self {
        Self { work: Duration::from_millis(work_ms), wait: PATIENT, priority: 0, is_shared: false, places: 1 }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Hold {
    pub(super) node: usize,
    pub(super) is_shared: bool,
    fence: u64,
    pub(super) asked: Instant,
    pub(super) began: Instant,
    pub(super) ended: Option<Instant>,
}

#[derive(Default)]
struct Journal {
    holds: Vec<Hold>,
    /// The node and the arrival of each caller that waits.
    waiting: Vec<(usize, Instant)>,
    /// A panic in a caller's task would go unnoticed.
    violations: Vec<String>,
}

pub(super) struct Fleet {
    pub(super) nodes: Vec<Node>,
    pub(super) links: Vec<Link>,
    journal: Mutex<Journal>,
    rng: Mutex<StdRng>,
}

/// Ends a hold, also if its work is dropped.
struct Working<'a>(&'a Fleet, usize);

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.journal().holds[self.1].ended = Some(Instant::now());
    }
}

impl Fleet {
    pub(super) async fn start(count: usize, can_wake: bool) -> Arc<Self> {
        Self::with_seed(count, can_wake, 0).await
    }

    pub(super) async fn with_seed(count: usize, can_wake: bool, seed: u64) -> Arc<Self> {
        let clock = Arc::new(TokioClock::new());
        let store = MemoryDriver::new(clock.clone());
        let mut rng = StdRng::seed_from_u64(seed);
        let links: Vec<_> = (0..count).map(|_| Link::new(&store, can_wake, rng.random())).collect();
        let mut nodes = Vec::new();
        for (number, link) in links.iter().enumerate() {
            let builder = Node::builder(Arc::new(DriverStore::on(link.clone())));
            nodes.push(builder.replica(format!("web-{number}")).clock(clock.clone()).start().await.unwrap());
        }
        Arc::new(Self { nodes, links, journal: Mutex::default(), rng: Mutex::new(rng) })
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap()
    }

    pub(super) fn random_time(&self, millis: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.lock().unwrap().random_range(millis))
    }

    /// Returns whether the work has run.
    pub(super) async fn hold(&self, node: usize, call: Call) -> bool {
        let waiter = (node, Instant::now());
        self.journal().waiting.push(waiter);
        let mut has_run = false;
        let work = async |fence: u64| {
            has_run = true;
            let _working = self.begin(waiter, call, fence);
            if !call.work.is_zero() {
                sleep(call.work).await;
            }
            self.links[node].running().await;
            Ok::<_, BoxError>(())
        };
        if call.places > 1 {
            let semaphore = self.nodes[node].semaphore("name", call.places).wait(call.wait);
            drop(
                semaphore
                    .hold_scoped(|_, _| async move {
                        let mut work = work;
                        work(0).await
                    })
                    .await,
            );
        } else {
            let lease = self.nodes[node].lease("name").wait(call.wait).priority(call.priority);
            let lease = if call.is_shared { lease.shared() } else { lease };
            drop(
                lease
                    .hold_scoped(|term| async move {
                        let mut work = work;
                        work(term.fence().get()).await
                    })
                    .await,
            );
        }
        if !has_run {
            self.stop_waiting(waiter);
        }
        has_run
    }

    fn stop_waiting(&self, waiter: (usize, Instant)) {
        let waiting = &mut self.journal().waiting;
        let index = waiting.iter().position(|other| *other == waiter).unwrap();
        waiting.remove(index);
    }

    fn begin(&self, (node, asked): (usize, Instant), call: Call, fence: u64) -> Working<'_> {
        self.stop_waiting((node, asked));
        let journal = &mut *self.journal();
        let hold = Hold { node, is_shared: call.is_shared, fence, asked, began: Instant::now(), ended: None };
        let rivals = || journal.holds.iter().filter(|other| !(hold.is_shared && other.is_shared));
        let is_overfull = rivals().filter(|other| other.ended.is_none()).count() >= call.places as usize;
        if is_overfull || (call.places == 1 && rivals().any(|other| other.fence >= fence)) {
            journal.violations.push(format!("{hold:?} overlaps another hold, or its token has not risen"));
        }
        journal.holds.push(hold);
        Working(self, journal.holds.len() - 1)
    }

    /// Starts a caller that holds in a loop. `next_call` is asked before each hold.
    pub(super) fn spawn_loop(
        self: &Arc<Self>,
        node: usize,
        next_call: impl Fn(&Self) -> Call + Send + 'static,
    ) {
        let fleet = self.clone();
        tokio::spawn(async move {
            loop {
                let call = next_call(&fleet);
                if !fleet.hold(node, call).await {
                    sleep(MS).await;
                }
                fleet.links[node].running().await;
            }
        });
    }

    /// Starts one such caller on each of these nodes, one after the other.
    pub(super) async fn loops(self: &Arc<Self>, nodes: Range<usize>, call: Call) {
        for node in nodes {
            self.spawn_loop(node, move |_| call);
            sleep(MS).await;
        }
    }

    /// The first node holds for `first`, and returns shortly before its end. Meanwhile the others arrive in
    /// their order. Each holds once and exits, as a job of cron does.
    pub(super) async fn line_up(
        self: &Arc<Self>,
        nodes: usize,
        first: Duration,
        wait: impl Fn(usize) -> Duration,
    ) {
        let end = Instant::now() + first;
        for node in 0..nodes {
            let call = Call { wait: wait(node), work: if node == 0 { first } else { 5 * MS }, ..Call::of(0) };
            let fleet = self.clone();
            tokio::spawn(async move {
                fleet.hold(node, call).await;
                let _ = fleet.nodes[node].shutdown(5 * SECOND).await;
                fleet.links[node].state().is_cut = true;
            });
            sleep(5 * MS).await;
        }
        tokio::time::sleep_until(end - 20 * MS).await;
    }

    pub(super) fn keep_stalling(self: &Arc<Self>, node: usize) {
        let fleet = self.clone();
        tokio::spawn(async move {
            loop {
                sleep(fleet.random_time(100..=900)).await;
                fleet.links[node].state().stalled_until = Instant::now() + fleet.random_time(100..=500);
                fleet.links[node].running().await;
            }
        });
    }

    pub(super) fn kill(&self, nodes: Range<usize>) {
        for link in &self.links[nodes] {
            link.state().is_cut = true;
        }
    }

    /// Returns the holds so far, in the order of their beginnings.
    pub(super) fn holds(&self) -> Vec<Hold> {
        let journal = self.journal();
        assert_eq!(journal.violations, [""; 0]);
        journal.holds.clone()
    }

    /// Waits until so many holds have ended, and returns the gaps between them.
    pub(super) async fn gaps(&self, count: usize) -> Vec<Duration> {
        let limit = Instant::now() + 60 * SECOND;
        while self.holds().get(count - 1).is_none_or(|hold| hold.ended.is_none()) {
            assert!(Instant::now() < limit, "only {} of {count} holds have begun", self.holds().len());
            sleep(10 * MS).await;
        }
        self.holds()[..count].windows(2).map(|pair| pair[1].began - pair[0].ended.unwrap()).collect()
    }

    /// Returns the longest wait of a caller on these nodes. Callers that still wait count too.
    pub(super) fn longest_wait(&self, is_selected: impl Fn(usize) -> bool) -> Duration {
        let served = self.holds().into_iter().map(|hold| (hold.node, hold.began - hold.asked));
        let waiting = self.journal().waiting.clone().into_iter().map(|(node, asked)| (node, asked.elapsed()));
        served.chain(waiting).filter(|(node, _)| is_selected(*node)).map(|(_, wait)| wait).max().unwrap()
    }

    /// Lets the fleet run for this time.
    pub(super) async fn measure(&self, time: Duration) -> Costs {
        let totals = || {
            let sum = |of: fn(&Link) -> usize| self.links.iter().map(of).sum::<usize>() as f64;
            [self.holds().len() as f64, sum(|link| link.state().requests), sum(|link| link.state().entries)]
        };
        let before = totals();
        sleep(time).await;
        let after = totals();
        let [holds, requests, entries] = std::array::from_fn(|index| after[index] - before[index]);
        Costs { rate: holds / time.as_secs_f64(), requests: requests / holds, entries: entries / holds }
    }
}

/// The holds a second, and what each has cost.
#[derive(Debug)]
pub(super) struct Costs {
    pub(super) rate: f64,
    pub(super) requests: f64,
    pub(super) entries: f64,
}
