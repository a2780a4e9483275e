//! Opens TCP connections without a proxy, at the address that the driver's [`Dialer`] chooses.

use crate::Dialer;
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use std::{
    error::Error,
    net::SocketAddr,
    task::{Context, Poll},
};
use tokio::net::TcpStream;
use tower_service::Service;

pub(crate) type ConnectResult = Result<TokioIo<TcpStream>, Box<dyn Error + Send + Sync>>;

/// A connector that resolves host names itself, because the wrapped [`HttpConnector`] would do so in tokio's
/// blocking pool.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Direct {
    pub tcp: HttpConnector,
    pub dialer: Dialer,
}

impl Direct {
    async fn connect(self, server: Uri) -> ConnectResult {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if server.scheme_str() == Some("https") { 443 } else { 80 };
        let port = server.port_u16().unwrap_or(default_port);
        // No TCP error is more informative than another, so the last one is reported.
        self.dialer.connect(host, port, |_| false, |address, _| connect_at(self.tcp.clone(), address)).await
    }
}

async fn connect_at(mut tcp: HttpConnector, address: SocketAddr) -> ConnectResult {
    let uri = format!("http://{address}").parse()?;
    Ok(tcp.call(uri).await?)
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
