//! One election, whose leaders keep handing it over. After each round, each replica must be able to lead alone.

use crate::{MS, SECOND};
use futures_util::future::join_all;
use leasehold::{BoxError, Election, Fence, LeaderElector, Term, handoff::To};
use leasehold_test_cluster::{
    Cluster, Replica,
    extension::{Moment, disturb_at, lose_store_data},
    run,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{sleep, timeout};

const ROUNDS: usize = 5;
/// The bound of I19, beyond one ttl.
const BOUND: Duration = Duration::from_secs(60);
const MOMENTS: [Moment; 8] = [
    Moment::Grant,
    Moment::Renewal,
    Moment::HandoffProposed,
    Moment::HandoffReady,
    Moment::HandoffQuiescing,
    Moment::HandoffJoined,
    Moment::HandoffReleased,
    Moment::HandoffAssumed,
];

#[derive(Debug, Clone, Copy)]
struct Settings {
    replicas: usize,
    ttl: Duration,
    crash_witness: bool,
    /// Two replicas may then work at once, and only a process that has seen a token can keep it from being issued again.
    loses_data: bool,
    keeps_warm: bool,
    /// Whether the replicas take guards, and have no worker.
    has_guards: bool,
}

#[derive(Default)]
struct Record {
    hands_over: bool,
    /// Whether the faults have begun. Before that, nothing excuses guards of two terms.
    has_faults: bool,
    /// The highest token with which a term has worked.
    fence: u64,
    /// The replicas that have worked since this was cleared.
    workers: BTreeSet<String>,
    /// The token of each guard, for as long as that guard lives.
    guards: Vec<Weak<Fence>>,
}

impl Record {
    fn work_if_trusted(&mut self, term: &Term, settings: Settings) {
        if term.check().is_ok() {
            let fence = term.fence().get();
            let highest = self.fence;
            assert!(
                settings.loses_data || fence >= highest,
                "I2, I4: the token {fence} works after {highest}"
            );
            self.fence = fence;
            self.workers.insert(term.replica().to_string());
        }
    }

    /// The guard counts as open until the result is dropped.
    fn add_guard(&mut self, term: &Term, settings: Settings) -> Arc<Fence> {
        assert!(term.check().is_ok() && !term.is_quiescing(), "I4: a guard is given out too late");
        self.guards.retain(|guard| guard.strong_count() > 0);
        let is_alone = self.guards.iter().filter_map(Weak::upgrade).all(|fence| *fence == term.fence());
        assert!(is_alone || self.has_faults, "I6: the lease was not renewed under a guard");
        if !term.predecessor().was_lost()
            && !settings.loses_data
            && let Some(ended) = term.predecessor().ended()
        {
            let is_open = self.guards.iter().filter_map(Weak::upgrade).any(|fence| *fence == ended.fence);
            assert!(!is_open, "I6: the lease was released under a guard of {}", ended.fence);
        }
        let open = Arc::new(term.fence());
        self.guards.push(Arc::downgrade(&open));
        open
    }
}

#[test]
#[ignore = "takes long"]
fn terms_follow_each_other_and_each_replica_can_lead_alone() {
    run(crate::seeds(24), async |cluster| simulate(cluster, false).await);
}

#[test]
#[ignore = "takes long"]
fn each_replica_that_keeps_warm_can_lead_alone_although_warm_ups_fail() {
    run(crate::seeds(6), async |cluster| simulate(cluster, true).await);
}

async fn simulate(cluster: &Cluster, keeps_warm: bool) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 5);
    let loses_data = rng.random_bool(0.3);
    let settings = Settings {
        replicas: rng.random_range(if loses_data { 1..=2 } else { 2..=3 }),
        ttl: *[3, 6, 10].choose(rng).unwrap() * SECOND,
        crash_witness: rng.random(),
        loses_data,
        keeps_warm,
        has_guards: cluster.seed() % 3 == 2,
    };
    cluster.note(format_args!("{settings:?}"));
    let record = Arc::<Mutex<Record>>::default();
    let shared = record.clone();
    cluster
        .start(settings.replicas, async move |replica| start(&replica, settings, shared.clone()).await)
        .await;
    if settings.has_guards {
        record.lock().unwrap().hands_over = true;
        sleep(BOUND).await;
    }
    record.lock().unwrap().has_faults = true;
    for _ in 0..ROUNDS {
        record.lock().unwrap().hands_over = true;
        let moments = MOMENTS.sample(rng, 3).copied().collect::<Vec<_>>();
        let (is_mixed, loss_at) = (rng.random_bool(0.25), rng.random_range(0..10_000) * MS);
        let faults = async {
            if is_mixed {
                return cluster.disturb().await;
            }
            for moment in moments {
                disturb_at(cluster, moment).await;
            }
        };
        let loss = async {
            sleep(loss_at).await;
            if loses_data { lose_store_data().await } else { Ok(()) }
        };
        tokio::join!(faults, loss).1?;
        record.lock().unwrap().hands_over = false;
        for replica in 1..=settings.replicas {
            cluster.heal().await;
            leads_alone(cluster, replica, settings, &record).await?;
        }
        cluster.heal().await;
    }
    Ok(())
}

