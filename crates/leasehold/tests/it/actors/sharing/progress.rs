//! Neither side keeps the other out, and a wait that runs out says why. The test cluster has the cases with unequal distances.

use super::{share, start, term_of};
use crate::actors::stage::{Lines, MS, SECOND, Stage, TTL};
use leasehold::{Fence, Lease, Node};
use leasehold_core::Stale;
use leasehold_testkit::Fault;
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep};

/// Begins a read every second.
fn keep_reading(node: Node, work: Duration) {
    tokio::spawn(async move {
        for _ in 0..1_000 {
            tokio::spawn(share(&node).hold(move |_| sleep(work)));
            sleep(SECOND).await;
        }
    });
}

async fn refusal(lease: Lease) -> String {
    term_of(lease).await.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_runs_out_names_the_sharers_or_the_writer() {
    let stage = Stage::new();
    for id in ["a", "b"] {
        let _sharer = start(share(&stage.node(id).await), 9 * TTL).await;
    }
    let node = stage.node("w").await;
    assert!(refusal(node.lease("l").and("k").wait(TTL)).await.ends_with("fence 1; it is shared by a, b"));
    let _writer = start(node.lease("l"), SECOND).await;
    for node in [node, stage.node("c").await] {
        for wait in [Duration::ZERO, MS, TTL] {
            let error = refusal(share(&node).wait(wait)).await;
            assert!(error.contains("replica w is ahead"), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_gives_up_in_any_way_lets_a_dead_seat_expire() {
    for wait in [Duration::ZERO, MS, 3 * SECOND, 9 * TTL] {
        let stage = Stage::new();
        let (crashing, faults, _) = stage.apart("dead").await;
        tokio::spawn(share(&crashing).hold(|_| pending::<()>()));
        sleep(500 * MS).await;
        faults.everything(&Fault::Hang);
        keep_reading(stage.node("a").await, MS);
        sleep(2 * TTL + 500 * MS).await;
        let writer = stage.node("w").await;
        let first = tokio::time::timeout(4 * SECOND, term_of(writer.lease("l").wait(wait))).await;
        assert!(!matches!(first, Ok(Ok(_))));
        sleep(MS).await;
        assert!(refusal(share(&writer).try_once()).await.contains("seem to have crashed"));
        sleep(TTL).await;
        assert!(term_of(writer.lease("l").try_once()).await.is_ok(), "I20: {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outranked_sharer_ends_a_term_whose_sharers_leave_no_gap() {
    let stage = Stage::new();
    keep_reading(stage.node("b").await, 3 * SECOND);
    sleep(SECOND).await;
    let node = stage.node("a").await;
    let highest = Fence::new(50).unwrap();
    let _ =
        share(&node).hold(async move |term| term.outranked(Stale { presented: term.fence(), highest })).await;
    assert!(term_of(share(&node).wait(TTL)).await.expect("I19").fence() > highest);
}

#[tokio::test(start_paused = true)]
async fn a_long_ttl_does_not_keep_sharers_behind_a_writer_that_has_left_or_crashed() {
    for (has_crashed, bound) in [(false, SECOND), (true, 11 * SECOND)] {
        let stage = Stage::new();
        let _first = start(share(&stage.node("a").await), 90 * TTL).await;
        let (node, faults, _) = stage.apart("w").await;
        let writer = start(node.lease("l").ttl(60 * TTL), SECOND).await;
        let sharer = start(share(&stage.node("b").await).ttl(60 * TTL), SECOND).await;
        sleep(30 * TTL).await;
        assert!(!sharer.is_finished());
        if has_crashed {
            faults.everything(&Fault::Hang);
        }
        writer.abort();
        let gone = Instant::now();
        assert!(sharer.await.unwrap().0 - gone <= bound + MS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_seat_with_a_ttl_above_a_minute_gets_one_warning_and_no_barrier() {
    for (ttl, has_barrier) in [(60 * SECOND, true), (61 * SECOND, false)] {
        let (lines, _capture) = Lines::capture();
        let stage = Stage::new();
        let (crashing, faults, _) = stage.apart("dead").await;
        tokio::spawn(share(&crashing).ttl(ttl).hold(|_| pending::<()>()));
        sleep(SECOND).await;
        faults.everything(&Fault::Hang);
        let node = stage.node("a").await;
        for _ in 0..3 {
            sleep(ttl / 2).await;
            term_of(share(&node)).await.unwrap();
        }
        for _ in 0..3 {
            refusal(node.lease("l").try_once()).await;
            sleep(SECOND).await;
        }
        assert_eq!(term_of(share(&node).try_once()).await.is_err(), has_barrier);
        let warnings = lines.with("no sharer has renewed");
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("WARN") && warnings[0].contains("seats=dead"), "{warnings:?}");
        assert_eq!(warnings[0].contains("--force"), !has_barrier);
    }
}
