//! The seconds in which shards with a state are unserved. A term that waits for a load does not serve. Each test
//! also checks that no shard waits for a load beside a finished copy, and prints the figures of the guide.

mod feeds;

use super::fleet::DOWN;
use crate::actors::stage::{MS, SECOND};
use feeds::{Feeds, Release, Totals};
use futures_util::future::join_all;
use leasehold_testkit::Fault;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const GROUP: Release = Release {
    shards: Some(12),
    keeps_warm: true,
    pauses: false,
    load: Some(Duration::from_secs(20)),
    fails: |_| false,
    source_capacity: usize::MAX,
    move_within: Duration::from_secs(45),
};
const ELECTION: Release = Release { shards: None, ..GROUP };
const SLOW_WITH_DEFAULTS: Release =
    Release { load: Some(Duration::from_secs(90)), move_within: Duration::from_secs(30), ..GROUP };
/// The times of `ops/kubernetes/service.yaml`.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
const PRE_STOP: Duration = Duration::from_secs(5);
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// Replaces all replicas as a Deployment does with `maxSurge: 1`: the next pod starts while the last one stops.
async fn deploy(replicas: usize, release: Release, stop_within: Duration) -> Totals {
    let mut feeds = Feeds::start(replicas, release).await;
    let begun = tokio::time::Instant::now();
    let mut stops = Vec::new();
    for step in 0..replicas {
        sleep(3 * SECOND).await;
        let id = format!("n{step}");
        feeds.add(&id, release).await;
        feeds.until_ready(&id).await;
        sleep(PROBE_PERIOD).await;
        stops.push(feeds.stop(&format!("r{step}"), PRE_STOP, stop_within));
    }
    assert!(join_all(stops).await.iter().all(Result::is_ok));
    let took = begun.elapsed();
    sleep(60 * SECOND).await;
    let totals = feeds.take_totals().await;
    println!("a deploy on {replicas} takes {took:?}: {totals:?}; {release:?}");
    totals
}

#[tokio::test(start_paused = true)]
async fn a_deploy_of_a_group_costs_no_second() {
    assert!(deploy(3, GROUP, STOP_WITHIN).await.unserved < SECOND);
}

/// A deploy without pauses: a replica stops as soon as the new one is ready, and the next starts meanwhile. The seed
/// chooses the ids, and with them the standbys. The stop leaves 6 s for the search, and a load takes 15 s.
async fn check_hasty_deploy(seed: u32, replicas: usize, shards: u32, pre_stop: Duration) {
    let release = Release { shards: Some(shards), load: Some(15 * SECOND), ..GROUP };
    let ids: Vec<_> = (0..2 * replicas).map(|replica| format!("s{seed}x{replica}")).collect();
    let (old_ids, new_ids) = ids.split_at(replicas);
    let mut feeds = Feeds::start_with_ids(old_ids, release).await;
    let mut stops = Vec::new();
    for (old, new) in old_ids.iter().zip(new_ids) {
        feeds.add(new, release).await;
        feeds.until_ready(new).await;
        sleep(100 * MS).await;
        stops.push(feeds.stop(old, pre_stop, 14 * SECOND));
        sleep(seed % 4 * 150 * MS).await;
    }
    assert!(join_all(stops).await.iter().all(Result::is_ok));
    let Totals { unserved, .. } = feeds.take_totals().await;
    assert!(unserved < SECOND, "{shards} shards on {replicas}, seed {seed}: {unserved:?}");
}

