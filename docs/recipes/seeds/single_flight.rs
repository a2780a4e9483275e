//! The value that only one of many callers computes.

use super::{EXTENDED_SEEDS, SECOND, SEEDS, beside_faults, until};
use leasehold::{BoxError, Mark, Node, Term};
use leasehold_test_cluster::{Cluster, Replica, TestResource, run};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

recipe!("single-flight");

#[test]
#[ignore = "takes long"]
fn no_value_replaces_a_newer_one() {
    run(SEEDS, simulate);
}

#[test]
#[ignore = "takes long"]
fn extended_no_value_replaces_a_newer_one() {
    run(EXTENDED_SEEDS, simulate);
}

#[test]
#[ignore = "takes long"]
fn callers_with_timeouts_recover_from_a_slow_computation() {
    run(0..1, async |cluster| {
        let cache = Cache(cluster.resource(Cached::default()));
        let sales = Sales::default();
        let mut requests = JoinSet::new();
        for number in 0..100 {
            let request = request(cluster.node.clone(), cache.clone(), sales.clone());
            requests.spawn(async move { (number, request.await) });
            sleep(SECOND / 5).await;
        }
        let results = requests.join_all().await;
        // The callers of the first ten seconds can meet the slow computation, or the one after it.
        let failed = results.iter().filter(|(number, value)| *number >= 50 && value.is_none());
        assert_eq!(failed.count(), 0);
        Ok(())
    });
}

#[derive(Default)]
struct Cached {
    value: Option<u64>,
    /// Each value that was ever set.
    history: Vec<u64>,
}

#[derive(Clone)]
struct Cache(TestResource<Cached>);

impl Cache {
    async fn get(&self) -> Result<Option<u64>, BoxError> {
        Ok(self.0.read(|cached| cached.value).await?)
    }

    /// Each fifth value is under way for so long that its caller gives up, and a later holder overtakes it.
    async fn set(&self, term: &Term, value: u64) -> Result<(), BoxError> {
        let mark = Mark::new("cache", term.name())?;
        let fence = term.fence();
        let cache = self.0.clone();
        let request = tokio::spawn(async move {
            if value.is_multiple_of(5) {
                sleep(10 * SECOND).await;
            }
            let write = cache.write_fenced(&mark, fence, move |cached| {
                cached.value = Some(value);
                cached.history.push(value);
            });
            write.await
        });
        Ok(request.await??)
    }
}

/// Counts the computations.
#[derive(Clone, Default)]
struct Sales(Arc<AtomicU64>);

impl Sales {
    /// Returns the number of this computation. Only the first takes longer than a request may.
    async fn compute(&self) -> Result<u64, BoxError> {
        let number = self.0.fetch_add(1, Ordering::Relaxed) + 1;
        sleep(if number == 1 { 6 * SECOND } else { SECOND }).await;
        Ok(number)
    }
}

async fn request(node: Node, cache: Cache, sales: Sales) -> Option<u64> {
    timeout(5 * SECOND, Box::pin(report(&node, &cache, &sales))).await.ok()?.ok()
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let cache = Cache(cluster.resource(Cached::default()));
    let sales = Sales::default();
    let of_replicas = cache.clone();
    let main = async move |replica: Replica| {
        let cache = of_replicas.clone();
        let sales = sales.clone();
        Ok(tokio::spawn(async move {
            loop {
                request(replica.node.clone(), cache.clone(), sales.clone()).await;
                sleep(SECOND).await;
            }
        }))
    };
    cluster.start(3, main).await;
    let expire = async {
        for _ in 0..20 {
            sleep(3 * SECOND).await;
            cache.0.with(|cached| cached.value = None);
        }
    };
    beside_faults(cluster, expire).await;
    until("the value is cached again", async || cache.0.with(|cached| cached.value.is_some())).await;
    let history = cache.0.with(|cached| cached.history.clone());
    assert!(history.is_sorted_by(|earlier, later| earlier < later), "{history:?}");
    Ok(())
}
