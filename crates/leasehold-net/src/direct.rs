//! Opens TCP connections without a proxy, resolving host names with the drivers' own [`lookup`].

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use leasehold_core::driver::link::{first_ok, lookup};
use std::{
    error::Error,
    net::SocketAddr,
    task::{Context, Poll},
    time::Duration,
};
use tokio::net::TcpStream;
use tower_service::Service;

pub(crate) type ConnectResult = Result<TokioIo<TcpStream>, Box<dyn Error + Send + Sync>>;

/// The delay before the next IP address is tried in parallel, as in Happy Eyeballs.
const HEAD_START: Duration = Duration::from_millis(300);

/// A connector that resolves host names itself, because the wrapped [`HttpConnector`] would do so in tokio's
/// blocking pool.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Direct(pub HttpConnector);

impl Direct {
    async fn connect(self, server: Uri) -> ConnectResult {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if server.scheme_str() == Some("https") { 443 } else { 80 };
        let mut addresses = lookup(host, server.port_u16().unwrap_or(default_port)).await?;
        move_other_family_second(&mut addresses);

        let Self(connector) = &self;
        let mut attempts = Vec::new();
        for address in addresses {
            attempts.push(connector.clone().call(format!("http://{address}").parse()?));
        }
        // No TCP error is more informative than another, so the last one is reported.
        match first_ok(HEAD_START, attempts, |_| false).await {
            Some(result) => Ok(result?),
            None => Err("the host name has no address".into()),
        }
    }
}

/// Moves the first address of the other address family to the second place, and keeps the order of the rest.
/// If one address family is unreachable, a connection is then delayed by only one [`HEAD_START`].
fn move_other_family_second(addresses: &mut [SocketAddr]) {
    let Some(first) = addresses.first() else { return };
    if let Some(index) = addresses.iter().position(|address| address.is_ipv4() != first.is_ipv4()) {
        addresses[1..=index].rotate_right(1);
    }
}

impl Service<Uri> for Direct {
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
