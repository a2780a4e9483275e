//! A quiet source moves no shards, and small changes delay no moves.

use super::{
    MINUTE, choose,
    tenants::{Release, Tenants},
};
use crate::{SECOND, seeds};
use leasehold_test_cluster::{Cluster, run};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

const fn usual_load(tenant: usize) -> f64 {
    if tenant < 2 { 2000.0 } else { 100.0 }
}

fn by_load() -> Release {
    Release { balances_by_load: true, ..Release::default() }
}

async fn busy_group(cluster: &Cluster, count: usize) -> Tenants {
    let tenants = Tenants::start(cluster, 4, count, by_load()).await;
    tenants.set_loads(usual_load);
    sleep(2 * MINUTE).await;
    tenants.take_moves();
    tenants
}

#[test]
#[ignore = "takes long"]
fn a_pause_of_the_traffic_keeps_the_placement() {
    run(seeds(1), async |cluster| {
        let tenants = busy_group(cluster, 32).await;
        tenants.set_loads(|_| 0.0);
        sleep(10 * MINUTE).await;
        tenants.set_loads(usual_load);
        let highest = tenants.highest_load();
        sleep(5 * MINUTE).await;
        let moves = tenants.take_moves();
        println!("a pause of ten minutes: {moves} moves; the busiest then has {highest}");
        assert!(moves <= 4 && highest <= 2200.0, "{moves} moves, and a load of {highest}");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn rare_records_move_nothing_also_after_a_deploy_and_a_crash() {
    run(seeds(1), async |cluster| {
        let tenants = busy_group(cluster, 12).await;
        tenants.set_loads(|_| 0.0);
        sleep(MINUTE).await;
        for replica in ["r1", "r2", "r3", "r4"] {
            cluster.restart(replica).await;
        }
        cluster.crash(choose(cluster, &["r1", "r2", "r3"])).await;
        cluster.heal().await;
        sleep(2 * MINUTE).await;
        tenants.take_moves();
        let mut rng = StdRng::seed_from_u64(cluster.seed());
        for _ in 0..240 {
            tenants.set_loads(|_| if rng.random_ratio(1, 60) { 0.2 } else { 0.0 });
            sleep(5 * SECOND).await;
        }
        tenants.set_loads(usual_load);
        let moves = tenants.take_moves();
        let highest = tenants.highest_load();
        println!("twenty quiet minutes: {moves} moves; the busiest then has {highest}");
        assert!(moves <= 4 && highest <= 2200.0, "{moves} moves, and a load of {highest}");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_load_that_stays_low_is_balanced_in_the_end() {
    run(seeds(1), async |cluster| {
        let tenants = busy_group(cluster, 12).await;
        tenants.set_loads(|_| 1.0);
        tenants.until_balanced(3.0, 18 * MINUTE).await;
        sleep(2 * MINUTE).await;
        let moves = tenants.take_moves();
        println!("a load that stays low: {moves} moves");
        assert!(moves <= 6, "{moves} moves, where 4 are needed");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn changing_partitions_do_not_delay_the_relief_by_new_members() {
    run(seeds(2), async |cluster| {
        let release = choose(cluster, &[Release::default(), by_load()]);
        let tenants = Tenants::start(cluster, 2, 32, release).await;
        let churn = async {
            for first in 1..100 {
                tenants.set(first..first + 32);
                tenants.set_loads(|_| 1.0);
                sleep(20 * SECOND).await;
            }
        };
        let relief = async {
            sleep(choose(cluster, &[5, 79, 92, 81, 70]) * SECOND).await;
            tenants.add(cluster, 2, release).await;
            let began = Instant::now();
            tenants.until_balanced(9.0, 6 * MINUTE).await;
            began.elapsed()
        };
        let took = tokio::select! {
            () = churn => unreachable!(),
            took = relief => took,
        };
        println!("relief beside changing partitions: {took:.0?}");
        assert!(took <= 40 * SECOND, "the relief takes {took:?}");
        Ok(())
    });
}
