//! Work that blocks its thread (cases B05, B73).

use leasehold_tests::{FencedLog, Order, Site, What};

/// The store's connections must run on the renewing runtime too.
pub(crate) fn renewals_on_a_runtime_of_their_own_outlast_a_block(site: &Site) {
    let log = FencedLog::open();
    let mut a =
        site.replica("a").renewing_often().writing_to(&log).flags("--one-thread --renew-apart").elect();
    let first = a.acquired().fence;
    a.block_before_writing("after the block");
    a.renews(3);
    a.order(Order::Go);
    a.wrote("after the block");
    assert_eq!(a.count(|what| matches!(what, What::Lost { .. })), 0);
    assert_eq!(site.fence(), first);
}

mod real_deadline {
    use leasehold_testkit::{faults::Direction, process::Signal};
    use leasehold_tests::FencedLog;
    use std::{os::unix::process::ExitStatusExt, time::Duration};

    /// Case B73. After the last renewal, trust ends at 5 s, the process aborts at 6 s, and the lease expires at 10 s.
    #[test]
    fn a_process_that_must_not_outlive_its_lease_is_gone_before_another_leads() {
        let (site, log) = (crate::redis(), FencedLog::open());
        let proxy = site.proxy();
        let a = site.replica("a").at(site.address_via(&proxy)).ttl(Duration::from_secs(10)).renewing_often();
        let mut a = a.writing_to(&log).flags("--one-thread --renew-apart --abort-on-overrun").elect();
        let first = a.acquired().fence;
        a.block_before_writing("never");
        proxy.blackhole(Direction::Both);
        let mut b = site.replica("b").elect();
        assert_eq!(b.acquired().after, ("expired".into(), Some(first)));
        assert!(!a.is_alive(), "it runs beside the next leader");
        assert_eq!(a.exit().signal(), Some(Signal::ABORT.as_raw()));
    }
}