/// The others are paused, because a restart would repair them.
async fn leads_alone(
    cluster: &Cluster,
    replica: usize,
    settings: Settings,
    record: &Mutex<Record>,
) -> Result<(), String> {
    record.lock().unwrap().workers.clear();
    let (name, bound) = (format!("r{replica}"), settings.ttl + BOUND);
    let others = (1..=settings.replicas).filter(|other| *other != replica);
    let pauses = join_all(others.map(|other| cluster.pause(format!("r{other}"), bound)));
    let works = async {
        while !record.lock().unwrap().workers.contains(&name) {
            sleep(200 * MS).await;
        }
    };
    tokio::select! {
        () = works => Ok(()),
        _ = async { tokio::join!(pauses, sleep(bound)) } => Err(format!("I10, I19: {name} does not take the vacant lease")),
    }
}

async fn start(replica: &Replica, settings: Settings, record: Arc<Mutex<Record>>) -> Result<(), BoxError> {
    let mut election = replica.node.election("duty").ttl(settings.ttl).crash_witness(settings.crash_witness);
    if settings.keeps_warm {
        election = election.warm_up(warm_up).keep_warm(true);
    }
    if settings.has_guards {
        let elector = election.campaign().await?;
        tokio::spawn(async move {
            let rounds = || work_in_rounds(&elector, settings, &record);
            tokio::join!(rounds(), rounds(), hand_over(&elector, &record));
        });
        return Ok(());
    }
    let (shared, own_fence) = (record.clone(), Arc::new(AtomicU64::new(0)));
    let election = election.lead(move |term| work(term, settings, shared.clone(), own_fence.clone())).await?;
    tokio::spawn(async move { hand_over(&election, &record).await });
    Ok(())
}

async fn warm_up() -> Result<(), BoxError> {
    sleep(rand::random_range(0..8000) * MS).await;
    if rand::random_bool(0.3) { Err("no cache".into()) } else { Ok(()) }
}

async fn hand_over(election: &Election, record: &Mutex<Record>) {
    loop {
        sleep(rand::random_range(1000..6000) * MS).await;
        if record.lock().unwrap().hands_over {
            // It may not lead, and the handoff may fail in any way.
            let _ = election.hand_off(To::Anyone, 5 * SECOND, "a test").await;
        }
    }
}

/// `own_fence` is the token of the last term of this process.
async fn work(term: Term, settings: Settings, record: Arc<Mutex<Record>>, own_fence: Arc<AtomicU64>) {
    let fence = term.fence().get();
    let before = own_fence.swap(fence, Relaxed);
    assert!(fence > before, "I2: a process gets the token {fence} after {before}");
    loop {
        record.lock().unwrap().work_if_trusted(&term, settings);
        if timeout(200 * MS, term.quiescing()).await.is_ok() {
            // Time for a successor to withdraw.
            return sleep(rand::random_range(0..500) * MS).await;
        }
    }
}

/// A round ignores the request to stop, and some outlast the time of a handoff and a ttl. The guard of a
/// lost term is kept during the wait for the next one.
async fn work_in_rounds(elector: &LeaderElector, settings: Settings, record: &Mutex<Record>) {
    let mut lost_guard = None;
    while let Some(guard) = elector.guard().await {
        drop(lost_guard.take());
        let _open = record.lock().unwrap().add_guard(guard.term(), settings);
        let steps = if rand::random_bool(0.05) { 100 } else { rand::random_range(1..8) };
        for _ in 0..steps {
            record.lock().unwrap().work_if_trusted(guard.term(), settings);
            sleep(200 * MS).await;
        }
        if guard.term().check().is_err_and(|lost| !lost.cause.is_voluntary()) {
            lost_guard = Some(guard);
        }
    }
}
