//! Whom a leader that stops asks, and how long it looks for a successor.

use super::{
    super::stage::{MS, SECOND, Stage, assert_at, leads, obeys},
    player::{HANGS, Player, join, join_flaky, player, to, two},
};
use leasehold::{Election, Stopped, Term, handoff::To};
use leasehold_core::{StoreErrorKind, Verb};
use leasehold_testkit::Fault;
use tokio::time::{Instant, sleep};

/// Its proposals, and the candidates that were ready.
fn search_of(leader: &Player) -> Vec<String> {
    let mut steps = leader.steps();
    steps.retain(|step| step.starts_with("proposed") || step.starts_with("ready"));
    steps
}

/// Its worker needs 3 s to finish, and goes on if it is resumed meanwhile.
async fn lead_resumably(leader: &Player) -> Election {
    let election = leader.node.election("l").lead(async |term: Term| {
        loop {
            term.quiescing().await;
            sleep(3 * SECOND).await;
            if term.is_quiescing() {
                return;
            }
        }
    });
    let election = election.await.unwrap();
    leads(&election).await;
    election
}

#[tokio::test(start_paused = true)]
async fn proposals_to_candidates_that_have_left_use_up_no_attempts() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = join(&a.node, Some(MS), MS).await;
    let second = join(&stage.node("b").await, Some(HANGS), MS).await;
    let _third = join_flaky(&stage.node("c").await, 2).await;
    let stop = tokio::spawn(first.stop(20 * SECOND));
    sleep(SECOND).await;
    assert_eq!(second.stop(SECOND).await, Stopped::Clean);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_eq!(search_of(&a), ["proposed b", "proposed c", "proposed c", "proposed c", "ready c"]);
}

#[tokio::test(start_paused = true)]
async fn the_last_replica_waits_for_a_candidate_only_just_after_a_handoff() {
    for (led_for, waits) in [(MS, 50..=160), (SECOND, 0..=2)] {
        let stage = Stage::new();
        let (_players, [first, second]) = two(&stage).await;
        assert_eq!(first.stop(20 * SECOND).await, Stopped::Clean);
        sleep(led_for).await;
        assert!(second.leading().is_some());
        let begun = Instant::now();
        assert_eq!(second.stop(20 * SECOND).await, Stopped::Clean);
        assert!(waits.contains(&begun.elapsed().as_millis()), "{led_for:?}: {:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_the_wait_of_a_handoff_for_a_candidate() {
    let node = Stage::new().node("a").await;
    let election = node.election("l").lead(obeys).await.unwrap();
    leads(&election).await;
    let begun = Instant::now();
    let (_, stopped) = tokio::join!(election.hand_off(To::Anyone, 60 * SECOND, "testing"), async {
        sleep(120 * MS).await;
        node.shutdown(20 * SECOND).await
    });
    assert_eq!(stopped, Stopped::Clean);
    assert_at(Instant::now(), begun + 120 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_stop_gives_its_search_up_after_three_reads_that_fail() {
    for (failures, search) in [(2, &["proposed b", "ready b"][..]), (3, &[])] {
        let stage = Stage::new();
        let ([a, _b], [first, _second]) = two(&stage).await;
        a.faults.next(Verb::Candidates, vec![Fault::Error(StoreErrorKind::Unreachable); failures]);
        assert_eq!(first.stop(20 * SECOND).await, Stopped::Clean);
        assert_eq!(search_of(&a), search);
    }
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_has_left_during_the_turn_of_another_is_not_asked() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = join(&a.node, Some(MS), MS).await;
    let _second = join(&stage.node("b").await, Some(HANGS), MS).await;
    let third = join(&stage.node("c").await, Some(MS), MS).await;
    let _fourth = join(&stage.node("d").await, Some(MS), MS).await;
    let stop = tokio::spawn(first.stop(18 * SECOND));
    sleep(SECOND).await;
    assert_eq!(third.stop(SECOND).await, Stopped::Clean);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_eq!(search_of(&a), ["proposed b", "proposed d", "ready d"]);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_leaves_without_a_word_is_noticed_in_the_roster_late_in_its_turn() {
    let stage = Stage::new();
    let (a, b) = (player(&stage, "a").await, player(&stage, "b").await);
    let first = join(&a.node, Some(MS), MS).await;
    let second = join(&b.node, Some(HANGS), MS).await;
    let stop = tokio::spawn(first.stop(120 * SECOND));
    sleep(9 * SECOND).await;
    b.faults.always(Verb::Send, Fault::LoseRequest);
    let begun = Instant::now();
    assert_eq!(second.stop(SECOND).await, Stopped::Clean);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert!(begun.elapsed() < 2200 * MS, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_stop_first_asks_the_replica_that_a_handoff_has_named() {
    let stage = Stage::new();
    let ([a, _b], [first, _second]) = two(&stage).await;
    let _third = join(&stage.node("c").await, Some(MS), MS).await;
    a.faults.always(Verb::Candidates, Fault::Slow(100 * MS));
    let _ = tokio::join!(first.hand_off(to("c"), 60 * SECOND, "testing"), async {
        sleep(10 * MS).await;
        a.node.shutdown(20 * SECOND).await
    });
    assert_eq!(search_of(&a), ["proposed c", "ready c"]);
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_is_chosen_cold_after_a_withdrawal_can_still_catch_up() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = lead_resumably(&a).await;
    let second = join(&stage.node("b").await, Some(MS), MS).await;
    let _third = join(&stage.node("c").await, Some(9500 * MS), MS).await;
    let stop = tokio::spawn(first.stop(20 * SECOND));
    sleep(SECOND).await;
    assert_eq!(second.stop(MS).await, Stopped::Clean);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_eq!(a.steps()[5..9], ["resuming", "proposed c", "quiescing", "ready c"], "{:?}", a.steps());
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_outlasts_the_time_of_a_handoff_that_a_stop_has_overtaken() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = join(&a.node, Some(MS), MS).await;
    let _second = join(&stage.node("b").await, Some(25 * SECOND), MS).await;
    let _ = tokio::join!(first.hand_off(To::Anyone, 4 * SECOND, "testing"), async {
        sleep(SECOND).await;
        a.node.shutdown(60 * SECOND).await
    });
    assert_eq!(search_of(&a), ["proposed b", "ready b"]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_resumes_has_the_time_of_the_stop_that_has_overtaken_its_handoff() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = lead_resumably(&a).await;
    let second = join(&stage.node("b").await, Some(MS), MS).await;
    let third = join(&stage.node("c").await, Some(8 * SECOND), MS).await;
    let shutdown = async {
        sleep(SECOND).await;
        a.node.shutdown(60 * SECOND).await
    };
    let (_, stopped, ()) = tokio::join!(first.hand_off(To::Anyone, 6 * SECOND, "testing"), shutdown, async {
        sleep(2 * SECOND).await;
        second.decline("not now");
    });
    assert_eq!(stopped, Stopped::Clean);
    assert!(third.leading().is_some());
}
