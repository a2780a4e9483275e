//! The conformance case for damaged records: an unreadable record is reported as an error, and is not
//! overwritten (rule 8).
//!
//! The rules are listed in [`leasehold_core::store`].

use super::subject::Subject;
use crate::fixtures::{lease, replica};
use leasehold_core::{
    Acquire, Claim, Force, LeaseRecord, Release, ReleaseOptions, Renew, Renewal, SharedStore, StoreError,
    StoreErrorKind,
};

pub(super) async fn rule_08_a_damaged_record_is_an_error_and_stays_as_it_is(s: Subject) {
    let damage_record = s.damage().expect("the runner has checked it");
    let healthy = s.win("a healthy one", "a").await.claim;
    let claim = s.win("feed", "a").await.claim;
    damage_record(lease("feed")).await;

    // The second pass checks that no request of the first has overwritten the record.
    for store in [&s.store, &s.other] {
        match store.acquire(&s.request("feed", "b")).await {
            Acquire::Refused(error) => assert_corrupt(&error),
            other => panic!("a damaged record is neither free nor held: {other:?}"),
        }
        match store.renew(&[Renewal { claim: claim.clone(), ttl: s.ttl }]).await.remove(0) {
            Renew::Refused(error) => assert_corrupt(&error),
            other => panic!("a damaged record renews nothing: {other:?}"),
        }
        match store.release(&claim, &ReleaseOptions::default()).await {
            Release::Refused(error) => assert_corrupt(&error),
            other => panic!("a damaged record releases nothing: {other:?}"),
        }
        match store.force_release(&lease("feed"), &replica("ops"), "repair").await {
            Force::Refused(error) => assert_corrupt(&error),
            other => panic!("a damaged record is not forced: {other:?}"),
        }
        assert_corrupt(&store.inspect(&lease("feed")).await.expect_err("inspect"));
        assert_list_isolates_damage(store, &healthy).await;
    }
    // Other leases are unharmed.
    let renewed = s.store.renew(&[Renewal { claim: healthy.clone(), ttl: s.ttl }]).await;
    assert!(matches!(renewed[..], [Renew::Renewed { .. }]), "{renewed:?}");
}

/// Asserts that `list` returns the record of `healthy`, and one error in place of the damaged record.
async fn assert_list_isolates_damage(store: &SharedStore, healthy: &Claim) {
    let listed = store.list("").await.expect("a damaged record does not hide the others");
    let claims: Vec<_> = listed.iter().flatten().map(LeaseRecord::claim).collect();
    assert_eq!(claims, [Some(healthy)]);
    let errors: Vec<_> = listed.iter().filter_map(|record| record.as_ref().err()).collect();
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert_corrupt(errors[0]);
}

#[track_caller]
fn assert_corrupt(error: &StoreError) {
    match error.kind() {
        StoreErrorKind::Corrupt { key, problem } => {
            assert!(!key.is_empty() && !problem.is_empty(), "the key and the problem are named: {error}");
        }
        other => panic!("expected a Corrupt error: {other:?}"),
    }
}
