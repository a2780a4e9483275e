//! A group with one worker for each tenant. Tenants are numbers.

use crate::{MS, SECOND, support::waits::within};
use leasehold::{BoxError, Term, shards::Shards};
use leasehold_test_cluster::{Cluster, Replica};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

#[derive(Debug, Clone, Copy, Default)]
pub(super) enum WarmUp {
    #[default]
    Works,
    /// It takes longer than a stop can wait.
    Slow,
    Fails,
    FailsFor(usize),
    Panics,
    Hangs,
}

/// The settings of a replica.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Release {
    pub(super) balances_by_load: bool,
    pub(super) pauses: bool,
    pub(super) has_witness: bool,
    pub(super) keeps_warm: bool,
    pub(super) warm_up: WarmUp,
}

/// Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Tenants {
    names: watch::Sender<BTreeSet<String>>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    workers: BTreeMap<usize, Term>,
    loads: BTreeMap<usize, f64>,
    terms: usize,
    cold_starts: usize,
    warm_ups: usize,
    /// The results of warm-ups, each of which is its tenant.
    copies: Vec<Weak<usize>>,
    /// The replicas whose latest process has not warmed up.
    unready: BTreeSet<String>,
}

/// A crash drops it too.
struct Worker {
    tenants: Tenants,
    tenant: usize,
    term: Term,
}

impl Drop for Worker {
    fn drop(&mut self) {
        let workers = &mut self.tenants.state().workers;
        if workers.get(&self.tenant).is_some_and(|term| term.fence() == self.term.fence()) {
            workers.remove(&self.tenant);
        }
    }
}

impl Tenants {
    /// Returns when the group no longer counts as just started.
    pub(super) async fn start(cluster: &Cluster, replicas: usize, count: usize, release: Release) -> Self {
        let tenants = Self::default();
        tenants.set(0..count);
        tenants.add(cluster, replicas, release).await;
        sleep(35 * SECOND + (cluster.seed() % 13) as u32 * 710 * MS).await;
        tenants
    }

    pub(super) async fn add(&self, cluster: &Cluster, replicas: usize, release: Release) {
        let tenants = self.clone();
        cluster.start(replicas, async move |replica| tenants.clone().serve(replica, release).await).await;
    }

    pub(super) async fn roll_out(&self, cluster: &Cluster, replica: &str, release: Release) {
        let tenants = self.clone();
        cluster.roll_out([replica], async move |replica| tenants.clone().serve(replica, release).await).await;
    }

    async fn serve(self, replica: Replica, release: Release) -> Result<Shards<String>, BoxError> {
        let tenants = self.clone();
        let group = replica
            .node
            .partitions("tenants", self.names.subscribe())
            .balance_by_load(release.balances_by_load)
            .pause_after_crashes(release.pauses)
            .keep_warm(release.keeps_warm)
            .crash_witness(release.has_witness)
            .warm_up(move |tenant| {
                tenants.state().warm_ups += 1;
                tenants.clone().load(release.warm_up, tenant.parse().unwrap())
            });
        let id = replica.node.replica().to_string();
        self.state().unready.insert(id.clone());
        let tenants = self.clone();
        let group =
            group.lead(move |tenant, term| tenants.clone().work(tenant.parse().unwrap(), term)).await?;
        let warmed_up = group.warmed_up();
        tokio::spawn(async move {
            warmed_up.await;
            self.state().unready.remove(&id);
        });
        Ok(group)
    }

    async fn load(self, how: WarmUp, tenant: usize) -> Result<Arc<usize>, BoxError> {
        warm_up(how, tenant).await?;
        let copy = Arc::new(tenant);
        self.state().copies.push(Arc::downgrade(&copy));
        Ok(copy)
    }

