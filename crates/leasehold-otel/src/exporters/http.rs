//! An HTTP client whose connections run on this crate's runtime, because the SDK calls it from threads
//! without one.

use async_trait::async_trait;
use hyper_rustls::HttpsConnectorBuilder;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response, hyper::HyperClient};
use std::{io, sync::Arc, time::Duration};
use tokio::runtime::Handle;

#[derive(Debug)]
struct OnRuntime {
    client: Arc<dyn HttpClient>,
    runtime: Handle,
}

/// A client for `http://` and `https://`. For the latter, it trusts the certificate authorities of this host.
pub(super) fn client(timeout: Duration, on: &Handle) -> io::Result<impl HttpClient + 'static> {
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but is quick to build")]
    let provider = rustls::crypto::ring::default_provider();
    let connector = HttpsConnectorBuilder::new().with_provider_and_native_roots(provider)?;
    let connector = connector.https_or_http().enable_http1().build();
    let client = Arc::new(HyperClient::new(connector, timeout, None));
    Ok(OnRuntime { client, runtime: on.clone() })
}

#[async_trait]
impl HttpClient for OnRuntime {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.client.clone();
        self.runtime.spawn(async move { client.send_bytes(request).await }).await?
    }
}
