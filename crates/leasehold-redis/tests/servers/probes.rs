//! The probe for shards takes 64 scripts, and must not add to an overload.

use crate::common::{
    PAST_LIMIT, behind_a_proxy, calls, drive_until, drop_held, fresh, keep_all, lease, numbered, round, skip,
    win_all,
};
use leasehold_core::LeaseStore;
use leasehold_testkit::{
    faults::{Direction, Framing},
    steps::eventually,
};
use std::pin::pin;

/// I21: all nodes get their first crowd at the same peak, and their probes would delay the renewals.
#[tokio::test]
async fn a_crowd_adds_no_more_scripts_of_the_probe_than_it_has_requests() {
    let (server, store) = fresh().await;
    round(&store, "warm").await;
    let before = calls(&server, "eval");
    let probed = || calls(&server, "eval") - before;
    win_all(&store, &numbered("small", 5)).await;
    eventually("the probe has begun", async || probed() > 0).await;
    assert!(probed() <= 5, "{} scripts", probed());

    // Small crowds still complete the probe, and then share their scripts.
    for crowd in 0..64 {
        win_all(&store, &numbered(&format!("crowd {crowd}"), 5)).await;
    }
    assert_eq!(probed(), 64 + 1, "the probe, and the text of the batch");
}

#[tokio::test]
async fn a_caller_that_waits_for_the_probe_sends_only_the_rest() {
    let (server, store) = fresh().await;
    round(&store, "warm").await;
    let before = calls(&server, "eval");
    let held = win_all(&store, &numbered("held", 10)).await;
    keep_all(&store, &held).await;
    assert_eq!(calls(&server, "eval") - before, 64);
}

#[tokio::test]
async fn a_timeout_is_not_answered_with_a_probe_until_a_pause_has_passed() {
    let (server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    store.list("").await.unwrap();
    let held = win_all(&store, &numbered("held", 10)).await;
    let names: Vec<_> = held.iter().map(|held| held.claim.name.clone()).collect();
    proxy.hold(Direction::Down);
    let name = lease("job");
    let mut reading = pin!(store.inspect(&name));
    let sent = proxy.commands();
    drive_until(reading.as_mut(), || proxy.commands() > sent).await;
    skip(PAST_LIMIT).await;
    reading.await.unwrap_err();
    drop_held(&proxy).await;

    // A script is also sent by `EVAL` when the server does not have it yet.
    let before = calls(&server, "eval");
    let probes = || (calls(&server, "eval") - before) / 64;
    win_all(&store, &numbered("crowd", 20)).await;
    assert!(store.inspect_all(&names).await.iter().all(Result::is_ok));
    assert_eq!(probes(), 0);

    skip(PAST_LIMIT * 6).await;
    keep_all(&store, &held).await;
    assert_eq!(probes(), 1);
}
