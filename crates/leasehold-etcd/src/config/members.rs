//! Parses a list of the members of an etcd cluster.

use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, refuse},
};

/// etcd's default client port.
const DEFAULT_PORT: u16 = 2379;

/// How the connections to the members are secured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Plain,
    Tls,
}

/// A parsed list of members.
pub(super) struct Endpoints {
    pub(super) members: Vec<Host>,
    /// The transport that the URL schemes or the environment require, or `None` if none is specified.
    pub(super) transport: Option<Transport>,
}

impl Endpoints {
    pub(super) fn requires_tls(&self) -> bool {
        self.transport == Some(Transport::Tls)
    }
}

/// Parses a list of hosts or URLs, as `etcdctl --endpoints` takes it. All URLs must have the same scheme.
pub(super) fn parse_endpoints(list: &str) -> Result<Endpoints, StoreErrorKind> {
    let mut members = Vec::new();
    let mut transport = None;
    for text in list.split(',').map(str::trim) {
        let (scheme, host) = text.split_once("://").unwrap_or(("", text));
        match scheme {
            "" => {}
            "http" if transport != Some(Transport::Tls) => transport = Some(Transport::Plain),
            "https" if transport != Some(Transport::Plain) => transport = Some(Transport::Tls),
            _ => return refuse("the members must all have http://, or all https://, or no scheme"),
        }
        members.push(parse_member(host.strip_suffix('/').unwrap_or(host))?);
    }
    Ok(Endpoints { members, transport })
}

fn parse_member(text: &str) -> Result<Host, StoreErrorKind> {
    if text.contains('/') {
        return refuse("only parameters may follow the hosts: write etcd://HOST:PORT?prefix=PREFIX");
    }
    Host::parse(text, DEFAULT_PORT, "etcd://HOST:PORT")
}
