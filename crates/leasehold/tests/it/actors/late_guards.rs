//! Guards that are still held when leasehold would end their term.

use super::{
    electors::{campaign, guard_of},
    guards::{KINDS, Kind, NAME},
    handoffs::messages::asked_by_message,
    stage::{Lines, SECOND, Stage, TTL, leads},
};
use leasehold::{
    Fence, LeaderElector, LeaderGuard, LeaseGuard, Node, Stale, Stopped, StoreErrorKind, Term,
    extension::{Health, Unfit},
    handoff::{Ending, Kept, Preference, To, Vacated},
};
use leasehold_core::internal::handoff::request::Outcome;
use leasehold_testkit::Fault;
use std::{pin::pin, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

/// Longer than all deadlines of a handoff and a ttl together.
const ROUND: Duration = Duration::from_secs(200);

/// Starts a leader with an open guard, and a follower.
async fn pair(stage: &Stage) -> (LeaderElector, LeaderGuard, LeaderElector) {
    let leader = campaign(&stage.node("a").await).await;
    let guard = guard_of(&leader).await;
    (leader, guard, campaign(&stage.sound("b").await).await)
}

async fn assert_excluded(follower: &LeaderElector) {
    assert!(timeout(ROUND, follower.guard()).await.is_err(), "I6: two replicas have a guard");
}

/// Asserts that the follower leads only after the drop of `guard`, and without an expiry.
async fn assert_leads_after(guard: LeaderGuard, follower: &LeaderElector, within: Duration) {
    assert_excluded(follower).await;
    drop(guard);
    let next = timeout(within, follower.guard()).await.expect("it leads").unwrap();
    assert!(next.term().predecessor().has_stopped());
}

/// Asserts that a waiter gets the lease only after the drop of `guard`, and at once.
async fn assert_acquires_after(guard: LeaseGuard, stage: &Stage) {
    let mut next = pin!(stage.sound("b").await.lease(NAME).acquire());
    assert!(timeout(ROUND, &mut next).await.is_err(), "I6: two replicas have a guard");
    drop(guard);
    drop(timeout(SECOND, next).await.expect("the lease is released").unwrap());
}

async fn fail_until_last_call(stage: &Stage, term: &Term) {
    stage.faults.everything(&Fault::Error(StoreErrorKind::Unreachable));
    assert!(!term.quiescing().await.is_zero(), "the request comes before the loss");
    stage.faults.heal();
}

#[tokio::test(start_paused = true)]
async fn a_handoff_is_aborted_in_time_and_names_the_guard() {
    let (a, guard, b) = pair(&Stage::new()).await;
    let handover = a.hand_off(To::Anyone, TTL, "a test").await.unwrap();
    assert_excluded(&b).await;
    assert_eq!(handover.ending, Ending::Aborted(Kept::GuardHeld));
    assert!(handover.took < TTL + SECOND);
    assert!(guard.term().check().is_ok() && !guard.term().is_quiescing());
    drop(guard);
    assert_excluded(&b).await;
    assert!(matches!(a.hand_off(To::Anyone, TTL, "a test").await.unwrap().ending, Ending::Done { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_remote_handoff_is_aborted_and_names_the_guard() {
    let stage = Stage::new();
    let (_a, _guard, b) = pair(&stage).await;
    let answer = asked_by_message(&stage, "a").await.pop().unwrap();
    assert_excluded(&b).await;
    assert_eq!(answer.outcome(), Some(Outcome::Aborted));
    assert!(answer.why.unwrap().contains("a guard is still held"));
}

#[tokio::test(start_paused = true)]
async fn a_preferred_replica_leads_after_the_round() {
    let stage = Stage::new();
    let preference = Preference { settle: TTL, cool_down: TTL, ..Preference::default() };
    let a = stage.node("a").await.election("l").prefer(preference).campaign().await.unwrap();
    let guard = guard_of(&a).await;
    let b = stage.node("b").await.election("l").priority(1).campaign().await.unwrap();
    timeout(ROUND, guard.term().quiescing()).await.expect("a handoff begins");
    assert_leads_after(guard, &b, ROUND).await;
}

#[tokio::test(start_paused = true)]
async fn an_unfit_leader_hands_over_after_the_round() {
    let stage = Stage::new();
    let (unfit_tx, unfit_rx) = watch::channel(None);
    let health = Health::new(unfit_rx, |_| Box::pin(async { Ok(()) }));
    let a = stage.node("a").await.election("l").health(health).campaign().await.unwrap();
    let guard = guard_of(&a).await;
    let b = campaign(&stage.node("b").await).await;
    unfit_tx.send_replace(Some(Unfit { why: "expired".into(), is_certain: true }));
    assert_leads_after(guard, &b, ROUND).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_down_takes_effect_at_the_end_of_the_round() {
    for within in [Duration::ZERO, TTL] {
        let (a, guard, b) = pair(&Stage::new()).await;
        a.step_down(within, "a test");
        assert_excluded(&b).await;
        assert!(guard.term().check().is_ok());
        drop(guard);
        assert!(a.try_guard().is_none());
        assert!(timeout(SECOND, b.guard()).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_down_is_repeated_for_rounds_that_overlap() {
    let (a, mut guard, b) = pair(&Stage::new()).await;
    a.step_down(TTL, "a test");
    sleep(2 * TTL).await;
    let rounds = async {
        while let Some(next) = a.try_guard() {
            guard = next;
            sleep(SECOND).await;
        }
    };
    timeout(ROUND, rounds).await.unwrap();
    assert!(guard.term().check().is_ok());
    drop(guard);
    assert!(timeout(SECOND, b.guard()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_stop_returns_in_time_and_keeps_the_lease_for_the_guard() {
    let (lines, _capture) = Lines::capture();
    let (a, guard, b) = pair(&Stage::new()).await;
    assert_eq!(timeout(3 * TTL, a.stop(TTL)).await, Ok(Stopped::Killed));
    assert_eq!(lines.with("a guard is still held although").len(), 1);
    assert!(guard.term().check().is_err());
    assert_leads_after(guard, &b, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_guard_keeps_the_lease_and_the_node_of_a_dropped_elector() {
    let (a, guard, b) = pair(&Stage::new()).await;
    drop(a);
    assert_leads_after(guard, &b, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_task_keeps_the_lease_of_a_leader_and_warns_each_minute() {
    let (lines, _capture) = Lines::capture();
    let (_a, guard, b) = pair(&Stage::new()).await;
    guard.term().spawn(async { panic!("broken") });
    guard.term().ended().await;
    assert!(guard.term().check().is_err());
    assert_leads_after(guard, &b, SECOND).await;
    assert_eq!(lines.with("a guard is still held although").len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_handoff_whose_term_fails_names_the_guard() {
    let (a, guard, _b) = pair(&Stage::new()).await;
    guard.term().spawn(async {
        sleep(SECOND).await;
        panic!("broken")
    });
    let handover = a.hand_off(To::Anyone, TTL, "a test").await.unwrap();
    assert_eq!(handover.ending, Ending::Released(Vacated::GuardHeld));
}

#[tokio::test(start_paused = true)]
async fn a_failed_task_keeps_the_lease_of_a_lock() {
    for kind in KINDS {
        let stage = Stage::new();
        let guard = kind.acquire(&stage.node("a").await, SECOND).await.unwrap();
        guard.term().spawn(async { panic!("broken") });
        assert_acquires_after(guard, &stage).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_goes_on_after_each_last_call_if_the_store_returns() {
    let stage = Stage::new();
    let a = stage.node("a").await.election("l").grace(2 * SECOND).campaign().await.unwrap();
    let guard = guard_of(&a).await;
    let b = campaign(&stage.sound("b").await).await;
    for _ in 0..2 {
        fail_until_last_call(&stage, guard.term()).await;
        assert_excluded(&b).await;
        assert!(a.try_guard().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_goes_on_after_a_last_call_if_the_store_returns() {
    let stage = Stage::new();
    let guard = stage.node("a").await.lease(NAME).and("z").grace(2 * SECOND).acquire().await.unwrap();
    fail_until_last_call(&stage, guard.term()).await;
    sleep(ROUND).await;
    assert!(!guard.term().is_quiescing());
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_waiting_writer_ends_no_guard() {
    for kind in KINDS {
        let stage = Stage::new();
        assert_acquires_after(kind.acquire(&stage.node("a").await, SECOND).await.unwrap(), &stage).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_name_keeps_the_others() {
    let stage = Stage::new();
    let guard = Kind::Several.acquire(&stage.node("a").await, SECOND).await.unwrap();
    stage.force("a").await;
    assert_acquires_after(guard, &stage).await;
}

/// Returns a guard that an elected worker has acquired, and the election of that worker.
async fn guard_from_worker(node: &Node) -> (LeaseGuard, leasehold::Election) {
    let (guard_tx, mut guard_rx) = mpsc::unbounded_channel();
    let worker_node = node.clone();
    let election = node.election("outer").lead(move |term| {
        let lease = worker_node.lease(NAME).for_term(&term);
        let guard_tx = guard_tx.clone();
        async move {
            guard_tx.send(lease.acquire().await.unwrap()).unwrap();
            std::future::pending::<()>().await;
        }
    });
    let election = election.await.unwrap();
    (guard_rx.recv().await.unwrap(), election)
}

#[tokio::test(start_paused = true)]
async fn a_guard_outlives_the_elected_worker_that_took_it() {
    let stage = Stage::new();
    let (guard, election) = guard_from_worker(&stage.node("a").await).await;
    assert_eq!(election.stop(SECOND).await, Stopped::Interrupted);
    assert_acquires_after(guard, &stage).await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_renews_to_its_end_and_names_both_kinds_of_guard() {
    let (lines, _capture) = Lines::capture();
    let stage = Stage::new();
    let node = stage.node("a").await;
    let a = campaign(&node).await;
    let _round = guard_of(&a).await;
    let (_lock, outer) = guard_from_worker(&node).await;
    // This worker's earlier deadline must not end the renewals of its guard.
    outer.step_down(SECOND, "a test");
    assert_eq!(node.shutdown(ROUND).await, Stopped::Killed);
    sleep(SECOND).await;
    assert!(stage.holder("l").await.is_some() && stage.holder(NAME).await.is_some(), "I6");
    assert_eq!(lines.with("a guard was still held when its node ended").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn max_silence_ends_the_wait_for_a_hung_round() {
    for is_stopped in [false, true] {
        let stage = Stage::new();
        let a = stage.node("a").await.election("l").max_silence(TTL).campaign().await.unwrap();
        let guard = guard_of(&a).await;
        a.step_down(SECOND, "a test");
        let _a = (!is_stopped).then_some(a);
        let b = stage.node("b").await.election("l").priority(1).campaign().await.unwrap();
        for _ in 0..20 {
            sleep(TTL / 2).await;
            guard.term().heartbeat();
        }
        assert!(b.try_guard().is_none(), "I6");
        assert!(!guard_of(&b).await.term().predecessor().has_stopped(), "I6");
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_keeps_its_guard_while_it_waits_works_again_after_a_planned_end() {
    for is_step_down in [false, true] {
        let (lines, _capture) = Lines::capture();
        let (a, guard, b) = pair(&Stage::new()).await;
        let request = async {
            if is_step_down {
                a.step_down(TTL, "a test");
            } else {
                a.hand_off(To::Anyone, TTL, "a test").await.unwrap();
            }
        };
        tokio::join!(request, async {
            guard.term().quiescing().await;
            assert_eq!(guard_of(&a).await.term().fence(), guard.term().fence());
        });
        assert!(lines.with("still held").iter().any(|line| line.contains("WARN")));
        assert_excluded(&b).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_keeps_its_guard_while_it_waits_leads_again_after_each_loss() {
    let stage = Stage::new();
    let a = campaign(&stage.node("a").await).await;
    let mut guard = guard_of(&a).await;
    for loss in ["outage", "forced", "outranked", "outage"] {
        let mut highest = guard.term().fence();
        match loss {
            "outage" => stage.faults.everything(&Fault::Hang),
            "forced" => stage.force("l").await,
            _ => {
                highest = Fence::new(highest.get() + 100).unwrap();
                guard.term().outranked(Stale { presented: guard.term().fence(), highest });
            }
        }
        assert!(guard.term().quiescing().await.is_zero() && guard.term().check().is_err(), "I4");
        stage.faults.heal();
        guard = guard_of(&a).await;
        assert!(leads(&a).await > highest, "I2: {loss}");
        assert!(!guard.term().predecessor().has_stopped(), "I6: {loss}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_round_hangs_leaves_the_lease_to_another() {
    let stage = Stage::new();
    let a = campaign(&stage.node("a").await).await;
    let _hung = guard_of(&a).await;
    stage.force("l").await;
    sleep(ROUND).await;
    let b = campaign(&stage.node("b").await).await;
    assert!(timeout(ROUND, b.guard()).await.is_ok(), "I19");
}

#[tokio::test(start_paused = true)]
async fn an_outranked_term_is_released_if_its_guard_is_dropped_before_the_expiry() {
    let stage = Stage::new();
    let a = stage.node("a").await.election("l").ttl(ROUND).campaign().await.unwrap();
    let guard = guard_of(&a).await;
    guard.term().outranked(Stale { presented: guard.term().fence(), highest: Fence::new(500).unwrap() });
    sleep(2 * TTL).await;
    drop(guard);
    let next = timeout(2 * TTL, a.guard()).await.expect("the lease is released").unwrap();
    assert_eq!(next.term().fence().get(), 501);
}
