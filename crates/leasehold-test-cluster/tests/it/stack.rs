//! A service with entities and their messages, an elected actor, checkpoints, holds and a schedule. Each run checks safety and progress.

mod history;
mod loads;
mod messages;
mod progress;
mod service;

use crate::{MS, SECOND, databases, setting};
use history::Client;
use leasehold::BoxError;
use leasehold_test_cluster::{Cluster, extension};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use service::Settings;
use std::sync::Arc;

const ROUNDS: usize = 3;
/// The seeds below this have tests of their own. The quick tests run the last of them.
const QUICK_SEEDS: u64 = 3;
/// How many seeds run between two reports.
const SEEDS: u64 = 37;
/// What the workload is to reach, beside the faults.
const LIMITS: [&str; 5] =
    [history::OVERLOAD, history::UNKNOWN, history::GAP, messages::DEAD_LETTER, progress::LONG_STALL];

#[test]
fn safety_and_progress_hold_under_the_first_seeds() {
    leasehold_test_cluster::run(2..QUICK_SEEDS, simulate);
}

#[test]
#[ignore = "takes long"]
fn a_seed_repeats_all_of_its_events() {
    let [first, second] = [(); 2].map(|()| databases::run(0..2, simulate));
    assert_eq!(first.digests, second.digests);
}

/// It goes on until there were `LEASEHOLD_FAULTS` faults. `LEASEHOLD_FIRST_SEED` chooses other seeds.
#[test]
#[ignore = "takes long"]
fn safety_and_progress_hold_under_seeded_faults() {
    let (mut faults, mut unreached) = (0, extension::faults().chain(LIMITS).collect::<Vec<_>>());
    #[cfg(feature = "_postgres")]
    if databases::is_on_postgres(0) {
        unreached.extend(extension::faults_of_postgres());
    }
    for first in (setting("LEASEHOLD_FIRST_SEED").unwrap_or(QUICK_SEEDS)..).step_by(SEEDS as usize) {
        let findings = databases::run(first..first + SEEDS, simulate);
        faults += findings.faults;
        unreached.retain(|what| !findings.reached.contains_key(*what));
        println!("{faults} faults before seed {}; never reached: {unreached:?}", first + SEEDS);
        if faults >= setting("LEASEHOLD_FAULTS").unwrap_or(0) {
            break;
        }
    }
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits());
    let settings = Settings {
        replicas: rng.random_range(2..=4),
        ttl: [6, 6, 15][rng.random_range(0..3)] * SECOND,
        cached: [0, 1000][rng.random_range(0..2)],
        crash_witness: rng.random(),
        keeps_history: cluster.seed() % 2 == 1,
    };
    cluster.note(format_args!("{settings:?}"));
    let shared = Arc::new(service::Shared::new(settings));
    let of_replicas = shared.clone();
    cluster
        .start(settings.replicas, async move |replica| {
            Box::pin(service::start(replica, of_replicas.clone())).await
        })
        .await;
    let client = Client::new(cluster, shared)?;
    client.follow_events().await?;
    tokio::time::sleep(3 * SECOND).await;

    let is_slow = rng.random();
    if is_slow {
        cluster.slow_down();
    }
    loads::any(&client, rng, !is_slow).await.map_err(|why| format!("I19, I21: {why}"))?;

    let [mut background, mut post] = [(); 2].map(|()| StdRng::seed_from_u64(rng.random()));
    let rounds = async {
        for _ in 0..ROUNDS {
            let load = async {
                tokio::time::sleep(rng.random_range(0..3000) * MS).await;
                if rng.random_bool(0.3) {
                    // Its calls may fail now, but must not stop the service.
                    let _ = loads::any(&client, rng, false).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = cluster.disturb() => {}
                () = load => {}
            }
            progress::check(&client).await.map_err(|why| format!("I19: {why}"))?;
            if rng.random_bool(0.05) {
                progress::check_every_call(&client).await.map_err(|why| format!("I19: {why}"))?;
            }
        }
        cluster.heal().await;
        Ok::<_, BoxError>(progress::check(&client).await.map_err(|why| format!("I20: {why}"))?)
    };
    tokio::select! {
        checked = rounds => checked?,
        () = loads::background(&client, &mut background) => {}
        () = messages::background(&client, &mut post) => {}
    }
    let messages = async { Ok(messages::check(&client).await?) };
    tokio::try_join!(messages, client.check_history())?;
    service::check_histories()
}
