//! Replicas whose workers serve only once they have loaded a state, and a record of the time without service.

use crate::actors::stage::{MS, SECOND, Stage};
use leasehold::{
    BoxError, Election, Node, Term,
    extension::{Health, Unfit},
    shards::Shards,
};
use leasehold_core::internal::sync::{AbortOnDrop, spawn};
use leasehold_testkit::{Fault, Faults, FaultyStore};
use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// The longest that a shard may be unserved while a healthy replica has a finished copy.
const NEEDLESS_WAIT: Duration = Duration::from_secs(6);
/// The step of the shared source, and of the check for needless waits.
const STEP: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy)]
pub(super) struct Release {
    /// With `None`, the replicas run one election.
    pub(super) shards: Option<u32>,
    pub(super) keeps_warm: bool,
    pub(super) pauses: bool,
    /// With `None`, each load hangs.
    pub(super) load: Option<Duration>,
    /// Whether the warm-up of a shard fails, until the source is mended. A worker's own load still works.
    pub(super) fails: fn(u32) -> bool,
    /// How many loads the source serves at full speed.
    pub(super) source_capacity: usize,
    pub(super) move_within: Duration,
}

enum Handle {
    Election(Election),
    Group(Shards),
}

struct Replica {
    node: Node,
    handle: Handle,
    faults: Faults,
    unfit_tx: watch::Sender<Option<Unfit>>,
}

/// The state of a shard. Only weak references point to it.
type State = Arc<u32>;

#[derive(Default)]
struct Record {
    /// The replica that serves each shard.
    servers: BTreeMap<u32, String>,
    unserved_since: BTreeMap<u32, Instant>,
    totals: Totals,
    /// The results of warm-ups.
    copies: Vec<Weak<u32>>,
    /// Each running load holds a clone.
    readers: Arc<()>,
    /// When the last outage is over.
    store_works_at: Option<Instant>,
    longest_needless_wait: Duration,
    is_mended: bool,
}

#[derive(Debug, Default)]
pub(super) struct Totals {
    /// The sum over all shards.
    pub(super) unserved: Duration,
    pub(super) loads: usize,
    /// The most shards that one replica has served.
    pub(super) busiest: usize,
}

type SharedRecord = Arc<Mutex<Record>>;

pub(super) struct Feeds {
    stage: Stage,
    replicas: BTreeMap<String, Replica>,
    record: SharedRecord,
    _check: AbortOnDrop,
}

impl Feeds {
    /// Starts the replicas `r0`, `r1` and so on, and returns when they are at rest.
    pub(super) async fn start(replicas: usize, release: Release) -> Self {
        let ids: Vec<_> = (0..replicas).map(|replica| format!("r{replica}")).collect();
        Self::start_with_ids(&ids, release).await
    }

    pub(super) async fn start_with_ids(ids: &[String], release: Release) -> Self {
        let record = SharedRecord::default();
        let shards = 0..release.shards.unwrap_or(1);
        record.lock().unwrap().unserved_since = shards.map(|shard| (shard, Instant::now())).collect();
        let check = spawn(measure_needless_waits(record.clone()));
        let mut feeds = Self { stage: Stage::new(), replicas: BTreeMap::new(), record, _check: check.into() };
        for id in ids {
            feeds.add(id, release).await;
        }
        sleep(35 * SECOND).await;
        while feeds.running_loads() > 0 {
            sleep(SECOND).await;
        }
        feeds.until_served().await;
        // The very first term of a shard starts cold, whatever its standby does meanwhile.
        feeds.record.lock().unwrap().longest_needless_wait = Duration::ZERO;
        feeds.take_totals().await;
        feeds
    }

    pub(super) async fn add(&mut self, id: &str, release: Release) {
        let (store, faults) = FaultyStore::new(Arc::new(self.stage.memory.peer()));
        let node = Node::builder(store).replica(id).clock(self.stage.clock.clone()).start().await.unwrap();
        let record = self.record.clone();
        let warm_up = move |shard| warm_up(record.clone(), release, shard);
        let record = self.record.clone();
        let work = move |shard, term| work(record.clone(), release, shard, term);
        let (unfit_tx, unfit_rx) = watch::channel(None);
        let health = Health::new(unfit_rx, |_| Box::pin(async { Ok(()) }));
        let handle = if let Some(count) = release.shards {
            let group = node.shards("feeds", count).crash_witness(true).move_within(release.move_within);
            let group = group.health(health).pause_after_crashes(release.pauses);
            Handle::Group(group.warm_up(warm_up).keep_warm(release.keeps_warm).lead(work).await.unwrap())
        } else {
            let election = node.election("feed").crash_witness(true).keep_warm(release.keeps_warm);
            let election =
                election.health(health).warm_up(move || warm_up(0)).lead(move |term| work(0, term));
            Handle::Election(election.await.unwrap())
        };
        self.replicas.insert(id.to_owned(), Replica { node, handle, faults, unfit_tx });
    }

    pub(super) fn server_of(&self, shard: u32) -> Option<String> {
        self.record.lock().unwrap().servers.get(&shard).cloned()
    }

    pub(super) fn served_by(&self, id: &str) -> usize {
        self.record.lock().unwrap().servers.values().filter(|server| *server == id).count()
    }

    /// Those that hang do not count.
    pub(super) fn running_loads(&self) -> usize {
        Arc::strong_count(&self.record.lock().unwrap().readers) - 1
    }

    /// Returns the time until the replica says that it has warmed up.
    pub(super) async fn until_ready(&self, id: &str) -> Duration {
        let begun = Instant::now();
        match &self.replicas[id].handle {
            Handle::Election(election) => election.warmed_up().await,
            Handle::Group(group) => group.warmed_up().await,
        }
        begun.elapsed()
    }

