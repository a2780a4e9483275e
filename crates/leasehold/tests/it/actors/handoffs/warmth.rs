//! Stops that meet handoffs, moves, other stops and faults of the store.

use crate::actors::stage::{Lines, MS, SECOND, Stage, obeys, until};
use leasehold::{
    Election, Node, Stopped, Term,
    handoff::{Ending, To},
    shards::Shards,
};
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

const HANGS: Duration = Duration::from_hours(100);
const COLD: &str = "the next leader may start without its warm-up";

/// Records of each term whether it began warm.
#[derive(Clone, Default)]
struct Starts(Arc<Mutex<Vec<bool>>>);

impl Starts {
    fn take(&self) -> Vec<bool> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    #[track_caller]
    fn assert_warm(&self, lines: &Lines) {
        let starts = self.take();
        let cold = starts.iter().filter(|is_warm| !**is_warm).count();
        assert!(!starts.is_empty());
        assert_eq!(cold, 0, "cold terms of {}; {:?}", starts.len(), lines.with("WARN").first());
    }

    /// It goes on if it is resumed while it finishes.
    async fn work(self, term: Term, finishing: Duration) {
        self.0.lock().unwrap().push(term.take_warmed::<()>().is_some());
        loop {
            term.quiescing().await;
            sleep(finishing).await;
            if term.is_quiescing() {
                return;
            }
        }
    }

    async fn candidate(&self, node: &Node, warm_up: Duration, finishing: Duration) -> Election {
        let starts = self.clone();
        let election = node.election("l").warm_up(move || sleep(warm_up));
        let election = election.lead(move |term| starts.clone().work(term, finishing)).await.unwrap();
        sleep(SECOND).await;
        self.take();
        election
    }

    async fn member(&self, node: &Node, count: u32, warm_up: Duration, finishing: Duration) -> Shards {
        let starts = self.clone();
        let group = node.shards("g", count).warm_up(move |_| sleep(warm_up));
        group.lead(move |_, term| starts.clone().work(term, finishing)).await.unwrap()
    }

    async fn settle(&self) {
        sleep(10 * SECOND).await;
        self.take();
    }
}

#[tokio::test(start_paused = true)]
async fn a_handoff_reaches_the_candidate_behind_three_that_hang() {
    let stage = Stage::new();
    let starts = Starts::default();
    let mut all = Vec::new();
    for (id, warm_up) in [("a", MS), ("b", HANGS), ("c", HANGS), ("d", HANGS), ("e", MS)] {
        all.push(starts.candidate(&stage.node(id).await, warm_up, MS).await);
    }
    let ending = all[0].hand_off(To::Anyone, 60 * SECOND, "testing").await.unwrap().ending;
    assert!(matches!(ending, Ending::Done { .. }), "{ending:?}");
}

#[tokio::test(start_paused = true)]
async fn a_generous_limit_does_not_lengthen_the_wait_for_a_candidate_that_hangs() {
    let stage = Stage::new();
    let starts = Starts::default();
    let a = starts.candidate(&stage.node("a").await, MS, MS).await;
    let _b = starts.candidate(&stage.node("b").await, HANGS, MS).await;
    let _c = starts.candidate(&stage.node("c").await, MS, MS).await;
    let begun = Instant::now();
    assert_eq!(a.stop(3600 * SECOND).await, Stopped::Clean);
    assert!(begun.elapsed() < 60 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_overtakes_a_short_handoff_keeps_the_successor_warm() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let node = stage.node("a").await;
    let a = starts.candidate(&node, MS, 25 * SECOND).await;
    let _b = starts.candidate(&stage.node("b").await, 2 * SECOND, MS).await;
    let (_, stopped) = tokio::join!(a.hand_off(To::Anyone, 10 * SECOND, "testing"), async {
        sleep(SECOND).await;
        node.shutdown(60 * SECOND).await
    });
    assert_eq!(stopped, Stopped::Clean);
    sleep(5 * SECOND).await;
    starts.assert_warm(&lines);
}

#[tokio::test(start_paused = true)]
async fn a_ready_successor_that_stops_hands_back_warm() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let a = starts.candidate(&stage.node("a").await, 100 * MS, 2 * SECOND).await;
    let b = starts.candidate(&stage.node("b").await, 100 * MS, MS).await;
    stage.faults.everything(&Fault::Slow(2 * MS));
    let _ = tokio::join!(a.hand_off(To::Anyone, 20 * SECOND, "testing"), async {
        sleep(SECOND).await;
        b.stop(20 * SECOND).await
    });
    sleep(5 * SECOND).await;
    assert!(a.leading().is_some());
    let starts = starts.take();
    assert!(!starts.contains(&false), "{starts:?} {:?}", lines.with("WARN"));
}

