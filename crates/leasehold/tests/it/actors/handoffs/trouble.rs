//! Messages, answers and processes that are lost on the way.

use super::super::{
    clockwork::{Habits, Notes, clockwork},
    stage::{MS, SECOND, Stage, leads, until},
};
use super::player::{player, to, two};
use futures_util::future::join_all;
use leasehold::{
    Stopped,
    handoff::{Ending, Kept, To, Vacated},
    observe::{Happening, WorkerOutcome},
};
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use tokio::time::{Instant, sleep};

/// Messages only speed things up: each kind lost once, and all lost. The record decides.
#[tokio::test(start_paused = true)]
async fn any_message_may_be_lost() {
    // The posts of the leader: propose, yours. Those of the successor: ready, assumed.
    for (whose, skip, ends) in [(0, 0, "done b"), (0, 1, "done b"), (1, 0, "done b"), (1, 1, "done b")] {
        let stage = Stage::new();
        let (players, [first, second]) = two(&stage).await;
        let script = std::iter::repeat_n(Fault::None, skip).chain([Fault::LoseRequest]);
        players[whose].faults.next(Verb::Send, script);
        // `Yours` is sent only if the takeover is late.
        players[1].faults.next(Verb::Acquire, ((whose, skip) == (0, 1)).then_some(Fault::Slow(500 * MS)));
        let handover = first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
        assert!(matches!(handover.ending, Ending::Done { .. }), "{whose} {skip}: {handover:?}");
        assert!(handover.took <= 6 * SECOND, "{whose} {skip}: {handover:?}");
        leads(&second).await;
        assert_eq!(players[0].steps().last().unwrap(), ends, "{whose} {skip}");
        assert!(players[whose].faults.met() > 0);
    }
    let stage = Stage::new();
    let (players, [first, second]) = two(&stage).await;
    players[1].faults.always(Verb::Send, Fault::LoseRequest);
    let fence = leads(&first).await;
    let handover = first.hand_off(To::Anyone, 6 * SECOND, "testing").await.unwrap();
    assert_eq!(handover.ending, Ending::Aborted(Kept::NobodyReady));
    assert_eq!(leads(&first).await, fence);
    assert_eq!(second.leading(), None);
}

#[tokio::test(start_paused = true)]
async fn yours_is_sent_only_if_the_takeover_is_late() {
    for (acquire, messages) in [(5 * MS, 1), (500 * MS, 2)] {
        let stage = Stage::new();
        let ([a, b], [first, second]) = two(&stage).await;
        b.faults.next(Verb::Acquire, [Fault::Slow(acquire)]);
        let before = a.faults.count(Verb::Send);
        first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
        leads(&second).await;
        sleep(SECOND).await;
        assert_eq!(a.faults.count(Verb::Send) - before, messages, "{acquire:?}");
    }
}

/// I8: a successor that died costs its window, and then anyone may lead.
#[tokio::test(start_paused = true)]
async fn a_successor_that_dies_costs_its_window() {
    let stage = Stage::new();
    let ([_a, b], [first, second]) = two(&stage).await;
    let c = player(&stage, "c").await;
    let third = c.works().await;
    sleep(SECOND).await;
    // From its word that it is ready on, its process is as good as dead: nothing of it reaches the store.
    b.faults.always(Verb::Acquire, Fault::Hang);
    let begun = Instant::now();
    let handover = first.hand_off(to("b"), 10 * SECOND, "testing").await.unwrap();
    assert!(
        matches!(handover.ending, Ending::Released(Vacated::NotTaken | Vacated::TakenByAnother)),
        "{handover:?}"
    );
    // The old leader campaigns again after a random pause.
    until("another leads", || first.leading().or_else(|| third.leading()).is_some()).await;
    assert!(begun.elapsed() <= 3 * SECOND, "its window, not its ttl: {:?}", begun.elapsed());
    drop(second);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_ignores_quiesce_is_killed_and_joined_before_the_release() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let notes = Notes::default();
    let first = a.node.election("l").lead_actor(clockwork(Habits::Deaf, &notes)).await.unwrap();
    leads(&first).await;
    let b = player(&stage, "b").await;
    let second = b.works().await;
    sleep(SECOND).await;
    let handover = first.hand_off(To::Anyone, 3 * SECOND, "testing").await.unwrap();
    assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
    leads(&second).await;
    assert!(handover.took >= 3 * SECOND - 10 * MS && handover.gap.unwrap() <= 20 * MS, "{handover:?}");
    let killed = |what: &Happening| *what == Happening::WorkerEnded { outcome: WorkerOutcome::Killed };
    assert!(a.log.first(killed).is_some());
}

