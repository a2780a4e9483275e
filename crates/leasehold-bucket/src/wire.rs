//! The HTTP transport under `object_store`. It replaces unresponsive connections, and reads the service's
//! clock from the `Date` header of responses.

use crate::error::{WrongRegion, refuses_keys};
use futures_util::future::BoxFuture;
use http::{
    Response, StatusCode,
    header::{DATE, RETRY_AFTER, SERVER},
};
use http_body_util::BodyExt;
use hyper_util::{
    client::legacy::{
        Client,
        connect::{HttpConnector as Tcp, capture_connection},
    },
    rt::TokioExecutor,
};
use leasehold_core::{BootClock, Clock, driver::ServerClock, internal::link::Limits};
use leasehold_net::{Connector, Dialer, Pool, Reply, TlsClient};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpService,
    },
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

/// A hyper client, which has its own set of connections.
type Connections = Client<Connector, HttpRequestBody>;

/// The shortest wait before a read is hedged, that is, sent again on a new connection. A healthy service may
/// take this long, however short a lease is.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);
/// How long an idle connection is kept open. It is short, because services close idle connections too,
/// and a request that races with such a close has an unknown outcome.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP client of a store. Clones share its state.
#[derive(Debug, Clone)]
pub(crate) struct Wire {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    tls: TlsClient,
    /// Holds the current hyper client, and replaces it if it stops responding.
    pool: Pool<Connections>,
    dialer: Dialer,
    clock: ServerClock,
    limits: Limits,
    /// Whether the service announced that it will delete one of our objects.
    has_expiration_rule: AtomicBool,
    /// How often the service has refused the access keys.
    refusals: AtomicU64,
}

#[derive(Debug, thiserror::Error)]
#[error("timed out: no answer within {0:?}")]
struct RequestTimeout(Duration);

impl Wire {
    pub(crate) fn new(limits: Limits, tls: TlsClient) -> Self {
        let shared = Arc::new(Shared {
            tls,
            pool: Pool::default(),
            dialer: Dialer::default(),
            clock: ServerClock::default(),
            limits,
            has_expiration_rule: AtomicBool::new(false),
            refusals: AtomicU64::new(0),
        });
        Self { shared }
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.shared.limits
    }

    /// Makes this process try the service's other addresses before that of the latest connection.
    pub(crate) fn doubt_address(&self) {
        self.shared.dialer.doubt();
    }

    /// Returns how often the service has refused the keys.
    pub(crate) fn refusals(&self) -> u64 {
        self.shared.refusals.load(Ordering::Relaxed)
    }

    /// See [`Driver::time`](leasehold_core::driver::Driver::time).
    pub(crate) fn time(&self) -> Option<u64> {
        self.shared.clock.time()
    }

    /// Whether a lifecycle rule of the bucket deletes our objects, as far as the service has announced it.
    pub(crate) fn has_expiration_rule(&self) -> bool {
        self.shared.has_expiration_rule.load(Ordering::Relaxed)
    }
}

/// Creates a hyper client with the current certificates.
fn build_client(tls: &TlsClient, dialer: &Dialer) -> Result<Connections, HttpError> {
    // The pool asks for a further client only after it has retired the last.
    dialer.doubt();
    let connector = leasehold_net::connector_with(Tcp::new(), Some(tls), dialer.clone())
        .map_err(|kind| HttpError::new(HttpErrorKind::Connect, kind))?;
    Ok(Client::builder(TokioExecutor::new()).pool_idle_timeout(IDLE_TIMEOUT).build(connector))
}

/// Wraps a response, so that the pool can read its status and `Retry-After`.
struct PoolReply {
    response: HttpResponse,
    /// This is an answer, so the pool must not take it for a failure of the connection.
    wrong_region: Option<WrongRegion>,
}

impl Reply for PoolReply {
    fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    fn retry_after(&self) -> Option<u32> {
        self.response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()
    }
}

