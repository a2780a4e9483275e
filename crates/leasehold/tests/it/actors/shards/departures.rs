//! A replica leaves while others come and go.

use super::fleet::{DOWN, Fleet, SETTLED};
use crate::actors::stage::{MS, SECOND, Stage, name_of, obeys};
use futures_util::future::join_all;
use leasehold::{
    BoxError, Stopped,
    handoff::{Ending, Step, Vacated},
    observe::Happening,
    store::{Roster, Verb},
};
use leasehold_core::{
    TraceContext,
    handoff::{HandoffId, To},
    internal::handoff::request,
};
use leasehold_testkit::{Fault, FaultyStore};
use std::{future::pending, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep},
};

fn begin_exit(fleet: &mut Fleet, id: &str, within: Duration) -> JoinHandle<Stopped> {
    let replica = fleet.replicas.remove(id).unwrap();
    tokio::spawn(replica.shards.stop(within))
}

fn cold_terms(fleet: &Fleet) -> usize {
    fleet.take_terms().iter().filter(|term| !term.is_handed_over).count()
}

async fn join_broken(fleet: &mut Fleet, id: &str, fails_after: Duration) {
    let warm_up = move |_: u32| async move {
        sleep(fails_after).await;
        Err::<(), BoxError>("no cache".into())
    };
    fleet.join_with(id, |group| group.warm_up(warm_up)).await;
}

#[track_caller]
fn assert_warm(fleet: &Fleet) {
    let terms = fleet.take_terms();
    assert!(!terms.is_empty() && terms.iter().all(|term| term.is_handed_over), "I31: {terms:?}");
}

