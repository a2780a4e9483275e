//! How leaders behave when their PostgreSQL server, or a pooler in front of it, fails (cases B34, B44; I1, I2, I10).

use crate::REPLICA;
use leasehold_testkit::{
    postgres::{Flavour, PgBouncer, PoolMode, Postgres},
    steps,
};
use leasehold_tests::{FencedLog, Site, What, with_long_timeouts};
use tokio::runtime::Runtime;

/// The primary is lost, and its standby is promoted. The next leader has a higher fence than all before it.
#[test]
fn a_promoted_standby_has_the_leases_and_goes_on_above_them() {
    let runtime = Runtime::new().unwrap();
    let (mut primary, standby) = runtime.block_on(async {
        let primary = Postgres::new().start().await.unwrap();
        let standby = Postgres::new().standby_of(&primary).start().await.unwrap();
        (primary, standby)
    });
    let hosts = format!("{},{}", primary.addr(), standby.addr());
    let address = format!("postgres://postgres@{hosts}/postgres?target_session_attrs=read-write&migrate=yes");
    let site = Site::at(address, REPLICA);
    let log = FencedLog::open();
    let mut a = site.replica("a").renewing_often().writing_to(&log).elect();
    let first = a.acquired().fence;
    a.write("on the primary");
    let mut b = site.replica("b").writing_to(&log).elect();
    site.wait_until_in_line(&b);
    runtime.block_on(async {
        standby.catch_up_with(&primary).await;
        primary.kill().await;
    });
    a.wait("the jeopardy", |said| matches!(said.what, What::Jeopardy { .. }));
    standby.promote();
    a.renews(2);
    assert_eq!(site.fence(), first, "the promoted server has the lease");
    a.stop();
    let second = b.acquired();
    assert!(second.fence > first && second.follows_in_order(first), "{second:?}");
    b.write("on the standby");
}

/// B44: lease rows need no session, so they work behind a pooler in transaction mode.
#[test]
fn behind_a_pooler_that_lends_sessions_by_the_transaction_leases_are_held_and_passed_on() {
    let runtime = Runtime::new().unwrap();
    let (server, pooler) = runtime.block_on(async {
        let server = Postgres::new().start().await.unwrap();
        let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "2");
        let pooler = pooler.in_front_of(&server).await.unwrap();
        (server, pooler)
    });
    // The schema is created without the pooler.
    runtime
        .block_on(leasehold::connect(&with_long_timeouts(&format!("{}?migrate=yes", server.url()))))
        .unwrap();
    let site = Site::at(pooler.url(), REPLICA);
    let mut a = site.replica("a").renewing_often().elect();
    let first = a.acquired().fence;
    let mut b = site.replica("b").ttl(steps::TTL).elect();
    site.wait_until_in_line(&b);
    a.renews(5);
    a.terminate();
    let second = b.acquired();
    assert!(second.fence > first);
    assert!(second.follows_in_order(first), "{second:?}");
    let locks = server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'");
    assert_eq!(locks, "0", "nothing is left on a session that is somebody else's next");
}

#[test]
fn extended_on_postgresql_18_a_crash_is_seen_long_before_the_ttl() {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Postgres::new().flavour(Flavour::Postgres18).start()).unwrap();
    let site = Site::at(format!("{}?migrate=yes", server.url()), REPLICA);
    crate::crash::with_a_crash_witness_a_crash_is_seen_long_before_the_ttl(&site);
}
