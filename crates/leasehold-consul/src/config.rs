//! Connection settings and timeouts.

mod address;
mod environment;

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
    /// The host and port of the Consul agent's HTTP API.
    pub(crate) agent: Host,
    /// The ACL token.
    pub(crate) token: Option<Secret>,
    pub(crate) tls: Option<TlsClient>,
    /// `USER:PASSWORD`, for a proxy in front of the agent.
    pub(crate) basic_auth: Option<Secret>,
    /// The common prefix of all keys of the store, without a trailing slash.
    pub(crate) prefix: Arc<str>,
    pub(crate) datacenter: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) limits: Limits,
}

impl Config {
    /// The schemes of the addresses that [`Self::parse`] reads.
    pub const SCHEMES: &[&str] = &["consul", "consuls"];

    /// Parses an address; see [the crate](crate#addresses).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let config = leasehold_consul::Config::parse("consul://consul.example/app/leases")?;
    /// let store = leasehold_consul::ConsulStore::with(&config).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for an unknown scheme or parameter, a value out of its range, or a file or
    /// variable that cannot be read. No error shows a token.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address)
    }

    /// Returns the address as errors and spans show it: without token and parameters.
    pub(crate) fn address(&self) -> String {
        format!("consul{}://{}/{}", if self.tls.is_some() { "s" } else { "" }, self.agent, self.prefix)
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("address", &self.address())
            .field("datacenter", &self.datacenter)
            .field("namespace", &self.namespace)
            .field("connect_timeout", &self.limits.connect_timeout)
            .field("response_timeout", &self.limits.response_timeout)
            .finish_non_exhaustive()
    }
}
