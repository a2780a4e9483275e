//! The conformance cases for names that the store is asked to forget.
//!
//! The rules are listed in [`leasehold_core::store`].

use super::subject::{Subject, resource};
use crate::fixtures::{lease, won};
use futures_util::TryStreamExt;
use leasehold_core::{
    AcquireRequest, Admit, Claim, Note, Predecessor, ReleaseOptions, StoreErrorKind, internal::forget,
    listing::PruneOptions, store::ShareMode,
};
use std::time::Duration;

/// The time after which the names of this case are due.
const SOON: Duration = Duration::from_millis(1);
/// The pause between two sweeps, in which a real server may expire the turn.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Only `store` uses the names before they go, so `other` cannot remember their tokens.
pub(super) async fn rule_02_forgotten_names_go_and_return_with_higher_fences(s: Subject) {
    // A store that is not built on a driver need not forget names.
    if s.other.sweep_early().await.is_err_and(|error| matches!(error.kind(), StoreErrorKind::Config(_))) {
        return super::report_not_run("rule_02_forgotten_names", "the store does not forget names");
    }
    let win =
        async |time, request: AcquireRequest| won(forget::after(time, s.store.acquire(&request)).await).claim;

    let mut last_claims = Vec::<Claim>::new();
    let mut marked = Vec::new();
    for _ in 0..3 {
        let claim = win(Some(SOON), s.request("marked", "a")).await;
        assert_eq!(s.store.admit(&resource("disk"), &claim.name, claim.fence).await, Admit::Accepted);
        s.release(&claim).await;
        marked.push(claim);
    }
    last_claims.extend(marked.last().cloned());
    last_claims.push(win(Some(SOON), s.short_request("crashed", "a")).await);
    let request = s.request("shared", "a");
    let request = AcquireRequest { attempt: request.attempt.into_shared(), ..request };
    let sharer = won(forget::after(Some(SOON), s.store.share(&request, ShareMode::JoinOrBegin)).await).claim;
    s.release(&sharer).await;
    last_claims.push(sharer);

    win(Some(SOON), s.request("held", "a")).await;
    s.release(&win(Some(SOON), s.request("lasting", "a")).await).await;
    s.release(&win(None, s.request("lasting", "a")).await).await;
    let noted = win(Some(SOON), s.request("noted", "a")).await;
    let note = Some(Note::new(noted.fence, &b"state"[..]).expect("short enough"));
    s.part(&noted, &ReleaseOptions { note, ..ReleaseOptions::default() }).await;
    s.release(&win(Some(Duration::from_hours(24)), s.request("recent", "a")).await).await;

    s.outlive(s.short_ttl).await;
    let names = loop {
        s.other.sweep_early().await.expect("a sweep");
        let records = s.other.list("").await.expect("list");
        let names: Vec<_> = records.into_iter().map(|record| record.expect("sound").name).collect();
        if last_claims.iter().all(|claim| !names.contains(&claim.name)) {
            break names;
        }
        s.pass(s.store.capabilities().min_ttl).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    assert_eq!(
        names.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["held", "lasting", "noted", "recent"]
    );

    for last in &last_claims {
        let granted = won(s.other.acquire(&s.request(last.name.as_str(), "b")).await);
        assert!(granted.claim.fence > last.fence, "I2: {} follows {last}", granted.claim);
        assert_eq!(granted.predecessor, Predecessor::None);
    }
    // The mark is gone, so only the floor refuses these tokens.
    for old in &marked {
        let answer = s.other.admit(&resource("disk"), &old.name, old.fence).await;
        assert!(matches!(answer, Admit::Stale(_)), "{old}: {answer:?}");
    }
}

/// A store keeps what it knows of forgotten names among the marks of the lease `leasehold`. An operator who is
/// told that these are damaged would remove them, and tokens would go back.
pub(super) async fn rule_02_pruning_leaves_the_stores_own_entries_alone(s: Subject) {
    if s.other.sweep_early().await.is_err_and(|error| matches!(error.kind(), StoreErrorKind::Config(_))) {
        return super::report_not_run("rule_02_pruning_leaves", "the store does not forget names");
    }
    let held = won(forget::after(Some(SOON), s.store.acquire(&s.request("held", "a"))).await).claim;
    let retired = s.win("leasehold orders/1", "a").await.claim;
    for claim in [&held, &retired] {
        assert_eq!(s.store.admit(&resource("disk"), &claim.name, claim.fence).await, Admit::Accepted);
    }
    s.release(&retired).await;
    s.other.sweep_early().await.expect("a sweep");

    for (prefix, dry_run, marks) in [("l", true, 1), ("lease", false, 1), ("leasehold", false, 0)] {
        let mut options = PruneOptions::default();
        options.retired = Some(lease(prefix));
        options.dry_run = dry_run;
        let pages: Vec<_> = s.other.prune_pages(&options).try_collect().await.expect("prune");
        let unreadable: Vec<_> = pages.iter().flat_map(|page| &page.unreadable).collect();
        assert!(unreadable.is_empty(), "{prefix}: {unreadable:?}");
        assert_eq!(pages.iter().map(|page| page.marks).sum::<usize>(), marks, "{prefix}");
    }
}
