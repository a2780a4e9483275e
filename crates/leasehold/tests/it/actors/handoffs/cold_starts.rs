//! The warning of a leader whose successor has not warmed up.

use super::{
    super::stage::{Lines, MS, SECOND, Stage, leads},
    player::{COLD, HANGS, join, join_flaky, player},
};
use leasehold::{
    Stopped,
    handoff::{Ending, Kept, To},
};
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use tokio::time::sleep;

#[track_caller]
fn assert_cause(lines: &Lines, cause: &str) {
    let warnings = lines.with(COLD);
    assert!(matches!(&warnings[..], [line] if line.contains(cause)), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_is_one_warning_with_its_cause() {
    for (warm_up, cause) in [
        (Some(SECOND), None),
        // It is chosen cold, and catches up while the old worker finishes.
        (Some(4 * SECOND), None),
        (Some(HANGS), Some("c was not ready after half of the time to stop")),
        (None, Some("c has declined: its warm-up has failed: see the log of replica c")),
    ] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let first = join(&stage.node("a").await, Some(SECOND), 2 * SECOND).await;
        let second = join(&stage.node("b").await, Some(HANGS), MS).await;
        let third = join(&stage.node("c").await, warm_up, MS).await;
        assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
        let warnings = lines.with(COLD);
        assert_eq!(warnings.len(), usize::from(cause.is_some()), "{warnings:?}");
        assert!(
            warnings.iter().all(|line| line.contains("WARN") && line.contains(cause.unwrap())),
            "{warnings:?}"
        );
        let _ = tokio::join!(second.stop(SECOND), third.stop(SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_all_stop_warn_of_no_cold_start() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(SECOND), MS).await;
    let second = join(&stage.node("b").await, Some(SECOND), MS).await;
    let stop = tokio::spawn(first.stop(10 * SECOND));
    sleep(700 * MS).await;
    assert_eq!(second.stop(10 * SECOND).await, Stopped::Clean);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_eq!(lines.with("WARN"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_names_a_store_or_a_successor_that_has_failed() {
    for (of_leader, verb, fault, cause) in [
        (true, Verb::Renew, Fault::Slow(1500 * MS), "the store is too slow"),
        (true, Verb::Candidates, Fault::Hang, "the candidates could not be read"),
        (false, Verb::Acquire, Fault::Hang, "b was ready; released, but the successor did not acquire"),
    ] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let players = [player(&stage, "a").await, player(&stage, "b").await];
        let first = join(&players[0].node, Some(MS), MS).await;
        let _second = join(&players[1].node, Some(MS), MS).await;
        players[usize::from(!of_leader)].faults.always(verb, fault);
        sleep(10 * SECOND).await;
        assert_eq!(first.stop(6 * SECOND).await, Stopped::Clean);
        assert_cause(&lines, cause);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_ends_during_the_search_is_a_warning_only_with_a_warm_up() {
    for has_warm_up in [true, false] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let mut first = stage.node("a").await.election("l");
        if has_warm_up {
            first = first.warm_up(async || ());
        }
        let first = first.lead(|_| sleep(2 * SECOND)).await.unwrap();
        leads(&first).await;
        let _second = join(&stage.node("b").await, Some(3 * SECOND), MS).await;
        assert_eq!(first.stop(20 * SECOND).await, Stopped::Clean);
        assert_eq!(
            lines.with("the worker has ended before a successor was ready").len(),
            usize::from(has_warm_up)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_names_three_candidates_at_most() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let mut all = Vec::new();
    for id in ["a", "b", "c", "d", "e"] {
        all.push(join(&stage.node(id).await, None, MS).await);
    }
    assert_eq!(all.remove(0).stop(20 * SECOND).await, Stopped::Clean);
    let refusal = |id| format!("{id} has declined: its warm-up has failed: see the log of replica {id}");
    assert_cause(&lines, &format!("{:?}", ["b", "c", "d"].map(refusal).join("; ")));
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_names_a_successor_that_withdraws_after_the_search() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), 8 * SECOND).await;
    let second = join(&stage.node("b").await, Some(MS), MS).await;
    let _third = join(&stage.node("c").await, Some(MS), MS).await;
    let stop = tokio::spawn(first.stop(10 * SECOND));
    sleep(6 * SECOND).await;
    second.decline("not now");
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_cause(&lines, "b was ready, and has then declined: not now");
}

#[tokio::test(start_paused = true)]
async fn a_handoff_that_fails_and_a_lease_that_is_lost_in_a_stop_are_no_cold_starts() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), MS).await;
    let _second = join(&stage.node("b").await, Some(HANGS), MS).await;
    let handover = first.hand_off(To::Anyone, 4 * SECOND, "testing").await.unwrap();
    assert_eq!(handover.ending, Ending::Aborted(Kept::NobodyReady));
    let stop = tokio::spawn(first.stop(60 * SECOND));
    sleep(SECOND).await;
    stage.force("l").await;
    assert_eq!(stop.await.unwrap(), Stopped::Interrupted);
    assert_eq!(lines.with(COLD), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_before_a_successor_was_ready_does_not_hide_its_failure() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), MS).await;
    let b = player(&stage, "b").await;
    let _second = join_flaky(&b.node, 1).await;
    b.faults.always(Verb::Acquire, Fault::Hang);
    assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
    assert_cause(&lines, "b was ready; released, but the successor did not acquire");
}

#[tokio::test(start_paused = true)]
async fn asking_for_another_type_than_that_of_the_warm_up_is_a_warning_with_both_names() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), MS).await;
    let second = stage.node("b").await.election("l").warm_up(async || Ok::<_, &str>(7_u32));
    let second = second.lead(|term| async move {
        assert_eq!(term.take_warmed::<i64>(), None);
        assert_eq!(term.take_warmed::<u32>(), Some(7));
        assert_eq!(term.take_warmed::<i64>(), None);
        term.quiescing().await;
    });
    let _second = second.await.unwrap();
    sleep(SECOND).await;
    assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    let warnings = lines.with("WARN");
    assert!(
        matches!(&warnings[..], [line] if line.contains(r#"wanted="i64" returned="u32""#)),
        "{warnings:?}"
    );
}
