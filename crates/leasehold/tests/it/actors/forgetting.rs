//! The setting `forget_after`, and the warnings about its absence. The seeds test what is forgotten, and when.

use super::stage::{Lines, MS, SECOND, Stage};
use leasehold::{ConfigError, HoldError, Node, Stale};
use leasehold_core::{Verb, internal::forget::MANY_NAMES};
use leasehold_testkit::{Fault, steps::ok};
use tokio::time::{sleep, timeout};

const WARNING: &str = "each stays in the store for ever";

async fn has_finding(node: &Node) -> bool {
    node.store().diagnose().await.unwrap().iter().any(|finding| finding.code == "many-names")
}

#[tokio::test(start_paused = true)]
async fn a_time_below_half_a_minute_or_twice_the_ttl_is_refused() {
    let node = Stage::new().node("a").await;
    for (ttl, shortest) in [(SECOND, 30 * SECOND), (60 * SECOND, 120 * SECOND)] {
        let time = shortest.saturating_sub(MS);
        let expected = ConfigError::ForgetTooSoon { time, min: shortest };
        let lease = node.lease("l").ttl(ttl).forget_after(time).acquire().await;
        let place = node.semaphore("s", 2).ttl(ttl).forget_after(time).acquire().await;
        for refused in [lease, place] {
            assert!(matches!(refused, Err(HoldError::Config(error)) if error == expected));
        }
        node.lease("l").ttl(ttl).forget_after(shortest).acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_keeps_its_name_although_callers_with_the_setting_have_left_their_request() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let minute = 60 * SECOND;
    stage.faults.always(Verb::Acquire, Fault::Slow(600 * MS));
    let leaver = |after| timeout(after, node.lease("l").forget_after(minute).hold(async |_| ()));
    let (_, _, held) = tokio::join!(leaver(200 * MS), leaver(400 * MS), node.lease("l").hold(async |_| ()));
    let _ = held.unwrap();
    sleep(3 * minute).await;
    assert_eq!(node.store().list("").await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_names_of_every_kind_of_hold_are_forgotten() {
    let node = Stage::new().node("a").await;
    let minute = 60 * SECOND;
    let lease = |name| node.lease(name).forget_after(minute);
    let _ = lease("hold").hold(async |_| ()).await.unwrap();
    let _ = lease("first").and("second").and_shared("third").hold(async |_| ()).await.unwrap();
    lease("guard").acquire().await.unwrap().release().await.unwrap();
    let _ = lease("shared").shared().hold(async |_| ()).await.unwrap();
    let _ = node.semaphore("pool", 2).forget_after(minute).hold(async |_, _| ()).await.unwrap();
    // The second caller gets the lease in one request with the release of the first.
    let queued = || lease("queued").hold(async |_| sleep(SECOND).await);
    let _ = tokio::try_join!(queued(), queued()).unwrap();
    assert_eq!(node.store().list("").await.unwrap().len(), 8);
    sleep(2 * minute).await;
    assert_eq!(node.store().list("").await.unwrap(), []);
}

/// The refusal makes the node raise the counter, by a term of its own.
#[tokio::test(start_paused = true)]
async fn a_name_is_forgotten_again_after_a_resource_has_refused_one_of_its_old_tokens() {
    let node = Stage::new().node("a").await;
    let minute = 60 * SECOND;
    let mut terms = Vec::new();
    for _ in 0..2 {
        let hold = node.lease("order").forget_after(minute).hold(async |term| ok(term));
        terms.push(hold.await.unwrap().output);
    }
    sleep(2 * minute).await;
    terms[0].outranked(Stale { presented: terms[0].fence(), highest: terms[1].fence() });
    sleep(SECOND).await;
    assert_eq!(node.store().list("").await.unwrap().len(), 1);
    sleep(2 * minute).await;
    assert_eq!(node.store().list("").await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_the_node_warns_once_of_many_names_that_stay_and_the_diagnosis_does_too() {
    let (lines, _captured) = Lines::capture_from(tracing::Level::WARN);
    let node = Stage::new().node("a").await;
    let hold = async |lease: leasehold::Lease| lease.acquire().await.unwrap().release().await.unwrap();
    for number in 1..MANY_NAMES {
        hold(node.lease(format!("order/{number}"))).await;
    }
    // Neither a name that returns nor one that is forgotten counts.
    hold(node.lease("order/1")).await;
    hold(node.lease("cart").forget_after(60 * SECOND)).await;
    assert_eq!(lines.with(WARNING), [""; 0]);
    assert!(!has_finding(&node).await);

    for name in ["one more", "and another"] {
        hold(node.lease(name)).await;
        assert_eq!(lines.with(WARNING).len(), 1);
        assert!(has_finding(&node).await);
    }
}
