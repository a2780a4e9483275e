//! Conformance cases for the capabilities that a store declares (rule 9), and for running out of fencing
//! tokens (rule 10).
//!
//! The *floor* of a request makes the store issue a higher token, which lets a case skip ahead to
//! [`Fence::MAX`].
//!
//! The rules are listed in [`leasehold_core::store`].

use super::subject::{Subject, fence};
use crate::fixtures::won;
use leasehold_core::{Acquire, AcquireRequest, Fence, StoreErrorKind};
use std::time::Duration;

pub(super) async fn rule_09_the_promises_make_sense(s: Subject) {
    let capabilities = s.store.capabilities();
    assert_eq!(capabilities, s.other.capabilities(), "two handles promise the same");

    assert!(
        !capabilities.kind.is_empty() && capabilities.kind.chars().all(is_label_char),
        "{:?} is no label",
        capabilities.kind
    );
    assert!(
        Duration::ZERO < capabilities.min_ttl
            && capabilities.min_ttl <= s.short_ttl
            && s.short_ttl <= capabilities.max_ttl
    );
    assert!(capabilities.wake_up < Duration::from_secs(60), "{:?}", capabilities.wake_up);
    assert!(!s.store.address().is_empty());
    // Each diagnostic finding has a machine-readable code and a human-readable sentence.
    for finding in s.store.diagnose().await.expect("diagnose") {
        assert!(!finding.code.is_empty() && finding.code.chars().all(is_label_char), "{finding:?}");
        assert!(finding.text.ends_with('.'), "a sentence: {finding:?}");
    }
}

pub(super) async fn rule_10_at_the_last_fence_a_store_refuses(s: Subject) {
    let request = AcquireRequest { floor: Some(fence(Fence::MAX.get() - 1)), ..s.request("feed", "a") };
    let last = won(s.store.acquire(&request).await).claim;
    assert_eq!(last.fence, Fence::MAX);
    s.release(&last).await;
    for floor in [None, Some(Fence::FIRST), Some(Fence::MAX)] {
        let request = AcquireRequest { floor, ..s.request("feed", "b") };
        assert_exhausted(s.store.acquire(&request).await);
    }
    assert_eq!(s.record("feed").await.counter, Some(Fence::MAX), "never wrapped");
    // A request with the highest floor is refused, but must leave the lease usable.
    let highest_floor = AcquireRequest { floor: Some(Fence::MAX), ..s.request("fresh", "a") };
    assert_exhausted(s.store.acquire(&highest_floor).await);
    assert!(s.win("fresh", "a").await.claim.fence < Fence::MAX);
}

#[track_caller]
fn assert_exhausted(answer: Acquire) {
    match answer {
        Acquire::Refused(error) => assert_eq!(*error.kind(), StoreErrorKind::FenceExhausted(Fence::MAX)),
        other => panic!("there is no fence left: {other:?}"),
    }
}

/// Returns whether `c` may appear in a machine-readable label, which is in kebab case.
fn is_label_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'
}
