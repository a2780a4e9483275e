//! Supervision trees under elections, shards and a service. Nothing of a term acts after the end that precedes its release (I6).

mod actors;

use crate::{MS, SECOND};
use actors::{Level, Member};
use leasehold::{BoxError, Election, Fence, LeaseName, Term, Tree, handoff::To, observe::Happening};
use leasehold_test_cluster::{
    Cluster, Replica,
    extension::{Moment, configure_nodes, disturb_at},
    run,
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};
use tokio::time::{sleep, timeout};

/// Two elections, a service, two shards, and a served shard.
const LEASES: usize = 6;

#[derive(Default)]
struct Record {
    ended: BTreeSet<(LeaseName, Fence)>,
    /// The leases under which an actor has acted since this was cleared.
    active: BTreeSet<LeaseName>,
}

/// Sees what the actors of one term do.
struct Witness {
    term: Term,
    record: Arc<Mutex<Record>>,
    names: AtomicU32,
}

impl Witness {
    /// Returns whether the term is still trusted.
    fn act(&self) -> bool {
        let mut record = self.record.lock().unwrap();
        let term = (self.term.name().clone(), self.term.fence());
        assert!(!record.ended.contains(&term), "I6: an actor of {term:?} acts after its end");
        record.active.insert(term.0);
        self.term.check().is_ok()
    }

    /// Each term of a replica and a lease uses the same names.
    fn next_name(&self) -> String {
        let run = Arc::as_ptr(&self.record);
        format!("{run:?}/{}/{}/{}", self.term.replica(), self.term.name(), self.names.fetch_add(1, Relaxed))
    }
}

#[test]
#[ignore = "takes long"]
fn no_linked_actor_outlives_its_term_and_each_tree_runs_again() {
    run(crate::seeds(16), simulate);
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let record = Arc::<Mutex<Record>>::default();
    let observed = record.clone();
    configure_nodes(move |node| {
        let record = observed.clone();
        node.observe(move |event| {
            if let Happening::WorkerEnded { .. } = event.what {
                record.lock().unwrap().ended.insert((event.lease.clone(), event.fence.unwrap()));
            }
        })
    });
    let shared = record.clone();
    cluster.start(3, async move |replica| start(&replica, shared.clone()).await).await;
    for moment in [Moment::HandoffQuiescing, Moment::HandoffReleased, Moment::Renewal] {
        cluster.disturb().await;
        disturb_at(cluster, moment).await;
        cluster.heal().await;
        record.lock().unwrap().active.clear();
        let all_active = async {
            while record.lock().unwrap().active.len() < LEASES {
                sleep(500 * MS).await;
            }
        };
        timeout(70 * SECOND, all_active)
            .await
            .map_err(|_| format!("I19: only {:?} run", record.lock().unwrap().active))?;
        cluster.stop(format!("r{}", rand::random_range(1..=3))).await;
        cluster.heal().await;
    }
    Ok(())
}

/// Each process has its own settings.
async fn start(replica: &Replica, record: Arc<Mutex<Record>>) -> Result<(), BoxError> {
    let ttl = rand::random_range(4..=10) * SECOND;
    let election = |name| replica.node.election(name).ttl(ttl).crash_witness(rand::random());
    let root = move |term| {
        let witness = Arc::new(Witness { term, record: record.clone(), names: AtomicU32::new(0) });
        Member { witness, level: Level::Root }
    };

    let make = root.clone();
    let tree = move |term| {
        let root = make(term);
        let name = root.witness.next_name();
        Tree::new(root, ()).named(name)
    };
    tokio::spawn(hand_over(election("tree").lead_tree(tree.clone()).await?));
    let served_tree = tree.clone();
    replica.keep(replica.node.shards("shards", 2).ttl(ttl).lead_tree(move |_, term| tree(term)).await?);
    let group = replica.node.shards("served", 1).ttl(ttl);
    replica.serve_tree_shards(group, move |_, term, _| served_tree(term)).await?;

    let make = root.clone();
    replica.serve_actor(election("service"), move |term, _| (make(term), ())).await?;

    let spawning = election("spawned").lead(move |term: Term| {
        let root = root(term.clone());
        async move {
            let root = term.spawn_actor(root, ())?;
            tokio::select! {
                _ = term.quiescing() => {}
                _ = root.wait(None) => {}
            }
            Ok::<_, BoxError>(())
        }
    });
    tokio::spawn(hand_over(spawning.await?));
    Ok(())
}

async fn hand_over(election: Election) {
    loop {
        sleep(rand::random_range(3..15) * SECOND).await;
        // It may not lead, and the handoff may fail in any way.
        let _ = election.hand_off(To::Anyone, 5 * SECOND, "a test").await;
    }
}
