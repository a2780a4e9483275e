//! Callers that wait for a lease or a semaphore: their order, idle time and requests.

use super::{
    metered::Metered,
    stage::{MS, SECOND, Stage, TTL, leads, name_of, until},
};
use leasehold::{
    ConfigError, HoldError, Node,
    store::{Defeat, Obstacle, Roster, Verb},
};
use leasehold_testkit::{
    Fault,
    steps::{candidacy, ok},
};
use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};

/// Who began to work, and when.
#[derive(Clone, Default)]
struct Journal(Arc<Mutex<Vec<(usize, Instant)>>>);

impl Journal {
    async fn work(self, who: usize, takes: Duration) {
        self.0.lock().unwrap().push((who, Instant::now()));
        sleep(takes).await;
    }

    /// Calls the lease, or a semaphore if there are several places.
    fn call(&self, node: &Node, places: u32, who: usize, takes: Duration) -> JoinHandle<()> {
        let (node, work) = (node.clone(), self.clone().work(who, takes));
        tokio::spawn(async move {
            let held = match places {
                1 => node.lease("l").hold(|_| work).await,
                _ => node.semaphore("l", places).hold(|_, _| work).await,
            };
            assert_eq!(held.unwrap().lost, None);
        })
    }

    fn order(&self) -> Vec<usize> {
        self.0.lock().unwrap().iter().map(|(who, _)| *who).collect()
    }

    fn times(&self) -> Vec<Instant> {
        self.0.lock().unwrap().iter().map(|(_, at)| *at).collect()
    }
}

async fn nodes(stage: &Stage, count: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for at in 0..count {
        nodes.push(stage.node(&format!("n{at}")).await);
    }
    nodes
}

