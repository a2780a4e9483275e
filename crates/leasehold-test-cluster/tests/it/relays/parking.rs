//! A key whose calls fail holds up no other.

use super::dispatcher::{Answer, Dispatcher, Hooks, SETTLE};
use crate::{SECOND, seeds};
use leasehold::topic::Topics;
use leasehold_test_cluster::run;
use tokio::time::sleep;

#[test]
fn each_kind_of_failure_parks_only_its_key_and_says_why() {
    run(seeds(1), async |cluster| {
        let dispatcher = Dispatcher::start(cluster, 2, |relay| relay.at_once(8).timeout(5 * SECOND)).await;
        let odd = dispatcher.database.topic("orders").send("odd", &"a secret").await?;
        dispatcher.send("odd", 2).await;
        for (key, answer) in [("dead", Answer::Refuse), ("hang", Answer::Hang), ("panic", Answer::Panic)] {
            dispatcher.answer(key, answer);
            dispatcher.send(key, 3).await;
        }
        dispatcher.send_to_each(10, 3).await;
        dispatcher.until_delivered_to("c", SETTLE).await;
        sleep(SETTLE).await;

        for (key, error) in [
            ("dead", "https://hooks.example/<hidden> has refused"),
            ("hang", "the call has not returned within 5s"),
            ("panic", "the call panicked: as the receiver has asked"),
            ("odd", "does not decode as `u64`"),
        ] {
            let parked = dispatcher.parked(key).await.unwrap();
            assert!(parked.error.contains(error) && !parked.error.contains("secret"), "{parked:?}");
            assert!(parked.waiting == 3 && parked.failures > 1, "{parked:?}");
        }
        assert_eq!((dispatcher.relay.parked(2).await?.len(), dispatcher.stall().as_str()), (2, ""));

        for key in ["dead", "hang", "panic"] {
            dispatcher.answer(key, Answer::Accept);
        }
        assert!(dispatcher.skip("odd", &odd).await);
        assert_eq!(dispatcher.relay.retry_all().await?, 3);
        dispatcher.until_delivered(SETTLE).await;
        assert_eq!(dispatcher.receivers().terms.len(), 1, "I37");
        Ok(())
    });
}

#[test]
fn pauses_double_unless_the_call_chooses_one_or_an_operator_ends_it() {
    run(seeds(1), async |cluster| {
        let dispatcher = Dispatcher::start(cluster, 1, |relay| relay).await;
        let wishes = [("busy", 30 * SECOND), ("gone", 86_400 * SECOND)];
        for (key, wait) in wishes {
            dispatcher.answer(key, Answer::RetryAfter(wait));
            dispatcher.send(key, 1).await;
        }
        dispatcher.answer("dead", Answer::Refuse);
        dispatcher.send("dead", 1).await;
        sleep(3 * SETTLE).await;

        for (key, pauses) in [("dead", &[1, 2, 4, 8, 16, 32][..]), ("busy", &[30, 30, 30])] {
            let calls = dispatcher.calls(key);
            for (index, pause) in pauses.iter().enumerate() {
                // The poll and three slow commits can come on top.
                let found = calls[index + 1].began - calls[index].began;
                assert!((*pause * SECOND..(pause + 8) * SECOND).contains(&found), "{key}: {found:?}");
            }
        }
        let gone = dispatcher.parked("gone").await.unwrap();
        assert!((3600 * SECOND..3620 * SECOND).contains(&gone.due.duration_since(gone.added_at)?));

        dispatcher.answer("gone", Answer::Accept);
        assert!(dispatcher.relay.retry("gone").await? && !dispatcher.relay.retry("no\0key").await?);
        dispatcher.until_delivered_to("gone", SETTLE / 4).await;
        Ok(())
    });
}

#[test]
fn an_outage_of_all_receivers_causes_no_storm_and_leaves_places_for_new_keys() {
    run(seeds(1), async |cluster| {
        let dispatcher = Dispatcher::start(cluster, 1, |relay| relay.at_once(16)).await;
        dispatcher.answer("c", Answer::Refuse);
        dispatcher.send_to_each(200, 1).await;
        sleep(SETTLE).await;
        dispatcher.send("well", 3).await;
        dispatcher.until_delivered_to("well", SETTLE / 2).await;

        let retries = Vec::from_iter(dispatcher.calls("c").into_iter().filter(|call| call.failures > 0));
        assert!(retries.len() > 50, "{}", retries.len());
        // Processes run in turns, so a call can begin a little after its round.
        assert!(retries.windows(9).all(|calls| calls[8].began - calls[0].began > SECOND * 9 / 10));
        dispatcher.answer("c", Answer::Accept);
        dispatcher.until_delivered(2 * SETTLE).await;
        assert!(dispatcher.receivers().most_open <= 16);
        Ok(())
    });
}

#[test]
fn retries_that_hang_leave_a_place_to_first_attempts() {
    for configure in [
        |relay: Hooks| relay.at_once(1).timeout(5 * SECOND),
        |relay: Hooks| relay.at_once(4).timeout(20 * SECOND),
    ] {
        run(seeds(1), async |cluster| {
            let dispatcher = Dispatcher::start(cluster, 1, configure).await;
            dispatcher.answer("c", Answer::Hang);
            dispatcher.send_to_each(12, 1).await;
            sleep(3 * SETTLE).await;
            dispatcher.send("well", 2).await;
            dispatcher.until_delivered_to("well", SETTLE * 3 / 4).await;
            Ok(())
        });
    }
}
