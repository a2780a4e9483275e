//! Conformance cases for ttls: their bounds, their rounding, and that only the store's clock ends a claim
//! (rule 11).
//!
//! The rules are listed in [`leasehold_core::store`], invariants such as I2 in `docs/invariants.md`, and bugs
//! of other projects such as B08 in `docs/contributing/cases.md`.

use super::subject::{Subject, expect_held};
use crate::fixtures::won;
use leasehold_core::{Acquire, AcquireRequest, LeaseRecord, Renew, Renewal};
use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);

/// Candidates must not end a claim, however often they ask and whatever their clocks show (case B08).
pub(super) async fn rule_11_only_the_clock_of_the_store_ends_a_claim(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    for n in 0..20 {
        let store = if n % 2 == 0 { &s.other } else { &s.store };
        assert_eq!(expect_held(store.acquire(&s.request("feed", "b")).await).fence, claim.fence);
    }
    let renew = async |ttl| {
        let answers = s.store.renew(&[Renewal { claim: claim.clone(), ttl }]).await;
        assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");
    };
    // The claim is renewed repeatedly while the other handle contends.
    for _ in 0..4 {
        s.age().await;
        renew(s.ttl).await;
        assert_eq!(expect_held(s.other.acquire(&s.request("feed", "b")).await).fence, claim.fence);
    }
    renew(s.short_ttl).await;
    s.expire("feed").await;
    assert!(won(s.other.acquire(&s.request("feed", "b")).await).claim.fence > claim.fence, "I2");
}

pub(super) async fn rule_11_what_is_left_shrinks_and_never_exceeds_what_was_asked(s: Subject) {
    let granted = s.win("feed", "a").await;
    assert!(granted.remaining <= s.ttl, "{:?}", granted.remaining);
    let elapsed = if s.is_real() { s.short_ttl } else { s.ttl / 2 };
    s.pass(elapsed + s.expiry_lag).await;
    let reported = [
        s.record("feed").await.remaining(),
        expect_held(s.store.acquire(&s.request("feed", "b")).await).remaining,
        expect_held(s.other.acquire(&s.request("feed", "b")).await).remaining,
    ];
    for remaining in reported {
        assert!(
            !remaining.is_zero() && remaining <= s.ttl - elapsed + MILLISECOND,
            "{reported:?} after {elapsed:?} of {:?}",
            s.ttl
        );
    }
    // The latest renewal sets the ttl, even if that shortens it.
    let shorter = (s.ttl / 4).max(s.store.capabilities().min_ttl);
    let answers = s.store.renew(&[Renewal { claim: granted.claim.clone(), ttl: shorter }]).await;
    match answers[..] {
        [Renew::Renewed { remaining }] => assert!(remaining <= shorter, "{remaining:?} of {shorter:?}"),
        _ => panic!("{answers:?}"),
    }
}

/// An extreme ttl must not become zero or endless, wrap around, or cause a panic (cases B55 and B56).
pub(super) async fn a_ttl_outside_the_bounds_is_refused_and_changes_nothing(s: Subject) {
    for (n, ttl) in invalid_ttls(&s).into_iter().enumerate() {
        let name = format!("absurd {n}");
        let request = AcquireRequest { ttl, ..s.request(&name, "a") };
        match s.store.acquire(&request).await {
            Acquire::Refused(_) => {}
            other => panic!("a ttl of {ttl:?} was not refused: {other:?}"),
        }
        assert_eq!(s.record(&name).await, LeaseRecord::unknown(request.name));
    }
    let min = s.store.capabilities().min_ttl;
    let max = s.store.capabilities().max_ttl;
    for (name, ttl) in [("shortest", min), ("longest", max)] {
        let granted = won(s.store.acquire(&AcquireRequest { ttl, ..s.request(name, "a") }).await);
        assert!(!granted.remaining.is_zero() && granted.remaining <= ttl, "{:?}", granted.remaining);
    }
    let remaining = s.record("longest").await.remaining();
    // Allow a minute for the time that has elapsed since the grant.
    assert!(remaining <= max && remaining > max - Duration::from_secs(60), "{remaining:?}");
}

/// On some servers, a renewal with a ttl of zero deletes the lease and looks like a success (case B55).
pub(super) async fn a_renewal_outside_the_bounds_is_refused_and_changes_nothing(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    let before = s.record("feed").await;
    for ttl in invalid_ttls(&s) {
        let answers = s.store.renew(&[Renewal { claim: claim.clone(), ttl }]).await;
        assert!(matches!(answers[..], [Renew::Refused(_)]), "{ttl:?}: {answers:?}");
    }
    let after = s.record("feed").await;
    assert!(after.same_standing(&before) && after.remaining() <= before.remaining(), "{after:?}");
}

/// A ttl with a fraction of a millisecond is accepted, and rounded up to the next millisecond at most.
/// Rounding down is not detected.
pub(super) async fn a_fraction_of_a_millisecond_is_never_lost(s: Subject) {
    // This stays below the ordinary ttl, which may be the longest that the store accepts.
    let whole_millis = s.ttl - MILLISECOND;
    let ttl = whole_millis + Duration::from_nanos(1);
    let granted = won(s.store.acquire(&AcquireRequest { ttl, ..s.request("feed", "a") }).await);
    assert!(granted.remaining <= whole_millis + MILLISECOND, "{:?}", granted.remaining);
    s.age().await;
    let answers = s.store.renew(&[Renewal { claim: granted.claim.clone(), ttl }]).await;
    assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");
    assert!(s.record("feed").await.remaining() <= whole_millis + MILLISECOND);
}

/// Returns ttls just outside the store's bounds, and ones that a conversion may round to zero or overflow on.
fn invalid_ttls(s: &Subject) -> Vec<Duration> {
    let min = s.store.capabilities().min_ttl;
    let max = s.store.capabilities().max_ttl;
    let years = |n: u64| Duration::from_secs(n * 365 * 24 * 3600);
    vec![
        Duration::ZERO,
        Duration::from_nanos(1),
        Duration::from_micros(999),
        min - Duration::from_nanos(1),
        max + MILLISECOND,
        years(1),
        years(300),
        Duration::from_secs(i32::MAX as u64),
        Duration::from_millis(i64::MAX as u64),
        Duration::from_secs(u64::MAX),
        Duration::MAX,
    ]
}
