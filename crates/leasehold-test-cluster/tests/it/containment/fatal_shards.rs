//! A shard that kills its hosts is paused, and no healthy one is.

use super::{
    MINUTE, choose,
    tenants::{Release, Tenants},
};
use crate::{MS, SECOND, seeds};
use futures_util::future::join_all;
use leasehold_test_cluster::{Cluster, extension, run};
use std::{cell::Cell, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const REPLICAS: [&str; 4] = ["r1", "r2", "r3", "r4"];
const COUNT: usize = 16;
const FATAL: usize = 0;
/// Enough for a lease and a membership to expire, and less than that with the shortest pause.
const TAKEOVER: Duration = Duration::from_secs(16);

async fn start(cluster: &Cluster) -> Tenants {
    start_with(cluster, Release::default()).await
}

async fn start_with(cluster: &Cluster, release: Release) -> Tenants {
    let release = Release {
        pauses: true,
        has_witness: choose(cluster, &[false, true]),
        balances_by_load: choose(cluster, &[false, false, true, true]),
        ..release
    };
    let tenants = Tenants::start(cluster, REPLICAS.len(), COUNT, release).await;
    tenants.set_loads(|_| 1.0);
    tenants
}

/// For `length`, kills each replica that has been doomed for `after`, and restarts it as a kubelet does. Returns the number of crashes.
async fn kill(cluster: &Cluster, length: Duration, after: Duration, is_doomed: impl Fn(&str) -> bool) -> u32 {
    let crashes = Cell::new(0);
    let supervise = async |replica| {
        let mut back_off = 10 * SECOND;
        let mut safe_at = Instant::now();
        loop {
            sleep(100 * MS).await;
            if !is_doomed(replica) {
                safe_at = Instant::now();
            } else if safe_at.elapsed() >= after {
                crashes.set(crashes.get() + 1);
                cluster.crash(replica).await;
                sleep(back_off).await;
                back_off = (back_off * 2).min(5 * MINUTE);
                cluster.restart(replica).await;
                safe_at = Instant::now();
            }
        }
    };
    let _ = timeout(length, join_all(REPLICAS.map(supervise))).await;
    crashes.get()
}

async fn contains_fatal_shard(cluster: &Cluster, release: Release) {
    let tenants = start_with(cluster, release).await;
    let after = choose(cluster, &[5, 0, 60]) * SECOND;
    let measure = async {
        sleep(5 * MINUTE).await;
        let mut unread = 0;
        for _ in 0..600 {
            unread += tenants.unread().iter().filter(|tenant| **tenant != FATAL).count();
            sleep(SECOND).await;
        }
        unread as f64 / 6.0 / (COUNT - 1) as f64
    };
    let is_host = |replica: &str| tenants.host_of(FATAL).as_deref() == Some(replica);
    let (crashes, percent) = tokio::join!(kill(cluster, 15 * MINUTE, after, is_host), measure);
    println!("fatal after {after:?}: {crashes} crashes; the others are unread for {percent:.1}%");
    assert!(percent <= 3.0 && crashes <= 10, "{crashes} crashes, and {percent:.1}% unread");
}

#[test]
#[ignore = "takes long"]
fn warm_standbys_do_not_spread_a_shard_that_kills_its_hosts() {
    run(seeds(2), async |cluster| {
        contains_fatal_shard(cluster, Release { keeps_warm: true, ..Release::default() }).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn the_other_shards_are_read_beside_one_that_kills_its_hosts() {
    run(seeds(3), async |cluster| {
        contains_fatal_shard(cluster, Release::default()).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_pause_outlives_all_members_and_a_shard_that_has_worked_loses_its_strikes() {
    run(seeds(1), async |cluster| {
        let tenants = start(cluster).await;
        let kill_host = async |limit| {
            tenants.until_read(limit).await;
            sleep(3 * SECOND).await;
            cluster.crash(tenants.host_of(FATAL).unwrap()).await;
            sleep(12 * SECOND).await;
            cluster.heal().await;
        };
        for _ in 0..5 {
            kill_host(2 * MINUTE).await;
        }
        join_all(REPLICAS.map(|replica| cluster.crash(replica))).await;
        cluster.heal().await;
        sleep(30 * SECOND).await;
        assert_eq!(tenants.host_of(FATAL), None, "four strikes mean at least a minute");
        tenants.until_read(5 * MINUTE).await;
        sleep(130 * SECOND).await;
        for _ in 0..3 {
            kill_host(4 * SECOND).await;
        }
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn outages_deploys_and_the_loss_of_a_zone_pause_nothing() {
    run(seeds(2), async |cluster| {
        let tenants = start(cluster).await;
        for hangs in [false, true, false, true] {
            for replica in REPLICAS {
                extension::cut_off_store(cluster, replica, hangs);
            }
            sleep(12 * SECOND).await;
            cluster.heal().await;
            tenants.until_read(TAKEOVER).await;
            sleep(5 * SECOND).await;
        }
        for replica in REPLICAS.repeat(2) {
            cluster.restart(replica).await;
            tenants.until_read(3 * SECOND).await;
        }
        // The second replica of the zone has just taken shards of the first.
        for replica in ["r1", "r2"] {
            cluster.crash(replica).await;
            tenants.until_read(TAKEOVER).await;
        }
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn all_shards_are_read_soon_after_the_rollback_of_a_release_that_crashes_everywhere() {
    run(seeds(1), async |cluster| {
        let tenants = start(cluster).await;
        let after = choose(cluster, &[20, 5, 60]) * SECOND;
        kill(cluster, 10 * MINUTE, after, |replica| !tenants.on(replica).is_empty()).await;
        cluster.heal().await;
        let began = Instant::now();
        tenants.until_read(2 * MINUTE).await;
        println!("all are read {:.0?} after the rollback", began.elapsed());
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_group_with_mixed_settings_comes_to_rest_after_a_fatal_shard_and_other_faults() {
    run(seeds(2), async |cluster| {
        let tenants = start(cluster).await;
        tenants.roll_out(cluster, "r4", Release::default()).await;
        kill(cluster, MINUTE, 5 * SECOND, |replica| tenants.on(replica).contains(&FATAL)).await;
        cluster.heal().await;
        for _ in 0..3 {
            cluster.disturb().await;
        }
        cluster.heal().await;
        tenants.until_read(5 * MINUTE).await;
        tenants.until_balanced(4.0, 18 * MINUTE).await;
        tenants.take_moves();
        sleep(MINUTE).await;
        assert_eq!(tenants.take_moves(), 0, "G11: shards still move");
        Ok(())
    });
}
