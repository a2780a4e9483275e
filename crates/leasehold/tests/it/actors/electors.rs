//! Elections without a worker.

use super::stage::{MS, SECOND, Stage, TTL};
use leasehold::{
    LeaderElector, LeaderGuard, Node, Position, Stopped, StoreErrorKind, WorkEnd, handoff::To,
    store::ManualClock,
};
use leasehold_testkit::Fault;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

pub(super) async fn campaign(node: &Node) -> LeaderElector {
    let elector = node.election("l").campaign().await.unwrap();
    sleep(SECOND).await;
    elector
}

pub(super) async fn guard_of(elector: &LeaderElector) -> LeaderGuard {
    timeout(3 * TTL, elector.guard()).await.expect("it leads").expect("it runs")
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_gets_guards_and_it_leads_between_them() {
    let stage = Stage::new();
    let a = Arc::new(campaign(&stage.node("a").await).await);
    let b = campaign(&stage.node("b").await).await;
    let fence = a.try_guard().unwrap().term().fence();
    assert!(timeout(5 * TTL, b.guard()).await.is_err() && b.try_guard().is_none());
    let shared = a.clone();
    let guard = tokio::spawn(async move { shared.guard().await }).await.unwrap().unwrap();
    assert_eq!(guard.term().fence(), fence);
    assert_eq!(a.leading(), Some(fence));
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_stop_waits_for_all_open_guards() {
    for way in ["handoff", "stop", "shutdown", "drop"] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let a = campaign(&node).await;
        let b = campaign(&stage.node("b").await).await;
        let guards = [guard_of(&a).await, guard_of(&a).await];
        let stop = async {
            match way {
                "handoff" => drop(a.hand_off(To::Anyone, TTL, "a test").await.unwrap()),
                "stop" => assert_eq!(a.stop(TTL).await, Stopped::Clean),
                "shutdown" => assert_eq!(node.shutdown(TTL).await, Stopped::Clean),
                _ => drop(a),
            }
        };
        let rounds = async {
            for guard in guards {
                guard.term().quiescing().await;
                sleep(2 * SECOND).await;
                assert!(guard.term().check().is_ok() && b.try_guard().is_none(), "I6: {way}");
                guard.term().leave_as(1, &7).unwrap();
            }
        };
        tokio::join!(stop, rounds);
        let next = guard_of(&b).await;
        assert!(next.term().predecessor().has_stopped());
        assert_eq!(next.term().predecessor().work(), WorkEnd::Unknown);
        assert_eq!(next.term().inherited_as(1).unwrap(), Some(7));
    }
}

#[tokio::test(start_paused = true)]
async fn guards_are_given_out_again_if_the_successor_withdraws() {
    let stage = Stage::new();
    let a = campaign(&stage.node("a").await).await;
    let b = campaign(&stage.node("b").await).await;
    let first = guard_of(&a).await;
    let withdraw = async {
        first.term().quiescing().await;
        let (second, _) = tokio::join!(guard_of(&a), b.stop(SECOND));
        assert_eq!(second.term().fence(), first.term().fence());
    };
    tokio::join!(a.hand_off(To::Anyone, TTL, "a test"), withdraw).0.unwrap();
    sleep(3 * TTL).await;
    assert!(first.term().check().is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_is_told_only_of_the_last_round() {
    use WorkEnd::{Failed, Finished, Unknown};
    for (rounds, told) in [
        ([Some(Finished), None], Unknown),
        ([Some(Failed), None], Unknown),
        ([None, Some(Finished)], Finished),
    ] {
        let stage = Stage::new();
        let a = campaign(&stage.node("a").await).await;
        for outcome in rounds {
            let guard = guard_of(&a).await;
            if let Some(outcome) = outcome {
                guard.term().work_ended(outcome);
            }
        }
        drop(a);
        let b = campaign(&stage.node("b").await).await;
        assert_eq!(guard_of(&b).await.term().predecessor().work(), told);
    }
}

#[tokio::test(start_paused = true)]
async fn a_finished_round_does_not_speak_for_one_that_is_still_open() {
    let stage = Stage::new();
    let a = campaign(&stage.node("a").await).await;
    let open = guard_of(&a).await;
    guard_of(&a).await.term().work_ended(WorkEnd::Finished);
    drop((open, a));
    let b = campaign(&stage.node("b").await).await;
    assert_eq!(guard_of(&b).await.term().predecessor().work(), WorkEnd::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_process_that_was_paused_gets_no_guard_before_its_election_notices() {
    let clock = Arc::new(ManualClock::default());
    let node = Node::builder(Stage::new().store).clock(clock.clone()).start().await.unwrap();
    let a = campaign(&node).await;
    clock.advance(TTL);
    assert!(a.leading().is_some() && a.try_guard().is_none(), "I4");
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_its_election() {
    let stage = Stage::new();
    let _a = campaign(&stage.sound("a").await).await;
    let node = stage.node("b").await;
    let b = campaign(&node).await;
    assert!(tokio::join!(b.guard(), node.shutdown(TTL)).0.is_none());

    let node = stage.node("c").await;
    stage.faults.everything(&Fault::Error(StoreErrorKind::Config("misconfigured".into())));
    let c = campaign(&node).await;
    assert!(c.guard().await.is_none());
    assert!(matches!(*c.position().borrow(), Position::Failed(_)));
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_round_is_told_to_the_next_leader() {
    let stage = Stage::new();
    let a = campaign(&stage.node("a").await).await;
    let b = campaign(&stage.node("b").await).await;
    let guard = guard_of(&a).await;
    let round = tokio::spawn(async {
        let _guard = guard;
        sleep(MS).await;
        panic!("broken")
    });
    assert!(round.await.is_err() && a.leading().is_some());
    drop(a);
    assert_eq!(guard_of(&b).await.term().predecessor().work(), WorkEnd::Failed);
}

#[tokio::test(start_paused = true)]
async fn max_silence_ends_the_term_of_a_loop_that_takes_no_more_guards() {
    let stage = Stage::new();
    let a = stage.node("a").await.election("l").max_silence(TTL).campaign().await.unwrap();
    let term = guard_of(&a).await.term().clone();
    let b = campaign(&stage.node("b").await).await;
    for _ in 0..10 {
        sleep(TTL / 2).await;
        assert_eq!(a.try_guard().unwrap().term().fence(), term.fence());
    }
    drop(guard_of(&b).await);
}
