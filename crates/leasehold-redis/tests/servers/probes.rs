//! The probe for shards takes 64 scripts, and must not add to an overload.

use crate::common::{
    PAST_LIMIT, behind_a_proxy, calls, drive_until, drop_held, keep_all, lease, numbered, skip, win_all,
};
use leasehold_core::LeaseStore;
use leasehold_testkit::faults::{Direction, Framing};
use std::pin::pin;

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
