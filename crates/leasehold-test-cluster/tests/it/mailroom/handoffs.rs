//! One busy shard, whose terms end or nearly end. Each round aims at one moment, and is checked before another can hide its damage.

use super::{Errand, Msg, Settings, key, start, until_all_is_done};
use crate::{MS, SECOND, databases::run};
use futures_util::future::join_all;
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{
    Cluster,
    extension::{Moment, disturb_at, is_postgres},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

const ROUNDS: usize = 8;
/// Quiescing is the longest step, and the only one that can be taken back.
const MOMENTS: [(Moment, u32); 7] = [
    (Moment::BeforeCommit, 3),
    (Moment::BackPressure, 1),
    (Moment::HandoffReady, 1),
    (Moment::HandoffQuiescing, 8),
    (Moment::HandoffJoined, 1),
    (Moment::HandoffReleased, 1),
    (Moment::HandoffAssumed, 1),
];

#[test]
#[ignore = "takes long"]
fn a_shard_works_on_after_a_fault_at_any_step_of_the_end_of_its_term() {
    run(crate::seeds(16), simulate);
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 4);
    let settings = Settings {
        shards: 1,
        keys: rng.random_range(2..=4),
        // The cache keeps the value of a state only from 1 KiB on.
        padding: *[0, 1100, 1100, 20_000].choose(rng).unwrap(),
        burst: 6,
        body: 0,
        handler: rng.random_range(50..=200) * MS,
        step: None,
        hogs: 0,
        aborts: false,
        ..Settings::choose(rng)
    };
    let groups = start(cluster, settings).await;
    let clerks = cluster.network.entities::<Msg>("clerks", 1)?;
    for round in 0..ROUNDS {
        // A replica that has just started is no successor yet.
        sleep(3 * SECOND).await;
        join_all((0..settings.keys).map(async |number| {
            let burst = Msg::Burst { to: Some(key(number)), count: settings.burst };
            // The tallies tell what has become of it.
            let _ = clerks.key(format!("sender {number}")).tell(burst).await;
        }))
        .await;
        let (mut moment, _) = *MOMENTS.choose_weighted(rng, |(_, weight)| *weight)?;
        if is_postgres() && round % 2 == 1 {
            moment = Moment::OpenCommit;
        }
        let drain_at = rng.random_range(100..1500) * MS;
        let drain = async {
            sleep(drain_at).await;
            let owner = if groups.borrow()["r1"].leading().is_empty() { "r2" } else { "r1" };
            groups.borrow()[owner].set_weight(0);
            sleep(2 * SECOND).await;
            groups.borrow()[owner].set_weight(1);
        };
        let calls = join_all((0..6).map(async |number| {
            sleep(number * 300 * MS).await;
            let key = format!("counter {round}.{number}");
            (clerks.key(&key).tell(Msg::Done).await, key)
        }));
        let (calls, (), ()) = tokio::join!(calls, drain, disturb_at(cluster, moment));
        cluster.heal().await;
        while clerks.key("caller 0").tell(Msg::Start(Errand::Takes(MS), 1)).await.is_err() {
            sleep(SECOND).await;
        }
        until_all_is_done(&clerks, &settings).await?;
        for (result, key) in calls {
            let done = call!(clerks.key(&key).timeout(75 * SECOND), Msg::Read)?.done;
            let is_right = match &result {
                Ok(()) => done == 1,
                Err(error) => done <= u32::from(error.is_unknown()),
            };
            assert!(is_right, "I15: the call of {key} has counted {done} times, and ended with {result:?}");
        }
    }
    Ok(())
}
