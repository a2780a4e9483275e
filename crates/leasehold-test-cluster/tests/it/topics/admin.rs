//! An operator pauses, rebuilds and waits for consumers, beside faults (I38).

use super::{
    lose_commits_after, produce,
    shop::{SETTLE, Shop},
};
use crate::{
    MS, SECOND, seeds,
    support::waits::{IN_DOUBT_FOR, PATIENCE, until_ok, with_faults},
};
use leasehold::{
    BoxError,
    admin::{AdminErrorKind, Feeds, Rewind},
    relay::Call,
    topic::Start,
};
use leasehold_test_cluster::{Replica, run};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

#[test]
#[ignore = "takes long"]
fn a_projection_is_rebuilt_beside_faults() {
    run(seeds(6), async |cluster| {
        let shop = Shop::with_inbox(cluster, 3, 4).await;
        let inbox = Feeds::new(shop.database.clone()).consumer("inbox");
        let rebuild = async {
            sleep(rand::random_range(5000..15_000) * MS).await;
            until_ok("a pause", async || inbox.pause().await).await;
            let applied = shop.applied("inbox");
            sleep(rand::random_range(0..20_000) * MS).await;
            until_ok("a rewind", async || inbox.rewind(Rewind::Beginning).await).await;
            sleep(IN_DOUBT_FOR).await;
            assert_eq!(shop.applied("inbox"), applied, "I38");
            shop.empty("inbox");
            until_ok("the end of the pause", async || inbox.resume().await).await;
        };
        tokio::select! {
            () = with_faults(cluster, 90 * SECOND, rebuild) => {}
            never = produce(&shop) => never,
        }
        sleep(IN_DOUBT_FOR).await;
        inbox.wait_until_caught_up(PATIENCE).await?;
        shop.until_applied(&["inbox"], Duration::ZERO).await;
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_wait_covers_what_has_survived_lost_commits() {
    run(seeds(3), async |cluster| {
        let shop = Shop::with_inbox(cluster, 2, 4).await;
        let inbox = Feeds::new(shop.database.clone()).consumer("inbox");
        let last_failover = Mutex::new(None);
        let remember = || *last_failover.lock().unwrap() = Some((Instant::now(), shop.applied("inbox")));
        let waits = async {
            for _ in 0..30 {
                sleep(SECOND).await;
                let mut before = shop.database.events("orders");
                inbox.wait_until_caught_up(PATIENCE).await.unwrap();
                // A failover during the last look can undo batches that the wait has rightly seen.
                let undone = last_failover.lock().unwrap().take().filter(|(at, _)| at.elapsed() < 250 * MS);
                let kept = shop.database.events("orders");
                before.retain(|event| kept.contains(event));
                for applied in undone.map(|(_, applied)| applied).into_iter().chain([shop.applied("inbox")]) {
                    before.retain(|event| applied.get(&event.key).is_none_or(|ids| !ids.contains(&event.id)));
                }
                assert_eq!(before, [], "I38");
            }
        };
        tokio::select! {
            () = waits => {}
            never = produce(&shop) => never,
            never = lose_commits_after(&shop, remember) => never,
        }
        Ok(())
    });
}

#[test]
fn a_wait_ends_before_quiet_shards_store_their_offsets() {
    run(seeds(1), async |cluster| {
        let shop = Shop::with_inbox(cluster, 1, 8).await;
        let inbox = Feeds::new(shop.database.clone()).consumer("inbox");
        for _ in 0..5 {
            shop.order_in(0, 8, 1).await;
            let began = Instant::now();
            inbox.wait_until_caught_up(SETTLE).await?;
            assert!(began.elapsed() < 3 * SECOND, "{:?}", began.elapsed());
            shop.until_applied(&["inbox"], Duration::ZERO).await;
        }
        Ok(())
    });
}

#[test]
fn a_pause_during_a_batch_is_no_stall_and_outlasts_a_restart() {
    run(seeds(1), async |cluster| {
        let shop = Shop::with_inbox(cluster, 2, 2).await;
        let inbox = Feeds::new(shop.database.clone()).consumer("inbox");
        shop.notes().delay = 5 * SECOND;
        shop.order(10).await;
        inbox.pause().await?;
        let applied = shop.applied("inbox");
        let terms = shop.notes().terms.len();
        shop.order(10).await;
        let error = inbox.wait_until_caught_up(10 * SETTLE).await.unwrap_err();
        assert!(error.kind() == AdminErrorKind::TimedOut && error.to_string().contains("paused"), "{error}");
        assert_eq!(shop.notes().terms.len(), terms, "no shard has moved");

        for replica in ["r1", "r2"] {
            cluster.restart(replica).await;
        }
        sleep(SETTLE).await;
        assert_eq!(shop.applied("inbox"), applied, "I38");
        assert_eq!([shop.stall("inbox", "0/2"), shop.stall("inbox", "1/2")], ["", ""]);
        inbox.resume().await?;
        shop.until_applied(&["inbox"], SETTLE).await;
        Ok(())
    });
}

#[test]
fn a_pause_that_a_failover_loses_lets_the_consumer_go_on() {
    run(seeds(1), async |cluster| {
        let shop = Shop::with_inbox(cluster, 1, 2).await;
        let feeds = Feeds::new(shop.database.clone());
        shop.order(10).await;
        let standby = shop.database.snapshot();
        feeds.consumer("inbox").pause().await?;
        feeds.consumer("inbox").rewind(Rewind::Beginning).await?;
        shop.empty("inbox");
        sleep(SETTLE).await;

        shop.database.fail_over(standby);
        assert!(!feeds.list().await?[0].is_paused());
        shop.order(10).await;
        shop.until_applied(&["inbox"], SETTLE).await;
        Ok(())
    });
}

#[test]
fn a_paused_relay_begins_no_call_and_keeps_its_term() {
    run(seeds(1), async |cluster| {
        let shop = Shop::new(cluster);
        let feeds = Feeds::new(shop.database.clone());
        feeds.subscribe("orders", "relay:hooks", 1, Start::First).await?;
        let calls = Arc::new(Mutex::new(Vec::new()));
        let (relay, made, noted) = (shop.orders.relay("hooks").await?, calls.clone(), shop.clone());
        let main = async move |replica: Replica| {
            let (relay, made, noted) = (relay.clone(), made.clone(), noted.clone());
            let call = move |call: Call<u64>| {
                made.lock().unwrap().push(*call.value());
                async {
                    sleep(5 * SECOND).await;
                    Ok::<_, BoxError>(())
                }
            };
            let work = move |term| {
                noted.notes().terms.push(String::new());
                relay.run(term, call.clone())
            };
            replica.keep(replica.node.election("hooks").lead(work).await?);
            Ok(())
        };
        cluster.start(2, main).await;
        sleep(SETTLE).await;
        for value in 1..=3 {
            shop.orders.send("ann", &value).await?;
        }
        sleep(2 * SECOND).await;
        feeds.consumer("relay:hooks").pause().await?;
        sleep(10 * SETTLE).await;
        assert_eq!(*calls.lock().unwrap(), [1], "I38");
        assert_eq!(shop.stall("relay:hooks", "0/1"), "");

        feeds.consumer("relay:hooks").resume().await?;
        sleep(SETTLE).await;
        assert_eq!(*calls.lock().unwrap(), [1, 2, 3]);
        assert_eq!(shop.notes().terms.len(), 1);
        Ok(())
    });
}