#[tokio::test(start_paused = true)]
async fn a_join_does_not_cost_another_member_its_copies() {
    check_hasty_deploy(41, 3, 12, Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_with_room_stands_by_for_a_shard_whose_first_choice_has_none() {
    check_hasty_deploy(36, 4, 8, PRE_STOP).await;
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_that_stands_by_for_nothing_does_not_hurry_a_deploy() {
    check_hasty_deploy(1, 3, 2, PRE_STOP).await;
}

#[tokio::test(start_paused = true)]
async fn a_replaced_standby_finishes_a_load_that_a_handoff_has_begun() {
    check_hasty_deploy(34, 4, 8, PRE_STOP).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_member_keeps_its_copies_of_the_shards_of_a_leaver() {
    check_hasty_deploy(35, 4, 8, PRE_STOP).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_deploys_cost_no_second_whatever_the_ids() {
    for (replicas, shards) in [(2, 12), (3, 1), (3, 12), (4, 8)] {
        for seed in 0..50 {
            let pre_stop = if seed < 25 { Duration::ZERO } else { PRE_STOP };
            check_hasty_deploy(seed, replicas, shards, pre_stop).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_deploy_of_an_election_costs_no_second() {
    for release in [ELECTION, Release { shards: None, ..SLOW_WITH_DEFAULTS }] {
        assert!(deploy(3, release, STOP_WITHIN).await.unserved < SECOND);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_deploy_of_eight_members_costs_no_second_and_overloads_none() {
    let totals = deploy(8, Release { shards: Some(32), ..GROUP }, STOP_WITHIN).await;
    assert!(totals.unserved < SECOND && totals.busiest <= 8, "{totals:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_deploy_costs_no_second_although_loads_outlast_the_default_limits() {
    assert!(deploy(3, SLOW_WITH_DEFAULTS, STOP_WITHIN).await.unserved < SECOND);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_deploy_costs_no_second_although_loads_slow_each_other_down() {
    assert!(deploy(3, Release { source_capacity: 4, ..GROUP }, 60 * SECOND).await.unserved < SECOND);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn without_copies_a_deploy_costs_no_second_if_the_stop_has_time_for_the_loads() {
    assert!(deploy(3, Release { keeps_warm: false, ..GROUP }, 60 * SECOND).await.unserved < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_leaver_prefers_a_copy_to_a_newcomer_that_still_loads() {
    for load in [GROUP.load, None] {
        let mut feeds = Feeds::start(3, GROUP).await;
        feeds.add("new", Release { load, ..GROUP }).await;
        feeds.stop("r0", 2 * SECOND, STOP_WITHIN).await.unwrap();
        assert!(feeds.take_totals().await.unserved < SECOND, "{load:?}");
    }
}

/// For some shards, the first two members that the leaver asks are newcomers.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_leaver_finds_a_third_member_if_the_loads_of_two_hang() {
    let mut feeds = Feeds::start(3, Release { load: Some(SECOND), ..GROUP }).await;
    for id in ["n0", "n1", "n2"] {
        feeds.add(id, Release { load: None, ..GROUP }).await;
    }
    // The replaced standbys have dropped their copies by then.
    sleep(610 * SECOND).await;
    feeds.stop("r0", Duration::ZERO, STOP_WITHIN).await.unwrap();
    assert!(feeds.take_totals().await.unserved < SECOND);
}

/// No load fits into the leaver's search, so it must choose among members that are not ready.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_leaver_passes_over_members_whose_loads_have_timed_out() {
    let mut feeds = Feeds::start(2, GROUP).await;
    for id in ["n0", "n1", "n2"] {
        feeds.add(id, Release { load: None, ..GROUP }).await;
    }
    sleep(610 * SECOND).await;
    feeds.stop("r0", Duration::ZERO, STOP_WITHIN).await.unwrap();
    assert!(feeds.until_served().await <= 20 * SECOND);
}

/// The first warm-up times out before the term, or while the worker waits for it.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_term_that_starts_cold_after_a_timeout_goes_to_a_replica_that_has_a_copy() {
    for release in [Release { shards: Some(2), ..GROUP }, ELECTION] {
        for (before, after) in [(610, 5), (5, 610)] {
            let mut feeds = Feeds::start(1, release).await;
            feeds.add("hung", Release { load: None, ..release }).await;
            sleep(before * SECOND).await;
            feeds.crash("r0").await;
            sleep(after * SECOND).await;
            feeds.add("healthy", release).await;
            feeds.take_totals().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_loads_that_a_leaver_has_started_on_further_members_end_with_its_search() {
    let mut feeds = Feeds::start(1, GROUP).await;
    for id in ["n0", "n1", "n2", "n3"] {
        feeds.add(id, SLOW_WITH_DEFAULTS).await;
    }
    feeds.stop("r0", SECOND, STOP_WITHIN).await.unwrap();
    // Each of the 12 shards is loaded by its new holder, and by its standby. A few replaced standbys finish.
    assert!(feeds.running_loads() <= 2 * 12 + 4, "{}", feeds.running_loads());
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_replaced_copy_outlasts_the_slow_load_of_the_new_standby() {
    let mut feeds = Feeds::start(3, SLOW_WITH_DEFAULTS).await;
    feeds.add("new", SLOW_WITH_DEFAULTS).await;
    sleep(70 * SECOND).await;
    feeds.crash("r0").await;
    assert!(feeds.take_totals().await.unserved < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_term_whose_load_hangs_goes_to_the_first_replica_that_has_a_copy() {
    for release in [GROUP, ELECTION] {
        let mut feeds = Feeds::start(1, release).await;
        feeds.add("hung", Release { load: None, ..release }).await;
        sleep(5 * SECOND).await;
        feeds.crash("r0").await;
        sleep(5 * SECOND).await;
        feeds.add("healthy", release).await;
        feeds.take_totals().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_copies_serve_soon_after_an_outage_of_about_one_ttl() {
    for release in [GROUP, ELECTION] {
        for fault in [DOWN, Fault::Hang] {
            for seconds in 8..=12 {
                let feeds = Feeds::start(3, release).await;
                sleep(seconds * 700 * MS).await;
                feeds.outage(&fault, seconds * SECOND).await;
                let gap = feeds.until_served().await;
                println!(
                    "{:?} shards, {fault:?} for {seconds} s: {gap:?} unserved afterwards",
                    release.shards
                );
                assert!(gap <= 6 * SECOND, "{gap:?}");
                feeds.take_totals().await;
            }
        }
    }
}

/// The leases and the workers' data are in one database, so its outage also makes all replicas unfit.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_copies_outlast_an_outage_that_makes_all_replicas_unfit() {
    const IDS: [&str; 3] = ["r0", "r1", "r2"];
    for release in [GROUP, ELECTION] {
        for seconds in [8, 11, 30] {
            let feeds = Feeds::start(3, release).await;
            tokio::join!(feeds.outage(&DOWN, seconds * SECOND), async {
                sleep(7 * SECOND).await;
                IDS.iter().for_each(|id| feeds.set_fit(id, false));
            });
            for id in IDS {
                sleep(500 * MS).await;
                feeds.set_fit(id, true);
            }
            let gap = feeds.until_served().await;
            assert!(gap <= 5 * SECOND, "{:?} shards, {seconds} s: {gap:?}", release.shards);
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn an_unfit_member_with_copies_leaves_the_shards_of_a_crash_to_a_fit_one() {
    let mut feeds = Feeds::start(3, GROUP).await;
    feeds.set_fit("r1", false);
    sleep(SECOND).await;
    feeds.crash("r0").await;
    sleep(60 * SECOND).await;
    feeds.until_served().await;
    assert_eq!(feeds.served_by("r2"), 12);
}

#[tokio::test(start_paused = true)]
async fn an_unfit_member_with_a_copy_does_not_take_a_paused_shard() {
    let release = Release { shards: Some(1), pauses: true, load: Some(SECOND), ..GROUP };
    let mut feeds = Feeds::start(2, release).await;
    let standby = if feeds.served_by("r0") == 1 { "r1" } else { "r0" };
    feeds.set_fit(standby, false);
    for id in ["n0", "n1", "n2"] {
        feeds.add(id, release).await;
    }
    for _ in 0..3 {
        sleep(5 * SECOND).await;
        feeds.until_served().await;
        let server = feeds.server_of(0).unwrap();
        assert_ne!(server, standby);
        feeds.crash(&server).await;
    }
    for _ in 0..60 {
        sleep(250 * MS).await;
        assert_eq!(feeds.server_of(0), None, "the shard is paused");
    }
}

/// The times cover a quarantine, and the pause in which the member is tried again.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_member_whose_loads_hang_gets_no_shard_of_one_that_crashes() {
    let release = Release { keeps_warm: false, load: Some(5 * SECOND), ..SLOW_WITH_DEFAULTS };
    for seconds in [70, 100, 130, 150, 250] {
        let mut feeds = Feeds::start(3, release).await;
        feeds.add("hung", Release { load: None, ..release }).await;
        sleep(seconds * SECOND).await;
        feeds.crash("r0").await;
        let gap = feeds.until_served().await;
        println!("a crash {seconds} s after the start of a member that hangs: {gap:?} unserved");
        assert!(gap <= 6 * SECOND, "{gap:?}");
    }
}

/// Each load outlasts its move, so the newcomers are in quarantine or on probation at each of these times.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_crash_costs_only_one_load_although_all_or_most_members_are_slow() {
    let load = 20 * SECOND;
    let release = Release { keeps_warm: false, load: Some(load), ..SLOW_WITH_DEFAULTS };
    for (old, new) in [(1, 1), (1, 2), (2, 2)] {
        for seconds in [70, 115, 130] {
            let mut feeds = Feeds::start(old, release).await;
            for number in 0..new {
                feeds.add(&format!("n{number}"), release).await;
            }
            sleep(seconds * SECOND).await;
            feeds.crash("r0").await;
            let gap = feeds.until_served().await;
            let busiest = feeds.take_totals().await.busiest;
            println!("{old} old and {new} new members, a crash after {seconds} s: {gap:?}, {busiest} on one");
            assert!(gap <= load + 2 * SECOND, "{gap:?} after {seconds} s, with {old} old and {new} new");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_is_ready_when_its_copies_are_loaded() {
    // The second of two members stands by for all shards, and loads four at once.
    for (release, seconds) in [(ELECTION, 20), (GROUP, 60), (Release { keeps_warm: false, ..GROUP }, 0)] {
        let release = Release { move_within: SECOND, ..release };
        let mut feeds = Feeds::start(1, release).await;
        feeds.add("new", release).await;
        let waited = feeds.until_ready("new").await.as_secs();
        assert!((seconds * 2 / 3..=seconds).contains(&waited), "{waited} s for {release:?}");
    }
}

/// Replaces three replicas as [`deploy`] does, but gives up once a new one has been unready for `deadline`.
/// Returns how many were replaced.
async fn roll_out(feeds: &mut Feeds, prefix: &str, release: Release, deadline: Duration) -> usize {
    for step in 0..3 {
        let id = format!("{prefix}{step}");
        feeds.add(&id, release).await;
        if timeout(deadline, feeds.until_ready(&id)).await.is_err() {
            return step;
        }
        feeds.stop(&format!("r{step}"), PRE_STOP, STOP_WITHIN).await.unwrap();
    }
    3
}

async fn check_stopped_rollout(old: Release, new: Release, deadline: Duration) -> Feeds {
    let mut feeds = Feeds::start(3, old).await;
    assert_eq!(roll_out(&mut feeds, "n", new, deadline).await, 0, "{new:?}");
    assert_eq!(feeds.served_by("n0"), 0);
    assert!(feeds.take_totals().await.unserved < SECOND);
    feeds
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_release_whose_warm_ups_fail_stops_its_rollout_until_the_mend() {
    for release in [ELECTION, GROUP, Release { shards: Some(1), ..GROUP }] {
        let feeds =
            check_stopped_rollout(release, Release { fails: |_| true, ..release }, 150 * SECOND).await;
        feeds.mend();
        timeout(300 * SECOND, feeds.until_ready("n0")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_release_whose_loads_fail_or_hang_is_not_ready_after_the_time_limit() {
    for release in [ELECTION, GROUP] {
        for new in [Release { load: None, ..release }, Release { fails: |_| true, ..release }] {
            check_stopped_rollout(release, new, 700 * SECOND).await;
        }
    }
}

/// With two shards, some newcomers stand by only for the corrupt one.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn one_corrupt_shard_does_not_stop_a_rollout() {
    let corruptions: [fn(u32) -> bool; 2] = [|shard| shard == 0, |shard| shard == 1];
    for (shards, pauses) in [(12, false), (2, false), (2, true)] {
        for fails in corruptions {
            for prefix in ["m", "n", "o"] {
                let release = Release { shards: Some(shards), pauses, fails, ..GROUP };
                let mut feeds = Feeds::start(3, release).await;
                assert_eq!(
                    roll_out(&mut feeds, prefix, release, 90 * SECOND).await,
                    3,
                    "{prefix}: {release:?}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_replica_whose_warm_ups_fail_is_ready_by_its_term() {
    for release in [ELECTION, GROUP] {
        let release = Release { fails: |_| true, ..release };
        let mut feeds = Feeds::start(1, release).await;
        assert_eq!(feeds.until_ready("r0").await, Duration::ZERO);
        feeds.stop("r0", Duration::ZERO, STOP_WITHIN).await.unwrap();
        feeds.add("restarted", release).await;
        timeout(30 * SECOND, feeds.until_ready("restarted")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_no_longer_has_anything_to_load_is_ready() {
    let mut feeds = check_stopped_rollout(GROUP, Release { fails: |_| true, ..GROUP }, 10 * SECOND).await;
    feeds.drain("n0");
    timeout(10 * SECOND, feeds.until_ready("n0")).await.unwrap();
    feeds.stop("n0", Duration::ZERO, STOP_WITHIN).await.unwrap();
}
