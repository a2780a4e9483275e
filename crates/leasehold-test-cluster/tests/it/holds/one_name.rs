//! Callers of a lock and of a semaphore that have the same name, under all faults.

use crate::{MS, SECOND, seeds};
use leasehold::{BoxError, Node, Term};
use leasehold_test_cluster::{
    Cluster,
    extension::{Moment, disturb_at},
    run,
};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

const NAME: &str = "desk";
const LOCK: usize = 0;
const SEMAPHORE: usize = 1;

/// Counts the terms that have begun, for the lock and for the semaphore.
#[derive(Default)]
struct Terms([AtomicUsize; 2]);

impl Terms {
    fn count(&self, form: usize) -> usize {
        self.0[form].load(Relaxed)
    }

    async fn work(&self, form: usize, term: Term) -> Result<(), BoxError> {
        term.check()?;
        self.0[form].fetch_add(1, Relaxed);
        let others = self.count(1 - form);
        for _ in 0..5 {
            sleep(100 * MS).await;
            term.check()?;
            assert_eq!(self.count(1 - form), others, "I39: a lock and a place are trusted at once");
        }
        Ok(())
    }

    async fn keep_calling(self: Arc<Self>, form: usize, node: Node) {
        loop {
            let _ = if form == LOCK {
                node.lease(NAME).ttl(3 * SECOND).hold_scoped(|term| self.work(form, term)).await
            } else {
                node.semaphore(NAME, 2).ttl(3 * SECOND).hold_scoped(|_, term| self.work(form, term)).await
            };
            // The two forms have no common queue, so each must leave the name free at times.
            sleep(4 * SECOND).await;
        }
    }

    async fn until_both_are_served(&self) -> Result<(), BoxError> {
        let before = [LOCK, SEMAPHORE].map(|form| self.count(form));
        let served = async {
            while [LOCK, SEMAPHORE].into_iter().any(|form| self.count(form) < before[form] + 3) {
                sleep(100 * MS).await;
            }
        };
        Ok(timeout(120 * SECOND, served).await.map_err(|_| "I19: the lock or the semaphore is not served")?)
    }
}

#[test]
#[ignore = "takes long"]
fn a_lock_and_a_semaphore_exclude_each_other_under_faults_and_both_are_served() {
    run(seeds(3), under_faults);
}

async fn under_faults(cluster: &Cluster) -> Result<(), BoxError> {
    let terms = Arc::new(Terms::default());
    let shared = terms.clone();
    cluster
        .start(3, async move |replica| {
            let callers =
                [LOCK, SEMAPHORE].map(|form| shared.clone().keep_calling(form, replica.node.clone()));
            Ok(JoinSet::from_iter(callers))
        })
        .await;
    terms.until_both_are_served().await?;
    disturb_at(cluster, Moment::Grant).await;
    cluster.disturb().await;
    cluster.heal().await;
    terms.until_both_are_served().await
}
