//! A release cannot reach the store. The next replica leads as soon as the store is back, and not only after the ttl (case
//! B40; rule 3, I6, I7).

use leasehold_tests::{Order, Site, What};
use std::fs;

/// Holds the lease, and releases it while the store is `cut`. The holder reports `answer`, and the next replica leads once
/// the store is `healed`.
fn is_followed_before_its_ttl(site: &Site, cut: impl Fn(), answer: &str, heal: impl Fn()) {
    // The hold repeats its release for as long as the server's timeout before it returns.
    let a = site.replica("a").ttl(leasehold_testkit::steps::TTL);
    let mut a = if site.server().is_some() { a.with_default_timeouts() } else { a }.hold();
    let first = a.acquired().fence;
    let mut b = site.replica("b").elect();
    site.wait_until_in_line(&b);
    cut();
    a.order(Order::Finish);
    let finished = a.wait("the store's answer", |said| matches!(said.what, What::Finished { .. }));
    let What::Finished { lost: None, release: Some(told) } = finished.what else { panic!("{finished:?}") };
    assert!(told.starts_with(answer), "{told}");
    let renewals = |what: &What| matches!(what, What::Renewed { .. });
    let (released, renewed) = (a.count(|what| *what == What::Released), a.count(renewals));
    assert_eq!(released, 0);
    heal();
    let second = b.acquired();
    assert_eq!(second.after, ("released".into(), Some(first)));
    a.wait("the late release", |said| said.what == What::Released && said.fence == Some(first));
    assert_eq!(a.count(renewals), renewed, "what is let go is not renewed");
    // The late release has not affected the next holder.
    assert_eq!(site.fence(), second.fence);
    assert!(a.is_alive());
    a.terminate();
    a.says(&What::Stopped { how: "clean".into() });
}

#[test]
fn a_file_that_is_away_is_told_when_it_is_back() {
    let site = crate::sqlite();
    let away = site.dir().join("away");
    let cut = || fs::rename(site.store_dir(), &away).unwrap();
    let heal = || fs::rename(&away, site.store_dir()).unwrap();
    is_followed_before_its_ttl(&site, cut, "unknown", heal);
}

/// B40 as it was reported: the server refuses writes, because its replicas are gone.
#[test]
fn a_redis_server_that_took_no_writes_is_told_when_it_does() {
    let site = crate::redis();
    let set = |n| drop(site.server().redis().cli(&["CONFIG", "SET", "min-replicas-to-write", n]));
    is_followed_before_its_ttl(&site, || set("1"), "refused", || set("0"));
}
