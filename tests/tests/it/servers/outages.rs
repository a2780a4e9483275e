//! Outages of a Redis or PostgreSQL server (cases B33, B100; I1, I10).

use leasehold_tests::{FencedLog, Site};
use std::time::Duration;

/// Case B33: renewals go on, under the same fence.
pub(crate) fn a_restart_within_the_ttl_costs_no_term(site: &Site) {
    let mut a = site.replica("a").renewing_often().elect();
    let first = a.acquired().fence;
    site.restart_server();
    a.renews(2);
    assert!(a.leads());
    assert_eq!(site.fence(), first);
}

/// Case B100.
pub(crate) fn a_waiter_that_lost_its_subscription_still_takes_over(site: &Site) {
    let mut a = site.replica("a").elect();
    let first = a.acquired().fence;
    let mut b = site.replica("b").elect();
    site.wait_until_in_line(&b);
    site.server().end_subscriptions();
    a.terminate();
    let second = b.acquired();
    assert!(second.follows_in_order(first), "{second:?}");
}

/// Either the leader has a new session before anyone notices, or the lease is granted again under a higher fence.
pub(crate) fn a_leader_whose_session_is_cut_off_leads_on_or_is_followed(site: &Site) {
    let log = FencedLog::open();
    let elect = |id| {
        let replica = site.replica(id).renewing_often().flags("--crash-witness").writing_to(&log);
        replica.writing_every(Duration::from_millis(20)).elect()
    };
    let mut a = elect("a");
    let first = a.acquired().fence;
    let b = elect("b");
    site.wait_until_in_line(&b);
    for round in 0..3 {
        site.server().end_subscriptions();
        // Ten writes take longer than the time to the next renewal.
        log.wait_behind(log.count() + 10, &format!("work in round {round}"), |entry| entry.fence >= first);
    }
    assert!(log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
}
