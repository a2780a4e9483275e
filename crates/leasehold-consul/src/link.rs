//! Sends HTTP requests to the Consul agent.
//!
//! By default, an agent accepts 200 connections from one host, and the processes of a host usually share one
//! agent. So each store limits its concurrent requests, and with them its connections. Each lease is renewed
//! by a request of its own, so on a slow agent, renewals may exceed that limit.

use crate::{config::Config, error::Failure};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, StatusCode,
    header::{DATE, RETRY_AFTER},
};
use http_body_util::{BodyExt, Full};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use leasehold_core::{
    BootClock, Clock, StoreErrorKind,
    driver::{ServerClock, address::Host},
    internal::link::{Limits, is_renewal},
};
use leasehold_net::{Dialer, Pool, Reply};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{
    sync::{AcquireError, Semaphore, SemaphorePermit},
    time::{sleep, timeout},
};

/// The maximum number of concurrent calls that one set of [`Connections`] admits. Blocking queries do not
/// count.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// How many further renewals may run at once. With the requests above, one is in flight for each of 64 shards.
const MAX_EXTRA_RENEWALS: usize = 56;
/// How long a renewal waits for a usual permit before it takes an extra one. A quick agent answers a whole
/// batch of renewals in this time, and so gets no further connections.
const EXTRA_RENEWAL_DELAY: Duration = Duration::from_millis(500);
/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The idle time after which TCP keepalive probes start, for example during a blocking query.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// After how many unanswered probes the operating system closes a connection.
const KEEPALIVE_RETRIES: u32 = 3;
/// The round trips of a TCP handshake, which is all that the connect timeout covers.
const TCP_ROUND_TRIPS: u32 = 1;

/// The HTTP client for the agent. It connects when needed.
pub(crate) struct Link {
    config: Config,
    pool: Pool<Connections>,
    dialer: Dialer,
    /// The permits for extra renewals. All sets of connections share them, so that an agent which stands still
    /// does not get as many connections again with each set.
    extra_permits: Semaphore,
    clock: ServerClock,
}

/// A set of connections, which are opened on demand. It is replaced when it keeps failing or stops
/// responding, which also reloads the certificates.
pub(crate) struct Connections {
    client: Client<leasehold_net::Connector, Full<Bytes>>,
    permits: Semaphore,
}

/// The agent's answer.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// The `X-Consul-Index` header, which only responses about keys have.
    pub(crate) index: Option<u64>,
    pub(crate) body: Bytes,
    /// The agent's time of the answer, in whole seconds since 1970.
    date: Option<Duration>,
    retry_after: Option<u32>,
}

impl Reply for Answer {
    fn status(&self) -> u16 {
        self.status.as_u16()
    }

    fn retry_after(&self) -> Option<u32> {
        self.retry_after
    }
}

