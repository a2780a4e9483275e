//! The operator's operations on the consumers of Redis streams, while those run.

use super::{
    stage::{STALLED, Stage},
    streams::key,
};
use crate::postgres::support::{Adapter, deadpool, server, url_of};
use leasehold::{
    admin::{AdminErrorKind, Feeds, Rewind, Stall},
    feed::{Gap, Source},
    topic::Topics,
};
use leasehold_core::internal::sync::lock;
use leasehold_fence::redis::{Connection, Stream};
use leasehold_testkit::{
    run_cases,
    steps::{eventually, poll},
};
use std::time::{Duration, UNIX_EPOCH};

const COPIED: &str = "SELECT string_agg(n::text, ' ' ORDER BY id) FROM entry";

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn no_operation_passes_a_record_in_silence() {
    let server = server().await;
    let stage = async || Stage::new(&server, Adapter::Tokio).await;
    run_cases!(
        a_rebuild_after_a_pause_during_a_batch_applies_all_once(stage().await),
        a_replay_of_a_trimmed_stream_stalls_until_the_oldest_is_chosen(stage().await),
        a_time_starts_a_stream_or_moves_it_back(stage().await),
        a_former_name_commits_nothing_until_it_is_renamed_back(stage().await),
    );
}

fn feeds(stage: &Stage<'_>) -> Feeds<impl Topics + use<>> {
    Feeds::new(deadpool(&url_of(stage.server, "app"), 2))
}

async fn next_stall(feeds: &Feeds<impl Topics>) -> Stall {
    poll("a stall", async || feeds.list().await.unwrap().pop()?.partitions.remove(0).stall).await
}

async fn a_rebuild_after_a_pause_during_a_batch_applies_all_once(stage: Stage<'_>) {
    let worker = stage.worker();
    let running = stage.start(&worker, 2).await;
    stage.streams.add(0..2, 20).await;
    stage.assert_copied().await;
    let ledger = feeds(&stage).consumer("ledger");

    let gate = worker.ledger.shared.gate.write().await;
    stage.streams.add(0..2, 5).await;
    eventually("both have a batch", async || worker.prepared().ends_with(&[5, 5])).await;
    ledger.pause().await.unwrap();
    drop(gate);

    // The last release does not know pauses, and gives the position to its source.
    let position = worker.peek(0).await.unwrap().position;
    let stream = Stream::new(Connection::from_url(&stage.streams.server.url()).unwrap(), key(0));
    let error = stream.read(Some(&position), 10).await.unwrap_err();
    assert_eq!(error.downcast_ref::<Gap>().unwrap().skip_to(), None);

    assert_eq!(ledger.rewind(Rewind::Beginning).await.unwrap().len(), 2);
    let deleted = "WITH gone AS (DELETE FROM entry RETURNING n) SELECT count(*) FROM gone";
    assert_eq!(stage.server.session().sql(deleted).await, "40", "I38");
    ledger.resume().await.unwrap();
    stage.assert_copied().await;
    assert_eq!(stage.server.sql(STALLED), "0");
    let resumed_at = lock(&worker.ledger.shared.resumed_at).clone();
    assert!(resumed_at.iter().flatten().all(|offset| offset.starts_with('0')), "{resumed_at:?}");
    drop(running);
}

