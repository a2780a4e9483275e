//! Three replicas under load, and one fault after the other, in the order of a seed.

use super::{
    database::Engine,
    fleet::Fleet,
    replica::{Group, Point, Replica},
    scenarios::{BATCH, FIRST_ATTEMPT},
};
use leasehold_testkit::{
    process::Signal,
    steps::{PATIENCE, poll},
};
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::time::Duration;

const ROUNDS: usize = 5;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill(Point),
    Pause(Point),
    Restart,
    LostAnswerOfCall,
    LateFirstAttempt,
    LostAnswerOfBatch,
    LateBatch,
    CrashOfServer,
}

const ON_BOTH: [Fault; 7] = [
    Fault::Kill(Point::BeforeCommit),
    Fault::Kill(Point::AfterCommit),
    Fault::Pause(Point::BeforeCommit),
    Fault::Pause(Point::AfterCommit),
    Fault::Restart,
    Fault::LostAnswerOfCall,
    Fault::LateFirstAttempt,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_faults_on_postgres_lose_and_double_nothing() {
    let faults = [&ON_BOTH[..], &[Fault::LostAnswerOfBatch, Fault::LateBatch, Fault::CrashOfServer]].concat();
    Box::pin(run(Engine::Postgres, &faults)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_faults_on_sqlite_lose_and_double_nothing() {
    Box::pin(run(Engine::Sqlite, &ON_BOTH)).await;
}

async fn run(engine: Engine, faults: &[Fault]) {
    let seed = std::env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut random, mut faults) = (StdRng::seed_from_u64(seed), faults.repeat(ROUNDS));
    faults.shuffle(&mut random);
    let mut fleet = Fleet::new(engine, None).await;
    // A shard that is being handed to a replica when that fails stays reserved for a part of the ttl.
    fleet.group = Group { shards: 8, ttl: Duration::from_secs(15), max_cached: 2, ..fleet.group };
    let mut replicas = [fleet.replica().await, fleet.replica().await, fleet.replica().await];
    let caller = fleet.caller().await;
    let load = caller.load();

    for fault in faults {
        caller.progress().await;
        replicas.shuffle(&mut random);
        let index = poll("a replica with a lease", async || {
            for (index, replica) in replicas.iter().enumerate() {
                if !fleet.leases_of(replica).await.is_empty() {
                    return Some(index);
                }
            }
            None
        });
        let index = index.await;
        let victim: &mut Replica = &mut replicas[index];
        eprintln!("seed {seed}: {fault:?} at {}", victim.name);
        match fault {
            Fault::Kill(point) => {
                victim.set_trap(point).await;
                victim.says("trapped").await;
                victim.kill().await;
                *victim = fleet.replica().await;
            }
            Fault::Pause(point) => {
                victim.set_trap(point).await;
                fleet.pause_in_trap(victim).await;
                fleet.take_leases_from(victim).await;
                caller.progress().await;
                victim.process.resume();
                victim.open_trap().await;
            }
            Fault::Restart => {
                victim.process.signal(Signal::TERM);
                assert!(victim.process.exit(PATIENCE).await.success());
                *victim = fleet.replica().await;
            }
            Fault::LostAnswerOfCall => victim.calls.lose_answer(FIRST_ATTEMPT).await,
            Fault::LateFirstAttempt => {
                let held = victim.calls.hold_back(FIRST_ATTEMPT).await;
                caller.progress().await;
                held.send().await;
            }
            Fault::LostAnswerOfBatch => fleet.database.postgres().1.lose_answer(BATCH).await,
            Fault::LateBatch => {
                let held = fleet.database.postgres().1.hold_back(BATCH).await;
                caller.progress().await;
                held.deliver().await;
            }
            Fault::CrashOfServer => {
                let (server, _) = fleet.database.postgres();
                server.kill().await;
                server.restart().await.unwrap();
            }
        }
    }
    caller.progress().await;
    load.stop().await;
    eprintln!("{} calls; errors: {:?}", fleet.journal.calls().len(), fleet.journal.errors.lock().unwrap());
    fleet.verify().await;
}