impl Link {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            config: config.clone(),
            pool: Pool::default(),
            dialer: Dialer::default(),
            extra_permits: Semaphore::new(MAX_EXTRA_RENEWALS),
            clock: ServerClock::default(),
        }
    }

    pub(crate) const fn agent(&self) -> &Host {
        &self.config.agent
    }

    pub(crate) const fn tls(&self) -> Option<&leasehold_net::TlsClient> {
        self.config.tls.as_ref()
    }

    pub(crate) fn namespace(&self) -> Option<&str> {
        self.config.namespace.as_deref()
    }

    /// Returns the agent's time in milliseconds since 1970, estimated from the `Date` headers of its
    /// responses.
    pub(crate) fn time(&self) -> Option<u64> {
        self.clock.time()
    }

    pub(crate) const fn limits(&self) -> &Limits {
        &self.config.limits
    }

    fn new_connections(&self) -> Result<Connections, Failure> {
        // The pool asks for a further set only after it has retired the last.
        self.dialer.doubt();
        Connections::new(&self.config, self.dialer.clone()).map_err(Failure::config)
    }

    /// Returns the current set of connections, and creates one if there is none.
    pub(crate) fn connections(&self) -> Result<Arc<Connections>, Failure> {
        self.pool.get(|| self.new_connections())
    }

    /// Whether `connections` is the current set, and has not been replaced.
    pub(crate) fn is_latest(&self, connections: &Arc<Connections>) -> bool {
        self.pool.is_latest(connections)
    }

    /// Sends a request that is not a blocking query. `target` is the path and query after `/v1/`.
    ///
    /// This first waits for a concurrency permit. A slow `GET` is hedged on another connection, and a
    /// throttled request is retried with back-off. The answer updates the estimate of the agent's
    /// [time](Self::time).
    pub(crate) async fn call(&self, method: &Method, target: &str, body: Bytes) -> Result<Answer, Failure> {
        let limits = self.limits();
        let body = &body;
        let attempt = |connections: Arc<Connections>| async move {
            let sent_at = BootClock.now();
            let answer = self.send(&connections, method, target, body.clone()).await?;
            if let Some(date) = answer.date {
                // Only these requests set the clock. For a blocking query, the age of the date is unknown.
                self.clock.learn_seconds(date, sent_at);
            }
            Ok(answer)
        };

        let connections = self.connections()?;
        let _permit = self.permit(&connections).await;
        let retire_after = limits.renewal_patience();
        let is_repeatable = method == Method::GET;
        let answer = self.pool.send(limits, retire_after, is_repeatable, || self.new_connections(), attempt);
        Box::pin(answer).await.unwrap_or_else(|| Err(Failure::timeout(limits.request())))
    }

    /// Waits until a request may begin.
    async fn permit<'a>(&'a self, connections: &'a Connections) -> Result<SemaphorePermit<'a>, AcquireError> {
        let extra_permit = async {
            sleep(EXTRA_RENEWAL_DELAY.min(self.limits().renewal_patience())).await;
            self.extra_permits.acquire().await
        };
        tokio::select! {
            biased;
            permit = connections.permits.acquire() => permit,
            permit = extra_permit, if is_renewal() => permit,
        }
    }

    /// Sends a blocking query, which the agent holds for up to `max_wait` until something changes. If no
    /// answer arrives within `max_wait` plus the usual request timeout, `connections` is replaced.
    pub(crate) async fn blocking_query(
        &self,
        connections: &Arc<Connections>,
        target: &str,
        max_wait: Duration,
    ) -> Result<Answer, Failure> {
        let time_limit = max_wait + self.limits().request();
        let result = timeout(time_limit, self.send(connections, &Method::GET, target, Bytes::new())).await;
        result.unwrap_or_else(|_| {
            // The connection may be dead, so make later requests open new ones.
            self.pool.doubt(connections);
            Err(Failure::timeout(time_limit))
        })
    }

    /// Sends one request and reads the whole answer, without a time limit.
    async fn send(
        &self,
        connections: &Arc<Connections>,
        method: &Method,
        target: &str,
        body: Bytes,
    ) -> Result<Answer, Failure> {
        let request = self.build_request(method, target, body).map_err(Failure::config)?;
        let (head, body) = connections.client.request(request).await?.into_parts();
        let body = body.collect().await.map_err(|error| Failure::lost(&error))?.to_bytes();

        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let date = header(DATE.as_str()).and_then(|date| httpdate::parse_http_date(date).ok());
        let date = date.and_then(|date| date.duration_since(SystemTime::UNIX_EPOCH).ok());
        let index = header("X-Consul-Index").and_then(|index| index.parse().ok());
        let retry_after = header(RETRY_AFTER.as_str()).and_then(|seconds| seconds.parse().ok());
        Ok(Answer { status: head.status, index, body, date, retry_after })
    }

    fn build_request(
        &self,
        method: &Method,
        target: &str,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, StoreErrorKind> {
        let Config { agent, datacenter, namespace, token, tls, .. } = &self.config;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut uri = format!("{scheme}://{agent}/v1/{target}");
        // A transaction names the namespace in each operation, and ignores this parameter.
        let namespace = if target.starts_with("kv/") { namespace.as_ref() } else { None };
        for (name, value) in [("dc", datacenter.as_ref()), ("ns", namespace)] {
            if let Some(value) = value {
                uri += if uri.contains('?') { "&" } else { "?" };
                uri += &format!("{name}={value}");
            }
        }

        let mut request = Request::builder().method(method).uri(uri);
        if let Some(login) = &self.config.basic_auth {
            request = request
                .header("Authorization", format!("Basic {}", BASE64_STANDARD.encode(&*login.reveal())));
        }
        if let Some(token) = token {
            let config_error =
                |_| StoreErrorKind::Config("the Consul token must be one line of ASCII".into());
            let mut header = HeaderValue::from_str(&token.reveal()).map_err(config_error)?;
            header.set_sensitive(true);
            request = request.header("X-Consul-Token", header);
        }
        let config_error =
            |_| StoreErrorKind::Config("the host in the address is not a valid name or IP address".into());
        request.body(Full::new(body)).map_err(config_error)
    }
}

impl Connections {
    fn new(config: &Config, dialer: Dialer) -> Result<Self, StoreErrorKind> {
        let mut http = HttpConnector::new();
        http.set_connect_timeout(Some(config.limits.connect(TCP_ROUND_TRIPS)));
        http.set_keepalive(Some(KEEPALIVE));
        http.set_keepalive_interval(Some(config.limits.patience()));
        http.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_CONCURRENT_REQUESTS + MAX_EXTRA_RENEWALS)
            .build(leasehold_net::connector_with(http, config.tls.as_ref(), dialer)?);
        Ok(Self { client, permits: Semaphore::new(MAX_CONCURRENT_REQUESTS) })
    }
}