#[tokio::test(start_paused = true)]
async fn a_stop_reads_the_roster_again_after_one_failure() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let (node, faults, _) = stage.apart("a").await;
    let a = starts.candidate(&node, MS, MS).await;
    let _b = starts.candidate(&stage.node("b").await, MS, MS).await;
    faults.next(Verb::Candidates, [Fault::LoseRequest]);
    let _ = a.stop(20 * SECOND).await;
    sleep(5 * SECOND).await;
    starts.assert_warm(&lines);
}

#[tokio::test(start_paused = true)]
async fn one_late_renewal_does_not_make_the_shards_of_a_leaver_cold() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let (node, faults, _) = stage.apart("a").await;
    let _a = starts.member(&node, 8, 100 * MS, MS).await;
    let _b = starts.member(&stage.node("b").await, 8, 100 * MS, MS).await;
    starts.settle().await;
    faults.always(Verb::Renew, Fault::Late(1700 * MS));
    until("a renewal is late", || faults.met() > 0).await;
    sleep(1700 * MS).await;
    faults.heal();
    sleep(500 * MS).await;
    let _ = node.shutdown(10 * SECOND).await;
    sleep(5 * SECOND).await;
    starts.assert_warm(&lines);
}

#[tokio::test(start_paused = true)]
async fn a_leaver_asks_another_member_if_its_ready_successor_withdraws() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let a = starts.member(&stage.node("a").await, 12, 100 * MS, 5 * SECOND).await;
    let b = starts.member(&stage.node("b").await, 12, 100 * MS, MS).await;
    let c = starts.member(&stage.node("c").await, 12, 100 * MS, MS).await;
    starts.settle().await;
    let _ = tokio::join!(a.stop(60 * SECOND), async {
        sleep(SECOND).await;
        b.stop(5 * SECOND).await
    });
    until("c leads all", || c.leading().len() == 12).await;
    sleep(SECOND).await;
    starts.assert_warm(&lines);
}

/// The warm-ups of a member share its bandwidth. Those that the plan gives it take 7 s of the search's 9 s.
#[tokio::test(start_paused = true)]
async fn further_warm_ups_do_not_starve_those_that_would_be_in_time() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let mut members = Vec::new();
    for id in ["a", "b", "c"] {
        let link = Arc::new(tokio::sync::Mutex::new(()));
        let group = stage.node(id).await.shards("g", 12).warm_up(move |_| {
            let link = link.clone();
            async move {
                for _ in 0..35 {
                    let _turn = link.lock().await;
                    sleep(100 * MS).await;
                }
            }
        });
        let starts = starts.clone();
        members.push(group.lead(move |_, term| starts.clone().work(term, MS)).await.unwrap());
    }
    starts.settle().await;
    assert!(members.iter().all(|member| member.leading().len() == 4));
    let _ = members.remove(0).stop(18 * SECOND).await;
    sleep(SECOND).await;
    starts.assert_warm(&lines);
}

