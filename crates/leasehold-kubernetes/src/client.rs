//! Builds the HTTP client.
//!
//! kube's own client is not used, because it would resolve host names in tokio's blocking pool. It also
//! speaks only HTTP/1, so a lease renewal that overlaps another request would need a new connection, which
//! can take too long on a slow network.

use crate::time::clock_layer;
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::{FutureExt, TryFutureExt};
use http::{HeaderValue, Uri};
use hyper_rustls::{
    DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector, MaybeHttpsStream, ResolveServerName,
};
use hyper_util::{
    client::legacy::{
        self,
        connect::{HttpConnector, proxy::Tunnel},
    },
    rt::{TokioExecutor, TokioTimer},
};
use kube::{
    Client, Config, Error,
    client::{Body, ConfigExt, RustlsTlsError},
};
use leasehold_core::driver::ServerClock;
use leasehold_net::{Dialer, Direct, ensure_provider};
use percent_encoding::percent_decode_str;
use std::{io, sync::Arc, time::Duration};
use tokio::time::timeout;
use tower::{BoxError, Layer, ServiceBuilder, ServiceExt, service_fn, util::BoxService};

/// Builds a client with kube's layers for the URL and the credentials. Each response updates `clock`.
pub(crate) fn build(config: &Config, clock: Arc<ServerClock>, dialer: &Dialer) -> kube::Result<Client> {
    ensure_provider();
    let http = legacy::Builder::new(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .build::<_, Body>(build_connector(config, dialer)?);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(clock_layer(clock).layer(BoxService::new(service)), &config.default_namespace))
}

/// Builds a TLS connector that offers HTTP/2, and tunnels through the proxy if one is configured. The connect
/// timeout covers the tunnel and the handshake too.
fn build_connector(
    config: &Config,
    dialer: &Dialer,
) -> kube::Result<impl legacy::connect::Connect + Clone + Send + Sync + use<>> {
    let direct = direct_connector(dialer);
    let tunnel =
        config.proxy_url.as_ref().map(|proxy| proxy_tunnel(config, proxy, direct.clone())).transpose()?;
    let transport = service_fn(move |server: Uri| {
        let tunnel = tunnel.clone();
        let direct = direct.clone();
        async move {
            match tunnel {
                Some(tunnel) => Ok(tunnel.oneshot(server).await?),
                None => direct.oneshot(server).await.map(MaybeHttpsStream::Http),
            }
        }
    });

    let mut tls = config.rustls_client_config()?;
    tls.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    let limit = config.connect_timeout.unwrap_or(Duration::MAX);
    let force_https = false;
    let connector = HttpsConnector::new(transport, tls, force_https, server_name_resolver(config)?);
    Ok(connector.map_future(move |connecting| {
        timeout(limit, connecting).unwrap_or_else(|_| Err(timed_out())).boxed()
    }))
}

fn timed_out() -> BoxError {
    io::Error::from(io::ErrorKind::TimedOut).into()
}

fn direct_connector(dialer: &Dialer) -> Direct {
    let mut tcp = HttpConnector::new();
    // Requests share a connection. With Nagle's algorithm, one would wait for the answer to another.
    tcp.set_nodelay(true);
    Direct { tcp, dialer: dialer.clone() }
}

/// Builds a connector that opens `CONNECT` tunnels through `proxy`, with the credentials in its URL.
fn proxy_tunnel(
    config: &Config,
    proxy: &Uri,
    direct: Direct,
) -> kube::Result<Tunnel<HttpsConnector<Direct>>> {
    let tunnel = Tunnel::new(proxy.clone(), config.rustls_https_connector_with_connector(direct)?);
    Ok(match proxy_auth_header(proxy) {
        Some(credentials) => tunnel.with_auth(credentials),
        None => tunnel,
    })
}

/// Returns the `Proxy-Authorization` header for the `USER:PASSWORD@` of a proxy's URL, if it has one.
fn proxy_auth_header(proxy: &Uri) -> Option<HeaderValue> {
    let (userinfo, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let credentials: Vec<u8> = percent_decode_str(userinfo).collect();
    format!("Basic {}", STANDARD.encode(credentials)).parse().ok()
}

/// Selects the name that the server's certificate must match: the kubeconfig's `tls-server-name`, or else the
/// host of the URL.
fn server_name_resolver(config: &Config) -> kube::Result<Arc<dyn ResolveServerName + Send + Sync>> {
    let Some(name) = config.tls_server_name.clone() else {
        return Ok(Arc::new(DefaultServerNameResolver::default()));
    };
    let name = name.try_into().map_err(|error| Error::RustlsTls(RustlsTlsError::InvalidServerName(error)))?;
    Ok(Arc::new(FixedServerNameResolver::new(name)))
}
