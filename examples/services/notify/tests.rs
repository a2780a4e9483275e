//! Runs the service's trees under seeded faults, with a simulated feed and database.

mod simulated;

use super::*;
use simulated::Simulated;
use tokio::time::sleep;

leasehold_test_cluster::exact_replay!();

#[test]
fn each_notification_is_delivered_once_and_in_order_under_faults() {
    leasehold_test_cluster::run(0..4, async |cluster| {
        let storage = Simulated::new(cluster);
        let shared = storage.clone();
        cluster.start(3, async move |replica| start(&replica, shared.clone(), "* * * * *").await).await;
        let partitions = cluster.network.sharded::<Api>(NAME, PARTITIONS)?;
        let layout = Layout::new(NAME, PARTITIONS)?;

        let users = Vec::from_iter((0..20).map(|n| format!("user{n}")));
        let work = async {
            for round in 0..10 {
                for user in &users {
                    // From the third round on, each user has muted the ads.
                    let mute = |reply| Api::Mute { user: user.clone(), topics: "ads".into(), reply };
                    while round == 2 && partitions.key(user).ask(mute).await.is_err() {
                        sleep(Duration::from_secs(1)).await;
                    }
                    let topic = if round < 2 || round % 2 == 0 { "news" } else { "ads" };
                    let fields = [("user", &**user), ("topic", topic), ("text", &round.to_string())];
                    storage.append(layout.shard_of(user), Entry::from_iter(fields)).await?;
                    sleep(Duration::from_millis(300)).await;
                }
            }
            Ok::<_, BoxError>(())
        };
        cluster.with_faults(work).await?;

        for user in users {
            let texts = storage.inbox(user.clone()).await?.into_iter().map(|notification| notification.text);
            assert_eq!(Vec::from_iter(texts), ["8", "6", "4", "2", "1", "0"], "the inbox of {user}");
        }
        assert!(storage.clean_ups() > 0);
        Ok(())
    });
}
