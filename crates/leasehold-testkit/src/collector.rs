//! A real OTLP server for traces and metrics, with gRPC and HTTP on one port. It keeps every span, and the
//! latest point of each metric series.

mod record;

pub use record::{Attributes, Point, Span};

use crate::steps::{PATIENCE, blocking_poll_within};
use axum::{Router, body::Bytes, http::StatusCode, routing::post};
use leasehold_core::internal::sync::lock;
use opentelemetry_proto::tonic::collector::{
    metrics::v1::{
        ExportMetricsServiceRequest, ExportMetricsServiceResponse,
        metrics_service_server::{MetricsService, MetricsServiceServer},
    },
    trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
};
use prost::Message;
use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{Arc, Mutex},
    thread,
};
use tonic::{Request, Response, Status, service::Routes};

/// A collector on a free port of this host. It runs on a thread of its own until its process ends.
#[derive(Debug)]
pub struct Collector {
    address: SocketAddr,
    records: SharedRecords,
}

/// The received data, shared between the test and the request handlers.
#[derive(Debug, Clone, Default)]
struct SharedRecords(Arc<Mutex<Records>>);

#[derive(Debug, Default)]
struct Records {
    spans: Vec<Span>,
    points: Vec<Point>,
    /// All requests in their protobuf encoding, for [`Collector::has_seen`] to search.
    raw: Vec<u8>,
}

impl Collector {
    /// Starts a collector.
    ///
    /// # Errors
    /// If no port can be bound, or the runtime or its thread cannot be created.
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let records = SharedRecords::default();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let router = records.router();
        thread::Builder::new().name("collector".to_owned()).spawn(move || {
            runtime
                .block_on(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await })
        })?;
        Ok(Self { address, records })
    }

    /// Returns the collector's URL, which serves both gRPC and HTTP.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the received spans, in the order of their arrival.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        self.records.with(|records| records.spans.clone())
    }

    /// Returns the received metric points, in the order of their arrival. A later point of a series replaces
    /// the earlier one.
    #[must_use]
    pub fn points(&self) -> Vec<Point> {
        self.records.with(|records| records.points.clone())
    }

    /// Returns whether the text occurs anywhere in the received data.
    ///
    /// # Panics
    /// If `text` is empty.
    #[must_use]
    pub fn has_seen(&self, text: &str) -> bool {
        self.records.with(|records| records.raw.windows(text.len()).any(|part| part == text.as_bytes()))
    }

    /// Blocks the thread until the spans satisfy `condition`, and returns them. `what` describes the
    /// condition in the panic message.
    ///
    /// # Panics
    /// If the condition does not hold within [`PATIENCE`].
    pub fn wait_for(&self, what: &str, condition: impl Fn(&[Span]) -> bool) -> Vec<Span> {
        let spans = blocking_poll_within(PATIENCE, || Some(self.spans()).filter(|spans| condition(spans)));
        spans.unwrap_or_else(|| panic!("{what} never came: {:#?}", self.spans()))
    }
}

impl SharedRecords {
    fn with<T>(&self, access: impl FnOnce(&mut Records) -> T) -> T {
        access(&mut lock(&self.0))
    }

    /// Returns a router for both OTLP/gRPC and OTLP/HTTP.
    fn router(&self) -> Router {
        let routes = Routes::new(TraceServiceServer::new(self.clone()))
            .add_service(MetricsServiceServer::new(self.clone()));

        let trace_records = self.clone();
        let handle_traces = move |body: Bytes| async move {
            let Ok(request) = ExportTraceServiceRequest::decode(body) else { return StatusCode::BAD_REQUEST };
            trace_records.record_traces(request);
            StatusCode::OK
        };
        let metric_records = self.clone();
        let handle_metrics = move |body: Bytes| async move {
            let Ok(request) = ExportMetricsServiceRequest::decode(body) else {
                return StatusCode::BAD_REQUEST;
            };
            metric_records.record_metrics(request);
            StatusCode::OK
        };

        routes
            .into_axum_router()
            .route("/v1/traces", post(handle_traces))
            .route("/v1/metrics", post(handle_metrics))
    }

    fn record_traces(&self, request: ExportTraceServiceRequest) {
        self.with(|records| {
            records.raw.extend(request.encode_to_vec());
            records.spans.extend(record::spans(request));
        });
    }

    fn record_metrics(&self, request: ExportMetricsServiceRequest) {
        self.with(|records| {
            records.raw.extend(request.encode_to_vec());
            for point in record::points(request) {
                records.points.retain(|old| !old.is_same_series(&point));
                records.points.push(point);
            }
        });
    }
}

#[tonic::async_trait]
impl TraceService for SharedRecords {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.record_traces(request.into_inner());
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tonic::async_trait]
impl MetricsService for SharedRecords {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        self.record_metrics(request.into_inner());
        Ok(Response::new(ExportMetricsServiceResponse::default()))
    }
}
