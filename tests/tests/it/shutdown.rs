//! An orderly stop ends the work first, and then the lease (cases B62, B71, B74).

use crate::sqlite;
use leasehold_tests::{FencedLog, Order, What};
use std::time::Duration;

/// Case B62 and I6: the worker goes on after it was asked to stop, until the test lets it finish.
#[test]
fn the_lease_is_released_after_the_last_write_of_a_slow_worker() {
    for is_elected in [true, false] {
        let (site, log) = (sqlite(), FencedLog::open());
        let a = site.replica("a").renewing_often().writing_to(&log).flags("--deaf");
        let mut a = if is_elected { a.elect() } else { a.hold() };
        let first = a.acquired().fence;
        a.write("first words");
        let mut b = site.replica("b").writing_to(&log).elect();
        site.wait_until_in_line(&b);

        a.terminate();
        a.says(&What::Quiescing);
        a.renews(3);
        a.write("last words");
        assert_eq!(site.fence(), first, "I6: released while the worker runs");
        a.order(Order::Finish);
        let ended = a.says(&What::Ended);
        a.says(&What::Released);
        let second = b.acquired();
        assert!(second.follows_in_order(first) && ended.at < second.at, "{second:?} after {ended:?}");
        assert!(a.exit().success());
    }
}

/// Case B74.
#[test]
fn a_worker_that_returns_or_panics_gives_its_lease_up() {
    for order in [Order::Finish, Order::Panic] {
        let site = sqlite();
        let mut a = site.replica("a").hold();
        let first = a.acquired().fence;
        let mut b = site.replica("b").hold();
        b.campaigning();
        a.order(order.clone());
        let second = b.acquired();
        assert!(second.follows_in_order(first), "{order:?}: {second:?}");
        assert!(a.is_alive(), "{order:?}");
    }
}

/// Case B74: the owning task is aborted, while the node and its runtime live on.
#[test]
fn an_owner_that_is_dropped_leaves_no_renewal_behind() {
    let site = sqlite();
    let mut a = site.replica("a").renewing_often().hold();
    let first = a.acquired().fence;
    a.renews(1);
    a.order(Order::Abandon);
    a.says(&What::Ended);
    a.says(&What::Released);
    let second = site.replica("b").hold_once().acquired();
    assert!(second.follows_in_order(first), "{second:?}");
    assert!(a.is_alive());
}

/// Case B74: nothing is left that could release the lease, so it must expire. If a stall ends a term early, the election
/// begins another.
#[test]
fn a_runtime_that_is_dropped_leaves_no_renewal_behind() {
    let site = sqlite();
    let mut a = site.replica("a").ttl(Duration::from_secs(2)).renewing_often().elect();
    a.renews(1);
    a.order(Order::DropRuntime);
    a.says(&What::RuntimeDropped);
    site.wait_until_vacant();
    assert!(a.is_alive());
}

/// Case B71.
#[test]
fn a_terminated_leader_is_replaced_before_its_ttl_whatever_became_of_earlier_waiters() {
    let site = sqlite();
    let mut a = site.replica("a").renewing_often().elect();
    let first = a.acquired().fence;
    let [mut b, mut c] = ["b", "c"].map(|id| site.replica(id).elect());
    site.wait_until_in_line(&b);
    site.wait_until_in_line(&c);
    b.stop();
    c.kill();
    a.renews(3);
    assert_eq!(site.fence(), first);
    assert_eq!(a.count(|what| matches!(what, What::Lost { .. } | What::Jeopardy { .. })), 0);
    // The dead waiter is still first in the roster, and must not block the next one.
    let mut d = site.replica("d").elect();
    site.wait_until_in_line(&d);
    a.stop();
    let second = d.acquired();
    assert!(second.follows_in_order(first), "{second:?}");
    a.says(&What::Stopped { how: "clean".into() });
    // A voluntary release ends the term, but is not reported as a loss.
    assert_eq!(a.count(|what| matches!(what, What::Lost { .. })), 0);
    assert_eq!(a.count(|what| *what == What::StoodLost { cause: "released".into() }), 1);
}
