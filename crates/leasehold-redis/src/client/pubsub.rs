//! Opens pub/sub connections.
//!
//! The `redis` crate accepts no custom resolver for them, and would resolve host names in tokio's blocking
//! pool. So this module opens the socket itself.

use crate::{config::Config, error::is_from_server};
use leasehold_net::{Dialer, TlsClient, Verify, ensure_provider};
use redis::{Client, ConnectionAddr, RedisError, aio::PubSub};
use rustls::pki_types::ServerName;
use std::{net::SocketAddr, sync::Arc};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Connects to the first of the server's IP addresses that answers.
pub(super) async fn open(client: &Client, config: &Config) -> Result<PubSub, RedisError> {
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) =
        client.get_connection_info().addr()
    else {
        // A Unix socket needs no name resolution.
        return client.get_async_pubsub().await;
    };

    // This follows the shared connection, whose doubts decide the order of the addresses.
    let open = |address, _| open_at(client, config, host, address);
    Dialer::default().connect(host, *port, is_from_server, open).await
}

async fn open_at(
    client: &Client,
    config: &Config,
    host: &str,
    address: SocketAddr,
) -> Result<PubSub, RedisError> {
    let settings = client.get_connection_info().redis_settings();
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;

    let Some(files) = &config.tls else { return PubSub::new(settings, tcp).await };
    let mut tls = TlsClient::default();
    tls.files = files.clone();
    tls.verify = if config.skips_verify { Verify::Nothing } else { Verify::Full };
    match tls_handshake(tcp, &tls, host).await {
        Some(stream) => PubSub::new(settings, stream).await,
        // Fall back to the `redis` crate's own TLS, which may trust more authorities, depending on its
        // enabled features. If that fails too, the error is the same as for any other connection.
        None => client.get_async_pubsub().await,
    }
}

/// Performs the TLS handshake. Returns `None` on any failure, because the caller's fallback reports the
/// error.
async fn tls_handshake(tcp: TcpStream, tls: &TlsClient, host: &str) -> Option<TlsStream<TcpStream>> {
    let config = tls.config_with(ensure_provider()).ok()?;
    let name = ServerName::try_from(host.to_owned()).ok()?;
    TlsConnector::from(Arc::new(config)).connect(name, tcp).await.ok()
}
