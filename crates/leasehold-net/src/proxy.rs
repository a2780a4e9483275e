//! Opens TCP connections through the proxy that the environment names.

use crate::{
    Dialer, TlsClient,
    direct::{ConnectResult, Direct},
};
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_rustls::{DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector};
use hyper_util::{
    client::{
        legacy::connect::{HttpConnector, proxy::Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use leasehold_core::{
    StoreErrorKind,
    driver::{
        address::{variable, warn_once},
        root_cause,
    },
};
use std::{
    error::Error,
    net::IpAddr,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};
use tower_service::Service;

/// A hyper connector for `http://` and `https://` URLs. Created by [`connector`].
pub type Connector = HttpsConnector<Proxied>;

/// After how long a silent proxy is logged. It may take minutes to report that it cannot reach a server, and the
/// driver's timeout does not name it.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// Creates a connector from the current certificate files and proxy environment variables.
///
/// `tcp` supplies the socket options; `TCP_NODELAY` is always set. If `tls` is `None`, HTTPS connections use
/// the default [`TlsClient`].
///
/// # Errors
/// The errors of [`TlsClient::config`].
pub fn connector(tcp: HttpConnector, tls: Option<&TlsClient>) -> Result<Connector, StoreErrorKind> {
    connector_with(tcp, tls, Dialer::default())
}

/// Like [`connector`], for a driver that tells `dialer` when it doubts the connections.
///
/// # Errors
/// The errors of [`TlsClient::config`].
#[doc(hidden)]
pub fn connector_with(
    mut tcp: HttpConnector,
    tls: Option<&TlsClient>,
    dialer: Dialer,
) -> Result<Connector, StoreErrorKind> {
    tcp.enforce_http(false);
    tcp.set_nodelay(true);

    let proxied = Proxied { tcp: Direct { tcp, dialer }, proxies: proxies_from_env().into() };

    let tls = tls.cloned().unwrap_or_default();
    let config = tls.config()?;
    let force_https = false;
    Ok(match tls.server_name {
        Some(name) => {
            HttpsConnector::new(proxied, config, force_https, Arc::new(FixedServerNameResolver::new(name)))
        }
        None => {
            HttpsConnector::new(proxied, config, force_https, Arc::new(DefaultServerNameResolver::default()))
        }
    })
}

/// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, or else their lowercase forms.
#[allow(deprecated, reason = "older versions of hyper-util lack `build_lossy`, which does the same")]
fn proxies_from_env() -> Matcher {
    let from_env = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase())).unwrap_or_default();
    // Under CGI, the header `Proxy` of any request sets `HTTP_PROXY`, so it is ignored there.
    let http = if variable("REQUEST_METHOD").is_some() { String::new() } else { from_env("HTTP_PROXY") };
    Matcher::builder().http(http).https(from_env("HTTPS_PROXY")).no(from_env("NO_PROXY")).build()
}

/// A TCP connector that opens `CONNECT` tunnels according to `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
/// Loopback and link-local addresses are never proxied. Only `http://` proxies are supported.
///
/// If the proxy fails, so does the connection. A direct one would send credentials on a path that the user has not
/// chosen.
#[derive(Debug, Clone)]
pub struct Proxied {
    tcp: Direct,
    proxies: Arc<Matcher>,
}

impl Proxied {
    /// Connects through the proxy for `server`, if there is one.
    async fn connect(mut self, server: Uri) -> ConnectResult {
        let proxy = if is_local(&server) { None } else { self.proxies.intercept(&server) };
        let Some(proxy) = proxy else {
            return self.tcp.call(server).await;
        };

        let env_name = if server.scheme_str() == Some("https") { "HTTPS_PROXY" } else { "HTTP_PROXY" };
        let host = server.host().unwrap_or_default();
        // The proxy's address is not shown, because a malformed one may contain part of the password.
        let describe_failure = |cause: &str| {
            format!(
                "the proxy of {env_name} does not connect to {host} ({cause}); to connect directly, add the host \
                 to NO_PROXY"
            )
        };

        let mut tunnel = pin!(open_tunnel(self.tcp, proxy, server.clone()));
        let result = if let Ok(result) = timeout(WARN_AFTER, &mut tunnel).await {
            result
        } else {
            warn_once(&describe_failure("no answer yet"));
            tunnel.await
        };
        result.map_err(|error| describe_failure(&root_cause(&*error)).into())
    }
}

async fn open_tunnel(tcp: Direct, proxy: Intercept, server: Uri) -> ConnectResult {
    if proxy.uri().scheme_str() != Some("http") {
        return Err("only http:// proxies are supported".into());
    }
    let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
    if let Some(login) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(login.clone());
    }
    Ok(tunnel.call(server).await?)
}

/// Whether `server` is a loopback or link-local address, which a proxy would take for its own host.
/// The prefix `fd00:ec2::` counts as local too, because an EC2 host gets its own credentials there.
fn is_local(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    match host.parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => {
            ip.is_loopback() || ip.is_unicast_link_local() || host.starts_with("fd00:ec2::")
        }
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}

impl Service<Uri> for Proxied {
    type Response = TokioIo<TcpStream>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, ConnectResult>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        Box::pin(self.clone().connect(server))
    }
}
