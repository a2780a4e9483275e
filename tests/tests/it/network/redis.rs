//! Redis behind sentinels, and as a Cluster.

use super::{assert_terms_follow_each_other, candidate, keeps_its_lease, work_of};
use crate::REPLICA;
use leasehold_testkit::{
    lab::{self, Lab, RedisCluster, Sentinels},
    steps::{PATIENCE, blocking_eventually, blocking_poll_within},
};
use leasehold_tests::{History, Site};
use std::time::Duration;

const SERVERS: [&str; 3] = ["r1", "r2", "r3"];
const FOUR_SERVERS: [&str; 4] = ["r1", "r2", "r3", "r4"];
const SENTINELS: [&str; 3] = ["s1", "s2", "s3"];
const TTL: Duration = Duration::from_secs(10);
/// A failover takes 4 to 6 s, which is well within half of this ttl.
const FAILOVER_TTL: Duration = Duration::from_secs(18);

/// Cuts the leader off together with `zone`, and checks that its work ends before that of its successor begins.
fn a_cut_off_zone_has_no_leader(lab: &Lab, url: String, zone: &[&str]) {
    let site = Site::at(url, REPLICA);
    lab.add_host("a");
    lab.add_host("b");
    let mut leader = candidate(lab, "a", &site, TTL);
    leader.acquired();
    let mut successor = candidate(lab, "b", &site, TTL);
    successor.campaigning();
    leader.renews(1);

    lab.isolate(&[zone, &["a"]].concat());
    successor.acquired();
    assert!(keeps_its_lease(&successor, History::now(), Duration::from_secs(2)));
    assert_terms_follow_each_other(&work_of([&leader, &successor]));
}

#[test]
fn extended_real_deadline_a_primary_that_is_cut_off_with_its_sentinel_renews_nothing() {
    lab::run(|lab| a_cut_off_zone_has_no_leader(lab, Sentinels::start(lab, &SERVERS).url(), &["r1"]));
}

/// The replica in the zone still confirms each write, while the other one is promoted.
#[test]
fn extended_real_deadline_a_primary_that_is_cut_off_with_one_of_its_replicas_renews_nothing() {
    lab::run(|lab| {
        let url = Sentinels::start_apart(lab, &SERVERS, &SENTINELS).url();
        a_cut_off_zone_has_no_leader(lab, url, &["r1", "r2", "s1"]);
    });
}

#[test]
fn extended_real_deadline_a_primary_that_is_cut_off_with_one_of_four_sentinels_renews_nothing() {
    lab::run(|lab| a_cut_off_zone_has_no_leader(lab, Sentinels::start(lab, &FOUR_SERVERS).url(), &["r1"]));
}

/// The sentinel in the zone is half of the address, but the two others can elect one of them.
#[test]
fn extended_real_deadline_a_primary_that_is_cut_off_with_one_of_two_listed_sentinels_renews_nothing() {
    lab::run(|lab| {
        let url = Sentinels::start(lab, &SERVERS).url().replace(",r3", "");
        a_cut_off_zone_has_no_leader(lab, url, &["r1"]);
    });
}

/// Cuts the hosts into halves, each with a candidate. The half without the primary has the quorum, and attempts a failover.
fn only_the_primarys_half_leads(lab: &Lab, hosts: &[&str]) {
    let sentinels = Sentinels::start(lab, hosts);
    sentinels.set_quorum(1);
    let site = Site::at(sentinels.url(), REPLICA);
    lab.add_host("a");
    lab.add_host("b");
    let mut leader = candidate(lab, "a", &site, TTL);
    leader.acquired();
    let mut successor = candidate(lab, "b", &site, TTL);
    successor.campaigning();

    let (near, far) = hosts.split_at(hosts.len() / 2);
    lab.isolate(&[near, &["a"]].concat());
    blocking_eventually("a failover is attempted", || far.iter().any(|host| sentinels.is_failing_over(host)));
    assert!(keeps_its_lease(&leader, History::now(), TTL * 2), "{}", leader.complaints());
    assert!(far.iter().all(|host| sentinels.primary_named_by(host) == Some("r1")));
    assert!(!successor.leads(), "I3");

    // The far half may still get its votes now, and replace the primary.
    lab.heal();
    leader.stop();
    successor.acquired();
    assert_terms_follow_each_other(&work_of([&leader, &successor]));
}

#[test]
fn extended_real_deadline_a_partition_between_two_sentinels_costs_no_lease() {
    lab::run(|lab| only_the_primarys_half_leads(lab, &SERVERS[..2]));
}

#[test]
fn extended_real_deadline_a_partition_of_four_sentinels_into_halves_costs_no_lease() {
    lab::run(|lab| only_the_primarys_half_leads(lab, &FOUR_SERVERS));
}