/// The release's answer is lost: whether it was done is asked again, and the successor leads all the same (I7).
#[tokio::test(start_paused = true)]
async fn a_release_of_unknown_outcome_is_settled_and_the_successor_leads() {
    for fault in [Fault::LoseReply, Fault::LoseRequest] {
        let stage = Stage::new();
        let ([a, _b], [first, second]) = two(&stage).await;
        a.faults.next(Verb::Release, [fault.clone()]);
        let handover = first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
        assert!(matches!(handover.ending, Ending::Done { .. }), "{fault:?}: {handover:?}");
        leads(&second).await;
        assert!(handover.took <= 3 * SECOND, "{fault:?}: {handover:?}");
    }
}

/// Its worker ended because it was asked to, so nothing keeps it from leading again, however often that happens.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_successor_died_leads_again_after_the_window() {
    let stage = Stage::new();
    let ([_a, b], [first, second]) = two(&stage).await;
    b.faults.always(Verb::Acquire, Fault::Hang);
    for round in 0..4 {
        let begun = Instant::now();
        let handover = first.hand_off(to("b"), 10 * SECOND, "testing").await.unwrap();
        assert_eq!(handover.ending, Ending::Released(Vacated::NotTaken), "round {round}");
        leads(&first).await;
        assert!(begun.elapsed() <= 4 * SECOND, "round {round}: {:?}", begun.elapsed());
        sleep(SECOND).await;
    }
    drop(second);
}

/// With fixed limits, the first candidate would count as silent, and its reservation would end before its request arrives.
#[tokio::test(start_paused = true)]
async fn on_a_slow_store_the_first_candidate_still_takes_over() {
    let stage = Stage::new();
    let (mut players, mut elections) = (Vec::new(), Vec::new());
    for id in ["a", "b", "c"] {
        let player = player(&stage, id).await;
        let election = player.node.election("l").ttl(30 * SECOND).lead(super::player::obliging);
        elections.push(election.await.unwrap());
        players.push(player);
        sleep(SECOND).await;
    }
    for verb in [Verb::Renew, Verb::Send, Verb::Acquire] {
        players[..2].iter().for_each(|player| player.faults.always(verb, Fault::Slow(3 * SECOND)));
    }
    sleep(20 * SECOND).await;
    let handover = elections[0].hand_off(To::Anyone, 120 * SECOND, "testing").await.unwrap();
    assert!(matches!(&handover.ending, Ending::Done { to, .. } if to.as_str() == "b"), "{handover:?}");
}

#[tokio::test(start_paused = true)]
async fn on_a_slow_store_a_leader_that_must_leave_uses_its_time_for_the_release() {
    let stage = Stage::new();
    let ([a, _b], [_first, _second]) = two(&stage).await;
    for verb in [Verb::Renew, Verb::Send, Verb::Release] {
        a.faults.always(verb, Fault::Slow(3 * SECOND / 2));
    }
    sleep(10 * SECOND).await;
    assert_eq!(a.node.shutdown(2 * SECOND).await, Stopped::Clean);
}

/// The candidates stop at each step of the leader's handoff in turn.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn replicas_that_stop_together_do_not_wait_for_each_other() {
    let mut slow = Vec::new();
    for later in (0..30).map(|ms| ms * MS) {
        let stage = Stage::new();
        let (mut players, mut elections) = (Vec::new(), Vec::new());
        for id in ["a", "b", "c", "d", "e"] {
            let player = player(&stage, id).await;
            elections.push(player.works().await);
            sleep(10 * MS).await;
            player.faults.everything(&Fault::Late(2 * MS));
            player.faults.always(Verb::Release, Fault::Slow(8 * MS));
            player.faults.always(Verb::Withdraw, Fault::Slow(3 * MS));
            players.push(player);
        }
        let begun = Instant::now();
        let stops = players.iter().enumerate().map(async |(at, player)| {
            sleep(later * u32::from(at > 0)).await;
            assert_eq!(player.node.shutdown(19 * SECOND).await, Stopped::Clean);
        });
        join_all(stops).await;
        slow.extend(Some((later, begun.elapsed())).filter(|(_, took)| *took > 500 * MS));
    }
    assert_eq!(slow, [], "by how much later the candidates stopped, and how long all took");
}
