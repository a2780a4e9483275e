//! Connection settings and timeouts.

mod address;

use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Secret},
    internal::link::Limits,
};
use leasehold_net::TlsClient;
use std::{fmt, sync::Arc};

/// The settings of a store, read from its [address](crate#addresses).
#[derive(Clone)]
pub struct Config {
    /// The servers of the ensemble.
    pub(crate) members: Vec<Host>,
    /// The user and the password.
    pub(crate) login: Option<(String, Secret)>,
    pub(crate) sasl: Sasl,
    pub(crate) tls: Option<TlsClient>,
    /// The absolute path of the node that contains all nodes of the store.
    pub(crate) chroot: Arc<str>,
    /// The connect and response timeouts.
    pub(crate) limits: Limits,
}

/// Whether the login uses SASL, or ZooKeeper's authentication scheme `digest`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sasl {
    /// Only SASL is used.
    Required,
    /// Only `digest` is used.
    Disabled,
    /// SASL is tried if `digest` fails.
    Fallback,
}

impl Config {
    /// The schemes of the addresses that [`Self::parse`] accepts.
    pub const SCHEMES: &[&str] = &["zookeeper", "zookeepers"];

    /// Parses an address. For the syntax, see [the crate documentation](crate#addresses).
    ///
    /// ```
    /// use leasehold_zookeeper::Config;
    ///
    /// assert!(Config::parse("zookeeper://a.example,b.example/app/leases").is_ok());
    /// assert!(Config::parse("zookeeper://a.example/app//leases").is_err());
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for an unknown scheme or parameter, a value out of its range, or a file or
    /// variable that cannot be read. No error shows a password.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address)
    }

    /// Returns the members as a comma-separated list.
    pub(crate) fn members(&self) -> String {
        self.members.iter().map(Host::to_string).collect::<Vec<_>>().join(",")
    }

    /// Returns the address as errors and spans show it: without user, password and parameters.
    pub(crate) fn address(&self) -> String {
        let scheme = if self.tls.is_some() { "zookeepers" } else { "zookeeper" };
        format!("{scheme}://{}{}", self.members(), self.chroot)
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("address", &self.address())
            .field("user", &self.login.as_ref().map(|(user, _)| user))
            .field("connect_timeout", &self.limits.connect_timeout)
            .field("response_timeout", &self.limits.response_timeout)
            .finish_non_exhaustive()
    }
}
