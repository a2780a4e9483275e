//! A claim is ended from outside, and its holder notices that soon (B24, B30; I6).

use leasehold_tests::{FencedLog, Site, What};
use std::time::Duration;

fn is_renewal(what: &What) -> bool {
    matches!(what, What::Renewed { .. })
}

pub(crate) fn a_forced_release_is_noticed_before_any_renewal_is_due(site: &Site) {
    let mut a = site.replica("a").elect();
    let mut fence = a.acquired().fence;
    for _ in 0..2 {
        assert_eq!(site.force(), Some(("a".into(), fence)));
        assert_eq!(a.lost(fence), "not-holder");
        let next = a.acquired();
        assert!(next.fence > fence, "I2");
        assert_eq!(next.after, ("forced".into(), Some(fence)));
        fence = next.fence;
    }
    assert_eq!(a.count(is_renewal), 0, "its own changes caused no renewal");
}

/// A waiter leads at once. The old holder must not work beside it until its next renewal.
#[test]
fn a_forced_holder_lets_go_when_its_successor_begins() {
    let (site, log) = (crate::sqlite(), FencedLog::open());
    let elect = |id| site.replica(id).writing_to(&log).writing_every(Duration::from_millis(20)).elect();
    let mut a = elect("a");
    let first = a.acquired().fence;
    log.wait("a works", |entry| entry.fence == first);
    let b = elect("b");
    site.wait_until_in_line(&b);
    site.force();
    // It learns of the loss from the store or from the log.
    let cause = a.lost(first);
    assert!(["not-holder", "stale"].contains(&&*cause), "{cause}");
    let second = site.wait_for_fence_above(first);
    log.wait("the next term works", |entry| entry.fence == second);
    assert!(log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
    assert_eq!(a.count(is_renewal) + b.count(is_renewal), 0);
}
