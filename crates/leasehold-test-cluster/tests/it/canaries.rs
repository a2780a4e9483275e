//! The only replica of a new group takes a kind from healthy replicas, and may then be unable to serve it.

use crate::{
    MS, SECOND,
    support::{
        tables::{count, execute},
        waits::{TTL, until_count, within},
    },
};
use futures_util::future::join_all;
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{Cluster, extension};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use tokio::time::{Instant, sleep, timeout};

const KEYS: [&str; 3] = ["a", "b", "c"];
const WITH_OLD_GROUP: &str = "@assignment WHERE group_name = 'old'";

#[test]
#[ignore = "takes long"]
fn a_canary_without_its_database_loses_the_kind() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        disable_canary(cluster, extension::cut_off_database).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_canary_that_nobody_reaches_loses_the_kind() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        disable_canary(cluster, extension::put_behind_firewall).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_canary_gets_the_kind_only_when_it_is_reached() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        let finished = start_old_group(cluster).await;
        let deploy = async {
            let block =
                async { extension::put_behind_firewall(cluster, "r3", cluster.seed().is_multiple_of(2)) };
            tokio::join!(biased; start_canary_now(cluster, finished), block);
            assert_both_groups_answer(cluster).await;
            sleep(40 * SECOND).await;
        };
        assert_eq!(measure_stays(deploy).await.len(), 1);
        cluster.heal().await;
        until_count(20 * SECOND, "I20: the canary can be reached", WITH_OLD_GROUP, 0).await;
        assert_both_groups_answer(cluster).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn restarted_replicas_send_on_the_callers_of_a_canary_that_nobody_reaches() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        start_canary(cluster, start_old_group(cluster).await).await;
        extension::put_behind_firewall(cluster, "r3", cluster.seed().is_multiple_of(2));
        until_count(75 * SECOND, "I19", WITH_OLD_GROUP, 1).await;
        let restart = async {
            for replica in ["r1", "r2"] {
                cluster.restart(replica).await;
            }
            assert_both_groups_answer(cluster).await;
            // A canary without witnesses would take itself for recovered within this time.
            sleep(50 * SECOND).await;
        };
        assert_eq!(measure_stays(restart).await.len(), 1);
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_caller_with_a_short_timeout_leaves_a_silent_canary() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        start_canary(cluster, start_old_group(cluster).await).await;
        let cell = cluster.network.entities::<Msg>("new", 4)?.key("a");
        call!(cell, Msg::Add)?;
        extension::put_behind_firewall(cluster, "r3", true);
        until_count(75 * SECOND, "I19", WITH_OLD_GROUP, 1).await;
        within(6 * SECOND, "I19", async || call!(cell.timeout(SECOND), Msg::Add)).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_fault_of_all_replicas_moves_the_kind_only_after_pauses() {
    // This runs on SQLite, where only work notices the missing table.
    leasehold_test_cluster::run(crate::seeds(1), async |cluster| {
        start_canary(cluster, start_old_group(cluster).await).await;
        let cells = cluster.network.entities::<Msg>("old", 2)?;
        let add = async |key: u32| call!(cells.key(key.to_string()).timeout(2 * SECOND), Msg::Add);
        execute("ALTER TABLE @state RENAME TO @missing");
        let began = Instant::now();
        let calls = async {
            while began.elapsed() < 240 * SECOND {
                tokio::join!(join_all((0..12).map(add)), sleep(2 * SECOND));
            }
        };
        let stays = measure_stays(calls).await;
        // The canary has the kind first, and the last stay is cut short.
        let pauses: Vec<_> = stays[..stays.len() - 1].iter().copied().skip(1).step_by(2).collect();
        assert!(pauses.len() >= 2, "I19: the canary does not try again: {stays:?}");
        // It first comes back after 30 s of fitness, and later after 20 checks of an unfit rival, which span 38 s.
        assert!(
            pauses[0] >= 29 && pauses[1..].iter().all(|pause| *pause >= 37),
            "the kind swings: {stays:?}"
        );
        execute("ALTER TABLE @missing RENAME TO @state");
        within(75 * SECOND, "I20", async || add(0).await).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_retired_shard_drops_its_tasks() {
    crate::databases::run(crate::seeds(1), async |cluster| {
        let finished = start_old_group(cluster).await;
        let cells = cluster.network.entities::<Msg>("old", 2)?;
        for key in KEYS {
            call!(cells.key(key), Msg::Start)?;
        }
        start_canary(cluster, finished.clone()).await;
        until_count(60 * SECOND, "I20", "@message", 0).await;
        assert_eq!(finished.load(Relaxed), KEYS.len(), "both groups have run a task to its end");
        assert_eq!(count(WITH_OLD_GROUP), 0, "a healthy canary has lost the kind");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_program_that_replaces_another_group_is_refused() {
    crate::databases::run(crate::seeds(1), async |cluster| {
        start_old_group(cluster).await;
        let program = async |replica: Replica| {
            let host = replica.storage.host::<Cell>(Arc::default()).replacing("older");
            let served = replica.serve_entities(replica.node.shards("new", 4).ttl(TTL), host).await;
            assert!(served.is_err_and(|error| error.to_string().contains("belong to the group `old`")));
            Ok(())
        };
        cluster.start(1, program).await;
        assert_eq!(count(WITH_OLD_GROUP), 1);
        Ok(())
    });
}

/// Both programs see the old group at their start. So only the database can tell that the second `.replacing` is outdated.
#[test]
#[ignore = "takes long"]
fn only_one_of_two_racing_groups_gets_the_kind() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        start_old_group(cluster).await;
        let refusals = Arc::<AtomicUsize>::default();
        let start = async |group: &'static str| {
            let refusals = refusals.clone();
            let program = async move |replica: Replica| {
                let host = replica.storage.host::<Cell>(Arc::default()).replacing("old");
                if let Err(error) = replica.serve_entities(replica.node.shards(group, 2).ttl(TTL), host).await
                {
                    assert!(error.to_string().contains("belong to the group"), "{error}");
                    refusals.fetch_add(1, Relaxed);
                }
                Ok(())
            };
            cluster.start(1, program).await;
        };
        // Otherwise one process would finish its assignment within a single turn.
        let slow_down = async {
            for replica in ["r3", "r4"] {
                extension::slow_down_database(cluster, replica, 500 * MS);
            }
        };
        tokio::join!(start("left"), start("right"), slow_down);
        assert_eq!(refusals.load(Relaxed), 1, "neither group replaces the other, so one must be refused");
        assert_eq!(count(WITH_OLD_GROUP), 0);
        Ok(())
    });
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Add(Reply<u32>),
    Start(Reply<()>),
    Done,
}
protocol!(Msg, name = "cell");

#[derive(Default, Serialize, Deserialize)]
struct Cell {
    total: u32,
}

impl Entity for Cell {
    const KIND: &str = "cell";
    type Protocol = Msg;
    /// How many runs of tasks have finished, on all replicas.
    type Shared = Arc<AtomicUsize>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Add(reply) => {
                self.total += 1;
                reply.send(self.total);
            }
            Msg::Start(reply) => {
                turn.start("job", Job {});
                reply.send(());
            }
            Msg::Done => {}
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Job {}

impl Task for Job {
    const KIND: &str = "job";
    type Entity = Cell;

    async fn run(self, run: &Run<Cell>) -> Result<Msg, BoxError> {
        sleep(15 * SECOND).await;
        run.shared().fetch_add(1, Relaxed);
        Ok(Msg::Done)
    }
}

async fn start_old_group(cluster: &Cluster) -> Arc<AtomicUsize> {
    let finished = Arc::<AtomicUsize>::default();
    let shared = finished.clone();
    let program = async move |replica: Replica| {
        let host = replica.storage.host::<Cell>(shared.clone()).task::<Job>();
        Ok(replica.serve_entities(replica.node.shards("old", 2).ttl(TTL), host).await?)
    };
    cluster.start(2, program).await;
    finished
}

async fn start_canary(cluster: &Cluster, finished: Arc<AtomicUsize>) {
    sleep(StdRng::seed_from_u64(cluster.seed()).random_range(500..3000) * MS).await;
    start_canary_now(cluster, finished).await;
    assert_eq!(count(WITH_OLD_GROUP), 0, "a healthy canary has started without the kind");
}

async fn start_canary_now(cluster: &Cluster, finished: Arc<AtomicUsize>) {
    let program = async move |replica: Replica| {
        let host = replica.storage.host::<Cell>(finished.clone()).task::<Job>().replacing("old");
        Ok(replica.serve_entities(replica.node.shards("new", 4).ttl(TTL), host).await?)
    };
    cluster.start(1, program).await;
}

/// For how many seconds the kind stays with one group after the other during `work`.
async fn measure_stays(work: impl Future<Output = ()>) -> Vec<usize> {
    let mut work = Box::pin(work);
    let mut samples = vec![count(WITH_OLD_GROUP)];
    while timeout(SECOND, &mut work).await.is_err() {
        samples.push(count(WITH_OLD_GROUP));
    }
    samples.chunk_by(|a, b| a == b).map(<[_]>::len).collect()
}

/// The callers are new, and so know of no move.
async fn assert_both_groups_answer(cluster: &Cluster) {
    for (group, shards) in [("old", 2), ("new", 4)] {
        let cell = cluster.network.entities::<Msg>(group, shards).unwrap().key("a");
        within(45 * SECOND, group, async || call!(cell, Msg::Add)).await;
    }
}

async fn disable_canary(cluster: &Cluster, fault: fn(&Cluster, &str, bool)) -> Result<(), BoxError> {
    let finished = start_old_group(cluster).await;
    start_canary(cluster, finished).await;
    let callers = [cluster.network.entities::<Msg>("old", 2)?, cluster.network.entities::<Msg>("new", 4)?];
    // Both callers send the same id, so each step counts once.
    let add = async |step: u32| {
        for cells in &callers {
            for key in KEYS {
                let cell = cells.key(key).once(step.to_string()).timeout(5 * SECOND);
                assert_eq!(
                    within(75 * SECOND, "I19", async || call!(cell, Msg::Add)).await,
                    step,
                    "I14, I15"
                );
            }
        }
    };
    add(1).await;
    let hangs = cluster.seed().is_multiple_of(2);
    fault(cluster, "r3", hangs);
    add(2).await;

    cluster.heal().await;
    for _ in 0..20 {
        assert_eq!(count(WITH_OLD_GROUP), 1, "the kind has left a group that is fit");
        sleep(SECOND).await;
    }
    add(3).await;
    until_count(45 * SECOND, "I20: the canary has recovered", WITH_OLD_GROUP, 0).await;
    add(4).await;
    Ok(())
}
