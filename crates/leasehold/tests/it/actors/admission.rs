//! More callers than the store can serve at once. The test cluster has whole peaks.

use super::stage::{MS, SECOND, Stage, leads, name_of, obeys};
use futures_util::{FutureExt, future::join_all};
use leasehold::{
    HoldError, Node, Stopped,
    extension::{Health, Unfit},
    store::Verb,
};
use leasehold_testkit::{Fault, steps::ok};
use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

/// More than a node has in flight.
const CROWD: usize = 300;
/// More than a new node admits at once, but few enough for its second round.
const SMALL_CROWD: usize = 12;

fn call(node: &Node, name: String, wait: Duration) -> JoinHandle<Result<(), HoldError>> {
    let lease = node.lease(name).wait(wait);
    tokio::spawn(async { lease.hold_scoped(|_| async { ok(()) }).await.map(drop) })
}

/// A node whose requests take so long, with more callers than it admits.
async fn crowded_node(stage: &Stage, latency: Duration, callers: usize) -> Node {
    let node = stage.node("a").await;
    stage.faults.always(Verb::Acquire, Fault::Slow(latency));
    for number in 0..callers {
        call(&node, format!("crowd/{number}"), 60 * SECOND);
    }
    sleep(MS).await;
    node
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_before_its_turn_costs_no_request() {
    let stage = Stage::new();
    let node = crowded_node(&stage, SECOND, CROWD).await;
    let leases =
        [node.lease("a"), node.lease("b").try_once(), node.lease("c").shared(), node.lease("d").and("e")];
    let calls = join_all(leases.map(|lease| lease.hold(|_| async {})));
    assert!(timeout(20 * MS, calls).await.is_err());
    sleep(20 * SECOND).await;
    let counts = [Verb::Acquire, Verb::Release, Verb::Inspect].map(|verb| stage.faults.count(verb) as usize);
    assert_eq!(counts, [CROWD, CROWD, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_in_the_backlog_costs_no_task_and_needs_no_runtime() {
    let stage = Stage::new();
    let node = crowded_node(&stage, SECOND, CROWD).await;
    let tasks = Handle::current().metrics().num_alive_tasks();
    let mut call = pin!(node.lease("l").wait(30 * SECOND).acquire());
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(call.as_mut().now_or_never().is_none()));
    });
    assert_eq!(Handle::current().metrics().num_alive_tasks(), tasks);
    call.await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_caller_in_the_backlog_that_is_not_polled_does_not_delay_a_shutdown() {
    let stage = Stage::new();
    let node = crowded_node(&stage, SECOND, CROWD).await;
    let mut call = pin!(node.lease("l").acquire());
    assert!(call.as_mut().now_or_never().is_none());
    assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    assert!(matches!(call.await, Err(HoldError::Stopped { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_caller_in_the_backlog_that_is_not_polled_is_not_served_after_its_wait() {
    let stage = Stage::new();
    let node = crowded_node(&stage, 4 * SECOND, CROWD).await;
    // These take the probes of the lane.
    let ahead = ["a", "b", "c", "d"].map(|name| call(&node, name.into(), SECOND));
    sleep(MS).await;
    let mut call = pin!(node.lease("l").wait(SECOND).hold(|_| async {}));
    assert!(call.as_mut().now_or_never().is_none());
    sleep(60 * SECOND).await;
    join_all(ahead).await;
    assert!(matches!(call.await, Err(HoldError::NotAcquired { .. })));
    assert_eq!(node.store_handle().inspect(&name_of("l")).await.unwrap().counter, None);
}

#[tokio::test(start_paused = true)]
async fn quick_reads_do_not_hide_slow_writes() {
    let stage = Stage::new();
    let _node = crowded_node(&stage, 4 * SECOND, CROWD).await;
    sleep(3 * SECOND).await;
    let requests = stage.faults.count(Verb::Acquire);
    assert!(requests < 20, "{requests} requests before the first answer");
}

#[tokio::test(start_paused = true)]
async fn callers_whose_wait_is_over_take_no_turn_in_the_backlog() {
    let stage = Stage::new();
    let node = crowded_node(&stage, 4 * SECOND, SMALL_CROWD).await;
    let mut calls: Vec<_> =
        (0..2_000).map(|n| Box::pin(node.lease(format!("x{n}")).try_once().acquire())).collect();
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    let last = call(&node, "l".into(), 60 * SECOND);
    // The crowd's answers make room after 4 s, and the last caller's own request takes as long.
    timeout(8 * SECOND + 50 * MS, last).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_hold_in_the_backlog_that_a_term_of_another_node_needs() {
    let stage = Stage::new();
    let outer = stage.sound("b").await.lease("outer").acquire().await.unwrap();
    let node = crowded_node(&stage, SECOND, CROWD).await;
    let hold = tokio::spawn(node.lease("l").for_term(outer.term()).hold(|_| async {}));
    sleep(MS).await;
    assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    assert_eq!(hold.await.unwrap().unwrap().lost, None);
}

#[tokio::test(start_paused = true)]
async fn slow_work_is_watched_but_a_slow_release_is_not() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    stage.faults.always(Verb::Release, Fault::Slow(SECOND));
    let _ = node.lease("a").hold_scoped(async |_| ok(())).await.unwrap();
    let _ = node.lease("b").hold(|_| async {}).await.unwrap();
    assert_eq!(stage.faults.count(Verb::Watch), 0);
    let _ = node.lease("c").hold(|_| sleep(SECOND)).await.unwrap();
    assert_eq!(stage.faults.count(Verb::Watch), 1);
}

#[tokio::test(start_paused = true)]
async fn elections_that_give_others_a_head_start_do_not_delay_holds() {
    let node = Stage::new().node("a").await;
    let (_unfit_tx, unfit_rx) = watch::channel(Some(Unfit { why: "expired".into(), is_certain: true }));
    let health = Health::new(unfit_rx, |_| Box::pin(async { Ok(()) }));
    let mut elections = Vec::new();
    for number in 0..SMALL_CROWD {
        elections.push(node.election(format!("e{number}")).health(health.clone()).lead(obeys).await.unwrap());
    }
    sleep(MS).await;
    let start = Instant::now();
    for number in 0..SMALL_CROWD {
        call(&node, format!("order/{number}"), SECOND).await.unwrap().unwrap();
    }
    assert!(start.elapsed() < 100 * MS, "I21: {:?}", start.elapsed());
}

/// The holds within a hold are not held up before their request, but that can still wait.
#[tokio::test(start_paused = true)]
async fn an_unsent_request_is_dropped_and_an_election_goes_ahead_of_it() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let outer = node.lease("outer").hold_scoped(async |_| {
        stage.faults.always(Verb::Acquire, Fault::Slow(SECOND));
        let holds = (0..CROWD).map(|n| node.lease(format!("x{n}")).try_once().hold_scoped(async |_| ok(())));
        let election = async {
            sleep(MS).await;
            let election = node.election("l").lead(obeys).await.unwrap();
            assert!(timeout(SECOND + 10 * MS, leads(&election)).await.is_ok(), "it has waited for the holds");
        };
        let _ = tokio::join!(timeout(900 * MS, join_all(holds)), election);
        ok(())
    });
    assert_eq!(outer.await.unwrap().lost, None);
    sleep(SECOND).await;
    assert!(stage.faults.count(Verb::Acquire) < CROWD as u64);
    assert_eq!(stage.faults.count(Verb::Inspect), 0);
    assert_eq!(stage.faults.count(Verb::Release), stage.faults.count(Verb::Acquire), "I7");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_was_not_admitted_knows_that_it_holds_nothing() {
    let stage = Stage::new();
    let node = crowded_node(&stage, 5 * SECOND, CROWD).await;
    let begun = Instant::now();
    // These are ahead in the same lanes, and so get the probes.
    for number in 0..20 {
        call(&node, format!("ahead/{number}"), number % 2 * 2 * SECOND);
    }
    for wait in [Duration::ZERO, MS, 2 * SECOND].map(|wait| call(&node, "l".into(), wait)) {
        let error = wait.await.unwrap().unwrap_err();
        assert!(matches!(&error, HoldError::NotAcquired { defeat, .. } if !defeat.may_be_held()), "{error}");
    }
    assert!(begun.elapsed() < 5 * SECOND);
    let waiting = call(&node, "l".into(), 60 * SECOND);
    sleep(MS).await;
    assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    assert!(matches!(waiting.await.unwrap(), Err(HoldError::Stopped { .. })));
}

#[tokio::test(start_paused = true)]
async fn the_callers_of_one_name_keep_their_order_while_others_give_up() {
    let stage = Stage::new();
    let node = crowded_node(&stage, 400 * MS, CROWD).await;
    let order = Arc::<Mutex<Vec<u32>>>::default();
    let holds = (0..5).map(|number| {
        let order = order.clone();
        node.lease("l").hold(move |_| async move { order.lock().unwrap().push(number) })
    });
    let _ = tokio::join!(join_all(holds), timeout(300 * MS, node.lease("other").hold(|_| async {})));
    assert_eq!(*order.lock().unwrap(), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn an_unsent_request_keeps_its_time_limit() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let outer = node.lease("outer").hold_scoped(async |_| {
        stage.faults.always(Verb::Acquire, Fault::Hang);
        let holds = (0..CROWD).map(|n| node.lease(format!("x{n}")).try_once().hold_scoped(async |_| ok(())));
        ok(timeout(15 * SECOND, join_all(holds)).await.is_ok())
    });
    assert_eq!(outer.await.unwrap().output, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_has_too_little_time_left_is_not_sent() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let outer = node.lease("outer").hold_scoped(async |_| {
        // The third round would begin in time, but not end in time.
        stage.faults.always(Verb::Acquire, Fault::Slow(3_200 * MS));
        let holds = (0..CROWD).map(|n| node.lease(format!("x{n}")).try_once().hold_scoped(async |_| ok(())));
        ok(join_all(holds).await.iter().flatten().count() as u64)
    });
    let served = outer.await.unwrap().output.unwrap();
    assert_eq!(stage.faults.count(Verb::Acquire), served + 1);
}

/// A long latency looks like overload at first, but fewer requests do not shorten it.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_store_that_becomes_slow_for_everybody_still_serves_every_caller() {
    for latency in [110 * MS, 300 * MS, SECOND] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let mut calls = Vec::new();
        for number in 0..400 {
            if number == 10 {
                stage.faults.everything(&Fault::Slow(latency));
            }
            calls.push(call(&node, format!("order/{number}"), 2 * SECOND + 6 * latency));
            if number % 3 == 0 {
                // No limit could make the store quick enough for this caller.
                tokio::spawn(timeout(latency / 2, node.lease(format!("hasty/{number}")).hold(|_| async {})));
            }
            sleep(latency / 20).await;
        }
        let failed = join_all(calls).await.into_iter().filter(|call| !matches!(call, Ok(Ok(())))).count();
        assert_eq!(failed, 0, "{latency:?}");
    }
}

/// Returns how many tries fail at a store that has room, and stands still once.
async fn failed_tries_beside_a_stall(latency: Duration, interval: Duration, stall: Duration) -> usize {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let stall_begins = Instant::now() + 20 * SECOND;
    let stall_ends = stall_begins + stall;
    let mut tries = Vec::new();
    while Instant::now() < stall_ends + 10 * SECOND {
        let now = Instant::now();
        let delay = if now < stall_begins { Duration::ZERO } else { stall_ends - now };
        stage.faults.everything(&Fault::Slow(latency + delay));
        let lease = node.lease(format!("order/{}", tries.len())).try_once();
        tries.push(tokio::spawn(async { lease.hold_scoped(|_| async { ok(()) }).await.map(drop) }));
        sleep(interval).await;
    }
    join_all(tries).await.into_iter().filter(|call| !matches!(call, Ok(Ok(())))).count()
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_stall_of_the_store_does_not_count_as_overload() {
    let far = failed_tries_beside_a_stall(150 * MS, 20 * MS, 3 * SECOND).await;
    // Of these, the first ones have waited for longer than any try does.
    let near = failed_tries_beside_a_stall(MS, 50 * MS, 7 * SECOND).await;
    assert!(far == 0 && near <= 6, "{far} and {near} tries have failed");
}
