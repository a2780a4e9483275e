//! What becomes of leaders when their Redis server fails (case B38; I1, I2).

use crate::servers::{LONG, SHORT, is_renewal};
use leasehold_tests::{Backend, FencedLog, Order, Site, What};

fn site() -> Site {
    Site::new(Backend::Redis, env!("CARGO_BIN_EXE_replica"))
}

/// The old holder is paused with a write in hand, the server loses everything, and the newcomer has never heard of him: the fence
/// alone must tell them apart (I1, I2).
#[test]
fn a_holder_whom_the_server_forgot_is_refused_though_nobody_remembers_him() {
    let site = site();
    let log = FencedLog::open();
    let mut a = site.replica("a").ttl(SHORT).writing_to(&log).hold();
    let first = a.acquired().fence;
    a.order(Order::InHand("late".into()));
    a.wait("the write in hand", |said| matches!(said.what, What::InHand { .. }));
    a.pause();
    site.server().redis().cli(&["FLUSHALL"]);
    let mut b = site.replica("b").ttl(LONG).writing_to(&log).hold();
    let second = b.acquired();
    assert_eq!(second.after, ("none".into(), None), "nobody remembers");
    assert!(second.fence > first);
    b.order(Order::Write("by b".into()));
    b.wrote("by b");
    a.order(Order::Go);
    a.resume();
    let stale = What::Stale { text: "late".into(), presented: first, highest: second.fence };
    a.wait("the refusal", |said| said.what == stale);
    assert_eq!(log.lines(), [(second.fence, "by b".into())]);
}

/// B38: the server loses its scripts all the time.
#[test]
fn a_server_that_forgets_its_scripts_costs_no_renewal() {
    let site = site();
    let mut a = site.replica("a").ttl(SHORT).elect();
    let first = a.acquired().fence;
    for _ in 0..10 {
        site.server().redis().cli(&["SCRIPT", "FLUSH"]);
        a.wait("a renewal", |said| is_renewal(&said.what));
    }
    assert_eq!(site.inspect().fence(), first);
}
