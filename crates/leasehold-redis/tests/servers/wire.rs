//! What networks do between a store and its server.

use crate::common::{
    behind_a_proxy, drive_until, exists, fast_forward, open, release, renew, replica, request, round, settle,
    swallow, win, within, won,
};
use leasehold_core::{Acquire, Force, LeaseStore, Predecessor, Renew};
use leasehold_testkit::{
    faults::{Direction, Framing, Proxy},
    outages::lost_answers,
    redis::RedisServer,
};
use std::pin::pin;

async fn warmed_up() -> (RedisServer, Proxy, leasehold_redis::RedisStore) {
    let (server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    // The scripts are known from here on: one request, one reply.
    round(&store, "warm").await;
    (server, proxy, store)
}

/// The reply of each verb is lost after the server has acted: what may be repeated is, and nothing is told wrongly (I7).
#[tokio::test]
async fn a_reply_that_is_lost_is_never_taken_for_a_no() {
    let (server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    lost_answers(&proxy, &store, ["{feed}:lease"; 3]).await;
    assert_eq!(crate::common::keys(&server), ["leasehold:{feed}:lease", "leasehold:{other}:lease"]);
}

/// Another replica takes the lease between a request and its repetition, which must not end the new term.
#[tokio::test]
async fn a_repetition_ends_nobody_who_came_after_the_first_request() {
    let (server, proxy, store) = warmed_up().await;
    let direct = open(&server.url()).await;
    let entry = || server.cli(&["GET", "leasehold:{job}:lease"]);
    for is_forced in [true, false] {
        let first = win(&store, "job").await.claim;
        let (held, broken) = (entry(), proxy.broken());
        proxy.lose_reply(1);
        let mut ending = pin!(async {
            if is_forced {
                let forced = store.force_release(&first.name, &replica("ops"), "stuck").await;
                assert_eq!(forced, Force::Forced { fence: first.fence, replica: first.replica.clone() });
            } else {
                release(&store, &first).await;
            }
        });
        drive_until(ending.as_mut(), || entry() != held).await;
        let next = won(direct.acquire(&request("job", "next")).await).claim;
        within(ending).await;
        assert_eq!(proxy.broken(), broken + 1);
        assert!(matches!(renew(&direct, &next).await, Renew::Renewed { .. }), "forced {is_forced}");
        release(&direct, &next).await;
    }
}

/// I7: the first request was carried out, its reply was lost, and the repetition is refused or never gets there.
#[tokio::test]
async fn what_was_perhaps_done_is_never_told_as_refused_for_what_became_of_its_repetition() {
    for refusal in ["min-replicas-to-write", "gone"] {
        let (server, proxy, store) = warmed_up().await;
        let request = request("job", "me");
        proxy.lose_reply(1);
        let mut asking = pin!(store.acquire(&request));
        drive_until(asking.as_mut(), || exists(&server, "leasehold:{job}:lease")).await;
        match refusal {
            "gone" => proxy.refuse(),
            setting => drop(server.cli(&["CONFIG", "SET", setting, "3"])),
        }
        let answer = within(asking).await;
        // A server that takes no writes still shows what the first one wrote.
        let is_known = refusal != "gone" && matches!(answer, Acquire::Granted(_));
        assert!(is_known || matches!(answer, Acquire::Unknown(_)), "{refusal}: {answer:?}");
        assert!(proxy.broken() > 0);
    }
}

#[tokio::test]
async fn a_request_that_is_swallowed_ends_with_an_unknown_outcome_and_the_way_is_found_again() {
    for direction in [Direction::Up, Direction::Down, Direction::Both] {
        let (_server, proxy, store) = warmed_up().await;
        let wanted = request("job", "me");
        proxy.blackhole(direction);
        let mut asking = pin!(store.acquire(&wanted));
        swallow(&proxy, asking.as_mut()).await;
        let answer = fast_forward(asking).await;
        assert!(matches!(answer, Acquire::Unknown(_)), "{direction:?}: {answer:?}");
        proxy.heal();
        proxy.reset();
        assert_eq!(settle(&store, &wanted).await.predecessor, Predecessor::None);
    }
}
