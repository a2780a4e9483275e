//! Replicas and servers on the hosts of a [`lab`](leasehold_testkit::lab), under partitions and power losses. All these tests are
//! extended ones.

mod chaos;
mod names;
mod postgres;
mod redis;

use leasehold_testkit::lab::Lab;
use leasehold_tests::{Replica, Site, What};
use std::{collections::BTreeMap, time::Duration};

/// Starts a candidate for the site's current lease, with the default timeouts. While it leads, it checks its lease ten times a second.
fn candidate(lab: &Lab, host: &str, site: &Site, ttl: Duration) -> Replica {
    let casting = site.replica(host).on_host(lab, host).with_default_timeouts();
    casting.ttl(ttl).writing_every(Duration::from_millis(100)).elect()
}

fn has_lost(replica: &Replica) -> bool {
    replica.count(|what| matches!(what, What::Lost { .. })) > 0
}

/// Waits until the leader has worked for `time` longer, or has lost its lease. Returns whether it has kept it.
fn keeps_its_lease(leader: &Replica, since: u64, time: Duration) -> bool {
    let until = since + u64::try_from(time.as_nanos()).unwrap();
    leader.heard("a loss, or further work", |said| match said.what {
        What::Trusted { to, .. } => to > until,
        What::Lost { .. } => true,
        _ => false,
    });
    !has_lost(leader)
}

/// The time from the first to the last check that a term has passed, in nanoseconds of the boot clock.
#[derive(Debug)]
struct Work {
    replica: String,
    fence: u64,
    from: u64,
    to: u64,
}

/// Returns the work of all terms of these candidates for one lease, ordered by its beginning.
fn work_of<'a>(replicas: impl IntoIterator<Item = &'a Replica>) -> Vec<Work> {
    let mut all = Vec::new();
    for replica in replicas {
        let mut terms = BTreeMap::new();
        for said in replica.said() {
            if let (What::Trusted { from, to }, Some(fence)) = (said.what, said.fence) {
                terms
                    .entry(fence)
                    .or_insert_with(|| Work { replica: replica.id().into(), fence, from, to })
                    .to = to;
            }
        }
        all.extend(terms.into_values());
    }
    all.sort_by_key(|work| work.from);
    all
}

/// Asserts that each term began its work after that of the one before, and under a higher token.
#[track_caller]
fn assert_terms_follow_each_other(work: &[Work]) {
    for (earlier, later) in work.iter().zip(work.iter().skip(1)) {
        let overlap = Duration::from_nanos(earlier.to.saturating_sub(later.from));
        assert!(
            overlap.is_zero(),
            "{} and {} both worked for {overlap:?}: {work:#?}",
            earlier.replica,
            later.replica
        );
        assert!(earlier.fence < later.fence, "I2: {work:#?}");
    }
}
