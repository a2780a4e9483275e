//! Elections, shards, trees, services and entities leave by the same rules, whatever their first candidate does.

use super::{
    choose,
    fleet::SETTLE,
    shop::{LEADERS, Msg, Shop, WarmUp},
};
use crate::{MS, SECOND, seeds, support::waits::within};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{
    Cluster,
    extension::{Moment, disturb_at, put_behind_firewall},
    run,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const QUICK: WarmUp = WarmUp::Takes(Duration::from_millis(1500));

/// `r1` leads everything. The others have these warm-ups, wait in this order, and are too new to get shards for balance.
async fn start(cluster: &Cluster, others: &[WarmUp]) -> Shop {
    let shop = Shop::default();
    let add = async |warm_up: WarmUp| {
        let shop = shop.clone();
        cluster.start(1, async move |replica| shop.clone().serve(replica, warm_up).await).await;
    };
    add(QUICK).await;
    sleep(SETTLE + 2 * SECOND).await;
    for warm_up in others {
        add(*warm_up).await;
        sleep(200 * MS).await;
    }
    sleep(10 * SECOND + (cluster.seed() % 13) as u32 * 310 * MS).await;
    shop.record().cold.clear();
    shop
}

async fn until_led(shop: &Shop, limit: Duration) {
    let check = async || {
        let led = shop.record().terms.values().filter(|term| term.check().is_ok()).count();
        if led == LEADERS { Ok(()) } else { Err(led) }
    };
    within(limit, "I19: not all leases are led", check).await;
}

/// Stops `r1`, while `meanwhile` happens to its candidates.
async fn assert_warm_stop(cluster: &Cluster, shop: &Shop, meanwhile: impl Future<Output = ()>) {
    let began = Instant::now();
    tokio::join!(cluster.stop("r1"), meanwhile);
    let took = began.elapsed();
    until_led(shop, 3 * SECOND).await;
    assert_eq!(shop.record().cold, [""; 0], "I31: these terms began cold");
    assert_eq!(shop.record().refused_locks, [""; 0], "I31: a leader was refused its locks");
    assert!(took < 12 * SECOND, "a worker or a search has used up the time: {took:?}");
}

#[test]
#[ignore = "takes long"]
fn slow_warm_ups_are_waited_for() {
    run(seeds(3), async |cluster| {
        let slow = WarmUp::Takes(choose(cluster, &[2500, 5000, 8000]) * MS);
        let shop = start(cluster, &[slow; 4]).await;
        assert_warm_stop(cluster, &shop, async {}).await;
        assert_eq!(shop.record().terms["plain"].replica().as_str(), "r2", "the first in line is passed over");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn successors_that_hang_or_fail_are_passed_over() {
    run(seeds(4), async |cluster| {
        use WarmUp::{Fails, Hangs};
        let others =
            [[Hangs, QUICK, QUICK], [Hangs, Hangs, QUICK], [Fails, Hangs, QUICK], [Hangs, Fails, QUICK]];
        let shop = start(cluster, &choose(cluster, &others)).await;
        assert_warm_stop(cluster, &shop, async {}).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_successor_that_dies_stalls_or_cannot_serve_is_replaced() {
    run(seeds(6), async |cluster| {
        let shop = start(cluster, &[QUICK; 2]).await;
        let fault = async {
            match cluster.seed() % 3 {
                0 => put_behind_firewall(cluster, "r2", choose(cluster, &[true, false])),
                kind => {
                    sleep(choose(cluster, &[1000, 0]) * MS).await;
                    if kind == 1 { cluster.crash("r2").await } else { cluster.pause("r2", 8 * SECOND).await }
                }
            }
        };
        assert_warm_stop(cluster, &shop, fault).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_successor_that_leaves_in_any_step_costs_no_warm_up() {
    run(seeds(5), async |cluster| {
        let shop = start(cluster, &[QUICK; 2]).await;
        let second_stop = async {
            sleep(choose(cluster, &[1800, 700, 0, 2100, 1550, 1650, 2400]) * MS).await;
            cluster.stop("r2").await;
        };
        assert_warm_stop(cluster, &shop, second_stop).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_slow_successor_is_preferred_to_one_that_hangs() {
    run(seeds(1), async |cluster| {
        let shop = start(cluster, &[WarmUp::Hangs, WarmUp::Takes(8 * SECOND)]).await;
        cluster.stop("r1").await;
        until_led(&shop, 3 * SECOND).await;
        for term in shop.record().terms.values() {
            assert_eq!(term.replica().as_str(), "r3", "{term:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn calls_that_are_drained_get_their_locks() {
    run(seeds(4), async |cluster| {
        let shop = start(cluster, &[QUICK]).await;
        let till = cluster.network.proxy::<Msg>("till")?;
        let carts: Entities<Msg> = cluster.network.entities("carts", 1)?;
        let sell = async {
            for _ in 0..12 {
                if cluster.seed() % 2 == 0 {
                    call!(till, Msg::Sell).unwrap();
                } else {
                    till.tell(Msg::Restock).await.unwrap();
                    sleep(350 * MS).await;
                }
            }
        };
        let fill_cart = async {
            for _ in 0..12 {
                if cluster.seed() % 2 == 0 {
                    call!(carts.key("a"), Msg::Sell).unwrap();
                } else {
                    carts.key("a").tell(Msg::Restock).await.unwrap();
                }
            }
        };
        assert_warm_stop(cluster, &shop, async { _ = tokio::join!(sell, fill_cart) }).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn stops_beside_faults_leave_each_lease_with_one_leader() {
    run(seeds(4), async |cluster| {
        let odd = choose(cluster, &[WarmUp::Hangs, WarmUp::Takes(5 * SECOND), WarmUp::Fails]);
        let shop = start(cluster, &[odd, QUICK]).await;
        for moment in [Moment::HandoffProposed, Moment::HandoffReady, Moment::HandoffReleased] {
            let leader = shop.record().terms["plain"].replica().to_string();
            tokio::join!(disturb_at(cluster, moment), cluster.stop(leader));
            cluster.heal().await;
            until_led(&shop, 70 * SECOND).await;
        }
        Ok(())
    });
}