#[tokio::test(start_paused = true)]
async fn a_join_during_a_departure_costs_no_warm_up() {
    let mut fleet = Fleet::of(3, 12).await;
    fleet.record().warming = 4 * SECOND;
    let exit = begin_exit(&mut fleet, "r0", 10 * SECOND);
    sleep(3 * SECOND).await;
    fleet.join("new").await;
    assert_eq!(exit.await.unwrap(), Stopped::Clean);
    sleep(SETTLED + 5 * SECOND).await;
    fleet.assert_balanced();
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn departures_that_overlap_in_any_step_are_warm() {
    for apart in [0, 10, 500, 1_900, 2_100, 2_900, 3_100] {
        let mut fleet = Fleet::of(4, 12).await;
        fleet.record().warming = 2 * SECOND;
        fleet.record().finishing = SECOND;
        let mut exits = Vec::new();
        for id in ["r0", "r1", "r2"] {
            exits.push(begin_exit(&mut fleet, id, 20 * SECOND));
            sleep(apart * MS).await;
        }
        assert!(join_all(exits).await.into_iter().all(|exit| exit.unwrap() == Stopped::Clean), "{apart}");
        assert!(fleet.until_led().await <= 10 * MS, "{apart}");
        assert_eq!(fleet.loads(), [12], "{apart}");
        assert_warm(&fleet);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaver_turns_to_another_member_if_a_warm_up_fails_and_does_not_wait_if_all_do() {
    let mut fleet = Fleet::of(2, 6).await;
    join_broken(&mut fleet, "broken", Duration::ZERO).await;
    assert_eq!(fleet.exit("r0").await, Stopped::Clean);
    fleet.until_led().await;
    assert_eq!(fleet.loads(), [0, 6]);
    assert_warm(&fleet);

    let begun = Instant::now();
    assert_eq!(begin_exit(&mut fleet, "r1", 60 * SECOND).await.unwrap(), Stopped::Clean);
    fleet.until_led().await;
    assert!(begun.elapsed() < 3 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_that_hangs_leaves_the_workers_half_of_the_time() {
    let mut fleet = Fleet::of(2, 6).await;
    fleet.record().warming = 600 * SECOND;
    fleet.record().finishing = 4 * SECOND;
    assert_eq!(begin_exit(&mut fleet, "r0", 10 * SECOND).await.unwrap(), Stopped::Clean);
    assert!(fleet.until_led().await < SECOND);
    assert!(fleet.take_terms().iter().all(|term| term.has_note));
}

#[tokio::test(start_paused = true)]
async fn a_move_that_began_before_a_stop_promises_its_worker_only_the_time_of_the_stop() {
    let mut fleet = Fleet::of(2, 2).await;
    fleet.record().warming = 2 * SECOND;
    fleet.replicas["r0"].shards.set_weight(0);
    sleep(SECOND).await;
    assert_eq!(begin_exit(&mut fleet, "r0", 10 * SECOND).await.unwrap(), Stopped::Clean);
    assert!((8 * SECOND..10 * SECOND).contains(&fleet.record().promised));
    fleet.until_led().await;
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replica_whose_terms_keep_expiring_gets_no_shards_for_a_while() {
    let fleet = Fleet::of(3, 6).await;
    for loads in [[2, 2, 2], [2, 2, 2], [0, 3, 3]] {
        fleet.replicas["r0"].faults.everything(&DOWN);
        sleep(12 * SECOND).await;
        fleet.replicas["r0"].faults.heal();
        sleep(55 * SECOND).await;
        assert_eq!(fleet.loads(), loads);
    }
    sleep(60 * SECOND).await;
    fleet.assert_balanced();
}

#[tokio::test(start_paused = true)]
async fn a_second_attempt_leaves_the_worker_half_of_the_time() {
    let mut fleet = Fleet::of(1, 2).await;
    join_broken(&mut fleet, "broken", 4 * SECOND).await;
    fleet.record().finishing = 4 * SECOND;
    let stopped = begin_exit(&mut fleet, "r0", 10 * SECOND).await.unwrap();
    let promised = fleet.record().promised;
    assert_eq!(stopped, Stopped::Clean, "the worker had {promised:?}");
}

#[tokio::test(start_paused = true)]
async fn a_move_that_hangs_since_before_a_stop_leaves_the_worker_half_of_the_time() {
    let mut fleet = Fleet::of(2, 2).await;
    fleet.record().warming = 600 * SECOND;
    fleet.record().finishing = 4 * SECOND;
    fleet.replicas["r0"].shards.set_weight(0);
    sleep(SECOND).await;
    let stopped = begin_exit(&mut fleet, "r0", 10 * SECOND).await.unwrap();
    let promised = fleet.record().promised;
    assert_eq!(stopped, Stopped::Clean, "the worker had {promised:?}");
}

#[tokio::test(start_paused = true)]
async fn a_shorter_second_stop_leaves_the_worker_half_of_its_time() {
    let mut fleet = Fleet::of(2, 2).await;
    fleet.record().warming = 600 * SECOND;
    fleet.record().finishing = 3 * SECOND;
    let node = fleet.replicas["r0"].node.clone();
    let _first = begin_exit(&mut fleet, "r0", 60 * SECOND);
    sleep(SECOND).await;
    let stopped = node.shutdown(10 * SECOND).await;
    let promised = fleet.record().promised;
    assert_eq!(stopped, Stopped::Clean, "the worker had {promised:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leaver_turns_to_another_member_if_its_successor_crashes() {
    let mut fleet = Fleet::of(3, 12).await;
    fleet.record().warming = 2 * SECOND;
    let begun = Instant::now();
    let exit = begin_exit(&mut fleet, "r0", 30 * SECOND);
    sleep(SECOND).await;
    fleet.kill(&["r1"], true).await;
    assert_eq!(exit.await.unwrap(), Stopped::Clean);
    fleet.until_led().await;
    assert_eq!(cold_terms(&fleet), 4, "only those of r1; after {:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_handoff_of_an_operator_does_not_use_up_the_attempts_of_a_leaver() {
    let mut fleet = Fleet::of(3, 3).await;
    fleet.record().warming = 2 * SECOND;
    let lease = name_of(&format!("g/shard/{}", fleet.replicas["r0"].shards.leading()[0]));
    let standby = fleet.stage.memory.candidates(&lease).await.unwrap()[0].replica.clone();
    let asked = request::Request {
        id: HandoffId::random(),
        lease,
        to: To::Anyone,
        within: 30 * SECOND,
        reason: "testing".into(),
        trace: TraceContext::NONE,
    };
    let operator = fleet.stage.node("operator").await;
    let message = request::encode(&asked, operator.replica());
    operator.store_handle().send(fleet.replicas["r0"].node.replica(), &message).await.unwrap();
    sleep(100 * MS).await;
    let first = begin_exit(&mut fleet, "r0", 60 * SECOND);
    sleep(SECOND).await;
    assert_eq!(begin_exit(&mut fleet, standby.as_str(), 60 * SECOND).await.unwrap(), Stopped::Clean);
    assert_eq!(first.await.unwrap(), Stopped::Clean);
    fleet.until_led().await;
    assert_eq!(cold_terms(&fleet), 0, "I31");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn departures_are_warm_although_messages_are_late() {
    let mut cold = Vec::new();
    for late in [500, 1_000, 2_000, 3_000] {
        let mut fleet = Fleet::of(8, 32).await;
        fleet.record().warming = 2 * SECOND;
        for replica in fleet.replicas.values() {
            replica.faults.always(Verb::Send, Fault::Slow(late * MS));
        }
        for exit in ["r0", "r1", "r2"].map(|id| begin_exit(&mut fleet, id, 60 * SECOND)) {
            assert_eq!(exit.await.unwrap(), Stopped::Clean);
        }
        fleet.until_led().await;
        cold.push(cold_terms(&fleet));
    }
    assert_eq!(cold, [0; 4], "I31");
}

#[tokio::test(start_paused = true)]
async fn the_result_of_a_departure_is_the_worst_of_its_shards() {
    let fleet = Fleet::new(2);
    let group = fleet.stage.node("a").await.shards("g", 2).lead(|shard, term| async move {
        term.quiescing().await;
        sleep(shard * 15 * SECOND).await;
    });
    let group = group.await.unwrap();
    sleep(2 * SECOND).await;
    fleet.stage.faults.always(Verb::Release, DOWN);
    let exit = tokio::spawn(group.stop(20 * SECOND));
    sleep(12 * SECOND).await;
    fleet.stage.faults.heal();
    assert_eq!(exit.await.unwrap(), Stopped::Unconfirmed);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn more_shards_than_move_at_once_all_begin_early_enough() {
    // The first stop, the warm-up, and the most that the departure may take, in seconds.
    for (first, warming, takes) in [(18, 5, 9), (600, 5, 9), (18, 0, 1)] {
        let mut fleet = Fleet::of(1, 70).await;
        fleet.join("new").await;
        fleet.record().warming = warming * SECOND;
        let begun = Instant::now();
        let node = fleet.replicas["r0"].node.clone();
        let _exit = begin_exit(&mut fleet, "r0", first * SECOND);
        sleep(MS).await;
        assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
        assert!(begun.elapsed() < takes * SECOND, "{:?}", begun.elapsed());
        fleet.until_led().await;
        assert_warm(&fleet);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_joins_during_a_departure_replaces_one_that_hangs() {
    let mut fleet = Fleet::of(1, 4).await;
    fleet.join_with("hung", |group| group.warm_up(|_| pending::<()>())).await;
    let exit = begin_exit(&mut fleet, "r0", 20 * SECOND);
    sleep(6 * SECOND).await;
    fleet.join("new").await;
    assert_eq!(exit.await.unwrap(), Stopped::Clean);
    fleet.until_led().await;
    assert_eq!(fleet.loads(), [0, 4]);
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
async fn a_witnessed_crash_ends_the_turn_of_a_successor_at_once() {
    let mut fleet = Fleet::of(3, 12).await;
    fleet.record().warming = 2 * SECOND;
    let begun = Instant::now();
    let exit = begin_exit(&mut fleet, "r0", 60 * SECOND);
    sleep(SECOND).await;
    fleet.kill(&["r1"], true).await;
    assert_eq!(exit.await.unwrap(), Stopped::Clean);
    assert!(begun.elapsed() < 4 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_the_partition_does_not_use_up_a_long_departure() {
    let fleet = Fleet::new(1);
    let join = async |id: &str| {
        let (_, partitions) = watch::channel([id.to_owned()].into());
        let group = fleet.stage.node(id).await.partitions("g", partitions).lead(|_, term| obeys(term));
        let group = group.await.unwrap();
        sleep(2 * SECOND).await;
        group
    };
    let leaver = join("a").await;
    let _other = join("b").await;
    let begun = Instant::now();
    assert_eq!(leaver.stop(600 * SECOND).await, Stopped::Clean);
    assert!((5 * SECOND..20 * SECOND).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_last_member_does_not_wait_for_a_shard_that_it_could_not_hand_on() {
    let mut fleet = Fleet::of(1, 2).await;
    fleet.join("new").await;
    fleet.record().finishing = 20 * SECOND;
    let _first = begin_exit(&mut fleet, "r0", 60 * SECOND);
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(begin_exit(&mut fleet, "new", 60 * SECOND).await.unwrap(), Stopped::Clean);
    assert!(begun.elapsed() < SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_leaver_finds_a_member_of_whose_arrival_nobody_has_told_it() {
    let mut fleet = Fleet::of(1, 2).await;
    let (store, faults) = FaultyStore::new(Arc::new(fleet.stage.memory.peer()));
    faults.always(Verb::Send, Fault::LoseRequest);
    fleet.join_on(store, "new", |group| group).await;
    sleep(10 * MS).await;
    faults.heal();
    assert_eq!(fleet.exit("r0").await, Stopped::Clean);
    fleet.until_led().await;
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
async fn a_lost_invitation_is_repeated_with_its_proposal() {
    let mut fleet = Fleet::of(1, 4).await;
    fleet.join("good").await;
    fleet.join_with("hung", |group| group.warm_up(|_| pending::<()>())).await;
    let faults = fleet.replicas["r0"].faults.clone();
    let begun = Instant::now();
    let exit = begin_exit(&mut fleet, "r0", 18 * SECOND);
    sleep(2500 * MS).await;
    faults.always(Verb::Send, Fault::LoseRequest);
    sleep(SECOND).await;
    faults.heal();
    assert_eq!(exit.await.unwrap(), Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 5);
    fleet.until_led().await;
    assert_warm(&fleet);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_seven_of_eight_members_that_stop_at_once_hand_all_shards_over() {
    let mut cold = Vec::new();
    for (apart, latency) in [(0, 0), (2, 5), (20, 20)] {
        let mut fleet = Fleet::of(8, 256).await;
        fleet.record().warming = 500 * MS;
        for replica in fleet.replicas.values() {
            replica.faults.everything(&Fault::Slow(latency * MS));
        }
        let mut exits = Vec::new();
        for replica in 0..7 {
            exits.push(begin_exit(&mut fleet, &format!("r{replica}"), 18 * SECOND));
            sleep(apart * MS).await;
        }
        assert!(join_all(exits).await.into_iter().all(|exit| exit.unwrap() == Stopped::Clean), "{apart}");
        fleet.until_led().await;
        cold.push(cold_terms(&fleet));
    }
    assert_eq!(cold, [0; 3], "I31");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn seven_of_eight_members_without_a_warm_up_leave_no_shard_reserved_for_one_of_them() {
    for (apart, latency) in [(50, 20), (80, 20), (15, 5)] {
        let stage = Stage::new();
        let mut members = Vec::new();
        for number in 0..8 {
            let (node, faults, log) = stage.apart(&format!("r{number}")).await;
            members.push((node.shards("g", 64).lead(|_, term| obeys(term)).await.unwrap(), faults, log));
        }
        sleep(6 * SECOND).await;
        members.iter().for_each(|(_, faults, _)| faults.everything(&Fault::Slow(latency * MS)));
        let (last, ..) = members.pop().unwrap();
        let mut exits = Vec::new();
        let mut logs = Vec::new();
        for (group, _, log) in members {
            exits.push(tokio::spawn(group.stop(20 * SECOND)));
            logs.push(log);
            sleep(apart * MS).await;
        }
        assert!(join_all(exits).await.into_iter().all(|exit| exit.unwrap() == Stopped::Clean), "{apart}");
        let withdrawn = Step::Ended(Ending::Released(Vacated::Withdrawn));
        let events = logs.iter().flat_map(|log| log.all());
        let vacated = events.filter(
            |(_, event)| matches!(&event.what, Happening::Handoff { step, .. } if *step == withdrawn),
        );
        assert_eq!(vacated.count(), 0, "{apart} ms apart");
        sleep(250 * MS).await;
        assert_eq!(last.leading().len(), 64, "{apart} ms apart");
    }
}
