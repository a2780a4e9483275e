//! Sharers and writers at unequal distances from the store. They exclude each other, and each is served in a bounded time.
//!
//! One patient writer ends each shared term, and so hides most ways to starve. So each of these has a scene beside the mixed load.

mod callers;
mod progress;

use crate::{MS, SECOND, seeds};
use callers::{
    Caller, NAMES, Plan,
    Role::{Draw, Once, Repeat, Schedule},
    TTL, Workload,
};
use futures_util::FutureExt;
use leasehold::{BoxError, Node};
use leasehold_test_cluster::{
    Cluster,
    extension::{Moment, cut_off_store, disturb_at, set_round_trips},
    run,
};
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use std::{ops::Range, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::sleep};

// Round trips to the store, in milliseconds.
const NEAR: Range<u32> = 2..7;
const MIDWAY: Range<u32> = 10..60;
const FAR: Range<u32> = 80..201;

/// For a caller behind only short work: a back-off of 3 s, and twenty of the longest round trips.
const SOON: Duration = Duration::from_secs(7);
/// For a caller behind a term or an entry of the roster that must expire.
const AFTER_EXPIRY: Duration = TTL.saturating_add(SOON);
/// For a writer that does not outwait a dead seat: one ttl until that is overdue, one until the term expires, and some tries.
const AFTER_HEALING: Duration = Duration::from_secs(36);
/// The bound of I19 and I20, at the longest ttl under random faults.
const RECOVERY: Duration = Duration::from_secs(6 + 60);

