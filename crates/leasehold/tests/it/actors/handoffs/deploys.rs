//! A member leaves a group whose warm-ups are slow, just after its replacement has joined.

use super::player::HANGS;
use crate::actors::stage::{MS, SECOND, Stage, obeys};
use leasehold::{Stopped, Term, shards::Shards};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::Semaphore, time::sleep};

const SHARE: usize = 8;

/// What all warm-ups read from. It serves one member's share at full speed.
struct Source {
    readers: Semaphore,
    warm_ups: AtomicUsize,
    cold_starts: AtomicUsize,
}

impl Source {
    async fn load(self: Arc<Self>, time: Duration) {
        self.warm_ups.fetch_add(1, Relaxed);
        if time == HANGS {
            return sleep(time).await;
        }
        for _ in 0..time.as_millis() / 100 {
            let _permit = self.readers.acquire().await.unwrap();
            sleep(100 * MS).await;
        }
    }

    async fn work(self: Arc<Self>, term: Term) {
        self.cold_starts.fetch_add(usize::from(term.take_warmed::<()>().is_none()), Relaxed);
        term.quiescing().await;
    }

    async fn join(self: &Arc<Self>, stage: &Stage, id: &str, warm_up: Duration) -> Shards {
        let group = stage.node(id).await.shards("g", 4 * SHARE as u32);
        let source = self.clone();
        let group = group.warm_up(move |_| source.clone().load(warm_up));
        let source = self.clone();
        group.lead(move |_, term| source.clone().work(term)).await.unwrap()
    }
}

#[derive(Debug)]
struct Replacement {
    /// The share of the new member is last.
    shares: Vec<usize>,
    warm_ups: usize,
    cold_starts: usize,
}

/// The search may take 9 s.
async fn replace_one(old_warm_up: Duration, new_warm_up: Duration) -> Replacement {
    let stage = Stage::new();
    let source =
        Arc::new(Source { readers: Semaphore::new(SHARE), warm_ups: 0.into(), cold_starts: 0.into() });
    let mut members = Vec::new();
    for id in ["a", "b", "c", "d"] {
        members.push(source.join(&stage, id, old_warm_up).await);
    }
    sleep(35 * SECOND).await;
    source.warm_ups.store(0, Relaxed);
    source.cold_starts.store(0, Relaxed);
    members.push(source.join(&stage, "e", new_warm_up).await);
    sleep(2 * SECOND).await;
    assert_eq!(members.remove(0).stop(18 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    Replacement {
        shares: members.iter().map(|member| member.leading().len()).collect(),
        warm_ups: source.warm_ups.load(Relaxed),
        cold_starts: source.cold_starts.load(Relaxed),
    }
}

#[tokio::test(start_paused = true)]
async fn shards_follow_the_plan_if_all_warm_ups_are_too_slow() {
    assert_eq!(replace_one(10 * SECOND, 10 * SECOND).await.shares, [SHARE; 4]);
}

#[tokio::test(start_paused = true)]
async fn further_candidates_do_not_use_up_the_source_of_the_warm_ups() {
    let replacement = replace_one(6 * SECOND, 6 * SECOND).await;
    assert_eq!(replacement.cold_starts, 0, "I31: {replacement:?}");
    assert_eq!(replacement.warm_ups, SHARE + 1);
}

#[tokio::test(start_paused = true)]
async fn all_shards_pass_over_a_member_that_hangs_once_another_was_quicker() {
    let replacement = replace_one(2500 * MS, HANGS).await;
    assert_eq!(replacement.cold_starts, 0, "I31: {replacement:?}");
    assert_eq!(replacement.shares[3], 0, "{replacement:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_hangs_is_passed_over_even_if_only_one_warm_up_fits() {
    let replacement = replace_one(5 * SECOND, HANGS).await;
    assert_eq!(replacement.shares[3], 0, "{replacement:?}");
    assert_eq!(replacement.shares.iter().sum::<usize>(), 4 * SHARE);
}

#[tokio::test(start_paused = true)]
async fn one_small_shard_does_not_draw_the_others_to_its_member() {
    let stage = Stage::new();
    let warm_ups = Arc::new(AtomicUsize::new(0));
    let mut members = Vec::new();
    for id in ["a", "b", "c", "d", "e"] {
        let warm_ups = warm_ups.clone();
        let warm_up =
            move |_| sleep(if warm_ups.fetch_add(1, Relaxed) == 0 { 100 * MS } else { 10 * SECOND });
        let group = stage.node(id).await.shards("g", 20).warm_up(warm_up);
        members.push(group.lead(|_, term| obeys(term)).await.unwrap());
    }
    sleep(10 * SECOND).await;
    assert_eq!(warm_ups.load(Relaxed), 0);
    assert_eq!(members.remove(0).stop(18 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    assert_eq!(members.iter().map(|member| member.leading().len()).collect::<Vec<_>>(), [5; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_new_member_is_waited_for_although_the_old_ones_are_warm_at_once() {
    let replacement = replace_one(Duration::ZERO, 6 * SECOND).await;
    assert_eq!(replacement.cold_starts, 0, "I31: {replacement:?}");
    assert_eq!(replacement.shares[3], SHARE - 1, "{replacement:?}");
}
