//! Outages that every server may have (cases B33, B34, B36, B42, B100; I1, I2, I10).

use crate::servers::{LONG, SHORT, is_renewal};
use leasehold_tests::{FencedLog, Site, on_servers_with_crash_witness, on_stores_without_crash_witness};
use std::time::Duration;

on_servers_with_crash_witness!(
    a_restart_within_the_ttl_costs_no_term,
    an_outage_beyond_the_ttl_ends_the_term_and_the_next_one_is_above_it,
    a_server_that_lost_everything_ends_the_term_and_issues_no_fence_twice,
    a_waiter_that_missed_the_news_reads_it,
    a_leader_whose_session_is_cut_off_leads_on_or_is_followed_under_a_higher_fence,
);

on_stores_without_crash_witness!(a_restart_within_the_ttl_costs_no_term);

/// B33, the short outage: renewals go on, under the same fence.
fn a_restart_within_the_ttl_costs_no_term(site: &Site) {
    let mut a = site.replica("a").ttl(Duration::from_secs(10)).elect();
    let first = a.acquired().fence;
    site.restart_server();
    let back = a.count(is_renewal);
    a.wait("a renewal after the restart", |said| is_renewal(&said.what));
    assert!(a.count(is_renewal) > back && a.leads());
    assert_eq!(site.inspect().fence(), first);
}

/// B33, the long outage: lost by the own clock, and led again under a higher fence, renewals and all.
fn an_outage_beyond_the_ttl_ends_the_term_and_the_next_one_is_above_it(site: &Site) {
    let log = FencedLog::open();
    let mut a =
        site.replica("a").ttl(SHORT).writing_to(&log).writing_every(Duration::from_millis(20)).elect();
    let first = a.acquired().fence;
    site.server().pause();
    a.lost(first);
    site.server().resume();
    let second = a.acquired().fence;
    assert!(second > first);
    for _ in 0..3 {
        a.wait("it renews as before", |said| is_renewal(&said.what));
    }
    log.wait("and writes", |entry| entry.fence >= second);
    assert!(log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
}

/// B36, B42 and I2: the holder learns it, and what everybody remembers repairs the counter.
fn a_server_that_lost_everything_ends_the_term_and_issues_no_fence_twice(site: &Site) {
    let mut a = site.replica("a").ttl(SHORT).elect();
    let mut fences = vec![a.acquired().fence];
    for _ in 0..3 {
        site.server().lose_everything();
        a.lost(fences[fences.len() - 1]);
        fences.push(a.acquired().fence);
    }
    assert!(fences.windows(2).all(|pair| pair[0] < pair[1]), "{fences:?}");
}

/// B100: whoever waits has lost its subscription when the lease becomes free. With a ttl that no test waits for.
fn a_waiter_that_missed_the_news_reads_it(site: &Site) {
    let mut a = site.replica("a").ttl(LONG).elect();
    let first = a.acquired().fence;
    let mut b = site.replica("b").ttl(LONG).elect();
    b.campaigning();
    site.server().end_subscriptions();
    a.terminate();
    let second = b.acquired();
    assert!(second.follows_in_order(first), "{second:?}");
}

/// It has its session again before anybody notices, or another leads above it.
fn a_leader_whose_session_is_cut_off_leads_on_or_is_followed_under_a_higher_fence(site: &Site) {
    let log = FencedLog::open();
    let elect = |id: &str| {
        let replica = site.replica(id).ttl(SHORT).crash_witness().writing_to(&log);
        replica.writing_every(Duration::from_millis(10)).elect()
    };
    let mut a = elect("a");
    let first = a.acquired().fence;
    let mut b = elect("b");
    b.campaigning();
    for round in 0..5 {
        site.server().end_subscriptions();
        let written = log.journal().len();
        log.wait_behind(written, &format!("work goes on, round {round}"), |entry| entry.fence >= first);
    }
    assert!(log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
}
