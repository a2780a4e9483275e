//! Conformance cases for renewals and releases, which succeed only if the whole claim matches (rule 3).
//!
//! A *claim* names the lease, the replica, the id of the attempt that acquired it, and the fencing token.
//!
//! The rules are listed in [`leasehold_core::store`], invariants such as I3 in `docs/invariants.md`, and bugs
//! of other projects such as B68 in `docs/contributing/cases.md`.

use super::subject::{Subject, expect_held, fence};
use crate::fixtures::replica;
use leasehold_core::{
    AttemptId, BootClock, Claim, Clock, LeaseRecord, NotHolder, Release, ReleaseOptions, Renew, Renewal,
    SharedStore,
};

pub(super) async fn rule_03_renewing_keeps_a_claim_alive(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    // Repeat, to check that every renewal restarts the ttl.
    for _ in 0..4 {
        s.age().await;
        let requested_at = BootClock.now();
        match renew(&s, &s.store, &claim).await {
            Renew::Renewed { remaining } => {
                assert!(!remaining.is_zero() && remaining <= s.ttl, "{remaining:?}");
            }
            failed => panic!("{failed:?}"),
        }
        s.assert_renewed(&claim, requested_at).await;
    }
    assert_eq!(expect_held(s.other.acquire(&s.request("feed", "b")).await).fence, claim.fence);
    // A claim is not tied to a connection, so another handle can renew it.
    assert!(matches!(renew(&s, &s.other, &claim).await, Renew::Renewed { .. }));
}

/// The replica, the attempt and the fencing token must all match.
pub(super) async fn rule_03_only_the_whole_claim_renews_or_releases(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    let before = s.record("feed").await;
    let impostors = [
        Claim { attempt: AttemptId::random(), ..claim.clone() },
        Claim { fence: fence(claim.fence.get() + 1), ..claim.clone() },
        Claim { replica: replica("b"), ..claim.clone() },
        Claim { attempt: AttemptId::from_bytes([0; 16]), fence: fence(99), ..claim.clone() },
    ];
    for impostor in impostors {
        assert_renewal_rejected(renew(&s, &s.store, &impostor).await, &claim);
        assert_release_rejected(s.store.release(&impostor, &ReleaseOptions::default()).await, &claim);
        let after = s.record("feed").await;
        assert!(after.same_standing(&before) && after.remaining() <= before.remaining(), "{impostor:?}");
    }
    assert!(matches!(renew(&s, &s.store, &claim).await, Renew::Renewed { .. }));
}

/// The late release of an old term must not free the lease for a third replica (case B68).
pub(super) async fn rule_03_a_late_release_leaves_the_next_holder_alone(s: Subject) {
    let Takeover { old, new, record: before } = expire_and_take_over(&s).await;
    assert_release_rejected(s.store.release(&old, &ReleaseOptions::default()).await, &new);
    assert!(s.record("feed").await.same_standing(&before));
    assert_eq!(expect_held(s.store.acquire(&s.request("feed", "c")).await).fence, new.fence);
    s.release(&new).await;
}

/// A former holder must learn that it has lost the lease, and must not extend its successor's claim (cases
/// B16 and B30).
pub(super) async fn rule_03_a_late_renewal_leaves_the_next_holder_alone(s: Subject) {
    let Takeover { old, new, record: before } = expire_and_take_over(&s).await;
    assert_renewal_rejected(renew(&s, &s.store, &old).await, &new);
    let after = s.record("feed").await;
    assert!(after.same_standing(&before) && after.remaining() <= before.remaining(), "{after:?}");
}

/// Releasing a claim twice yields `NotHolder` rather than a store error (case B65).
pub(super) async fn rule_03_a_repeated_release_says_that_it_was_over(s: Subject) {
    let claim = s.win("feed", "a").await.claim;
    s.release(&claim).await;
    for store in [&s.store, &s.other] {
        let answer = store.release(&claim, &ReleaseOptions::default()).await;
        let expected = NotHolder { holder: None, highest: Some(claim.fence) };
        assert_eq!(answer, Release::NotHolder(expected.clone()));
        assert_eq!(
            renew(&s, store, &claim).await,
            Renew::NotHolder(expected),
            "a late renewal revives nothing"
        );
    }
    assert_eq!(s.record("feed").await.claim(), None);
}

