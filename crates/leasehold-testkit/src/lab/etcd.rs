//! A cluster of etcd in the lab.

use super::network::Lab;
use crate::{etcd::Flavour, server::output, steps::blocking_eventually};
use std::process::Command;

/// A cluster of etcd with one member on each of its hosts.
#[derive(Debug)]
pub struct Etcd {
    hosts: Vec<String>,
}

impl Etcd {
    /// Adds the hosts, starts their members, and waits until all serve requests.
    ///
    /// # Panics
    /// If they do not start.
    #[must_use]
    pub fn start(lab: &Lab, hosts: &[&str]) -> Self {
        let program = Flavour::default().program("etcd");
        assert!(program.is_file(), "etcd is not installed");
        let peers: Vec<_> =
            hosts.iter().map(|host| format!("{host}=http://{}:2380", lab.add_host(host))).collect();
        for host in hosts {
            let ip = lab.ip(host);
            let mut member = Command::new(&program);
            member.arg("--data-dir").arg(Lab::dir(host).join("etcd")).args([
                format!("--name={host}"),
                format!("--initial-cluster={}", peers.join(",")),
                format!("--listen-peer-urls=http://{ip}:2380"),
                format!("--initial-advertise-peer-urls=http://{ip}:2380"),
                format!("--listen-client-urls=http://{ip}:2379"),
                format!("--advertise-client-urls=http://{ip}:2379"),
            ]);
            lab.serve(host, None, &member);
        }
        let cluster = Self { hosts: hosts.iter().map(ToString::to_string).collect() };
        cluster.wait_until_healthy();
        cluster
    }

    /// Returns the address of a store on this cluster.
    #[must_use]
    pub fn url(&self) -> String {
        format!("etcd://{}", self.hosts.join(","))
    }

    /// Waits until each member serves requests.
    ///
    /// # Panics
    /// If that takes longer than [`PATIENCE`](crate::steps::PATIENCE).
    pub fn wait_until_healthy(&self) {
        let endpoints: Vec<_> = self.hosts.iter().map(|host| format!("http://{host}:2379")).collect();
        let mut check = Command::new(Flavour::default().program("etcdctl"));
        check.args(["endpoint", "health", "--endpoints", &endpoints.join(",")]);
        blocking_eventually("all members of etcd are healthy", || output(&mut check).is_ok());
    }
}