#[tokio::test(start_paused = true)]
async fn candidates_that_all_stop_beside_a_slow_worker_do_not_warn() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let a = starts.candidate(&stage.node("a").await, MS, 12 * SECOND).await;
    let b = starts.candidate(&stage.node("b").await, MS, MS).await;
    let _ = tokio::join!(a.stop(20 * SECOND), async {
        sleep(100 * MS).await;
        b.stop(20 * SECOND).await
    });
    assert_eq!(lines.with(COLD), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn members_that_all_stop_do_not_warn() {
    for delay in [0, 50, 300, 1000] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let starts = Starts::default();
        let a = starts.member(&stage.node("a").await, 4, 100 * MS, 2 * SECOND).await;
        let b = starts.member(&stage.node("b").await, 4, 100 * MS, 2 * SECOND).await;
        starts.settle().await;
        stage.faults.everything(&Fault::Slow(2 * MS));
        let _ = tokio::join!(a.stop(20 * SECOND), async {
            sleep(delay * MS).await;
            b.stop(20 * SECOND).await
        });
        assert_eq!(lines.with(COLD), [""; 0], "{delay} ms apart");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_removed_during_its_move_is_no_cold_start() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let mut members = Vec::new();
    for id in ["a", "b"] {
        let (names, read) = watch::channel(BTreeSet::from(["x".to_owned(), "y".to_owned()]));
        let group = stage.node(id).await.partitions("g", read).warm_up(|_| sleep(4 * SECOND));
        members.push((group.lead(|_, term| obeys(term)).await.unwrap(), names));
    }
    sleep(10 * SECOND).await;
    members[0].0.set_weight(0);
    sleep(2 * SECOND).await;
    for (_, names) in &members {
        names.send_replace(BTreeSet::new());
        sleep(100 * MS).await;
    }
    sleep(SECOND).await;
    assert_eq!(lines.with("WARN"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_documented_time_leaves_room_for_a_candidate_that_hangs() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let node = stage.node("a").await;
    let warm_up = 200 * MS;
    let _a = starts.candidate(&node, warm_up, MS).await;
    let _b = starts.candidate(&stage.node("b").await, HANGS, MS).await;
    let _c = starts.candidate(&stage.node("c").await, warm_up, MS).await;
    let _ = node.shutdown(2 * SECOND + 5 * warm_up).await;
    sleep(SECOND).await;
    starts.assert_warm(&lines);
}

#[tokio::test(start_paused = true)]
async fn a_search_that_cannot_succeed_leaves_the_worker_its_time() {
    let stage = Stage::new();
    let starts = Starts::default();
    let a = starts.candidate(&stage.node("a").await, MS, 6 * SECOND).await;
    let _b = starts.candidate(&stage.node("b").await, MS, MS).await;
    stage.faults.everything(&Fault::Slow(1500 * MS));
    starts.settle().await;
    assert_eq!(a.stop(8 * SECOND).await, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_leaver_dials_a_member_again_after_one_failure() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let fault = Arc::new(Mutex::new(None));
    let next_dial = fault.clone();
    let (_fitness, own) = watch::channel(None);
    let health = leasehold::extension::Health::new(own, move |_| {
        Box::pin(std::future::ready(next_dial.lock().unwrap().take().map_or(Ok(()), Err)))
    });
    let group = stage.node("a").await.shards("g", 2).health(health).warm_up(|_| sleep(MS));
    let a = group.lead(|_, term| obeys(term)).await.unwrap();
    let _b = starts.member(&stage.node("b").await, 2, MS, MS).await;
    starts.settle().await;
    *fault.lock().unwrap() = Some(Arc::<str>::from("connection reset"));
    let _ = a.stop(20 * SECOND).await;
    sleep(5 * SECOND).await;
    starts.assert_warm(&lines);
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_that_ends_while_the_old_worker_finishes_is_still_used() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let starts = Starts::default();
    let a = starts.candidate(&stage.node("a").await, MS, 2 * SECOND).await;
    let _b = starts.candidate(&stage.node("b").await, 6 * SECOND, MS).await;
    assert_eq!(a.stop(10 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    starts.assert_warm(&lines);
}
