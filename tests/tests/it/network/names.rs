//! One name has several addresses, and the server at the first is frozen: its kernel accepts connections, but nothing answers.

use super::{candidate, keeps_its_lease};
use crate::REPLICA;
use leasehold::Node;
use leasehold_testkit::{
    faults::{Direction, Proxy},
    lab::{self, Etcd, Lab},
    redis::Redis,
};
use leasehold_tests::{Backend, History, Replica, Site};
use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs},
    time::Duration,
};
use tokio::runtime::Runtime;

const NAME: &str = "store";
const MEMBERS: [&str; 3] = ["e1", "e2", "e3"];
const TTL: Duration = Duration::from_secs(20);

/// Starts a cluster of etcd behind [`NAME`]. Returns its site, and the host that the resolver names first.
fn etcd_behind_one_name(lab: &Lab) -> (Site, &'static str) {
    let _cluster = Etcd::start(lab, &MEMBERS);
    lab.set_addresses(NAME, &MEMBERS.map(|host| lab.ip(host)));
    lab.add_host("a");
    let first = (NAME, 0).to_socket_addrs().unwrap().next().unwrap().ip();
    let host = MEMBERS.into_iter().find(|host| lab.ip(host) == first).unwrap();
    (Site::at(format!("etcd://{NAME}"), REPLICA), host)
}

#[test]
fn extended_a_candidate_leads_although_the_first_etcd_member_of_a_name_is_frozen() {
    lab::run(|lab| {
        let (site, first) = etcd_behind_one_name(lab);
        lab.freeze(first);
        candidate(lab, "a", &site, TTL).acquired();
    });
}

#[test]
fn extended_real_deadline_an_etcd_member_of_a_name_that_freezes_costs_no_lease() {
    lab::run(|lab| {
        let (site, first) = etcd_behind_one_name(lab);
        let mut leader = candidate(lab, "a", &site, TTL);
        leader.acquired();
        lab.freeze(first);
        assert!(keeps_its_lease(&leader, History::now(), TTL), "{}", leader.complaints());
    });
}

/// Gives the server behind `first` a second address. Freezes the first under a leader, which must keep its lease. A process that
/// starts afterwards must succeed it.
fn the_second_address_serves(lab: &Lab, site: &Site, first: &Proxy, upstream: SocketAddr, address: &str) {
    let second_ip = Ipv4Addr::new(127, 0, 0, 2);
    let runtime = Runtime::new().unwrap();
    let second =
        runtime.block_on(Proxy::start_at((second_ip, first.addr().port()).into(), upstream)).unwrap();
    // The servers' certificates have this name. Only the lab sees its new addresses.
    lab.set_addresses("localhost", &[Ipv4Addr::LOCALHOST, second_ip]);
    if let Some((_, kubeconfig)) = address.split_once("kubeconfig=") {
        fs::write(kubeconfig, fs::read_to_string(kubeconfig).unwrap().replace("127.0.0.1", "localhost"))
            .unwrap();
    }
    let start = |id| -> Replica {
        let casting = site.replica(id).at(address.replace("127.0.0.1", "localhost")).with_default_timeouts();
        casting.ttl(TTL).writing_every(Duration::from_millis(100)).elect()
    };

    let mut leader = start("leader");
    leader.acquired();
    assert!(first.connections() > 0);
    first.hold(Direction::Both);
    assert!(keeps_its_lease(&leader, History::now(), TTL), "{}", leader.complaints());
    assert!(second.connections() > 0);

    if address.starts_with("s3:") {
        // A bucket opens with writes, which are not repeated, so only a second attempt succeeds.
        let open = || runtime.block_on(Node::connect(&address.replace("127.0.0.1", "localhost"))).map(drop);
        return open().or_else(|_| open()).unwrap();
    }
    let mut successor = start("successor");
    successor.campaigning();
    leader.stop();
    successor.acquired();
}

fn a_frozen_address_is_left(backend: Backend) {
    lab::run(|lab| {
        let site = Site::new(backend, REPLICA);
        let first = site.proxy();
        let upstream = site.server().addr();
        the_second_address_serves(lab, &site, &first, upstream, &site.address_via(&first));
    });
}

/// Without a login, a connection is open as soon as the kernel has accepted it.
#[test]
fn extended_real_deadline_a_frozen_address_of_redis_without_a_password_is_left() {
    lab::run(|lab| {
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(Redis::new().start()).unwrap();
        let first = runtime.block_on(Proxy::start(server.addr())).unwrap();
        let site = Site::at(format!("redis://{}", first.addr()), REPLICA);
        the_second_address_serves(lab, &site, &first, server.addr(), site.address());
    });
}

#[test]
fn extended_real_deadline_a_frozen_address_of_redis_is_left() {
    a_frozen_address_is_left(Backend::Redis);
}

#[test]
fn extended_real_deadline_a_frozen_address_of_postgres_is_left() {
    a_frozen_address_is_left(Backend::Postgres);
}

#[test]
fn extended_real_deadline_a_frozen_address_of_etcd_is_left() {
    a_frozen_address_is_left(Backend::Etcd);
}

#[test]
fn extended_real_deadline_a_frozen_address_of_zookeeper_is_left() {
    a_frozen_address_is_left(Backend::ZooKeeper);
}

#[test]
fn extended_real_deadline_a_frozen_address_of_consul_is_left() {
    a_frozen_address_is_left(Backend::Consul);
}

#[test]
fn extended_real_deadline_a_frozen_address_of_a_bucket_is_left() {
    a_frozen_address_is_left(Backend::Bucket);
}

#[test]
fn extended_real_deadline_a_frozen_address_of_kubernetes_is_left() {
    a_frozen_address_is_left(Backend::Kubernetes);
}

/// The choice among the addresses costs a request, whose refusal must neither fail the connection nor get lost.
#[test]
fn extended_redis_behind_several_addresses_needs_no_ping_and_says_that_it_is_full() {
    lab::run(|lab| {
        lab.set_addresses(NAME, &[Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 0, 2)]);
        Runtime::new().unwrap().block_on(async {
            let server = Redis::new().start().await.unwrap();
            server.cli(&["ACL", "SETUSER", "default", "-ping"]);
            let proxy = Proxy::start(server.addr()).await.unwrap();
            let address = format!("redis://{NAME}:{}", proxy.addr().port());
            let _node = Node::connect(&address).await.unwrap();

            proxy.turn_away(usize::MAX, b"-ERR max number of clients reached\r\n");
            let error = Node::connect(&address).await.unwrap_err();
            assert!(error.to_string().contains("maxclients"), "{error}");
            // Nothing listens at the second address, but that is not the cause.
            proxy.turn_away(usize::MAX, b"");
            let error = Node::connect(&address).await.unwrap_err();
            assert!(!error.to_string().contains("connection refused"), "{error}");
        });
    });
}