fn service_goes_on_without(lab: &Lab, sentinels: &Sentinels<'_>, hosts: &[&str]) {
    let site = Site::at(sentinels.url(), REPLICA);
    lab.add_host("a");
    lab.add_host("b");
    let mut leader = candidate(lab, "a", &site, TTL);
    leader.acquired();
    let mut successor = candidate(lab, "b", &site, TTL);
    successor.campaigning();

    for host in hosts {
        lab.power_off(host);
    }
    assert!(keeps_its_lease(&leader, History::now(), TTL * 3 / 2), "{}", leader.complaints());
    leader.stop();
    successor.acquired();
}

#[test]
fn extended_real_deadline_the_loss_of_all_sentinels_costs_no_lease() {
    lab::run(|lab| {
        service_goes_on_without(lab, &Sentinels::start_apart(lab, &SERVERS, &SENTINELS), &SENTINELS);
    });
}

#[test]
fn extended_real_deadline_the_loss_of_all_replicas_costs_no_lease() {
    lab::run(|lab| {
        service_goes_on_without(lab, &Sentinels::start_apart(lab, &SERVERS, &SENTINELS), &SERVERS[1..]);
    });
}

#[test]
fn extended_real_deadline_the_loss_of_one_host_of_two_with_sentinels_costs_no_lease() {
    lab::run(|lab| service_goes_on_without(lab, &Sentinels::start(lab, &SERVERS[..2]), &["r2"]));
}

#[test]
fn extended_real_deadline_the_loss_of_two_hosts_of_four_with_sentinels_costs_no_lease() {
    lab::run(|lab| service_goes_on_without(lab, &Sentinels::start(lab, &FOUR_SERVERS), &["r3", "r4"]));
}

/// Lets the primary `r1` lose power, while six leaders renew at moments that are spread over their interval.
fn a_power_loss_costs_no_lease(lab: &Lab, url: String, is_on_r1: impl Fn(&str) -> bool) {
    // An attempt to connect to the silent host then outlasts the leases.
    let site = Site::at(format!("{url}?timeout=20s"), REPLICA);
    lab.add_host("a");
    let mut leaders = Vec::new();
    for _ in 0..6 {
        site.next_lease();
        while !is_on_r1(&site.lease()) {
            site.next_lease();
        }
        let mut leader = candidate(lab, "a", &site, FAILOVER_TTL);
        let acquired = leader.acquired();
        assert!(keeps_its_lease(&leader, acquired.at, FAILOVER_TTL / 3 / 6));
        leaders.push(leader);
    }

    lab.power_off("r1");
    let since = History::now();
    let losers: Vec<_> =
        leaders.iter().filter(|leader| !keeps_its_lease(leader, since, FAILOVER_TTL)).collect();
    assert!(losers.is_empty(), "{} of 6 leases were lost: {}", losers.len(), losers[0].complaints());
}

#[test]
fn extended_real_deadline_a_primary_without_power_costs_no_lease_behind_sentinels() {
    lab::run(|lab| a_power_loss_costs_no_lease(lab, Sentinels::start(lab, &SERVERS).url(), |_| true));
}

#[test]
fn extended_real_deadline_a_primary_without_power_costs_no_lease_in_a_cluster() {
    lab::run(|lab| {
        let cluster = RedisCluster::start(lab, &[["r1", "r4"], ["r2", "r5"], ["r3", "r6"]]);
        // Another node would answer with a redirection.
        let is_on_r1 = |lease: &str| cluster.cli("r1", &["EXISTS", lease]).unwrap().number().is_some();
        a_power_loss_costs_no_lease(lab, cluster.url(), is_on_r1);
    });
}

/// No time limit of the driver ends within this test, so only the word of the sentinels can move the connections.
#[test]
fn extended_requests_watches_and_sessions_leave_a_primary_without_power() {
    lab::run(|lab| {
        let sentinels = Sentinels::start(lab, &SERVERS);
        let site = Site::at(
            format!("{}?timeout=60s&response_timeout=60s&wait=1&wait_timeout=30s", sentinels.url()),
            REPLICA,
        );
        lab.add_host("a");
        let start =
            |id| site.replica(id).on_host(lab, "a").with_default_timeouts().flags("--crash-witness").elect();
        let mut leader = start("leader");
        leader.acquired();
        let mut successor = start("successor");
        successor.campaigning();
        let channels = |host, pattern| {
            sentinels.cli(host, &["PUBSUB", "CHANNELS", pattern]).unwrap().text().lines().count()
        };
        blocking_eventually("both watch", || channels("r1", "*:echo") == 2);

        lab.power_off("r1");
        let since = History::now();
        let moved = blocking_poll_within(PATIENCE, || {
            let primary = sentinels.primary_named_by("r2").unwrap();
            (primary != "r1" && channels(primary, "*:echo") == 2 && channels(primary, "*:session:*") > 0)
                .then_some(())
        });
        let primary = sentinels.primary_named_by("r2");
        assert!(
            moved.is_some(),
            "not all have moved to {primary:?}:\n{}\n{}",
            leader.complaints(),
            successor.complaints()
        );
        leader.stop();
        let waited = Duration::from_nanos(successor.acquired().at - since);
        assert!(waited < Duration::from_secs(60), "a time limit has run out: {waited:?}");
    });
}
