//! Checks that each part of the service does new work within the bound of `docs/invariants.md`.

use super::{
    history::Client,
    service::{ALARM, GROUPS, SHARDS, Then},
};
use crate::SECOND;
use futures_util::future::try_join_all;
use leasehold_test_cluster::extension::reach;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Beyond one ttl.
const BOUND: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const LONG_STALL: &str = "a stall of half the bound";

pub(super) async fn eventually<T>(
    client: &Client<'_>,
    what: &str,
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Result<T, String> {
    let (began, ttl, mut obstacle) = (Instant::now(), client.shared.settings.ttl, "no answer".to_owned());
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(why) => obstacle = why,
            }
            sleep(SECOND).await;
        }
    };
    let value = timeout(ttl + BOUND, attempts)
        .await
        .map_err(|_| format!("{what} is not served after {:?}: {obstacle}", ttl + BOUND))?;
    if began.elapsed() > ttl + BOUND / 2 {
        reach(LONG_STALL);
    }
    Ok(value)
}

pub(super) async fn check(client: &Client<'_>) -> Result<(), String> {
    let shared = &client.shared;
    let shards = (0..GROUPS.len()).flat_map(|kind| (0..SHARDS).map(move |shard| (kind, shard)));
    let entities = try_join_all(shards.map(async |(kind, shard)| {
        let armed = std::cell::OnceCell::new();
        let call_and_alarm = async || {
            if armed.get().is_none() {
                let key = client.new_key(kind, shard);
                client
                    .append(&key, Then::Alarm(SECOND / 2), CALL_TIMEOUT)
                    .await
                    .map_err(|error| error.to_string())?;
                armed.get_or_init(|| key);
                sleep(2 * SECOND).await;
            }
            let entries =
                client.read(armed.get().unwrap(), CALL_TIMEOUT).await.map_err(|error| error.to_string())?;
            entries.contains(&ALARM).then_some(()).ok_or("an alarm has not run")?;
            let is_probed = kind == 0 || shared.record().probed.contains(&armed.get().unwrap().1);
            is_probed.then_some(()).ok_or_else(|| "a message, a timer or a task has not run".into())
        };
        eventually(client, &format!("shard {shard} of {}", GROUPS[kind]), call_and_alarm).await
    }));
    let desk = eventually(client, "the elected actor", async || {
        client.work(Duration::ZERO, Duration::ZERO, CALL_TIMEOUT).await.map_err(|error| error.to_string())
    });
    let counts = || {
        let record = shared.record();
        [
            record.offsets[0],
            record.offsets[1],
            record.slots.len() as u64,
            record.holds.values().sum::<u32>().into(),
        ]
    };
    let before = counts();
    shared.hog.send_replace(None);
    let parts = ["shard 0 of the feed", "shard 1 of the feed", "the schedule", "the held lease"]
        .into_iter()
        .enumerate();
    let others = try_join_all(parts.map(async |(at, what)| {
        eventually(client, what, async || {
            (counts()[at] > before[at]).then_some(()).ok_or_else(|| "it stands still".into())
        })
        .await
    }));
    tokio::try_join!(entities, desk, others).map(drop)
}

/// One success shows little of a shard that keeps moving, or of a replica that keeps getting it back.
pub(super) async fn check_every_call(client: &Client<'_>) -> Result<(), String> {
    sleep(client.shared.settings.ttl + BOUND).await;
    let calls = (0..16).map(async |n| {
        sleep(2 * n * SECOND).await;
        let key = client.new_key((n / SHARDS) as usize % GROUPS.len(), n % SHARDS);
        let result = client.append(&key, Then::Nothing, 3 * CALL_TIMEOUT).await;
        result.map_err(|error| format!("long after the last fault, a call of {key:?} has failed: {error}"))
    });
    try_join_all(calls).await.map(drop)
}
