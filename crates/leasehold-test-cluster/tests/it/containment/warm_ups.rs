//! A member that cannot warm up says so, and no plan waits for it.

use super::{
    MINUTE, choose,
    tenants::{Release, Tenants, WarmUp},
};
use crate::{SECOND, seeds};
use leasehold::{BoxError, LeaseName, StoreHandle, presence::QuarantineCause};
use leasehold_test_cluster::{Cluster, run};
use std::collections::BTreeMap;
use tokio::time::sleep;

/// The members in quarantine, with the causes that `status` shows.
async fn quarantines(cluster: &Cluster) -> Result<BTreeMap<String, String>, BoxError> {
    let store = StoreHandle::new(cluster.node.store().clone());
    let mut causes = BTreeMap::new();
    for member in store.candidates(&LeaseName::new("tenants/members")?).await? {
        if let Some(cause) = QuarantineCause::read(&store, member.id).await? {
            causes.insert(member.replica.to_string(), cause);
        }
    }
    Ok(causes)
}

#[test]
#[ignore = "takes long"]
fn the_others_balance_beside_a_member_that_cannot_warm_up() {
    run(seeds(2), async |cluster| {
        let release = Release { balances_by_load: true, ..Release::default() };
        let tenants = Tenants::start(cluster, 4, 32, release).await;
        let warm_up = choose(cluster, &[WarmUp::Fails, WarmUp::Hangs]);
        tenants.add(cluster, 1, Release { warm_up, ..release }).await;
        tenants.set_loads(|tenant| if tenant == 0 { 8.0 } else { 1.0 });
        tenants.until_balanced(12.0, 3 * MINUTE).await;
        sleep(MINUTE).await;
        tenants.take_moves();
        sleep(3 * MINUTE).await;
        println!("beside a member whose warm-up {warm_up:?}, the busiest has {}", tenants.highest_load());
        assert!(tenants.highest_load() <= 12.0);
        assert_eq!(tenants.take_moves(), 0, "G11: the end of a quarantine moves shards among the others");
        tenants.roll_out(cluster, "r5", release).await;
        tenants.until_balanced(9.0, MINUTE).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_broken_release_is_quarantined_at_the_first_step_and_still_takes_what_is_left() {
    run(seeds(2), async |cluster| {
        let tenants = Tenants::start(cluster, 2, 8, Release::default()).await;
        let (warm_up, error) = choose(cluster, &[(WarmUp::Fails, "no route"), (WarmUp::Panics, "no cache")]);
        tenants.add(cluster, 1, Release { warm_up, ..Release::default() }).await;
        sleep(2 * SECOND).await;
        cluster.stop("r1").await;
        let causes = quarantines(cluster).await?;
        assert!(causes.len() == 1 && causes["r3"].contains("the log of replica r3"), "{causes:?}");
        assert!(!causes["r3"].contains(error), "the user's error is in the store: {causes:?}");
        cluster.stop("r2").await;
        tenants.until_read(15 * SECOND).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_shard_that_warms_up_nowhere_puts_no_member_in_quarantine() {
    run(seeds(2), async |cluster| {
        let release = Release { warm_up: WarmUp::FailsFor(0), ..Release::default() };
        let tenants = Tenants::start(cluster, 3, choose(cluster, &[12, 6]), release).await;
        cluster.restart(tenants.host_of(0).unwrap()).await;
        for _ in 0..12 {
            assert_eq!(quarantines(cluster).await?, BTreeMap::new());
            sleep(5 * SECOND).await;
        }
        tenants.until_read(SECOND).await;
        Ok(())
    });
}
