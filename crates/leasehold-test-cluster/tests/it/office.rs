//! A few keys that are busy just when their alarms, timers and results are due, beside restores and older programs.
//!
//! Each state checks itself, so only committed turns are judged. That also holds after a restore, which brings all states back together.

mod callers;
mod service;

use crate::{
    MS, SECOND,
    databases::{dialect, run},
};
use leasehold::BoxError;
use leasehold_test_cluster::{Cluster, extension::sql};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use service::{Settings, Shared};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const WORKS_FOR: Duration = Duration::from_secs(80);
/// The bound of I20, and the longest pause of a row that has failed.
const PATIENCE: Duration = Duration::from_secs(75 + 300);
const TABLES: [&str; 5] = ["state", "alarm", "receipt", "message", "owner"];

#[test]
#[ignore = "takes long"]
fn each_name_and_each_alarm_has_one_effect_in_each_world() {
    run(crate::seeds(24), simulate);
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 2);
    let settings = Settings {
        replicas: rng.random_range(1..=3),
        keys: rng.random_range(1..=3),
        shards: rng.random_range(1..=2),
        ttl: *[3, 6, 10].choose(rng).unwrap() * SECOND,
        cached: *[0, 1000, 1000].choose(rng).unwrap(),
        places: *[1, 2, 256].choose(rng).unwrap(),
        padding: *[0, 0, 1100].choose(rng).unwrap(),
        restores: rng.random_bool(0.25),
        has_older_program: rng.random_bool(0.2),
    };
    cluster.note(format_args!("{settings:?}"));
    let shared = Arc::new(Shared::new(settings));
    let of_replicas = shared.clone();
    cluster
        .start(settings.replicas, async move |replica| {
            Box::pin(service::start(replica, of_replicas.clone())).await
        })
        .await;

    let callers = callers::Callers::new(cluster, shared.clone())?;
    let [of_calls, of_watches, of_operator] = &mut [(); 3].map(|()| StdRng::seed_from_u64(rng.random()));
    let rounds = async {
        loop {
            cluster.disturb().await;
        }
    };
    tokio::select! {
        (operated, ()) = async { tokio::join!(operate(cluster, &shared, of_operator), sleep(WORKS_FOR)) } => operated?,
        () = rounds => {}
        () = callers.call(of_calls) => {}
        () = callers.watch(of_watches) => {}
        () = callers.subscribe() => {}
    }
    cluster.heal().await;
    tokio::select! {
        settled = until_settled(&callers, &shared) => settled,
        () = callers.flood(), if rng.random_bool(0.3) => Ok(()),
    }
}

async fn until_settled(callers: &callers::Callers<'_>, shared: &Shared) -> Result<(), BoxError> {
    // So that a flood has begun, and has work to shut out.
    sleep(5 * SECOND).await;
    let healed = Instant::now();
    while let Err(why) = callers.check().await? {
        // A row that has failed waits out its pause first.
        let has_failed = sql(&[
            "SELECT 1 FROM @message WHERE failures > 0 UNION SELECT 1 FROM @alarm WHERE failures > 0",
        ])?;
        shared.record().has_paused |= has_failed.is_some() && healed.elapsed() > 30 * SECOND;
        if healed.elapsed() > if shared.record().has_paused { PATIENCE } else { 75 * SECOND } {
            return Err(why.into());
        }
        sleep(3 * SECOND).await;
    }
    match sql(&["SELECT id FROM @message WHERE due_at IS NULL"])? {
        Some(id) => Err(format!("I27: the row {id} has become a dead letter").into()),
        None => Ok(()),
    }
}

/// Upgrades the program, and restores a backup, as far as the world has that.
async fn operate(cluster: &Cluster, shared: &Shared, rng: &mut StdRng) -> Result<(), BoxError> {
    let for_all_tables = |statements: fn(&str) -> Vec<String>| {
        let statements: Vec<_> = TABLES.into_iter().flat_map(statements).collect();
        sql(&statements.iter().map(String::as_str).collect::<Vec<_>>())
    };
    sleep(rng.random_range(0..20_000) * MS).await;
    if shared.settings.restores {
        for_all_tables(|table| vec![format!("CREATE TABLE backup_{table} AS SELECT * FROM @{table}")])?;
        sleep(rng.random_range(0..15_000) * MS).await;
        cluster.note("a backup is restored");
        for_all_tables(|table| {
            let with_ids = dialect("", "OVERRIDING SYSTEM VALUE");
            vec![
                format!("DELETE FROM @{table}"),
                format!("INSERT INTO @{table} {with_ids} SELECT * FROM backup_{table}"),
            ]
        })?;
    }
    if std::mem::take(&mut shared.record().has_older_program) {
        cluster.restart("r1").await;
    }
    Ok(())
}
