//! What the callers hold, when they come, and how they give up.

use crate::{MS, SECOND};
use futures_util::future::join_all;
use leasehold::{
    HoldError, Node, SharedStore,
    store::{Acquire, ReleaseOptions},
};
use leasehold_testkit::steps;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

pub(super) const WAIT: Duration = Duration::from_secs(2);
pub(super) const HOT: &str = "hot";
const PLACES: u32 = 3;
/// So many loops on each replica saturate the store.
const LOOPS: usize = 3;

/// With the first five, each caller has its own names, and the store is the bottleneck. With the others, all want one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hold {
    NewName,
    /// Another node has held it before, so the caller must read the roster.
    UsedName,
    SharedName,
    TwoNames,
    NewSemaphore,
    HotName,
    HotSemaphore,
    HotShared,
}

impl Hold {
    /// In requests a second. It is small, so that a peak has few callers.
    pub(super) const fn store_capacity(self) -> u32 {
        match self {
            Self::HotName | Self::HotSemaphore => 1000,
            // Three nodes with a stream of readers need about half of that.
            Self::HotShared => 400,
            _ => 200,
        }
    }

    /// `None` if callers do not keep each other out.
    pub(super) const fn contended_places(self) -> Option<u32> {
        match self {
            Self::HotName => Some(1),
            Self::HotSemaphore => Some(PLACES),
            _ => None,
        }
    }

    fn work_time(self) -> Duration {
        match self {
            Self::HotName => 60 * MS,
            Self::HotSemaphore => 200 * MS,
            _ => MS,
        }
    }
}

/// How a caller gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    Wait,
    ShortWait,
    Try,
    /// It drops the call unless the work has begun, so the node does not know its deadline.
    Cancel,
    None,
}

impl Limit {
    pub(super) const ALL: [Self; 5] = [Self::Wait, Self::Cancel, Self::ShortWait, Self::Try, Self::None];

    fn wait(self) -> Duration {
        match self {
            Self::Wait => WAIT,
            Self::ShortWait => WAIT / 4,
            Self::Try => Duration::ZERO,
            Self::Cancel | Self::None => Duration::from_hours(1),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Load {
    Idle,
    /// Each caller waits for the one before it.
    Loops,
    /// So many callers a second come to each replica, at random times.
    Arrivals(f64),
}

pub(super) struct Callers {
    hold: Hold,
    limit: Limit,
    /// The same store, without its limit.
    store: SharedStore,
    load: watch::Sender<Load>,
    cancellation: Notify,
    calls: AtomicU32,
    served: AtomicU32,
    /// The calls that have failed, or have taken over a second.
    complaints: Mutex<Vec<String>>,
}

impl Callers {
    pub(super) fn new(hold: Hold, limit: Limit, store: SharedStore) -> Self {
        Self {
            hold,
            limit,
            store,
            load: watch::Sender::new(Load::Idle),
            cancellation: Notify::new(),
            calls: AtomicU32::new(0),
            served: AtomicU32::new(0),
            complaints: Mutex::default(),
        }
    }

    pub(super) fn set_load(&self, load: Load) {
        self.load.send_replace(load);
    }

    pub(super) fn cancel_all(&self) {
        self.cancellation.notify_waiters();
    }

    /// The holds a second during this time.
    pub(super) async fn goodput(&self, during: Duration) -> f64 {
        self.served.store(0, Relaxed);
        sleep(during).await;
        f64::from(self.served.load(Relaxed)) / during.as_secs_f64()
    }

    pub(super) async fn check_normal_service(&self, during: Duration) {
        self.complaints.lock().unwrap().clear();
        assert!(self.goodput(during).await > 0.0, "I20: nobody is served after the peak");
        let complaints = self.complaints.lock().unwrap();
        assert!(
            complaints.is_empty(),
            "I20: {} calls after the peak, such as: {}",
            complaints.len(),
            complaints[0]
        );
    }

    /// Makes the calls of one replica.
    pub(super) async fn run(self: Arc<Self>, node: Node) {
        let mut loads = self.load.subscribe();
        loop {
            let load = *loads.borrow_and_update();
            tokio::select! {
                biased;
                _ = loads.changed() => {}
                () = self.offer(&node, load) => {}
            }
        }
    }

    async fn offer(self: &Arc<Self>, node: &Node, load: Load) {
        match load {
            Load::Idle => std::future::pending().await,
            Load::Loops => {
                let repeat = async |_| {
                    while tokio::spawn(self.clone().call(node.clone(), Limit::None)).await.is_ok() {}
                };
                join_all((0..LOOPS).map(repeat)).await;
            }
            Load::Arrivals(rate) => {
                let mut next = Instant::now();
                loop {
                    next += SECOND.mul_f64(-(1.0 - rand::random::<f64>()).ln() / rate);
                    sleep_until(next).await;
                    tokio::spawn(self.clone().call(node.clone(), self.limit));
                }
            }
        }
    }

    async fn call(self: Arc<Self>, node: Node, limit: Limit) {
        let begun = Instant::now();
        let work_start = Arc::new(Notify::new());
        let give_up = async {
            if limit != Limit::Cancel || timeout(WAIT, work_start.notified()).await.is_ok() {
                self.cancellation.notified().await;
            }
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(self.hold_once(&node, limit.wait(), work_start.clone())) => Some(result),
            () = give_up => None,
        };
        if matches!(result, Some(Ok(()))) {
            self.served.fetch_add(1, Relaxed);
        }
        let complaint = match result {
            Some(Ok(())) if begun.elapsed() <= SECOND => return,
            Some(Ok(())) => format!("it took {:?}", begun.elapsed()),
            Some(Err(HoldError::NotAcquired { defeat: leasehold::Defeat::Busy(_), .. }))
                if self.hold.contended_places().is_some() =>
            {
                return;
            }
            Some(Err(error)) => error.to_string(),
            None => "it was cancelled".to_owned(),
        };
        self.complaints.lock().unwrap().push(complaint);
    }

    async fn hold_once(&self, node: &Node, wait: Duration, work_start: Arc<Notify>) -> Result<(), HoldError> {
        let number = self.calls.fetch_add(1, Relaxed);
        let name = format!("order/{number}");
        let work_time = self.hold.work_time();
        let work = move |_| async move {
            work_start.notify_one();
            sleep(work_time).await;
            steps::ok(())
        };
        let lease = match self.hold {
            Hold::NewName => node.lease(name),
            Hold::UsedName => {
                self.use_name(&name).await;
                node.lease(name)
            }
            Hold::SharedName => node.lease(name).shared(),
            Hold::TwoNames => node.lease(name).and(format!("stock/{number}")),
            Hold::HotName => node.lease(HOT),
            Hold::HotShared => node.lease(HOT).shared(),
            Hold::NewSemaphore => {
                return node.semaphore(name, PLACES).wait(wait).hold(|_, term| work(term)).await.map(drop);
            }
            Hold::HotSemaphore => {
                return node
                    .semaphore(HOT, PLACES)
                    .wait(wait)
                    .hold_scoped(|_, term| work(term))
                    .await
                    .map(drop);
            }
        };
        if number.is_multiple_of(4) {
            lease.wait(wait).hold(work).await.map(drop)
        } else {
            lease.wait(wait).hold_scoped(work).await.map(drop)
        }
    }

    async fn use_name(&self, name: &str) {
        let answer = self.store.acquire(&steps::request(name, "other")).await;
        let Acquire::Granted(granted) = answer else { panic!("{answer:?}") };
        let _ = self.store.release(&granted.claim, &ReleaseOptions::default()).await;
    }
}
