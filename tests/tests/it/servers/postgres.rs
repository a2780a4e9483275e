//! What becomes of leaders when their PostgreSQL server, or what lies in front of it, fails (cases B17, B44; I1, I2,
//! I10).

use crate::servers::{LONG, SHORT, is_renewal};
use leasehold_testkit::postgres::{Flavour, PgBouncer, PoolMode, Postgres};
use leasehold_tests::{Backend, FencedLog, Site};
use std::time::Duration;
use tokio::runtime::Runtime;

const REPLICA: &str = env!("CARGO_BIN_EXE_replica");

fn site() -> Site {
    Site::new(Backend::Postgres, REPLICA)
}

/// B17: an operator ends all connections, again and again.
#[test]
fn connections_that_are_ended_cost_no_term() {
    let site = site();
    let mut a = site.replica("a").ttl(Duration::from_secs(3)).elect();
    let first = a.acquired().fence;
    for _ in 0..5 {
        assert!(site.server().postgres().terminate_clients() > 0);
        a.wait("a renewal", |said| is_renewal(&said.what));
    }
    assert_eq!(site.inspect().fence(), first);
}

/// The server ends sessions that are idle, which between two renewals they are.
#[test]
fn a_server_that_ends_idle_sessions_costs_no_term() {
    let site = Site::on_server(Postgres::new().config("idle_session_timeout", "400ms"), REPLICA);
    // Renewed every 800 ms.
    let mut a = site.replica("a").ttl(Duration::from_millis(2_400)).elect();
    let first = a.acquired().fence;
    for _ in 0..5 {
        a.wait("a renewal", |said| is_renewal(&said.what));
    }
    let ended = "SELECT sessions_fatal > 0 FROM pg_stat_database WHERE datname = 'postgres'";
    assert_eq!(site.server().postgres().sql(ended), "t", "sessions were ended, or this has shown nothing");
    assert_eq!(site.inspect().fence(), first);
}

/// The primary is gone for good, and its standby takes its place: whoever leads there leads above whoever led before.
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
    let elect = |id: &str| {
        site.replica(id).ttl(SHORT).writing_to(&log).writing_every(Duration::from_millis(20)).elect()
    };
    let mut a = elect("a");
    let first = a.acquired().fence;
    let mut b = elect("b");
    b.campaigning();
    runtime.block_on(async {
        standby.catch_up_with(&primary).await;
        primary.kill().await;
    });
    // Nobody takes writes now.
    a.lost(first);
    standby.promote();
    log.wait("somebody writes above", |entry| entry.fence > first);
    assert!(log.lines().is_sorted_by_key(|(fence, _)| *fence), "I1");
    assert!(site.inspect().fence() > first, "and the promoted server has it");
}

/// B44: lease rows need no session, so that a pooler that lends sessions by the transaction does them no harm.
#[test]
fn behind_a_pooler_that_lends_sessions_by_the_transaction_leases_are_held_and_passed_on() {
    let runtime = Runtime::new().unwrap();
    let (server, pooler) = runtime.block_on(async {
        let server = Postgres::new().start().await.unwrap();
        let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "2");
        let pooler = pooler.in_front_of(&server).await.unwrap();
        (server, pooler)
    });
    // Where the layout is made is no pooler's business.
    runtime.block_on(leasehold::connect(&format!("{}?migrate=yes", server.url()))).unwrap();
    let site = Site::at(pooler.url(), REPLICA);
    let mut a = site.replica("a").ttl(SHORT).elect();
    let first = a.acquired().fence;
    let mut b = site.replica("b").ttl(SHORT).elect();
    b.campaigning();
    for _ in 0..5 {
        a.wait("a renewal", |said| is_renewal(&said.what));
    }
    a.terminate();
    let second = b.acquired();
    assert!(second.fence > first);
    assert!(second.follows_in_order(first), "{second:?}");
    let locks = server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'");
    assert_eq!(locks, "0", "nothing is left on a session that is somebody else's next");
}

/// The newest PostgreSQL, to the end of a term by a crash.
#[test]
fn on_postgresql_18_a_crash_is_seen_long_before_the_ttl() {
    let site = Site::on_server(Postgres::new().flavour(Flavour::Postgres18), REPLICA);
    let mut a = site.replica("a").ttl(LONG).crash_witness().elect();
    let first = a.acquired().fence;
    let mut b = site.replica("b").ttl(LONG).crash_witness().elect();
    b.campaigning();
    a.kill();
    assert_eq!(b.acquired().after, ("crashed".into(), Some(first)));
}