impl Shared {
    /// Sends a request, subject to the request timeout. A slow read is hedged on a new connection.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limits = &self.limits;
        let connect = || build_client(&self.tls, &self.dialer);
        let hedge_delay = limits.renewal_patience().max(MIN_HEDGE_DELAY);
        let attempt = |connections| self.send_once(connections, request.clone());
        match self.pool.send(limits, hedge_delay, request.method().is_safe(), connect, attempt).await {
            Some(Ok(PoolReply { wrong_region: Some(region), .. })) => {
                Err(HttpError::new(HttpErrorKind::Unknown, region))
            }
            Some(result) => result.map(|reply| reply.response),
            None => Err(HttpError::new(HttpErrorKind::Timeout, RequestTimeout(limits.request()))),
        }
    }

    /// Sends one request, and records what the response says about the service's clock, lifecycle rules and
    /// the access keys.
    async fn send_once(
        &self,
        connections: Arc<Connections>,
        mut request: HttpRequest,
    ) -> Result<PoolReply, HttpError> {
        let connection = capture_connection(&mut request);
        let exchange = async {
            let (parts, body) = connections.request(request).await.map_err(to_http_error)?.into_parts();
            // MinIO closes the connection after this response without saying so, and the next request on it
            // would be lost. So keep the connection from being reused.
            if parts.status == StatusCode::PRECONDITION_FAILED
                && parts.headers.get(SERVER).is_some_and(|server| server.as_bytes().starts_with(b"MinIO"))
                && let Some(connection) = &*connection.connection_metadata()
            {
                connection.poison();
            }
            let body =
                body.collect().await.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
            Ok::<_, HttpError>(Response::from_parts(parts, body.to_bytes()))
        };

        let sent_at = BootClock.now();
        let response = exchange.await?;

        if let Some(time) = server_time(&response) {
            self.clock.learn_seconds(time, sent_at);
        }
        if response.headers().contains_key("x-amz-expiration") {
            self.has_expiration_rule.store(true, Ordering::Relaxed);
        }
        if refuses_keys(&response) {
            self.refusals.fetch_add(1, Ordering::Relaxed);
        }

        // Detect a wrong region here, where the headers and the body are at hand. The error that
        // `object_store` makes of this response would only quote its text.
        let wrong_region = WrongRegion::from_response(&response);
        Ok(PoolReply { response: response.map(Into::into), wrong_region })
    }
}

/// Returns the `Date` header as the time since 1970, or `None` if it is missing or malformed.
fn server_time<T>(response: &Response<T>) -> Option<Duration> {
    let date = response.headers().get(DATE)?.to_str().ok()?;
    httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()
}

/// Converts an error of hyper. Only after a failure to connect is it certain that nothing was sent.
fn to_http_error(error: hyper_util::client::legacy::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
    HttpError::new(kind, error)
}

impl HttpConnector for Wire {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Wire {
    fn call<'a: 'c, 'c>(&'a self, request: HttpRequest) -> BoxFuture<'c, Result<HttpResponse, HttpError>> {
        Box::pin(self.shared.send(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    /// Sends a request to a server that gives this response.
    async fn call_mock_server(wire: &Wire, response: &'static str) -> Result<HttpResponse, HttpError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            assert_ne!(client.read(&mut [0; 1024]).await.unwrap(), 0);
            client
                .write_all(format!("HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n").as_bytes())
                .await
                .unwrap();
        });
        let result = wire.call(http::Request::get(address).body(Vec::new().into()).unwrap()).await;
        server.await.unwrap();
        result
    }

    #[tokio::test]
    async fn reads_clock_expiration_and_region_from_headers() {
        let wire = Wire::new(Limits::default(), TlsClient::default());
        assert_eq!((wire.time(), wire.has_expiration_rule()), (None, false));
        for (response, expected) in [
            ("200 OK\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT", 784_111_777_000),
            (
                "200 OK\r\nx-amz-expiration: rule-id=\"old\"\r\nDate: Sun, 06 Nov 1994 08:49:38 GMT",
                784_111_778_000,
            ),
        ] {
            call_mock_server(&wire, response).await.unwrap();
            // The response may be from the end of that second, but never from before it.
            assert!(wire.time().is_some_and(|time| time >= expected), "{:?}", wire.time());
        }
        assert!(wire.has_expiration_rule());
        let wrong_region = call_mock_server(&wire, "301 Moved Permanently\r\nx-amz-bucket-region: eu-west-1")
            .await
            .unwrap_err();
        assert!(wrong_region.to_string().contains("region=eu-west-1"), "{wrong_region}");
    }
}
