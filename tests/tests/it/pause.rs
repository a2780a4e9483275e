//! A holder that is paused past its lease: only the fence stops its write (cases B01, B02, B07).

use leasehold_tests::{FencedLog, Order, Replica, Site, What};

/// Case B01: the holder has checked its lease, and is paused before it writes.
pub(crate) fn a_holder_that_was_paused_past_its_lease_is_refused(site: &Site) {
    pause_before_a_write(site, |first| {
        site.shorten_ttl();
        ("expired".into(), Some(first))
    });
}

/// `end` ends the claim of the paused holder, and returns what its successor must be told of it.
fn pause_before_a_write(site: &Site, end: impl FnOnce(u64) -> (String, Option<u64>)) {
    let log = FencedLog::open();
    let mut a = site.replica("a").writing_to(&log).hold();
    let first = a.acquired().fence;
    a.block_before_writing("by a");
    site.between_writes(|| a.pause());
    let told = end(first);

    let mut b = site.replica("b").writing_to(&log).hold();
    let second = b.acquired();
    assert_eq!(second.after, told);
    b.write("by b");
    a.order(Order::Go);
    a.resume();
    is_refused_and_harms_nobody(site, &log, (a, first), (b, second.fence));
}

/// The late write of `a` is refused (I1), and its late release leaves the lease with `b` (case B68). Returns whether it sent
/// that release.
pub(crate) fn is_refused_and_harms_nobody(
    site: &Site,
    log: &FencedLog,
    (mut a, first): (Replica, u64),
    (mut b, second): (Replica, u64),
) -> bool {
    let refused = a.wait("the refusal", |said| matches!(said.what, What::Stale { .. }));
    assert_eq!(refused.what, What::Stale { text: "by a".into(), presented: first, highest: second });
    let end = a.wait("its end", |said| matches!(said.what, What::Finished { .. }));
    let What::Finished { lost, release } = end.what else { unreachable!() };
    assert!(lost.is_some(), "a must learn that it lost the lease");
    // No release is sent if the store has reported the loss before the worker ends.
    assert_eq!(release.as_deref().or(lost.as_deref()), Some("not-holder"));
    assert_eq!(site.fence(), second, "the late release changed the lease");
    b.write("by b, later");
    assert_eq!(b.count(|what| matches!(what, What::Lost { .. })), 0);
    assert_eq!(log.lines(), [(second, "by b".into()), (second, "by b, later".into())]);
    release.is_some()
}

/// Case B07: the lease is free again when its old holder resumes.
#[test]
fn a_holder_that_wakes_to_a_free_lease_begins_a_new_term() {
    let (site, log) = (crate::sqlite(), FencedLog::open());
    let mut a = site.replica("a").renewing_often().writing_to(&log).elect();
    let first = a.acquired().fence;
    a.write("by a");
    site.between_writes(|| a.pause());
    site.expire(&site.lease());
    let mut b = site.replica("b").writing_to(&log).elect();
    let second = b.acquired().fence;
    b.write("by b");
    b.kill();
    site.expire(&site.lease());

    a.resume();
    a.lost(first);
    let third = a.acquired();
    assert!(third.fence > second, "I2");
    assert_eq!(third.after, ("expired".into(), Some(second)));
    a.write("by a again");
    assert_eq!(a.count(|what| matches!(what, What::Lost { .. })), 1);
    let by = |fence, text: &str| (fence, text.to_owned());
    assert_eq!(log.lines(), [by(first, "by a"), by(second, "by b"), by(third.fence, "by a again")]);
}

/// A restarted pod has the replica id of its predecessor. The old holder's renewal and release name its claim, not only that id.
#[test]
fn a_namesake_that_wakes_up_late_leaves_the_claim_alone() {
    let (site, log) = (crate::sqlite(), FencedLog::open());
    let mut old = site.replica("twin").renewing_often().hold();
    let first = old.acquired().fence;
    site.between_writes(|| old.pause());
    site.expire(&site.lease());
    let mut new = site.replica("twin").writing_to(&log).hold();
    let second = new.acquired();
    assert_eq!(second.after, ("expired".into(), Some(first)));
    let claim = site.inspect().claim().expect("a holder").clone();

    old.resume();
    old.lost(first);
    old.wait("the end of the old hold", |said| matches!(said.what, What::NotHeld { .. }));
    // A shutdown waits for all requests to the store.
    old.stop();
    old.says(&What::Stopped { how: "clean".into() });
    assert_eq!(site.inspect().claim(), Some(&claim));
    new.write("by the new one");
    assert_eq!(log.lines(), [(second.fence, "by the new one".to_owned())]);
}

/// The newcomer knows no earlier fence, and neither does the server (I1, I2).
#[test]
fn a_paused_holder_that_the_server_forgot_is_refused() {
    let site = crate::redis();
    pause_before_a_write(&site, |_| {
        site.wipe();
        ("none".into(), None)
    });
}

mod real_deadline {
    use leasehold_tests::{FencedLog, What};
    use std::time::Duration;

    /// Case B02: the loss is reported once, as an event and as a standing, and never as a panic.
    #[test]
    fn a_paused_leader_loses_once_by_its_own_clock_and_waits_in_line_again() {
        let (site, log) = (crate::redis(), FencedLog::open());
        let writer = |id| site.replica(id).writing_to(&log).writing_every(Duration::from_millis(20));
        let mut a = writer("a").ttl(Duration::from_secs(8)).elect();
        let first = a.acquired().fence;
        a.wrote("line 3");
        a.pause();
        let mut b = writer("b").elect();
        let second = b.acquired();
        assert_eq!(second.after, ("expired".into(), Some(first)));
        b.wrote("line 1");

        a.resume();
        let cause = a.lost(first);
        assert!(["expired", "not-holder", "stale"].contains(&&*cause), "{cause}");
        a.campaigning();
        a.heard("the standing", |said| matches!(said.what, What::StoodLost { .. }));
        log.wait_behind(log.count() + 10, "more lines", |entry| entry.fence == second.fence);
        assert!(a.is_alive() && !a.leads() && b.leads());
        a.stop();
        assert_eq!(a.count(|what| matches!(what, What::Lost { .. })), 1);
        assert_eq!(a.count(|what| matches!(what, What::StoodLost { .. })), 1);
        assert!(log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
    }
}
