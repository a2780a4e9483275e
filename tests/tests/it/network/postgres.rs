//! PostgreSQL, alone and with a synchronous standby.

use super::{assert_terms_follow_each_other, candidate, keeps_its_lease, work_of};
use crate::REPLICA;
use leasehold_testkit::{
    lab::{self, Lab, Postgres},
    steps::blocking_eventually,
};
use leasehold_tests::{History, Replica, Site, What};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);

/// Starts a server on `db`, and adds the hosts `a` and `b`.
fn one_server(lab: &Lab) -> (Postgres<'_>, Site) {
    let postgres = Postgres::start(lab, &["db"]);
    let site = Site::at(postgres.url() + "?migrate=true", REPLICA);
    lab.add_host("a");
    lab.add_host("b");
    (postgres, site)
}

/// Waits until the number of a host's sessions whose last statement is like `pattern` fulfils `comparison`.
fn wait_for_sessions(lab: &Lab, postgres: &Postgres<'_>, host: &str, pattern: &str, comparison: &str) {
    let sessions =
        format!("pg_stat_activity WHERE client_addr = '{}' AND query LIKE '{pattern}'", lab.ip(host));
    // The pause keeps the number of started programs low.
    let sql = format!("SELECT pg_sleep(0.2); SELECT count(*) {comparison} FROM {sessions}");
    blocking_eventually(&sql, || postgres.sql("db", &sql).ends_with('t'));
}

/// Six leaders renew at moments that are spread over their interval. An attempt to connect that has met the dead
/// primary outlasts their trust.
#[test]
fn extended_real_deadline_a_failover_after_a_power_loss_costs_no_lease() {
    lab::run(|lab| {
        let postgres = Postgres::start(lab, &["db1", "db2"]);
        let site = Site::at(postgres.url() + "?migrate=true&connect_timeout=30", REPLICA);
        lab.add_host("a");
        let mut leaders = Vec::new();
        for _ in 0..6 {
            site.next_lease();
            let mut leader = candidate(lab, "a", &site, TTL);
            let acquired = leader.acquired();
            assert!(keeps_its_lease(&leader, acquired.at, TTL / 3 / 6));
            leaders.push(leader);
        }

        lab.power_off("db1");
        let since = History::now();
        assert!(keeps_its_lease(&leaders[5], since, TTL * 2 / 5));
        postgres.promote("db2");
        for leader in &leaders {
            assert!(keeps_its_lease(leader, since, TTL), "{}", leader.complaints());
        }
    });
}

#[test]
fn extended_the_slow_name_of_a_standby_does_not_hold_up_the_primary() {
    lab::run(|lab| {
        let postgres = Postgres::start(lab, &["db"]);
        let _name_server = lab.add_silent_name_server();
        let site = Site::at(postgres.url_of("standby,db") + "?migrate=true&connect_timeout=10", REPLICA);
        lab.add_host("a");
        candidate(lab, "a", &site, TTL).acquired();
    });
}

/// Starts a leader on `a` and its successor on `b`, both with a crash witness.
fn with_witnesses(lab: &Lab, site: &Site, ttl: Duration) -> (Replica, Replica) {
    let start = |host| {
        let casting = site.replica(host).on_host(lab, host).with_default_timeouts().flags("--crash-witness");
        casting.ttl(ttl).writing_every(Duration::from_millis(100)).elect()
    };
    let mut leader = start("a");
    leader.acquired();
    let mut successor = start("b");
    successor.campaigning();
    (leader, successor)
}

#[test]
fn extended_real_deadline_a_witness_that_is_cut_off_outlasts_its_trust_and_then_ends() {
    lab::run(|lab| {
        let (postgres, site) = one_server(lab);
        let (leader, mut successor) = with_witnesses(lab, &site, TTL);
        lab.isolate(&["a"]);
        let acquired = successor.acquired();
        assert!(keeps_its_lease(&successor, acquired.at, Duration::from_secs(2)));
        assert_terms_follow_each_other(&work_of([&leader, &successor]));
        wait_for_sessions(lab, &postgres, "a", "%", "= 0");
    });
}

/// The partition lasts longer than either kernel keeps the other connections.
#[test]
fn extended_real_deadline_a_witness_survives_a_partition_that_its_ttl_survives() {
    lab::run(|lab| {
        let (_postgres, site) = one_server(lab);
        let (mut leader, successor) = with_witnesses(lab, &site, TTL * 2);
        lab.isolate(&["a"]);
        assert!(keeps_its_lease(&leader, History::now(), Duration::from_secs(25)));
        lab.heal();
        assert_eq!(successor.count(|what| matches!(what, What::Acquired { .. })), 0);
        leader.renews(2);
    });
}

#[test]
fn extended_a_listener_without_power_leaves_no_session_although_it_is_notified() {
    lab::run(|lab| {
        let (postgres, site) = one_server(lab);
        let mut leader = candidate(lab, "a", &site, TTL);
        leader.acquired();
        let _listener = candidate(lab, "b", &site, TTL);
        // A listener's regular check reads the usage of the queue.
        wait_for_sessions(lab, &postgres, "b", "SELECT pg_catalog.pg_notification_queue_usage%", "> 0");
        lab.power_off("b");
        leader.stop();
        wait_for_sessions(lab, &postgres, "b", "%", "= 0");
    });
}
