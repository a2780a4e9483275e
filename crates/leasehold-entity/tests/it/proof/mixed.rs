//! Three replicas under a load of calls or of transfers, and one fault after the other, in the order of a seed.

use super::{
    callers::{Caller, Load},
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
use std::{mem::replace, time::Duration};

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
    NewShardCount,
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
const ON_POSTGRES: [Fault; 3] = [Fault::CrashOfServer, Fault::LostAnswerOfBatch, Fault::LateBatch];

fn few(of_engine: &[Fault]) -> Vec<Fault> {
    [&[Fault::Kill(Point::AfterCommit), Fault::Pause(Point::BeforeCommit)], of_engine].concat()
}

fn many(of_engine: &[Fault]) -> Vec<Fault> {
    [&ON_BOTH, of_engine].concat().repeat(5)
}

macro_rules! runs {
    ($($test:ident: $engine:ident, $faults:expr, $load:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $test() {
            Box::pin(run(Engine::$engine, $faults, $load)).await;
        }
    )*};
}

runs! {
    transfers_on_postgres_keep_their_sum_and_settle_at_a_real_deadline: Postgres, few(&[Fault::CrashOfServer]), Caller::transfers;
    transfers_on_sqlite_keep_their_sum_and_settle_at_a_real_deadline: Sqlite, few(&[]), Caller::transfers;
    extended_transfers_on_postgres_keep_their_sum_and_settle_at_a_real_deadline: Postgres, many(&ON_POSTGRES), Caller::transfers;
    extended_transfers_on_sqlite_keep_their_sum_and_settle_at_a_real_deadline: Sqlite, many(&[]), Caller::transfers;
    extended_calls_on_postgres_lose_and_double_nothing_at_a_real_deadline: Postgres, many(&ON_POSTGRES), |caller, _| caller.load();
    extended_calls_on_sqlite_lose_and_double_nothing_at_a_real_deadline: Sqlite, many(&[]), |caller, _| caller.load();
}

/// Each run also changes the number of shards once.
async fn run(engine: Engine, mut faults: Vec<Fault>, start_load: fn(&Caller, u64) -> Load) {
    let seed = std::env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    faults.push(Fault::NewShardCount);
    faults.shuffle(&mut random);
    let mut fleet = Fleet::new(engine, None).await;
    // A shard that is being handed to a replica when that fails stays reserved for a part of the ttl.
    fleet.group = Group { shards: 8, ttl: Duration::from_secs(15), max_cached: 2, ..fleet.group };
    let mut replicas = [fleet.replica().await, fleet.replica().await, fleet.replica().await];
    let mut caller = fleet.caller().await;
    let mut load = start_load(&caller, seed);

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
            Fault::NewShardCount => {
                fleet.group = Group {
                    name: "fewer-lists",
                    shards: 4,
                    replacing: Some(fleet.group.name),
                    ..fleet.group
                };
                let new = [fleet.replica().await, fleet.replica().await, fleet.replica().await];
                caller = fleet.caller().await;
                // The former group runs until the new one has worked beside it.
                let former_load = replace(&mut load, start_load(&caller, seed));
                caller.progress().await;
                former_load.stop().await;
                replicas = new;
            }
        }
    }
    caller.progress().await;
    load.stop().await;
    eprintln!("{} calls; errors: {:?}", fleet.journal.calls().len(), fleet.journal.errors.lock().unwrap());
    fleet.verify().await;
}