async fn join(calls: impl IntoIterator<Item = JoinHandle<()>>) {
    for call in calls {
        call.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn waiters_are_served_in_order_without_idle_time_and_at_a_constant_cost() {
    // A sleeper reads the head when it is woken, and only then begins to watch.
    let cases =
        [(1, 50, true, 5), (3, 50, true, 5), (3, 500, true, 5), (50, 50, false, 5), (50, 50, true, 9)];
    for (count, callers, can_wake, requests_each) in cases {
        let (stage, journal) = (Stage::waking(can_wake), Journal::default());
        let (nodes, mut calls) = (nodes(&stage, count).await, Vec::new());
        for who in 0..=callers {
            let node = &nodes[(who + who * who / 7) % count];
            calls.push(journal.call(node, 1, who, if who == 0 { SECOND } else { 5 * MS }));
            sleep(MS).await;
        }
        let before = stage.faults.total();
        join(calls).await;
        assert_eq!(journal.order().len(), callers + 1);
        for (turn, who) in journal.order().into_iter().enumerate() {
            let latest = if who < 128 { who } else { who + who / 63 };
            assert!(turn <= latest, "caller {who} has turn {turn} on {count} nodes");
        }
        assert!(journal.times()[1..].windows(2).all(|two| two[1] - two[0] == 5 * MS), "{count} nodes");
        let requests = (stage.faults.total() - before) as usize;
        assert!(
            requests <= requests_each * callers,
            "{requests} requests for {callers} callers on {count} nodes"
        );
        sleep(MS).await;
        assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap(), [], "I11");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn callers_in_a_loop_get_equal_shares_however_they_are_spread() {
    for (spread, places) in [(&[12][..], 1), (&[1, 1], 1), (&[10, 1, 1], 1), (&[10, 1, 1], 3), (&[1; 8], 3)] {
        let (stage, journal) = (Stage::new(), Journal::default());
        stage.faults.everything(&Fault::Slow(MS));
        let (nodes, end) = (nodes(&stage, spread.len()).await, Instant::now() + 2 * SECOND);
        let callers = spread.iter().zip(nodes).flat_map(|(count, node)| vec![node; *count]);
        let loops = callers.enumerate().map(|(who, node)| {
            let journal = journal.clone();
            tokio::spawn(async move {
                while Instant::now() < end {
                    journal.call(&node, places, who, 23 * MS).await.unwrap();
                }
            })
        });
        join(loops.collect::<Vec<_>>()).await;
        let (order, callers) = (journal.order(), spread.iter().sum::<usize>());
        let share = 80 * places as usize / callers;
        let turns: Vec<_> =
            (0..callers).map(|who| order.iter().filter(|other| **other == who).count()).collect();
        assert!(
            turns.iter().all(|turns| *turns >= share * 2 / 3),
            "{spread:?}, {places}: {turns:?} of {share}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_leaves_a_free_lease_to_the_waiter_that_is_on_its_way() {
    let (stage, journal) = (Stage::new(), Journal::default());
    let (near, far, new) = (stage.sound("near").await, stage.node("far").await, stage.sound("new").await);
    stage.faults.always(Verb::Acquire, Fault::Slow(40 * MS));
    let (first, second) = (journal.call(&near, 1, 0, SECOND), journal.call(&far, 1, 1, MS));
    first.await.unwrap();
    let third = journal.call(&near, 1, 2, MS);
    sleep(MS).await;
    join([second, third, journal.call(&new, 1, 3, MS)]).await;
    assert_eq!(journal.order(), [0, 1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_higher_priority_comes_first_on_any_node() {
    let (stage, journal) = (Stage::new(), Journal::default());
    let (nodes, mut calls) = (nodes(&stage, 2).await, Vec::new());
    for (who, priority) in [0, 0, -1, 5, 9].into_iter().enumerate() {
        let work = journal.clone().work(who, SECOND);
        calls.push(tokio::spawn(nodes[who % 2].lease("l").priority(priority).hold(|_| work)));
        sleep(MS).await;
    }
    until("all have worked", || calls.iter().all(JoinHandle::is_finished)).await;
    assert_eq!(journal.order(), [0, 4, 3, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_waiter_costs_ten_milliseconds_and_a_crashed_one_a_hundred() {
    for (crashed, costs) in [(false, 10 * MS), (true, 100 * MS)] {
        let (stage, journal) = (Stage::new(), Journal::default());
        let (a, b, gone) = (stage.sound("a").await, stage.sound("b").await, stage.node("gone").await);
        let first = journal.call(&a, 1, 0, SECOND);
        sleep(MS).await;
        let leaving: Vec<_> = (0..20).map(|_| journal.call(&gone, 1, 9, MS)).collect();
        sleep(MS).await;
        let rest = [1, 2, 3].map(|who| journal.call(&b, 1, who, MS));
        sleep(MS).await;
        if crashed {
            stage.faults.everything(&Fault::Hang);
        }
        leaving.iter().for_each(JoinHandle::abort);
        join(rest.into_iter().chain([first])).await;
        assert_eq!(journal.order(), [0, 1, 2, 3]);
        assert_eq!(journal.times()[3] - journal.times()[0], SECOND + costs + 2 * MS);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn nodes_that_wait_for_dead_waiters_at_different_times_do_not_pass_each_other() {
    for (dead, apart) in [(2, 330), (4, 770), (6, 1_450)] {
        let (stage, journal) = (Stage::new(), Journal::default());
        for _ in 0..dead {
            stage.memory.announce(&candidacy("l", "dead"), 60 * SECOND).await.unwrap();
        }
        let (end, mut loops) = (Instant::now() + 20 * SECOND, Vec::new());
        for (at, node) in nodes(&stage, 3).await.into_iter().enumerate() {
            for who in [2 * at, 2 * at + 1] {
                let (journal, node) = (journal.clone(), node.clone());
                loops.push(tokio::spawn(async move {
                    while Instant::now() < end {
                        journal.call(&node, 1, who, 30 * MS).await.unwrap();
                    }
                }));
            }
            sleep(apart * MS).await;
        }
        let all_wait = journal.order().len();
        join(loops).await;
        let order = &journal.order()[all_wait..];
        assert!(order.len() > 200, "{dead} dead: {} turns", order.len());
        let is_fair = |turns: &[usize]| (0..6).all(|who| turns.contains(&who));
        assert!(order.windows(8).all(is_fair), "{dead} dead: {order:?}");
    }
}

/// Keeps the lease, or each place, busy with two callers of a node that no fault touches.
async fn keep_busy(stage: &Stage, journal: &Journal, places: u32, takes: Duration) -> JoinSet<()> {
    keep_busy_on(&stage.sound("near").await, journal, places, takes).await
}

async fn keep_busy_on(near: &Node, journal: &Journal, places: u32, takes: Duration) -> JoinSet<()> {
    let mut callers = JoinSet::new();
    for _ in 0..2 * places {
        let (journal, near) = (journal.clone(), near.clone());
        callers.spawn(async move { while journal.call(&near, places, 0, takes).await.is_ok() {} });
        sleep(7 * MS).await;
    }
    callers
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_distant_waiter_gets_its_turn_beside_a_busy_node() {
    for (request, is_late) in [(120 * MS, true), (120 * MS, false), (500 * MS, true), (SECOND, false)] {
        for places in [1, 3] {
            let fault = if is_late { Fault::Late(request) } else { Fault::Slow(request) };
            let (stage, journal) = (Stage::new(), Journal::default());
            let _callers = keep_busy(&stage, &journal, places, 45 * MS).await;
            stage.faults.everything(&fault);
            let far = journal.call(&stage.node("far").await, places, 1, MS);
            sleep(10 * request + 400 * MS).await;
            assert!(journal.order().contains(&1), "{fault:?}, {places} places");
            far.await.unwrap();
            sleep(request).await;
            let roster = name_of(if places == 1 { "l" } else { "l/waiters" });
            let left = stage.memory.candidates(&roster).await.unwrap();
            assert!(left.iter().all(|entry| entry.replica.as_str() == "near"), "I11");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_waiter_that_polls_is_not_passed_by_later_callers() {
    for (others_poll, places) in [(false, 1), (true, 1), (false, 3), (true, 3)] {
        let (stage, journal) = (Stage::new(), Journal::default());
        let polling = async |id: &str| {
            let node = Node::builder(Metered::new(&stage).polling().store());
            node.replica(id).clock(stage.clock.clone()).start().await.unwrap()
        };
        let busy = if others_poll { polling("busy").await } else { stage.sound("busy").await };
        let _callers = keep_busy_on(&busy, &journal, places, 45 * MS).await;
        sleep(SECOND).await;
        let (waiter, before, begun) = (polling("waiter").await, journal.order().len(), Instant::now());
        journal.call(&waiter, places, 1, MS).await.unwrap();
        let ahead = journal.order()[before..].iter().position(|who| *who == 1).unwrap();
        let case = format!(
            "{ahead} came first in {:?}; {places} places, others poll: {others_poll}",
            begun.elapsed()
        );
        assert!(begun.elapsed() <= 1_100 * MS, "not at its first poll: {case}");
        // One caller waited before it, and one may come while the busy node relies on its last reading. A semaphore keeps only
        // one place free for it.
        assert!(ahead <= 2 || places > 1, "{case}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_turn_grows_until_it_is_enough_and_costs_little_after_a_crash() {
    for places in [1, 3] {
        let (stage, journal) = (Stage::new(), Journal::default());
        let _callers = keep_busy(&stage, &journal, places, 170 * MS).await;
        // The roster is quick, so it does not show how long a turn must be.
        stage.faults.always(Verb::Acquire, Fault::Slow(SECOND));
        let far = stage.node("far").await;
        let calls: Vec<_> = (0..30).map(|_| journal.call(&far, places, 1, MS)).collect();
        sleep(10 * SECOND).await;
        assert!(journal.order().iter().filter(|who| **who == 1).count() >= 5, "{places} places");
        stage.faults.everything(&Fault::Hang);
        calls.iter().for_each(JoinHandle::abort);
        sleep(TTL + 2 * SECOND).await;
        let before = journal.order().len();
        sleep(20 * SECOND).await;
        let holds = journal.order().len() - before;
        // Of 117, two turns of 1.7 s may be lost.
        assert!(holds >= 95 * places as usize, "{holds} holds of {places} places");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_could_not_be_listed_tries_again_long_before_its_refresh() {
    let (stage, journal) = (Stage::new(), Journal::default());
    let _holder = journal.call(&stage.sound("a").await, 1, 0, 600 * SECOND);
    sleep(MS).await;
    stage.faults.always(Verb::Announce, Fault::LoseRequest);
    tokio::spawn(stage.node("b").await.lease("l").ttl(60 * TTL).hold(async |_| ()));
    sleep(60 * SECOND).await;
    stage.faults.heal();
    sleep(30 * SECOND).await;
    assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_wait_of_zero_asks_once() {
    let node = Stage::new().node("a").await;
    let inner = async |_| Ok::<_, ()>(node.lease("l").wait(Duration::ZERO).hold(async |_| ()).await);
    let refused = node.lease("l").wait(Duration::ZERO).hold_scoped(inner).await.unwrap().output.unwrap();
    assert!(matches!(refused, Err(HoldError::NotAcquired { defeat: Defeat::Busy(_), .. })), "{refused:?}");
    assert!(node.semaphore("s", 2).wait(Duration::ZERO).hold(async |_, _| ()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn neither_dead_waiters_nor_a_silent_roster_use_up_a_short_wait() {
    let stage = Stage::new();
    stage.memory.announce(&candidacy("l", "dead"), TTL).await.unwrap();
    for fault in [Fault::None, Fault::Hang] {
        stage.faults.always(Verb::Candidates, fault);
        assert!(stage.node("a").await.lease("l").wait(30 * MS).hold(async |_| ()).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn candidates_of_an_election_move_up() {
    let (stage, journal) = (Stage::new(), Journal::default());
    let mut elections = Vec::new();
    for (who, node) in nodes(&stage, 8).await.iter().enumerate() {
        let journal = journal.clone();
        elections.push(node.election("l").lead(move |_| journal.clone().work(who, 20 * MS)).await.unwrap());
        sleep(MS).await;
    }
    leads(&elections[7]).await;
    sleep(MS).await;
    assert_eq!(journal.order(), Vec::from_iter(0..8));
    assert_eq!(journal.times()[7] - journal.times()[0], 140 * MS);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_semaphore_keeps_its_limit_and_the_order_and_leaves_no_place_idle() {
    for (count, places, callers) in [(1, 3, 60), (3, 3, 60), (20, 3, 60), (2, 32, 60)] {
        let (stage, journal) = (Stage::new(), Journal::default());
        let (nodes, mut calls) = (nodes(&stage, count).await, Vec::new());
        for who in 0..callers {
            calls.push(journal.call(&nodes[who % count], places, who, 300 * MS));
            sleep(MS).await;
        }
        join(calls).await;
        assert_eq!(journal.order(), Vec::from_iter(0..callers));
        for jobs in journal.times().windows(places as usize + 1) {
            assert_eq!(jobs[places as usize] - jobs[0], 300 * MS, "{count} nodes, {places} places");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_leaks_no_place_and_the_highest_limit_applies() {
    let stage = Stage::new();
    let (crashes, cut, _) = stage.apart("crashes").await;
    let node = stage.node("a").await;
    for holder in [&node, &crashes] {
        tokio::spawn(holder.semaphore("s", 2).hold(|_, _| pending::<()>()));
        sleep(MS).await;
    }
    let tell = async |place, term: leasehold::Term| Ok::<_, ()>((place, term.fence().get()));
    let full = node.semaphore("s", 2).try_once().hold_scoped(tell).await.unwrap_err();
    assert!(matches!(full, HoldError::NotAcquired { defeat: Defeat::Busy(_), .. }), "{full}");
    assert_eq!(node.semaphore("s", 3).try_once().hold_scoped(tell).await.unwrap().output, Ok((2, 1)));
    cut.everything(&Fault::Hang);
    assert_eq!(node.semaphore("s", 2).wait(TTL + SECOND).hold_scoped(tell).await.unwrap().output, Ok((1, 2)));
}

#[tokio::test(start_paused = true)]
async fn waiters_with_different_limits_get_the_places_of_their_own_limit() {
    // Callers come one second apart, and work for ten. Each is listed with its limit, its place, and the second in which it begins.
    let rising = [(1, 0, 0), (2, 1, 1), (3, 2, 2), (3, 0, 10)];
    let falling = [(3, 0, 0), (2, 1, 1), (2, 0, 10), (2, 1, 11)];
    for (count, callers) in [(1, rising), (1, falling), (2, rising), (2, falling)] {
        let nodes = nodes(&Stage::new(), count).await;
        let begun = Instant::now();
        let mut holds = Vec::new();
        for ((limit, ..), node) in callers.into_iter().zip(nodes.iter().cycle()) {
            let work = move |place, _| async move {
                let second = begun.elapsed().as_secs();
                sleep(10 * SECOND).await;
                ok((limit, place, second))
            };
            holds.push(tokio::spawn(node.semaphore("s", limit).wait(60 * SECOND).hold(work)));
            sleep(SECOND).await;
        }
        for (hold, expected) in holds.into_iter().zip(callers) {
            assert_eq!(hold.await.unwrap().unwrap().output, expected, "{count} nodes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_at_its_deadline_however_often_holders_change() {
    let (stage, journal) = (Stage::new(), Journal::default());
    let nodes = nodes(&stage, 2).await;
    let _calls: Vec<_> = (0..40).map(|who| journal.call(&nodes[0], 2, who, 300 * MS)).collect();
    for node in &nodes {
        sleep(MS).await;
        let begun = Instant::now();
        let late = node.semaphore("l", 2).wait(2 * SECOND).hold(async |_, _| ()).await.unwrap_err();
        assert!(
            matches!(
                late,
                HoldError::NotAcquired { defeat: Defeat::TimedOut { last: Some(Obstacle::Held(_)) }, .. }
            ),
            "{late}"
        );
        assert_eq!(begun.elapsed(), 2 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_out_of_range_is_refused_before_any_request() {
    let stage = Stage::new();
    for limit in [0, 257, u32::MAX] {
        let refused = stage.node("a").await.semaphore("s", limit).hold(async |_, _| ()).await.unwrap_err();
        assert!(matches!(refused, HoldError::Config(ConfigError::Limit { .. })));
        assert_eq!(refused.to_string(), format!("a semaphore has 1 to 256 places, not {limit}"));
    }
    let long = stage.node("a").await.semaphore("s".repeat(191), 1).hold(async |_, _| ()).await.unwrap_err();
    assert_eq!(long.to_string(), "the name of a semaphore may have 190 bytes, not 191");
    assert_eq!(stage.faults.total(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_returns_at_once_does_not_starve_a_waiter_beside_a_long_holder() {
    let stage = Stage::new();
    let journal = Journal::default();
    let nodes = nodes(&stage, 2).await;
    let _long = journal.call(&nodes[0], 2, 0, 60 * SECOND);
    sleep(10 * MS).await;
    let returning = async {
        for _ in 0..20 {
            journal.call(&nodes[1], 2, 1, 200 * MS).await.unwrap();
        }
    };
    let waiting = async {
        let (node, faults, _) = stage.apart("distant").await;
        faults.everything(&Fault::Slow(2 * MS));
        sleep(10 * MS).await;
        journal.call(&node, 2, 2, 200 * MS).await.unwrap();
    };
    tokio::join!(returning, waiting);
    assert_eq!(journal.order().iter().position(|who| *who == 2), Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_caller_with_a_higher_limit_does_not_starve_a_slow_waiter_with_a_lower_one() {
    let stage = Stage::new();
    let journal = Journal::default();
    stage.faults.everything(&Fault::Slow(MS));
    let nodes = nodes(&stage, 2).await;
    let (distant, faults, _) = stage.apart("distant").await;
    faults.everything(&Fault::Slow(20 * MS));
    let _long = journal.call(&nodes[0], 2, 0, 600 * SECOND);
    sleep(50 * MS).await;
    let returning = async {
        // These overtake the waiter, which then asks for an extension. On S3, it has one from the start.
        for _ in 0..5 {
            let work = journal.clone().work(1, 200 * MS);
            let _ = nodes[1].semaphore("l", 2).try_once().hold(|_, _| work).await.unwrap();
        }
        for _ in 0..50 {
            journal.call(&nodes[1], 3, 1, 200 * MS).await.unwrap();
        }
    };
    let waiting = async {
        sleep(20 * MS).await;
        journal.call(&distant, 2, 2, MS).await.unwrap();
    };
    tokio::join!(returning, waiting);
    let at = journal.order().iter().position(|who| *who == 2).unwrap();
    assert!((6..10).contains(&at), "served at {at}");
}
