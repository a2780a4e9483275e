//! The callers: when they come, and how many of them are served.

use super::{Workload, locks::Lock};
use anyhow::{Result, ensure};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::Mutex,
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep},
};

const ORDER_WORK: Duration = Duration::from_millis(1);
const HOT_WORK: Duration = Duration::from_millis(20);
/// Connections are opened and statements prepared in this time.
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) struct Callers {
    /// One for each node.
    locks: Vec<Lock>,
    workload: Workload,
    calls: AtomicUsize,
    served: AtomicUsize,
    /// Nobody waits for this mutex, because the measured lock must have kept the others out.
    hot_resource: Mutex<()>,
    has_overlap: AtomicBool,
}

impl Callers {
    pub(super) fn new(locks: Vec<Lock>, workload: Workload) -> Arc<Self> {
        Arc::new(Self {
            locks,
            workload,
            calls: AtomicUsize::new(0),
            served: AtomicUsize::new(0),
            hot_resource: Mutex::new(()),
            has_overlap: AtomicBool::new(false),
        })
    }

    /// The holds a second of callers in loops, of which there are enough for full batches.
    pub(super) async fn capacity(self: &Arc<Self>, period: Duration) -> f64 {
        let loops_per_node = match self.workload {
            Workload::Orders => 128,
            Workload::HotName => 1,
        };
        let end = Instant::now() + WARM_UP + period;
        let mut loops = JoinSet::new();
        for _ in 0..loops_per_node * self.locks.len() {
            let callers = self.clone();
            loops.spawn(async move {
                while Instant::now() < end {
                    callers.clone().call().await;
                }
            });
        }
        sleep(WARM_UP).await;
        let capacity = self.goodput(sleep(period)).await;
        loops.join_all().await;
        capacity
    }

    /// Begins `rate` calls a second, and returns the holds a second during that time.
    pub(super) async fn offer(self: &Arc<Self>, rate: f64, period: Duration) -> Result<f64> {
        let callers = self.clone();
        // A task would slow down with the runtime, and the load with it.
        let arrivals = spawn_blocking(move || {
            let begun = Instant::now();
            for number in 0..(rate * period.as_secs_f64()) as u32 {
                while begun.elapsed().as_secs_f64() * rate < f64::from(number + 1) {
                    std::thread::sleep(Duration::from_millis(1));
                }
                tokio::spawn(callers.clone().call());
            }
        });
        let goodput = self.goodput(arrivals).await;
        ensure!(!self.has_overlap.load(Relaxed), "two holders have overlapped");
        Ok(goodput)
    }

    async fn goodput(&self, during: impl Future) -> f64 {
        let begun = Instant::now();
        self.served.store(0, Relaxed);
        during.await;
        self.served.load(Relaxed) as f64 / begun.elapsed().as_secs_f64()
    }

    async fn call(self: Arc<Self>) {
        let number = self.calls.fetch_add(1, Relaxed);
        let key = match self.workload {
            Workload::Orders => number,
            Workload::HotName => 0,
        };
        // A failure shows as a lower goodput.
        if self.locks[number % self.locks.len()].hold(key, self.work()).await {
            self.served.fetch_add(1, Relaxed);
        }
    }

    async fn work(&self) {
        match self.workload {
            Workload::Orders => sleep(ORDER_WORK).await,
            Workload::HotName => {
                let resource = self.hot_resource.try_lock();
                self.has_overlap.fetch_or(resource.is_err(), Relaxed);
                sleep(HOT_WORK).await;
            }
        }
    }
}
