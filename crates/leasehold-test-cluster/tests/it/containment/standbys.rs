//! A group that keeps warm comes to rest after any faults, also while only some members have the setting.

use super::{
    MINUTE, choose,
    tenants::{Release, Tenants, WarmUp},
};
use crate::{SECOND, seeds};
use leasehold_test_cluster::{Cluster, run};
use std::collections::BTreeMap;
use tokio::time::sleep;

async fn disturb_until_at_rest(cluster: &Cluster, tenants: &Tenants) {
    for _ in 0..2 {
        cluster.disturb().await;
    }
    cluster.heal().await;
    tenants.until_read(5 * MINUTE).await;
    tenants.until_balanced(3.0, 18 * MINUTE).await;
    // Suspects get their warm standbys after two minutes.
    sleep(150 * SECOND).await;
    tenants.take_moves();
    tenants.take_warm_ups();
    sleep(40 * SECOND).await;
    assert_eq!((tenants.take_moves(), tenants.take_warm_ups()), (0, 0), "G11: moves and warm-ups go on");
}

fn release(cluster: &Cluster) -> Release {
    Release {
        keeps_warm: true,
        has_witness: choose(cluster, &[true, false]),
        balances_by_load: choose(cluster, &[false, false, true]),
        ..Release::default()
    }
}

#[test]
#[ignore = "takes long"]
fn each_shard_has_a_warm_standby_again_after_faults() {
    run(seeds(4), async |cluster| {
        let tenants = Tenants::start(cluster, 4, 12, release(cluster)).await;
        tenants.set_loads(|_| 1.0);
        disturb_until_at_rest(cluster, &tenants).await;
        tenants.take_cold_starts();
        cluster.crash(choose(cluster, &["r1", "r2", "r3", "r4"])).await;
        tenants.until_read(11 * SECOND).await;
        assert_eq!(tenants.take_cold_starts(), 0);
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_group_in_which_only_some_members_keep_warm_comes_to_rest() {
    run(seeds(3), async |cluster| {
        let release = Release { pauses: choose(cluster, &[false, true, true, false]), ..release(cluster) };
        let with_setting = choose(cluster, &[2, 1, 3, 2, 2]);
        let tenants = Tenants::start(cluster, with_setting, 12, release).await;
        tenants.add(cluster, 4 - with_setting, Release { keeps_warm: false, ..release }).await;
        tenants.set_loads(|_| 1.0);
        disturb_until_at_rest(cluster, &tenants).await;
        cluster.crash(choose(cluster, &["r1", "r4", "r2"])).await;
        tenants.until_read(25 * SECOND).await;
        Ok(())
    });
}

/// Returns once all tenants are read. Panics if one waits for more than a few seconds beside a finished copy.
async fn assert_no_needless_wait(tenants: &Tenants) {
    let mut waits = BTreeMap::<usize, u32>::new();
    for _ in 0..180 {
        if tenants.unread().is_empty() {
            return;
        }
        let waiting = tenants.unread_beside_copies().into_iter();
        waits = waiting.map(|tenant| (tenant, waits.get(&tenant).map_or(0, |seconds| seconds + 1))).collect();
        assert!(
            waits.values().all(|seconds| *seconds <= 8),
            "I35: these tenants wait beside copies: {waits:?}"
        );
        sleep(SECOND).await;
    }
    panic!("I19: these tenants have no worker: {:?}", tenants.unread());
}

#[test]
#[ignore = "takes long"]
fn no_shard_waits_beside_a_copy_in_a_deploy_with_faults_and_loads_that_hang() {
    run(seeds(4), async |cluster| {
        let release = Release { warm_up: WarmUp::Slow, ..release(cluster) };
        let tenants = Tenants::start(cluster, 3, 8, release).await;
        let hangs = Release { warm_up: WarmUp::Hangs, ..release };
        let without_setting = Release { keeps_warm: false, ..release };
        let other = choose(cluster, &[hangs, without_setting, release, hangs, hangs]);
        tenants.add(cluster, 1, other).await;
        for replica in ["r1", "r2"] {
            cluster.disturb().await;
            cluster.heal().await;
            // The leases of replicas that have crashed or stalled must first expire.
            sleep(12 * SECOND).await;
            assert_no_needless_wait(&tenants).await;
            tenants.roll_out(cluster, replica, release).await;
            assert_no_needless_wait(&tenants).await;
            tenants.until_ready(replica, 3 * MINUTE).await;
        }
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_new_replica_is_ready_only_if_it_can_load_some_shard() {
    run(seeds(4), async |cluster| {
        let release = Release { pauses: choose(cluster, &[false, true, true]), ..release(cluster) };
        let tenants = Tenants::start(cluster, 3, choose(cluster, &[2, 8, 3, 2, 8]), release).await;
        let broken = choose(cluster, &[WarmUp::Fails, WarmUp::Panics, WarmUp::Fails, WarmUp::Hangs]);
        tenants.add(cluster, 1, Release { warm_up: broken, ..release }).await;
        sleep(2 * MINUTE).await;
        assert!(!tenants.is_ready("r4") && tenants.unread().is_empty(), "{broken:?}");

        tenants.add(cluster, 1, Release { warm_up: WarmUp::FailsFor(0), ..release }).await;
        tenants.until_ready("r5", MINUTE).await;
        Ok(())
    });
}