/// Candidates rely on an expiry being final. Otherwise two terms could be alive at once (I3).
pub(super) async fn rule_03_an_expired_claim_is_over_even_if_nobody_took_the_lease(s: Subject) {
    let claim = s.win_and_expire("feed", "a").await.claim;
    let expected = NotHolder { holder: None, highest: Some(claim.fence) };
    assert_eq!(renew(&s, &s.store, &claim).await, Renew::NotHolder(expected.clone()));
    assert_eq!(s.store.release(&claim, &ReleaseOptions::default()).await, Release::NotHolder(expected));
    assert_eq!(s.record("feed").await.claim(), None);
}

pub(super) async fn rule_03_renewals_are_answered_one_by_one_in_their_order(s: Subject) {
    assert_eq!(s.store.renew(&[]).await, []);
    let mut claims = Vec::new();
    for n in 0..40 {
        claims.push(s.win(&format!("duty {n}"), "a").await.claim);
    }
    // Every third claim is released, so that the batch gets a mix of answers.
    for claim in claims.iter().step_by(3) {
        s.release(claim).await;
    }
    // A claim that is listed twice gets two answers.
    claims.push(claims[1].clone());
    let renewals: Vec<_> = claims.iter().map(|claim| Renewal { claim: claim.clone(), ttl: s.ttl }).collect();
    let answers = s.store.renew(&renewals).await;
    assert_eq!(answers.len(), renewals.len());
    for (n, answer) in answers.into_iter().enumerate() {
        let expected = NotHolder { holder: None, highest: Some(claims[n].fence) };
        match answer {
            Renew::Renewed { .. } => assert_ne!(n % 3, 0, "duty {n} was released"),
            Renew::NotHolder(rejection) => assert_eq!((n % 3, rejection), (0, expected), "duty {n}"),
            failed => panic!("{failed:?}"),
        }
    }
}

pub(super) async fn rule_03_a_claim_on_a_lease_never_held_is_no_claim(s: Subject) {
    let claim = s.request("never", "a").granted(fence(5));
    let expected = NotHolder { holder: None, highest: None };
    assert_eq!(renew(&s, &s.store, &claim).await, Renew::NotHolder(expected.clone()));
    assert_eq!(s.store.release(&claim, &ReleaseOptions::default()).await, Release::NotHolder(expected));
    assert_eq!(s.record("never").await, LeaseRecord::unknown(claim.name));
}

/// The result of [`expire_and_take_over`].
struct Takeover {
    /// The claim that has expired.
    old: Claim,
    /// The claim of the current holder.
    new: Claim,
    /// The record of the lease right after the takeover.
    record: LeaseRecord,
}

/// Lets one replica's claim expire and another replica acquire the lease.
async fn expire_and_take_over(s: &Subject) -> Takeover {
    let old = s.win_and_expire("feed", "a").await.claim;
    let new = s.win("feed", "b").await.claim;
    assert!(new.fence > old.fence, "I2");
    Takeover { old, new, record: s.record("feed").await }
}

/// Renews a single claim through `store`, for the subject's ttl.
async fn renew(s: &Subject, store: &SharedStore, claim: &Claim) -> Renew {
    let mut answers = store.renew(&[Renewal { claim: claim.clone(), ttl: s.ttl }]).await;
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

/// Returns the rejection that any other claim must get while `holder` has the lease.
fn not_holder(holder: &Claim) -> NotHolder {
    NotHolder { holder: Some((holder.replica.clone(), holder.fence)), highest: Some(holder.fence) }
}

#[track_caller]
fn assert_renewal_rejected(answer: Renew, holder: &Claim) {
    assert_eq!(answer, Renew::NotHolder(not_holder(holder)));
}

#[track_caller]
fn assert_release_rejected(answer: Release, holder: &Claim) {
    assert_eq!(answer, Release::NotHolder(not_holder(holder)));
}
