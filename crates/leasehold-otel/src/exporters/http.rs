//! An HTTP client whose connections run on this crate's runtime, because the SDK calls it from threads that
//! have no tokio runtime.

use crate::environment::Signal;
use async_trait::async_trait;
use hyper_rustls::HttpsConnectorBuilder;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response, hyper::HyperClient};
use opentelemetry_proto::tonic::collector::{
    metrics::v1::ExportMetricsServiceResponse, trace::v1::ExportTraceServiceResponse,
};
use prost::Message;
use rustls::ClientConfig;
use std::{
    sync::{Arc, Once},
    time::Duration,
};
use tokio::runtime::Handle;

/// Runs each request of `client` as a task on `runtime`.
#[derive(Debug)]
struct SpawningClient {
    client: Arc<dyn HttpClient>,
    runtime: Handle,
    signal: Signal,
    /// Ensures that partial rejections are logged only once.
    rejection_warning: Once,
}

/// Creates a client for `http://` and `https://`. It runs requests on `runtime`, and warns once if the
/// collector rejects part of an export of `signal`.
pub(super) fn client(
    signal: Signal,
    tls: ClientConfig,
    timeout: Duration,
    runtime: &Handle,
) -> impl HttpClient + 'static {
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
    SpawningClient {
        client: Arc::new(HyperClient::new(connector, timeout, None)),
        runtime: runtime.clone(),
        signal,
        rejection_warning: Once::new(),
    }
}

#[async_trait]
impl HttpClient for SpawningClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.client.clone();
        let response = self.runtime.spawn(async move { client.send_bytes(request).await }).await??;
        if response.status().is_success()
            && let Some(rejected @ 1..) = parse_rejected_count(self.signal, response.body())
        {
            let signal = self.signal.name();
            // The collector's message is omitted, because it may quote a header with a secret.
            self.rejection_warning.call_once(|| {
                tracing::warn!(
                    signal,
                    rejected,
                    "the collector rejects a part of the telemetry; see its log"
                );
            });
        }
        Ok(response)
    }
}

/// Returns how many spans or data points the collector rejected in a successful response, which the SDK does
/// not report. Returns `None` if the body is invalid or mentions no partial success.
fn parse_rejected_count(signal: Signal, body: &[u8]) -> Option<i64> {
    Some(match signal {
        Signal::Traces => ExportTraceServiceResponse::decode(body).ok()?.partial_success?.rejected_spans,
        Signal::Metrics => {
            ExportMetricsServiceResponse::decode(body).ok()?.partial_success?.rejected_data_points
        }
    })
}
