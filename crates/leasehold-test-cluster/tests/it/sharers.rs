//! Sharers, writers and crossed names with mixed ttls, under all faults.

use crate::{MS, SECOND, seeds};
use leasehold::{BoxError, Fence, HoldError, Lease, Node, Term, store::sync::lock};
use leasehold_test_cluster::{
    Cluster,
    extension::{Moment, disturb_at},
    run,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

const NAMES: [&str; 3] = ["x", "y", "z"];
const STEP: Duration = Duration::from_millis(100);

#[test]
#[ignore = "takes long"]
fn only_sharers_of_one_term_work_together_and_no_caller_starves() {
    run(seeds(8), under_faults);
}

async fn under_faults(cluster: &Cluster) -> Result<(), BoxError> {
    let workload =
        Arc::new(Workload { rng: StdRng::seed_from_u64(cluster.seed()).into(), seen: Mutex::default() });
    let shared = workload.clone();
    let start_callers =
        move |node: &Node| (0..3).map(|_| shared.clone().keep_calling(node.clone())).collect::<JoinSet<()>>();
    cluster.start(3, async move |replica| Ok(start_callers(&replica.node))).await;
    for round in 0..3 {
        workload.until_present_calls_end().await?;
        match round {
            0 => disturb_at(cluster, Moment::Grant).await,
            1 => _ = tokio::join!(cluster.pause("r1", 10 * SECOND), cluster.crash("r2")),
            _ => cluster.disturb().await,
        }
        cluster.heal().await;
    }
    workload.until_present_calls_end().await?;
    assert!(lock(&workload.seen).joins > 0, "no term had two sharers");
    Ok(())
}

struct Workload {
    rng: Mutex<StdRng>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The latest term of each name, and whether it is shared.
    terms: BTreeMap<&'static str, (Fence, bool)>,
    joins: usize,
    /// Each lives as long as its call.
    calls: Vec<Weak<()>>,
}

struct Plan {
    /// Each with whether it is shared.
    names: Vec<(&'static str, bool)>,
    ttl: Duration,
    work: Duration,
    wait: Option<Duration>,
    cancel_after: Duration,
    is_scoped: bool,
}

impl Plan {
    fn draw(rng: &mut StdRng) -> Self {
        let mut names = NAMES.map(|name| (name, rng.random_bool(0.75))).to_vec();
        names.shuffle(rng);
        names.truncate(rng.random_range(1..=NAMES.len()));
        Self {
            names,
            ttl: rng.random_range(3..=6) * SECOND,
            work: rng.random_range(0..4_000) * MS,
            wait: rng.random_bool(0.2).then(|| rng.random_range(0..3) * SECOND),
            cancel_after: if rng.random_bool(0.2) { rng.random_range(0..2_000) * MS } else { Duration::MAX },
            is_scoped: rng.random(),
        }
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
        lease.ttl(self.ttl)
    }
}

impl Workload {
    /// New calls keep coming meanwhile, and could starve these.
    async fn until_present_calls_end(&self) -> Result<(), &'static str> {
        sleep(SECOND).await;
        let calls = lock(&self.seen).calls.clone();
        let ended = async {
            while calls.iter().any(|call| call.strong_count() > 0) {
                sleep(STEP).await;
            }
        };
        timeout(66 * SECOND, ended).await.map_err(|_| "I19, I30: a call does not end")
    }

    async fn keep_calling(self: Arc<Self>, node: Node) {
        loop {
            let plan = Plan::draw(&mut lock(&self.rng));
            let _ = timeout(plan.cancel_after, Box::pin(self.clone().call(&node, plan))).await;
            sleep(5 * STEP).await;
        }
    }

    async fn call(self: Arc<Self>, node: &Node, plan: Plan) {
        let alive = Arc::new(());
        lock(&self.seen).calls.push(Arc::downgrade(&alive));
        let lease = plan.lease(node);
        let Plan { wait, is_scoped, .. } = plan;
        let work = move |term| async move {
            let _ = timeout(plan.work, self.work(&plan, &term)).await;
            Ok::<_, std::io::Error>(())
        };
        let error =
            if is_scoped { lease.hold_scoped(work).await.err() } else { lease.hold(work).await.err() };
        match error {
            None | Some(HoldError::Lost(_) | HoldError::Stopped { .. }) => {}
            Some(HoldError::NotAcquired { .. }) if wait.is_some() => {}
            Some(error) => panic!("{error}"),
        }
    }

    /// It checks only the term of the first name, which must stand for all.
    async fn work(&self, plan: &Plan, term: &Term) {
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
            is_first_step = false;
            sleep(STEP).await;
        }
    }
}