    /// Lets all warm-ups succeed from now on.
    pub(super) fn mend(&self) {
        self.record.lock().unwrap().is_mended = true;
    }

    pub(super) fn drain(&self, id: &str) {
        if let Handle::Group(group) = &self.replicas[id].handle {
            group.set_weight(0);
        }
    }

    /// Shuts a replica down after `pause`, as a `preStop` hook does. The result is the task of the stop.
    pub(super) fn stop(
        &mut self,
        id: &str,
        pause: Duration,
        within: Duration,
    ) -> tokio::task::JoinHandle<()> {
        let replica = self.replicas.remove(id).unwrap();
        tokio::spawn(async move {
            sleep(pause).await;
            let _ = replica.node.shutdown(within).await;
            drop(replica);
        })
    }

    pub(super) async fn crash(&mut self, id: &str) {
        let replica = self.replicas.remove(id).unwrap();
        replica.faults.everything(&Fault::Hang);
        let _ = replica.node.shutdown(Duration::ZERO).await;
        sleep(MS).await;
        self.stage.memory.crash(&id.try_into().unwrap());
    }

    pub(super) async fn outage(&self, fault: &Fault, length: Duration) {
        self.record.lock().unwrap().store_works_at = Some(Instant::now() + length);
        self.replicas.values().for_each(|replica| replica.faults.everything(fault));
        sleep(length).await;
        self.replicas.values().for_each(|replica| replica.faults.heal());
    }

    /// Makes a replica unfit, as a resource does that it cannot reach.
    pub(super) fn set_fit(&self, id: &str, is_fit: bool) {
        let unfit = (!is_fit).then(|| Unfit { why: "its database is down".into(), is_certain: true });
        self.replicas[id].unfit_tx.send_replace(unfit);
    }

    /// Returns the time until each shard is served.
    pub(super) async fn until_served(&self) -> Duration {
        let begun = Instant::now();
        loop {
            let unserved: Vec<_> = self.record.lock().unwrap().unserved_since.keys().copied().collect();
            if unserved.is_empty() {
                return begun.elapsed();
            }
            assert!(begun.elapsed() < 300 * SECOND, "these shards stay unserved: {unserved:?}");
            sleep(50 * MS).await;
        }
    }

    /// Waits until each shard is served, and returns the totals since the last call.
    pub(super) async fn take_totals(&self) -> Totals {
        self.until_served().await;
        let mut record = self.record.lock().unwrap();
        let wait = record.longest_needless_wait;
        assert!(wait <= NEEDLESS_WAIT, "I35: a shard has waited {wait:?} beside a copy; {:?}", record.totals);
        std::mem::take(&mut record.totals)
    }
}

async fn measure_needless_waits(record: SharedRecord) {
    let mut waits = BTreeMap::<u32, Duration>::new();
    loop {
        sleep(STEP).await;
        let mut record = record.lock().unwrap();
        record.copies.retain(|copy| copy.strong_count() > 0);
        let copied = record.copies.iter().filter_map(|copy| Some(*copy.upgrade()?));
        let has_store = record.store_works_at.is_none_or(|at| Instant::now() >= at);
        let waiting = copied.filter(|shard| has_store && record.unserved_since.contains_key(shard));
        waits = waiting.map(|shard| (shard, waits.get(&shard).copied().unwrap_or_default() + STEP)).collect();
        record.longest_needless_wait =
            waits.values().copied().fold(record.longest_needless_wait, Duration::max);
    }
}

async fn load(record: &SharedRecord, release: Release) {
    record.lock().unwrap().totals.loads += 1;
    let Some(mut remaining) = release.load else { return pending().await };
    let reader = record.lock().unwrap().readers.clone();
    while !remaining.is_zero() {
        let slowdown = (Arc::strong_count(&reader) - 1) as f64 / release.source_capacity as f64;
        sleep(STEP).await;
        remaining = remaining.saturating_sub(STEP.div_f64(slowdown.max(1.0)));
    }
}

async fn warm_up(record: SharedRecord, release: Release, shard: u32) -> Result<State, BoxError> {
    if (release.fails)(shard) && !record.lock().unwrap().is_mended {
        return Err("the snapshot cannot be read".into());
    }
    load(&record, release).await;
    let state = Arc::new(shard);
    record.lock().unwrap().copies.push(Arc::downgrade(&state));
    Ok(state)
}

async fn work(record: SharedRecord, release: Release, shard: u32, term: Term) {
    if term.take_warmed::<State>().is_none() {
        tokio::select! {
            () = load(&record, release) => {}
            _ = term.quiescing() => return,
        }
    }
    let _serving = Serving::begin(record, shard, term.replica().to_string());
    term.quiescing().await;
}

struct Serving {
    record: SharedRecord,
    shard: u32,
}

impl Serving {
    fn begin(shared: SharedRecord, shard: u32, replica: String) -> Self {
        let mut record = shared.lock().unwrap();
        let since = record.unserved_since.remove(&shard).expect("I4: two workers serve one shard");
        record.totals.unserved += since.elapsed();
        let served = record.servers.values().filter(|server| **server == replica).count();
        record.totals.busiest = record.totals.busiest.max(served + 1);
        record.servers.insert(shard, replica);
        drop(record);
        Self { record: shared, shard }
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        if let Ok(mut record) = self.record.lock() {
            record.servers.remove(&self.shard);
            record.unserved_since.insert(self.shard, Instant::now());
        }
    }
}
