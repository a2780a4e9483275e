//! Connection settings and timeouts.

mod address;
mod environment;
mod members;

use hyper_util::client::legacy::connect::HttpConnector;
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Secret, refuse},
    internal::link::Limits,
};
use leasehold_net::{Connector, Dialer, TlsClient};
use std::{fmt, sync::Arc, time::Duration};
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::ServiceExt;

/// The shortest ttl that etcd grants with its default election timeout of 1 s.
pub(crate) const MIN_TTL: Duration = Duration::from_secs(2);

/// The interval of HTTP/2 keepalive pings. etcd disconnects clients that ping more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(6);

/// The round trips of a TCP handshake, which is all that the connect timeout of an endpoint covers.
const TCP_ROUND_TRIPS: u32 = 1;

/// The settings of a store, read from its [address](crate#addresses).
#[derive(Clone)]
pub struct Config {
    pub(crate) members: Vec<Host>,
    /// The user name and the password.
    pub(crate) login: Option<(String, Secret)>,
    pub(crate) tls: Option<TlsClient>,
    /// The common prefix of all keys of the store.
    pub(crate) prefix: Arc<str>,
    /// The timeouts of connections and requests.
    pub(crate) limits: Limits,
}

impl Config {
    /// The schemes of the addresses that [`Self::parse`] reads.
    pub const SCHEMES: &[&str] = &["etcd", "etcds"];

    /// Parses an [address](crate#addresses). Members, TLS settings and a login that it lacks may come from
    /// the `ETCDCTL_*` environment variables.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let config = leasehold_etcd::Config::parse("etcd://a.example,b.example?prefix=app/")?;
    /// let store = leasehold_etcd::EtcdStore::with(&config).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for an unknown scheme or parameter, a value out of its range, or a file or
    /// variable that cannot be read. No error shows a password.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address)
    }

    /// Returns the address as errors and spans show it: without user, password and parameters.
    pub(crate) fn address(&self) -> String {
        let members: Vec<_> = self.members.iter().map(Host::to_string).collect();
        format!("etcd{}://{}", if self.tls.is_some() { "s" } else { "" }, members.join(","))
    }

    /// Returns the settings for a connection to a member, with the current certificates.
    pub(crate) fn route(&self, member: &Host, dialer: Dialer) -> Result<Route, StoreErrorKind> {
        let mut route = Route::new(member, self.tls.clone(), dialer)?;
        route.endpoint = route
            .endpoint
            .connect_timeout(self.limits.connect(TCP_ROUND_TRIPS))
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(self.limits.request());
        Ok(route)
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("address", &self.address())
            .field("user", &self.login.as_ref().map(|(user, _)| user))
            .field("prefix", &self.prefix)
            .field("connect_timeout", &self.limits.connect_timeout)
            .field("response_timeout", &self.limits.response_timeout)
            .finish_non_exhaustive()
    }
}

/// The settings for a connection to a member. Certificates are loaded when the route is created.
pub(crate) struct Route {
    endpoint: Endpoint,
    connector: Connector,
    /// The URI that the connector dials. Its scheme decides whether TLS is used.
    uri: Uri,
}

impl Route {
    fn new(member: &Host, mut tls: Option<TlsClient>, dialer: Dialer) -> Result<Self, StoreErrorKind> {
        let uri_with_scheme = |scheme| {
            let uri = format!("{scheme}://{member}").parse::<Uri>();
            uri.or_else(|_| refuse("a host in the address is not a valid name or IP address"))
        };
        // The connector does the TLS handshake. The endpoint always gets `http`, because with `https` it
        // would encrypt a second time.
        let plain_uri = uri_with_scheme("http")?;
        let uri = uri_with_scheme(if tls.is_some() { "https" } else { "http" })?;
        if let Some(tls) = &mut tls {
            tls.protocol = Some("h2");
        }
        let connector = leasehold_net::connector_with(HttpConnector::new(), tls.as_ref(), dialer)?;
        Ok(Self { endpoint: Endpoint::from(plain_uri).origin(uri.clone()), connector, uri })
    }

    /// Opens a channel. `on_dial` runs before each TCP connection, including automatic reconnections.
    pub(crate) async fn connect(self, on_dial: impl Fn() + Clone + Send + 'static) -> Result<Channel, Error> {
        let Self { endpoint, connector, uri } = self;
        let connector = connector.map_request(move |_: Uri| {
            on_dial();
            uri.clone()
        });
        Box::pin(endpoint.connect_with_connector(connector)).await
    }
}