async fn a_replay_of_a_trimmed_stream_stalls_until_the_oldest_is_chosen(stage: Stage<'_>) {
    let _running = stage.start(&stage.worker(), 1).await;
    stage.streams.add(0..1, 5).await;
    stage.assert_copied().await;
    stage.streams.server.cli(&["XTRIM", &key(0), "MAXLEN", "2"]);
    let feeds = feeds(&stage);
    let ledger = feeds.consumer("ledger");
    ledger.rewind(Rewind::Beginning).await.unwrap();
    assert_eq!(next_stall(&feeds).await.cause, "gap");
    assert_eq!(stage.server.sql(COPIED), "1 2 3 4 5", "I36");

    ledger.rewind(Rewind::Oldest).await.unwrap();
    stage.server.until(COPIED, "1 2 3 4 5 4 5").await;

    // One skip passes a gap, and another the bad record after it.
    ledger.pause().await.unwrap();
    // This is one step, because a consumer reads on until it notices its pause, and could apply the trimmed entries.
    let add_and_trim = "local ids = {} for i, n in ipairs(ARGV) do \
        ids[i] = redis.call('XADD', KEYS[1], 'MAXLEN', 2, '*', 'n', n) end return ids[3]";
    let bad = stage.streams.server.cli(&["EVAL", add_and_trim, "1", &key(0), "6", "7", "bad", "8"]).text();
    ledger.resume().await.unwrap();
    let gap = next_stall(&feeds).await.skip_to.unwrap();
    assert_eq!(ledger.skip(&gap, "ann").await.unwrap().unwrap().cause, "gap");
    let record = next_stall(&feeds).await.skip_to.unwrap();
    assert!(record.starts_with(&bad), "{record}");
    assert_eq!(ledger.skip(&gap, "ann").await.unwrap(), None);
    assert_eq!(ledger.skip(&record, "ann").await.unwrap().unwrap().cause, "record");
    stage.server.until(COPIED, "1 2 3 4 5 4 5 8").await;
}

async fn a_time_starts_a_stream_or_moves_it_back(stage: Stage<'_>) {
    const EPOCH: u64 = 1_700_000_000_000;
    let time = |n| UNIX_EPOCH + Duration::from_millis(EPOCH + n);
    let add = |n: u64| {
        stage.streams.server.cli(&["XADD", &key(0), &format!("{}-0", EPOCH + n), "n", &n.to_string()])
    };
    for n in 1..=4 {
        add(n);
    }
    let _running = stage.spawn(&stage.worker(), 0).await;
    let feeds = feeds(&stage);
    let ledger = feeds.consumer("ledger");
    assert_eq!(next_stall(&feeds).await.cause, "start");
    ledger.rewind(Rewind::Time(time(3))).await.unwrap();
    stage.server.until(COPIED, "3 4").await;
    assert_eq!(feeds.list().await.unwrap()[0].partitions[0].record_time, Some(time(4)));

    ledger.pause().await.unwrap();
    add(5);
    add(6);
    assert_eq!(ledger.rewind(Rewind::Time(time(6))).await.unwrap(), [], "that would pass the fifth");
    ledger.rewind(Rewind::Time(time(4))).await.unwrap();
    ledger.resume().await.unwrap();
    stage.server.until(COPIED, "3 4 4 5 6").await;
}

async fn a_former_name_commits_nothing_until_it_is_renamed_back(stage: Stage<'_>) {
    let mut old = stage.worker();
    old.starts_at_oldest = true;
    let _old = stage.start(&old, 1).await;
    stage.streams.add(0..1, 3).await;
    stage.assert_copied().await;
    let feeds = feeds(&stage);
    feeds.consumer("ledger").rename("billing").await.unwrap();
    stage.streams.add(0..1, 3).await;
    stage
        .server
        .until("SELECT count(*) FROM leasehold.progress WHERE error ~ 'renamed to billing'", "1")
        .await;
    let [billing] = feeds.list().await.unwrap().try_into().unwrap();
    assert!(billing.name == "billing" && !billing.is_stalled());

    let mut new = stage.worker();
    new.name = "billing";
    let _new = stage.spawn_under("billing", &new, 0).await;
    stage.assert_copied().await;
    assert_eq!(old.committed().len(), 3);

    stage
        .server
        .sql("INSERT INTO leasehold.progress (consumer, source, position) VALUES ('audit', 'events:0', '0')");
    let billing = feeds.consumer("billing");
    assert_eq!(billing.rename("audit").await.unwrap_err().kind(), AdminErrorKind::Refused);
    billing.rename("ledger").await.unwrap();
    stage.streams.add(0..1, 3).await;
    stage.assert_copied().await;
    assert_eq!(new.committed().len(), 3);
}
