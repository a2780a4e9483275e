//! Conformance cases for cancellation. A request whose future is dropped takes effect wholly or not at all,
//! and the store stays usable.
//!
//! [`Stepper::at_every_await`] calls its closure repeatedly, and drops the request one await later each time.
//! The closure returns `true` to stop, normally because the request has run to completion.
//!
//! Invariants such as I7 are listed in `docs/invariants.md`.

use super::subject::{Subject, candidacy, expect_held, fence, resource};
use crate::{
    fixtures::{lease, replica, won},
    stepper::Stepper,
};
use leasehold_core::{Acquire, Claim, Release, ReleaseOptions, Renew, Renewal, Scope};

/// A cancelled acquire has an unknown outcome (I7). Retrying with the same attempt id must resolve it.
pub(super) async fn a_dropped_acquire_was_sent_or_never_asked(s: Subject) {
    let mut last_fence = None;
    Stepper::at_every_await(async |stepper| {
        let request = s.request("feed", "a");
        let completed = stepper.run(s.store.acquire(&request)).await.is_some();
        let settled = won(s.other.acquire(&request).await).claim;
        assert!(last_fence.is_none_or(|last_fence| settled.fence > last_fence), "I2");
        last_fence = Some(settled.fence);
        let retried = won(s.store.acquire(&request).await).claim;
        assert_eq!(retried, settled, "the dropped request got no fence of its own after it was settled");
        s.release(&settled).await;
        completed
    })
    .await;
}

pub(super) async fn a_dropped_renewal_leaves_the_claim_alive(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    let renewals = [Renewal { claim: claim.clone(), ttl: s.ttl }];
    Stepper::at_every_await(async |stepper| {
        let completed = stepper.run(s.store.renew(&renewals)).await.is_some();
        let answers = s.store.renew(&renewals).await;
        assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");
        assert_eq!(expect_held(s.other.acquire(&s.request("feed", "b")).await).fence, claim.fence);
        completed
    })
    .await;
}

pub(super) async fn a_dropped_release_was_sent_or_never_asked(s: Subject) {
    Stepper::at_every_await(async |stepper| {
        let claim = s.win("feed", "a").await.claim;
        let options = ReleaseOptions::default();
        let completed = stepper.run(s.store.release(&claim, &options)).await.is_some();
        match s.store.release(&claim, &options).await {
            Release::Released => assert!(!completed, "it was released twice"),
            Release::NotHolder(rejection) => assert_eq!(rejection.holder, None),
            failed => panic!("{failed:?}"),
        }
        assert_eq!(s.record("feed").await.claim(), None);
        completed
    })
    .await;
}

pub(super) async fn every_other_request_may_be_dropped_too(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    let feed = lease("feed");
    let operator = replica("ops");
    let file = resource("file");
    let candidate = candidacy("feed", "b", 0);
    let message = crate::steps::message("test");
    let store = &s.store;
    // Drops a request at each of its awaits. After every drop, both handles must still answer.
    macro_rules! drop_at_every_await {
        ($request:expr) => {
            Stepper::at_every_await(async |stepper| {
                let completed = stepper.run($request).await.is_some();
                assert_eq!(s.record("feed").await.claim(), Some(&claim), stringify!($request));
                completed
            })
            .await
        };
    }
    drop_at_every_await!(store.inspect(&feed));
    drop_at_every_await!(store.list(""));
    drop_at_every_await!(store.watch(Scope::All));
    drop_diagnoses(&s, &claim).await;
    drop_at_every_await!(store.announce(&candidate, s.ttl));
    drop_at_every_await!(store.candidates(&feed));
    drop_at_every_await!(store.withdraw(&candidate));
    drop_at_every_await!(store.send(&operator, &message));
    drop_at_every_await!(store.inbox(&operator));
    drop_at_every_await!(store.admit(&file, &feed, claim.fence));
    drop_at_every_await!(store.hold_gate(&file, &feed, claim.fence));
    drop_at_every_await!(store.force_release(&unused_lease(), &operator, "no replica holds the lease"));

    drop_forced_releases(&s, &claim).await;
}

/// Cancels `diagnose` at each of its first few await points, and asserts that `claim` stays in place.
async fn drop_diagnoses(s: &Subject, claim: &Claim) {
    // A diagnosis may make a hundred requests and starts over after each drop, so trying every await would
    // take too long.
    const MAX_DROPS: u32 = 8;

    let mut drops = 0;
    Stepper::at_every_await(async |stepper| {
        let completed = stepper.run(s.store.diagnose()).await.is_some();
        assert_eq!(s.record("feed").await.claim(), Some(claim), "store.diagnose()");
        drops += 1;
        completed || drops == MAX_DROPS
    })
    .await;
}

/// Drops a forced release at each of its awaits. The lease must then be free, or still held by `claim`.
async fn drop_forced_releases(s: &Subject, claim: &Claim) {
    let feed = lease("feed");
    let operator = replica("ops");

    Stepper::at_every_await(async |stepper| {
        let completed = stepper.run(s.store.force_release(&feed, &operator, "test")).await.is_some();
        match s.other.acquire(&s.request("feed", "b")).await {
            // The lease was free. Release it for the next step, and tolerate `NotHolder`: a dropped forced
            // release may still be in flight, and end this claim first.
            Acquire::Granted(granted) => {
                match s.store.release(&granted.claim, &ReleaseOptions::default()).await {
                    Release::Released => {}
                    Release::NotHolder(rejection) => assert_eq!(rejection.holder, None),
                    failed => panic!("{failed:?}"),
                }
            }
            // No forced release has taken effect yet.
            Acquire::Held(held) => assert_eq!(held.fence, claim.fence),
            failed => panic!("{failed:?}"),
        }
        completed
    })
    .await;
    assert!(s.win("feed", "c").await.claim.fence > fence(1));
}

fn unused_lease() -> leasehold_core::LeaseName {
    lease("never held")
}