#[test]
#[ignore = "takes long"]
fn only_sharers_of_one_term_work_together_and_no_caller_starves() {
    run(seeds(8), async |cluster| {
        let fleet = Fleet::new(cluster);
        fleet.workload.expect_faults();
        let reader = Plan { ttl: 4 * SECOND, work: 200..1500, ..Plan::read() };
        let draw =
            |rng: &mut StdRng| Plan { ttl: rng.random_range(3..=6) * SECOND, work: 0..3000, ..any_call(rng) };
        fleet.add_mixed_load(&Repeat(reader).within(RECOVERY), &Draw(draw).within(RECOVERY)).await;
        fleet.add(MIDWAY, vec![Schedule(10 * SECOND).within(RECOVERY)]).await;
        for round in 0..3 {
            fleet.check_progress(SECOND).await?;
            match round {
                0 => disturb_at(cluster, Moment::Grant).await,
                1 => _ = tokio::join!(cluster.pause("r1", 10 * SECOND), cluster.crash("r2")),
                _ => cluster.disturb().await,
            }
            cluster.heal().await;
        }
        fleet.check_progress(SECOND).await?;
        assert!(fleet.workload.joins() > 0, "no term had two sharers");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn without_faults_every_sort_of_call_ends_in_time_and_no_hold_is_lost() {
    run(seeds(6), async |cluster| {
        let fleet = Fleet::new(cluster);
        // A call queues for each of its names.
        let bound = SOON * NAMES.len() as u32;
        fleet.add_mixed_load(&Repeat(Plan::read()).within(bound), &Draw(any_call).within(bound)).await;
        fleet.add(FAR, vec![Schedule(10 * SECOND).within(bound)]).await;
        fleet.check_progress(4 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_distant_sharer_joins_renews_and_leaves_beside_busy_readers() {
    run(seeds(6), async |cluster| {
        let fleet = Fleet::new(cluster);
        // A lone reader shares its seat with nobody, so each of its holds writes twice.
        let readers = if cluster.seed().is_multiple_of(2) { 4 } else { 1 };
        let wait = any_wait(cluster);
        for _ in 0..2 {
            let reader = Plan { wait, work: 20 * readers..60 * readers, ..Plan::read() };
            fleet.add(NEAR, vec![Repeat(reader).within(SOON); readers as usize]).await;
        }
        fleet
            .add(
                FAR,
                vec![
                    Repeat(Plan { wait, pause_before: 0..2000, work: 0..6000, ..Plan::read() }).within(SOON),
                ],
            )
            .await;
        fleet.check_progress(2 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_distant_writer_is_served_beside_readers_with_any_wait() {
    run(seeds(6), async |cluster| {
        let fleet = Fleet::new(cluster);
        let wait = any_wait(cluster);
        for _ in 0..2 {
            fleet
                .add(NEAR, vec![Repeat(Plan { wait, pause_before: 20..100, ..Plan::read() }).within(SOON); 4])
                .await;
        }
        fleet.add(FAR, vec![Repeat(Plan::write()).within(SOON)]).await;
        fleet.check_progress(2 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn distant_readers_are_served_beside_writers_that_never_pause() {
    run(seeds(4), distant_readers_and_busy_writers);
}

#[test]
#[ignore = "takes long"]
fn an_extension_is_heeded_although_one_writer_reads_it_late() {
    const SEED: u64 = 1_798_880_212_049;
    run(SEED..SEED + 1, distant_readers_and_busy_writers);
}

async fn distant_readers_and_busy_writers(cluster: &Cluster) -> Result<(), BoxError> {
    let fleet = Fleet::new(cluster);
    let mut callers = vec![Repeat(Plan { pause_before: 1..2, ..Plan::write() }).within(SOON)];
    if cluster.seed().is_multiple_of(2) {
        callers.push(Repeat(Plan { work: 0..100, ..Plan::read() }).within(SOON));
    }
    fleet.add_replicas(&[NEAR, NEAR], callers).await;
    fleet.add(FAR, vec![Repeat(Plan { pause_before: 0..3000, ..Plan::read() }).within(SOON); 2]).await;
    fleet.check_progress(2 * TTL).await
}

/// A renewal that loses its swaps writes nothing, so the seat of the distant sharer becomes overdue.
#[test]
#[ignore = "takes long"]
fn a_living_sharer_that_seems_dead_keeps_its_hold_and_shuts_no_reader_out() {
    run(seeds(3), async |cluster| {
        let fleet = Fleet::new(cluster);
        fleet.add(FAR, vec![Once(endless_read()).within(SOON)]).await;
        let reader = Plan { pause_before: 20..60, work: 0..20, ..Plan::read() };
        fleet.add(NEAR, vec![Repeat(reader).within(SOON)]).await;
        fleet
            .add(NEAR, vec![Repeat(Plan { wait: Some(Duration::ZERO), ..Plan::write() }).without_bound()])
            .await;
        fleet.check_progress(3 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_scheduled_writer_runs_beside_readers_that_never_pause() {
    run(seeds(4), async |cluster| {
        let fleet = Fleet::new(cluster);
        let mut callers = vec![Repeat(Plan::read()).within(SOON); 3];
        fleet.add(NEAR, callers.clone()).await;
        callers.push(Schedule(5 * SECOND).within(SOON));
        fleet.add(if cluster.seed().is_multiple_of(2) { NEAR } else { FAR }, callers).await;
        fleet.check_progress(2 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn an_impatient_writer_gets_through_after_a_sharer_has_failed() {
    run(seeds(12), async |cluster| {
        let fleet = Fleet::new(cluster);
        fleet.add(MIDWAY, vec![Once(endless_read()).without_bound(); 2]).await;
        fleet.add_rare_readers_and_an_impatient_writer().await;
        fleet.check_progress_without_r1(3 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn an_impatient_writer_gets_through_after_more_sharers_than_seats() {
    run(seeds(4), async |cluster| {
        let fleet = Fleet::new(cluster);
        // Holds with different ttls have a seat each.
        let crowd = (0..100).map(|number| Plan { ttl: TTL - number * MS, work: 2000..3000, ..Plan::read() });
        fleet.add(NEAR, crowd.map(|plan| Once(plan).within(SOON)).collect()).await;
        fleet.add_rare_readers_and_an_impatient_writer().await;
        fleet.check_progress(2 * TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_writer_does_not_wait_for_the_ttl_of_a_sharer_that_has_left() {
    run(seeds(3), async |cluster| {
        let fleet = Fleet::new(cluster);
        fleet.add(MIDWAY, vec![Once(endless_read()).without_bound()]).await;
        fleet.add(NEAR, vec![Once(Plan { ttl: 3600 * SECOND, ..Plan::read() }).within(SOON)]).await;
        fleet.add(NEAR, vec![Repeat(Plan::read()).within(AFTER_EXPIRY); 2]).await;
        fleet.add(FAR, vec![Repeat(Plan::write()).within(AFTER_EXPIRY)]).await;
        fleet.check_progress_without_r1(TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_writer_that_fails_while_it_waits_holds_readers_up_for_ten_seconds() {
    run(seeds(3), async |cluster| {
        let fleet = Fleet::new(cluster);
        fleet.add_readers_behind_a_writer(None, AFTER_EXPIRY).await;
        fleet.check_progress_without_r1(TTL).await
    });
}

#[test]
#[ignore = "takes long"]
fn a_writer_that_gives_up_while_its_link_is_cut_withdraws_afterwards() {
    run(seeds(2), async |cluster| {
        let fleet = Fleet::new(cluster);
        // The bound is below the time for which the writer's entry would stay.
        fleet.add_readers_behind_a_writer(Some(2 * SECOND), 4 * SECOND).await;
        fleet.workload.expect_faults();
        cut_off_store(cluster, "r1", false);
        sleep(2 * SECOND).await;
        cluster.heal().await;
        fleet.check_progress(SECOND).await
    });
}

/// Higher priorities and exclusive tries are rare, because a stream of either may starve others.
fn any_call(rng: &mut StdRng) -> Plan {
    let mut names = NAMES.map(|name| (name, rng.random_bool(0.75))).to_vec();
    names.shuffle(rng);
    names.truncate(rng.random_range(1..=NAMES.len()));
    Plan {
        names,
        ttl: TTL * rng.random_range(2..=4) / 2,
        priority: rng.random_bool(0.1).into(),
        wait: rng.random_bool(0.2).then(|| rng.random_range(0..3) * SECOND),
        cancel_after: rng.random_bool(0.2).then(|| rng.random_range(0..2000) * MS),
        pause_before: 0..1000,
        work: 0..200,
    }
}

fn any_wait(cluster: &Cluster) -> Option<Duration> {
    [Some(Duration::ZERO), Some(50 * MS), None][cluster.seed() as usize % 3]
}

fn endless_read() -> Plan {
    Plan { work: u32::MAX - 1..u32::MAX, ..Plan::read() }
}

struct Fleet<'a> {
    cluster: &'a Cluster,
    workload: Arc<Workload>,
}

impl<'a> Fleet<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, workload: Workload::new(cluster.seed()) }
    }

    /// Starts the next replica.
    async fn add(&self, round_trips: Range<u32>, callers: Vec<Caller>) {
        self.add_replicas(&[round_trips], callers).await;
    }

    /// Lasting faults spare only one of the replicas that are started together.
    async fn add_replicas(&self, round_trips: &[Range<u32>], callers: Vec<Caller>) {
        set_round_trips(round_trips.iter().map(|range| self.workload.millis(range.clone())));
        let workload = self.workload.clone();
        let start_callers = move |node: &Node| -> JoinSet<()> {
            callers.iter().map(|caller| workload.clone().play(node.clone(), caller.clone())).collect()
        };
        self.cluster.start(round_trips.len(), async move |replica| Ok(start_callers(&replica.node))).await;
    }

    async fn add_mixed_load(&self, reader: &Caller, other: &Caller) {
        let mut round_trips = [NEAR, MIDWAY, FAR];
        round_trips.rotate_left(self.cluster.seed() as usize % 3);
        self.add_replicas(&round_trips, [reader, reader, other, other, other].map(Caller::clone).into())
            .await;
    }

    /// The readers leave gaps, but none that lets a term expire. Each is held up for a ttl when the term heals.
    async fn add_rare_readers_and_an_impatient_writer(&self) {
        let reader = Plan { pause_before: 2000..6000, work: 0..50, ..Plan::read() };
        self.add_replicas(&[NEAR, MIDWAY], vec![Repeat(reader).within(AFTER_EXPIRY); 2]).await;
        let seed = self.cluster.seed();
        let wait = if seed.is_multiple_of(2) { Duration::ZERO } else { self.workload.millis(1..2000) };
        let writer = Plan { wait: Some(wait), pause_before: 1000..2000, ..Plan::write() };
        self.add(if seed % 4 < 2 { NEAR } else { FAR }, vec![Repeat(writer).within(AFTER_HEALING)]).await;
    }

    /// Returns when `r1` has waited for about a second beside a sharer that stays.
    async fn add_readers_behind_a_writer(&self, wait: Option<Duration>, bound: Duration) {
        let writer = Plan { ttl: 60 * SECOND, wait, pause_before: 2000..2001, ..Plan::write() };
        self.add(NEAR, vec![Once(writer).without_bound()]).await;
        let readers = async {
            self.add(NEAR, vec![Once(endless_read()).without_bound()]).await;
            self.add_replicas(&[NEAR, MIDWAY], vec![Repeat(Plan::read()).within(bound); 2]).await;
        };
        tokio::join!(readers, sleep(3 * SECOND));
    }

    async fn check_progress(&self, length: Duration) -> Result<(), BoxError> {
        self.workload.progress.check(length).await
    }

    /// `r1` crashes, stalls or loses the store, and does not come back.
    async fn check_progress_without_r1(&self, length: Duration) -> Result<(), BoxError> {
        sleep(self.workload.millis(1000..5000)).await;
        self.workload.expect_faults();
        match self.cluster.seed() % 3 {
            0 => self.cluster.crash("r1").await,
            // A pause whose future is dropped goes on.
            1 => _ = self.cluster.pause("r1", TTL).now_or_never(),
            _ => cut_off_store(self.cluster, "r1", true),
        }
        self.check_progress(length).await
    }
}