    async fn work(self, tenant: usize, term: Term) {
        if term.check().is_ok() {
            let mut state = self.state();
            state.terms += 1;
            state.cold_starts += usize::from(term.take_warmed::<Arc<usize>>().is_none());
            if let Some(load) = state.loads.get(&tenant) {
                term.set_load(*load);
            }
            let former = state.workers.insert(tenant, term.clone());
            assert!(former.is_none_or(|former| former.fence() < term.fence()), "I4: {term:?} begins late");
        }
        let worker = Worker { tenants: self, tenant, term };
        worker.term.quiescing().await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn set(&self, tenants: Range<usize>) {
        self.names.send_replace(tenants.map(|tenant| tenant.to_string()).collect());
    }

    fn all(&self) -> Vec<usize> {
        self.names.borrow().iter().map(|name| name.parse().unwrap()).collect()
    }

    pub(super) fn set_loads(&self, mut load_of: impl FnMut(usize) -> f64) {
        let mut state = self.state();
        for tenant in self.all() {
            let load = load_of(tenant);
            state.loads.insert(tenant, load);
            if let Some(term) = state.workers.get(&tenant) {
                term.set_load(load);
            }
        }
    }

    /// How many terms have begun since the last call.
    pub(super) fn take_moves(&self) -> usize {
        std::mem::take(&mut self.state().terms)
    }

    pub(super) fn take_cold_starts(&self) -> usize {
        std::mem::take(&mut self.state().cold_starts)
    }

    pub(super) fn take_warm_ups(&self) -> usize {
        std::mem::take(&mut self.state().warm_ups)
    }

    pub(super) fn host_of(&self, tenant: usize) -> Option<String> {
        let state = self.state();
        state.workers.get(&tenant).filter(|term| term.check().is_ok()).map(|term| term.replica().to_string())
    }

    pub(super) fn on(&self, replica: &str) -> Vec<usize> {
        self.all().into_iter().filter(|tenant| self.host_of(*tenant).as_deref() == Some(replica)).collect()
    }

    pub(super) fn unread(&self) -> Vec<usize> {
        self.all().into_iter().filter(|tenant| self.host_of(*tenant).is_none()).collect()
    }

    /// The tenants without a worker of which some replica has a finished copy.
    pub(super) fn unread_beside_copies(&self) -> Vec<usize> {
        let copies: Vec<_> = self.state().copies.iter().filter_map(|copy| Some(*copy.upgrade()?)).collect();
        self.unread().into_iter().filter(|tenant| copies.contains(tenant)).collect()
    }

    pub(super) async fn until_ready(&self, replica: &str, limit: Duration) {
        let check = async || if self.state().unready.contains(replica) { Err(replica) } else { Ok(()) };
        within(limit, "this replica stays unready", check).await;
    }

    pub(super) fn is_ready(&self, replica: &str) -> bool {
        !self.state().unready.contains(replica)
    }

    /// A tenant without a load counts as 1.
    pub(super) fn highest_load(&self) -> f64 {
        let state = self.state();
        let mut sums = BTreeMap::<_, f64>::new();
        for (tenant, term) in &state.workers {
            *sums.entry(term.replica()).or_default() += state.loads.get(tenant).unwrap_or(&1.0);
        }
        sums.into_values().fold(0.0, f64::max)
    }

    pub(super) async fn until_read(&self, limit: Duration) {
        let check = async || if self.unread().is_empty() { Ok(()) } else { Err(self.unread()) };
        within(limit, "these tenants have no worker", check).await;
    }

    pub(super) async fn until_balanced(&self, bound: f64, limit: Duration) {
        let check = async || {
            let highest = self.highest_load();
            if highest <= bound && self.unread().is_empty() { Ok(()) } else { Err(highest) }
        };
        within(limit, "the busiest replica keeps too much load", check).await;
    }
}

async fn warm_up(how: WarmUp, tenant: usize) -> Result<(), BoxError> {
    match how {
        WarmUp::Fails => return Err("no route to the cache".into()),
        WarmUp::FailsFor(bad) if bad == tenant => return Err("its snapshot is damaged".into()),
        // Without the hook, which would fail the run.
        WarmUp::Panics => std::panic::resume_unwind(Box::new("no cache is configured")),
        WarmUp::Hangs => pending().await,
        WarmUp::Slow => sleep(20 * SECOND).await,
        WarmUp::Works | WarmUp::FailsFor(_) => sleep(2 * SECOND).await,
    }
    Ok(())
}
