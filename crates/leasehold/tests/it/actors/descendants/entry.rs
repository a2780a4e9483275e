//! `lead_tree`: the start, the name and the stop of a root.

use super::{
    LONG,
    plain::{Order, Plain, drain_for, stop_for},
};
use crate::actors::stage::{MS, SECOND, Stage, TTL, assert_at, leader_on, leads, rests};
use leasehold::{
    Election, Node, Stopped, Tree,
    handoff::{Ending, To, Vacated},
    observe::WorkerOutcome,
};
use ractor::Actor;
use tokio::time::{Instant, sleep};

pub(super) async fn elect(node: &Node, plain: &Plain, levels: u8) -> Election {
    let plain = plain.clone();
    node.election("l").lead_tree(move |_| Tree::new(plain.clone(), levels)).await.unwrap()
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "users look their actors up")]
async fn a_root_has_its_name_in_each_term() {
    let stage = Stage::new();
    let nodes = [stage.node("a").await, stage.node("b").await];
    let mut elections = Vec::new();
    for node in &nodes {
        let tree = |_| Tree::new(Plain::default(), 2).named("passed on");
        elections.push(node.election("l").lead_tree(tree).await.unwrap());
        leads(&elections[0]).await;
    }
    for leader in elections.iter().cycle().take(4) {
        sleep(TTL).await;
        assert_eq!(
            ractor::registry::where_is("passed on"),
            Some(leader.worker::<Plain>().unwrap().get_cell())
        );
        let handover = leader.hand_off(To::Anyone, TTL, "a test").await.unwrap();
        assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_start_fails_the_handoff() {
    let (_rival, _) = Actor::spawn(Some("taken".into()), Plain::default(), 0).await.unwrap();
    for cause in ["pre_start", "post_start", "closure", "taken"] {
        let stage = Stage::new();
        let a = stage.node("a").await;
        let b = stage.node("b").await;
        let leader = leader_on(&a).await;
        let tree = move |_| {
            assert_ne!(cause, "closure");
            Tree::new(Plain { fails_in: Some(cause), ..Plain::default() }, 0).named(cause)
        };
        let successor = b.election("l").lead_tree(tree).await.unwrap();
        sleep(SECOND).await;
        let (handover, outcome) = tokio::join!(leader.hand_off(To::Anyone, TTL, "a test"), rests(&successor));
        assert!(matches!(handover.unwrap().ending, Ending::Released(Vacated::NotStarted)), "{cause}");
        let Some(WorkerOutcome::Failed(why) | WorkerOutcome::NotStarted(why)) = outcome else {
            panic!("{outcome:?}")
        };
        assert!(why.contains(cause), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_root_is_stopped_in_the_way_that_the_user_has_chosen() {
    for (obeys, stopped, writes) in [(true, Stopped::Clean, 10), (false, Stopped::Interrupted, 0)] {
        let node = Stage::new().node("a").await;
        let plain = Plain::default();
        let root = plain.clone();
        let tree = move |_| {
            Tree::new(root.clone(), 1).stop_with(move |root| {
                if obeys {
                    stop_for(&root, SECOND);
                }
            })
        };
        let election = node.election("l").lead_tree(tree).await.unwrap();
        leads(&election).await;
        sleep(MS).await;
        assert_eq!(election.stop(TTL).await, stopped);
        assert_eq!(plain.writes().len(), writes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_root_that_hangs_in_a_stop_of_its_own_is_killed_after_a_ttl() {
    let node = Stage::new().node("a").await;
    let plain = Plain::default();
    let election = elect(&node, &plain, 0).await;
    let [root] = plain.started().await;
    let begun = Instant::now();
    stop_for(&root, LONG);
    assert_eq!(rests(&election).await, Some(WorkerOutcome::Killed));
    assert_at(Instant::now(), begun + TTL);
}

#[tokio::test(start_paused = true)]
async fn a_root_that_stops_during_the_search_for_a_successor_keeps_the_deadline_of_the_shutdown() {
    let stage = Stage::new();
    let a = stage.node("a").await;
    let b = stage.node("b").await;
    let plain = Plain::default();
    let _leader = elect(&a, &plain, 1).await;
    let [root, child] = plain.started().await;
    let _successor = b.election("l").warm_up(|| sleep(LONG)).lead(|_| sleep(LONG)).await.unwrap();
    sleep(SECOND).await;
    drain_for(&child, LONG);
    root.send_after(200 * MS, || Order::Stop);
    assert_eq!(a.shutdown(4 * SECOND).await, Stopped::Interrupted);
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_cuts_a_start_off_is_interrupted() {
    let node = Stage::new().node("a").await;
    let _election = elect(&node, &Plain { start_takes: LONG, ..Plain::default() }, 0).await;
    sleep(SECOND).await;
    assert_eq!(node.shutdown(TTL).await, Stopped::Interrupted);
}

#[tokio::test(start_paused = true)]
async fn a_stop_is_clean_although_the_root_was_handling_the_end_of_a_child() {
    let node = Stage::new().node("a").await;
    let plain = Plain { backoff: Some(SECOND), ..Plain::default() };
    let election = elect(&node, &plain, 1).await;
    let [root, _] = plain.started().await;
    for _ in 0..20 {
        ractor::call!(root, Order::Spawn).unwrap();
    }
    root.get_children().iter().for_each(ractor::ActorCell::kill);
    sleep(MS).await;
    assert_eq!(election.stop(TTL).await, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_root_that_stops_by_itself_is_not_asked_to() {
    let node = Stage::new().node("a").await;
    let plain = Plain::default();
    let root = plain.clone();
    let tree = move |_| Tree::new(root.clone(), 0).stop_with(|root| root.kill());
    let election = node.election("l").lead_tree(tree).await.unwrap();
    let [root] = plain.started().await;
    stop_for(&root, SECOND);
    assert_eq!(rests(&election).await, Some(WorkerOutcome::Finished));
}

#[tokio::test(start_paused = true)]
async fn a_root_keeps_its_time_to_stop_if_the_successor_withdraws() {
    let stage = Stage::new();
    let a = stage.node("a").await;
    let b = stage.node("b").await;
    let plain = Plain::default();
    let leader = elect(&a, &plain, 0).await;
    let [root] = plain.started().await;
    let successor = elect(&b, &Plain::default(), 0).await;
    sleep(SECOND).await;
    root.cast(Order::SetFlush(2 * TTL)).unwrap();
    root.cast(Order::Write(3 * SECOND)).unwrap();
    let withdrawal = async {
        sleep(SECOND).await;
        successor.stop(SECOND).await
    };
    let _ = tokio::join!(leader.hand_off(To::Anyone, 6 * TTL, "a test"), withdrawal);
    assert_eq!(plain.writes().len(), 30 + 200);
}
