//! What callers and handlers do to the service. While nothing is broken, the innocent calls of each load must be answered.

use super::{
    history::{Client, hot_keys},
    progress::eventually,
    service::{Job, MAX_CALLS, SHARDS, TURN_TIMEOUT, Then},
};
use crate::{MS, SECOND};
use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use leasehold_service::{CallError, call};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use std::{pin::pin, time::Duration};
use tokio::time::{sleep, timeout};

const NO_TIME: Duration = Duration::ZERO;
const PATIENT: Duration = Duration::from_secs(60);
/// What a call may take beside the load of others, over the slowest links and database.
const FAIR: Duration = Duration::from_secs(8);

/// About a call each second, with and without faults. It never ends.
pub(super) async fn background(client: &Client<'_>, rng: &mut StdRng) {
    let mut calls = FuturesUnordered::new();
    loop {
        let (key, choice) = (hot_keys().choose(rng).unwrap().clone(), rng.random_range(0..10));
        let then = *[Then::Nothing, Then::Nothing, Then::Sleep(300 * MS), Then::Fail, Then::Panic]
            .choose(rng)
            .unwrap();
        let [limit, patience] = [(); 2].map(|()| [300, 3000, 30_000, 30_000][rng.random_range(0..4)] * MS);
        calls.push(timeout(patience, async move {
            match choice {
                0..6 => client.append(&key, then, limit).await,
                6..8 => client.read(&key, limit).await.map(drop),
                _ => client.work(50 * MS, NO_TIME, limit).await,
            }
        }));
        let mut pause = pin!(sleep(rng.random_range(0..2000) * MS));
        while tokio::select! { () = &mut pause => false, Some(_) = calls.next() => true } {}
    }
}

/// `is_quick` says that links and database add no time.
pub(super) async fn any(client: &Client<'_>, rng: &mut StdRng, is_quick: bool) -> Result<(), String> {
    let note = |what| client.cluster.note(format_args!("load: {what}"));
    let (kind, shard) = (rng.random_range(0..2), rng.random_range(0..SHARDS));
    let served = match rng.random_range(0..if is_quick { 8 } else { 6 }) {
        0 => {
            note("a burst of small writes");
            burst(client, kind, MAX_CALLS, 0).await
        }
        1 => {
            note("a burst of large writes");
            burst(client, kind, 24, 20 << 10).await
        }
        2 => {
            note("long polls that expire");
            join_all((0..MAX_CALLS).map(async |_| call!(client.desk.timeout(2 * SECOND), Job::Poll))).await;
            sleep(SECOND).await;
            client.work(NO_TIME, NO_TIME, FAIR).await
        }
        3 => {
            note("keys that hang, and are flooded");
            hanging_keys(client, kind, shard, rng.random_range(1..=6)).await
        }
        4 => {
            note("a replica that holds a lease without a break");
            return hog(client, rng.random_range(1..=client.shared.settings.replicas)).await;
        }
        5 => {
            note("callers that give up, beside patient ones");
            dropped_callers(client, rng).await
        }
        6 => {
            note("calls of an actor that need most of their timeout, beside quick ones");
            let after = [NO_TIME, 20 * MS][rng.random_range(0..2)];
            let quick = repeat(usize::MAX, 100 * MS, async || client.work(2 * MS, NO_TIME, PATIENT).await);
            beside(repeat(8, NO_TIME, async || client.work(700 * MS, after, SECOND).await), quick).await
        }
        _ => {
            note("calls of a key that need most of their timeout, beside quick ones");
            let key = client.new_key(kind, shard);
            let quick = repeat(usize::MAX, 100 * MS, async || client.read(&key, PATIENT).await.map(drop));
            beside(
                repeat(8, NO_TIME, async || client.append(&key, Then::Sleep(700 * MS), SECOND).await),
                quick,
            )
            .await
        }
    };
    served.map_err(|error| format!("a call that had time enough has failed: {error}"))
}

async fn repeat(
    times: usize,
    pause: Duration,
    call: impl AsyncFn() -> Result<(), CallError>,
) -> Result<(), CallError> {
    for _ in 0..times {
        call().await?;
        sleep(pause).await;
    }
    Ok(())
}

/// Ends with the first.
async fn beside<T>(main: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    tokio::select! {
        result = main => result,
        result = other => result,
    }
}

/// All are answered, and meanwhile so are the calls of the other kind.
async fn burst(client: &Client<'_>, kind: usize, keys: usize, bytes: usize) -> Result<(), CallError> {
    let writes = (0..keys as u32)
        .map(async |n| client.append(&client.new_key(kind, n % SHARDS), Then::Pad(bytes), PATIENT).await);
    let other = client.new_key(1 - kind, 0);
    let others = repeat(usize::MAX, SECOND, async || client.append(&other, Then::Nothing, FAIR + FAIR).await);
    beside(async { try_join_all(writes).await.map(drop) }, others).await
}

async fn hanging_keys(client: &Client<'_>, kind: usize, shard: u32, keys: usize) -> Result<(), CallError> {
    let keys: Vec<_> = (0..keys).map(|_| client.new_key(kind, shard)).collect();
    let flood =
        join_all(keys.iter().cycle().take(2 * MAX_CALLS).map(|key| client.append(key, Then::Hang, PATIENT)));
    let healthy = async {
        sleep(SECOND).await;
        repeat(2, NO_TIME, async || {
            client.append(&client.new_key(kind, shard), Then::Nothing, TURN_TIMEOUT).await
        })
        .await
    };
    beside(healthy, async { flood.await.into_iter().collect() }).await
}

async fn hog(client: &Client<'_>, hog: usize) -> Result<(), String> {
    let (shared, before) = (&client.shared, client.shared.record().holds.clone());
    shared.hog.send_replace(Some(format!("r{hog}")));
    let served = eventually(client, "a waiter", async || {
        let holds = shared.record().holds.clone();
        let mut replicas = (1..=shared.settings.replicas).map(|replica| format!("r{replica}"));
        replicas
            .find(|replica| holds.get(replica) == before.get(replica))
            .map_or(Ok(()), |replica| Err(format!("{replica} waits, after {holds:?}")))
    })
    .await;
    shared.hog.send_replace(None);
    served
}

async fn dropped_callers(client: &Client<'_>, rng: &mut StdRng) -> Result<(), CallError> {
    let defer = async || call!(client.desk, Job::Defer, 200 * MS);
    let patient = async { try_join_all((0..4).map(|_| repeat(6, NO_TIME, &defer))).await.map(drop) };
    let hasty = async {
        for _ in 0..4 {
            join_all((0..MAX_CALLS / 2).map(|_| timeout(rng.random_range(0..40) * MS, defer()))).await;
            sleep(250 * MS).await;
        }
        std::future::pending().await
    };
    beside(patient, hasty).await
}
