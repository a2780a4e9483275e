//! Sends requests to the cluster, with login, retries and failover between members.
//!
//! Any member can serve the whole cluster, so requests normally share a connection to the first that answers.
//! A connection that fails or answers late is marked *unhealthy*, and later requests go to the next member.
//! It becomes healthy again if it answers before another connection has replaced it.
//! A name in the address may stand for several members, so a new connection to it tries another address first.
//!
//! To *hedge* a request is to send it on a second connection while the first has not answered. The delay
//! before that is [`Limits::patience`], or [`Limits::renewal_patience`] for the urgent renewal of a lease.

use crate::{
    codec::UnaryCodec,
    config::Config,
    epoch::{CurrentEpoch, Epoch},
    error::Failure,
    rpc::{Authenticate, LeaseKeepAlive, Request, Status, WATCH, Watch, WatchResponse},
};
use futures_util::{Stream, stream};
use leasehold_core::{
    StoreErrorKind,
    driver::or_doubt,
    internal::{
        link::{Limits, backoff, either_ok, first_ok, is_renewal},
        sync::spawn,
    },
};
use leasehold_net::{Credentials, Dialer, LOGIN};
use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tonic::{
    Streaming,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};
use tonic_prost::ProstCodec;

/// How many times a request is retried while a member is too busy to accept it.
const MAX_THROTTLED_RETRIES: u32 = 5;
/// The first delay before a throttled request is repeated.
const MIN_THROTTLED_DELAY: Duration = Duration::from_millis(100);
/// The longest delay before a throttled request is repeated.
const MAX_THROTTLED_DELAY: Duration = Duration::from_secs(2);
/// The round trips that a new connection takes: one for TCP, and one for TLS.
const HANDSHAKE_ROUND_TRIPS: u32 = 2;
/// How long the end of a keep-alive's stream is awaited after its answer.
const STREAM_END_TIMEOUT: Duration = Duration::from_secs(10);

/// The client of a cluster. It connects when needed, and again after a failure.
pub(crate) struct Link {
    config: Config,
    /// The shared connection, which may be unhealthy. `None` until one has opened.
    connection: watch::Sender<Option<Connection>>,
    // Tokio's mutex, because it is held during a connection attempt. So of many callers, only one connects.
    history: Mutex<ConnectHistory>,
    token: Credentials<Token, Failure>,
    /// How many times all members were tried without success.
    failed_rounds: AtomicUsize,
    /// Connections with a lower number than this are unhealthy.
    min_healthy_number: AtomicUsize,
    epoch: CurrentEpoch,
    dials: Arc<AtomicUsize>,
    /// One for each member of the address.
    dialers: Vec<Dialer>,
}

/// The state that carries over from one connection attempt to the next.
#[derive(Default)]
struct ConnectHistory {
    /// The sequence number of the next attempt, which also selects the member to try.
    next_number: usize,
    /// The error of the latest round in which no member could be connected.
    last_failure: Option<Failure>,
}

/// A connection to a member.
#[derive(Clone)]
pub(crate) struct Connection {
    channel: Channel,
    /// The sequence number of the attempt that opened the connection. Modulo the number of members, it is the
    /// member's index.
    number: usize,
}

/// An auth token; `None` if the server requires no login.
type Token = Option<MetadataValue<Ascii>>;

impl Link {
    pub(crate) fn new(config: &Config) -> Result<Self, StoreErrorKind> {
        // Report invalid hosts and certificates now, and not at the first request.
        for member in &config.members {
            config.route(member, Dialer::default())?;
        }
        Ok(Self {
            config: config.clone(),
            connection: watch::Sender::new(None),
            history: Mutex::default(),
            token: Credentials::default(),
            failed_rounds: AtomicUsize::new(0),
            min_healthy_number: AtomicUsize::new(0),
            epoch: CurrentEpoch::default(),
            dials: Arc::default(),
            dialers: config.members.iter().map(|_| Dialer::default()).collect(),
        })
    }

    pub(crate) const fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// Returns the current epoch, which changes when an answer reveals a raft election.
    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch.get()
    }

    /// Returns how many TCP connections have been attempted so far.
    pub(crate) fn dials(&self) -> usize {
        self.dials.load(Ordering::Acquire)
    }

    /// Sends a request to the cluster. If a member is down, the request is retried at the next one, provided
    /// that it is safe to repeat or is known to have had no effect.
    pub(crate) async fn call<R: Request>(&self, request: R) -> Result<R::Response, Failure> {
        self.call_with_failover(request, None).await
    }

    /// Like [`Self::call`], but `failover_after` sets how long the connection may be silent before it is
    /// marked unhealthy. The default is [`Limits::patience`].
    pub(crate) async fn call_with_failover<R: Request>(
        &self,
        request: R,
        failover_after: Option<Duration>,
    ) -> Result<R::Response, Failure> {
        // `is_renewal` tells whether the calling task is renewing a lease.
        if is_renewal()
            && request.is_repeatable()
            && let Some(unhealthy_connection) = self.unhealthy_connection()
        {
            // Boxed, so that the future of every other request does not reserve space for two.
            return Box::pin(self.call_hedged(&unhealthy_connection, request, failover_after)).await;
        }
        self.call_with_retries(request, failover_after).await
    }

    fn healthy_connection(&self) -> Option<Connection> {
        self.connection.borrow().clone().filter(|connection| self.is_healthy(connection))
    }

    fn unhealthy_connection(&self) -> Option<Connection> {
        self.connection.borrow().as_ref().filter(|connection| !self.is_healthy(connection)).cloned()
    }

    /// Sends a request on both a new and the unhealthy connection, because a member that is merely slow may
    /// answer before a new connection is open.
    async fn call_hedged<R: Request>(
        &self,
        connection: &Connection,
        request: R,
        failover_after: Option<Duration>,
    ) -> Result<R::Response, Failure> {
        // Use the cached token, because a login on an unresponsive connection would hold up all requests.
        let token = self.token.current().and_then(|token| Token::clone(&token));
        let limits = self.limits();
        let pending_call = unary(&connection.channel, request.clone(), token);

        let on_unhealthy = async {
            // A member with a stalled disk still answers some requests quickly. Hold its answer back for a
            // moment, so that the next member can win and replace it.
            let head_start = sleep(limits.renewal_patience());
            let answer = with_timeout(limits.for_caller(limits.request()), pending_call).await?;
            self.on_success::<R>(&answer);
            head_start.await;
            self.restore_health(connection);
            Ok::<_, Failure>(answer)
        };
        let answer = either_ok(self.call_with_retries(request, failover_after), on_unhealthy).await;
        // The failure describes only one of the two attempts. The other may have been carried out.
        answer.map_err(|failure| failure.with_no_effect(false))
    }

    /// Records that the auth token was accepted, and the raft term of the answer.
    fn on_success<R: Request>(&self, answer: &R::Response) {
        self.token.accepted();
        if let Some(header) = R::header(answer) {
            self.epoch.on_answer(header.raft_term);
        }
    }

    /// Sends a request until it succeeds or must not be repeated. A throttled request is retried with
    /// backoff. Other failures are retried after a failover or a new login, at most as many times as there
    /// are members.
    async fn call_with_retries<R: Request>(
        &self,
        request: R,
        failover_after: Option<Duration>,
    ) -> Result<R::Response, Failure> {
        let mut retries_left = self.config.members.len();
        let mut throttled_retries = 0;
        let mut delays = None;
        // Whether no attempt so far can have been carried out.
        let mut had_no_effect = true;
        loop {
            let connection = self.connect().await.map_err(|failure| failure.with_no_effect(had_no_effect))?;
            let token = self.token(&connection.channel).await;
            let sent_at = Instant::now();
            let answer = match &token {
                Ok(token) => Box::pin(self.send(&connection, &request, token, failover_after)).await,
                Err(failure) => Err(failure.clone()),
            };
            let Err(failure) = answer else {
                return answer.inspect(|answer| self.on_success::<R>(answer));
            };

            // If the login failed, the request was not even sent.
            let attempt_had_no_effect = token.is_err() || failure.had_no_effect();
            had_no_effect &= attempt_had_no_effect;
            if failure.is_throttled() && throttled_retries < MAX_THROTTLED_RETRIES {
                throttled_retries += 1;
                let delays = delays.get_or_insert_with(|| backoff(MIN_THROTTLED_DELAY, MAX_THROTTLED_DELAY));
                sleep(delays.next_delay()).await;
                continue;
            }

            // If hedging is enabled and over half of the request timeout has passed, assume that `send` has
            // already tried the other members.
            let limits = self.limits();
            let was_hedged = sent_at.elapsed() > limits.request() / 2 && limits.patience() < limits.request();
            let may_repeat = attempt_had_no_effect || (request.is_repeatable() && !was_hedged);
            let can_retry_help = self.prepare_retry(&connection, &token.ok().flatten(), &failure);
            if !can_retry_help || !may_repeat || retries_left == 0 {
                return Err(failure.with_no_effect(had_no_effect));
            }
            retries_left -= 1;
        }
    }

    /// Sends a request on `first`. While that member is silent, a repeatable request is also sent to the next
    /// ones.
    async fn send<R: Request>(
        &self,
        first: &Connection,
        request: &R,
        token: &Token,
        failover_after: Option<Duration>,
    ) -> Result<R::Response, Failure> {
        let limits = self.limits();
        let mut first_connection = Some(first.clone());
        let attempt = || {
            let first_connection = first_connection.take();
            let request = request.clone();
            async move {
                let connection = match first_connection {
                    Some(connection) => connection,
                    None => {
                        // This is a hedge. Give up the first connection, so that `connect` opens another.
                        self.mark_unhealthy(first);
                        self.connect().await?
                    }
                };
                let answer = pin!(unary(&connection.channel, request, token.clone()));
                let delay = failover_after.unwrap_or_else(|| limits.patience());
                // Mark the connection unhealthy after `delay`, but keep waiting for its answer.
                or_doubt(Some(delay), answer, || self.mark_unhealthy(&connection))
                    .await
                    .inspect(|_| self.restore_health(&connection))
            }
        };

        let answer = limits.send(request.is_repeatable(), attempt).await;
        answer.unwrap_or_else(|| Err(Failure::timeout(limits.request())))
    }

    /// Asks each member separately, and returns the answers in the configured order. Uses a new connection
    /// for each, unless the member answers on the shared one.
    pub(crate) async fn call_each<R: Request>(&self, request: R) -> Vec<Result<R::Response, Failure>> {
        let members = &self.config.members;
        let latest = self.healthy_connection();
        let answers = (0..members.len()).map(async |index| {
            let shared_connection = latest.as_ref().filter(|latest| latest.number % members.len() == index);
            if let Some(connection) = shared_connection
                && let Ok(token) = self.token(&connection.channel).await
                && let Ok(answer) = self.call_on_channel(&connection.channel, request.clone(), token).await
            {
                return Ok(answer);
            }

            let channel = self.connect_to(index).await?;
            let token = self.token(&channel).await?;
            self.call_on_channel(&channel, request.clone(), token).await
        });
        futures_util::future::join_all(answers).await
    }

    /// Starts a watch. `requests` must already contain the first request, because the server does not answer
    /// before it.
    pub(crate) async fn watch(
        &self,
        connection: &Connection,
        requests: mpsc::UnboundedReceiver<Watch>,
    ) -> Result<Streaming<WatchResponse>, Failure> {
        let token = self.token(&connection.channel).await?;
        let mut request = request_with_token(into_stream(requests), token.clone());
        // Without this, a member that is cut off from the others would stay silent forever.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));

        let mut client = grpc_client(&connection.channel);
        let opening = async {
            client.ready().await.map_err(|error| Failure::unsent(&error))?;
            let codec = ProstCodec::<Watch, WatchResponse>::default();
            let answer = client.streaming(request, PathAndQuery::from_static(WATCH), codec).await;
            Ok(answer?.into_inner())
        };
        let answer = self.with_request_timeout(opening).await;
        if let Err(failure) = &answer {
            self.prepare_retry(connection, &token, failure);
        }
        answer
    }

    /// Returns the current connection, or opens one to the next member that accepts it.
    pub(crate) async fn connect(&self) -> Result<Connection, Failure> {
        match self.healthy_connection() {
            Some(connection) => Ok(connection),
            // Boxed, so that the future of each request does not reserve space for a handshake.
            None => Box::pin(self.wait_for_connection()).await,
        }
    }

    async fn wait_for_connection(&self) -> Result<Connection, Failure> {
        // This waits outside of the mutex. A mutex wakes one waiter at a time, so under load its queue would
        // never drain.
        let usable_connection = async {
            let mut connection = self.connection.subscribe();
            let is_usable =
                |current: &Option<_>| current.as_ref().is_some_and(|current| self.is_healthy(current));
            connection.wait_for(is_usable).await.ok()?.clone()
        };
        tokio::select! {
            biased;
            Some(connection) = usable_connection => Ok(connection),
            result = self.reconnect() => result,
        }
    }

    /// Tries the members in turn, and shares the first connection that opens.
    async fn reconnect(&self) -> Result<Connection, Failure> {
        let failed_rounds = self.failed_rounds.load(Ordering::Acquire);
        let mut history = self.history.lock().await;
        if let Some(connection) = self.healthy_connection() {
            return Ok(connection);
        }

        // All callers that waited for this attempt share its error. Otherwise each of them would start
        // another attempt, one after another.
        if let Some(failure) = &history.last_failure
            && failed_rounds != self.failed_rounds.load(Ordering::Acquire)
        {
            return Err(failure.clone());
        }
        let members = &self.config.members;

        let numbers = history.next_number..history.next_number + members.len();
        let attempt = || async {
            let attempts = numbers.clone().map(|number| async move {
                let index = number % members.len();
                // The previous connection to this member has failed, or is silent.
                self.dialers[index].doubt();
                let channel = self.connect_to(index).await?;
                if members.len() > 1 {
                    probe(&channel, self.limits().request()).await?;
                }
                Ok(Connection { channel, number })
            });
            first_ok(self.limits().renewal_patience(), attempts.collect(), Failure::is_permanent)
                .await
                .unwrap_or_else(|| Err(Failure::timeout(Duration::ZERO)))
        };
        // The attempt at each member has its own limit.
        let address = self.config.address();
        let connecting = self.limits().dial(&address, Duration::MAX, attempt);

        // Advance the number before awaiting, so that if the caller stops waiting, the next caller begins
        // with the next member.
        history.next_number += 1;
        match connecting.await {
            Some(Ok(connection)) => {
                history.next_number = connection.number + 1;
                self.connection.send_replace(Some(connection.clone()));
                return Ok(connection);
            }
            outcome => history.last_failure = outcome.and_then(Result::err),
        }

        self.failed_rounds.fetch_add(1, Ordering::Release);
        Err(history.last_failure.clone().unwrap_or_else(|| Failure::timeout(Duration::ZERO)))
    }

    /// Connects to the member at `index` in the address.
    async fn connect_to(&self, index: usize) -> Result<Channel, Failure> {
        let route = self.config.route(&self.config.members[index], self.dialers[index].clone());
        let route = route.map_err(|kind| Failure::unsent(&kind))?;
        let dials = self.dials.clone();
        let on_dial = move || {
            dials.fetch_add(1, Ordering::Release);
        };
        // The endpoint's own time limit covers only TCP. A member that hangs accepts the connection, but
        // never answers the TLS handshake.
        match timeout(self.limits().connect(HANDSHAKE_ROUND_TRIPS), route.connect(on_dial)).await {
            Ok(result) => result.map_err(|error| Failure::unsent(&error)),
            Err(_) => Err(Failure::unsent(&io::Error::from(io::ErrorKind::TimedOut))),
        }
    }

    /// Sends later requests to another member, unless that has happened already.
    pub(crate) fn mark_unhealthy(&self, connection: &Connection) {
        self.min_healthy_number.fetch_max(connection.number + 1, Ordering::Relaxed);
    }

    /// Takes an unhealthy connection back into use after it has answered, unless another has replaced it.
    fn restore_health(&self, connection: &Connection) {
        if self.is_healthy(connection) {
            return;
        }
        self.connection.send_if_modified(|current| {
            let is_replaced = current.as_ref().is_some_and(|current| self.is_healthy(current));
            if !is_replaced {
                self.min_healthy_number.store(connection.number, Ordering::Relaxed);
                *current = Some(connection.clone());
            }
            !is_replaced
        });
    }

    /// Whether this connection is not marked unhealthy.
    pub(crate) fn is_healthy(&self, connection: &Connection) -> bool {
        connection.number >= self.min_healthy_number.load(Ordering::Relaxed)
    }

    /// Prepares a retry: marks the connection unhealthy after a member failure, or discards a refused auth
    /// token. Returns whether a retry can help.
    fn prepare_retry(&self, connection: &Connection, token: &Token, failure: &Failure) -> bool {
        if failure.is_member_failure() {
            self.mark_unhealthy(connection);
            return true;
        }
        if failure.is_token_failure() && self.config.login.is_some() {
            self.token.refused(|cached_token| cached_token == token);
            return true;
        }
        false
    }

    /// Discards the token, so that the next request logs in again.
    pub(crate) fn log_out(&self) {
        self.token.refused(|_| true);
    }

    /// Returns the cached auth token, or logs in over `channel`.
    async fn token(&self, channel: &Channel) -> Result<Token, Failure> {
        let Some((user, password)) = &self.config.login else { return Ok(None) };
        let load = || {
            let login = Authenticate { name: user.clone(), password: password.reveal().as_ref().to_owned() };
            log_in(channel.clone(), login, self.limits().request())
        };
        Ok(Token::clone(&*self.token.get(load).await?))
    }

    async fn call_on_channel<R: Request>(
        &self,
        channel: &Channel,
        message: R,
        token: Token,
    ) -> Result<R::Response, Failure> {
        self.with_request_timeout(unary(channel, message, token)).await
    }

    async fn with_request_timeout<T>(
        &self,
        answer: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        with_timeout(self.limits().request(), answer).await
    }
}

async fn with_timeout<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(limit, answer).await.unwrap_or_else(|_| Err(Failure::timeout(limit)))
}

/// Logs in. A busy member is slow to hash passwords, so this keeps waiting while the member answers probes.
///
/// Returns the token and its lifetime. etcd reports no lifetime, so the token is used until it is refused.
async fn log_in(
    channel: Channel,
    login: Authenticate,
    limit: Duration,
) -> Result<(Token, Duration), Failure> {
    let probing = async {
        loop {
            sleep(limit / 4).await;
            probe(&channel, limit).await?;
        }
    };
    let answer = tokio::select! {
        answer = with_timeout(LOGIN, unary(&channel, login, None)) => answer,
        failure = probing => failure,
    };
    match answer {
        Ok(answer) => Ok((answer.token.parse().ok(), Duration::MAX)),
        Err(failure) if failure.message_contains("authentication is not enabled") => {
            Ok((None, Duration::MAX))
        }
        Err(failure) => Err(failure),
    }
}

/// Checks that a member responds, because a hung member still accepts connections. Only a timeout counts as a
/// failure, since even a refusal shows that the member is running.
async fn probe(channel: &Channel, limit: Duration) -> Result<(), Failure> {
    match with_timeout(limit, unary(channel, Status {}, None)).await {
        Err(failure) if failure.is_timeout() => Err(failure),
        _ => Ok(()),
    }
}

async fn unary<R: Request>(channel: &Channel, message: R, token: Token) -> Result<R::Response, Failure> {
    let mut client = grpc_client(channel);
    client.ready().await.map_err(|error| Failure::unsent(&error))?;
    let path = PathAndQuery::from_static(R::PATH);
    let codec = UnaryCodec::<R>::new();
    if R::PATH != LeaseKeepAlive::PATH {
        return Ok(client.unary(request_with_token(message, token), path, codec).await?.into_inner());
    }

    // A keep-alive is a stream. `etcd grpc-proxy` cancels it when its requests end, and renews the lease by
    // itself until then. So they end with the answer, or when this future is dropped.
    let (requests_tx, requests) = mpsc::unbounded_channel();
    let _ = requests_tx.send(message);
    let request = request_with_token(into_stream(requests), token);
    let mut answers = client.streaming(request, path, codec).await?.into_inner();
    let answer = answers.message().await?;
    drop(requests_tx);
    // etcd counts a cancelled stream as a failed request, so the end is awaited, but not by the caller.
    spawn(async move { drop(timeout(STREAM_END_TIMEOUT, answers.message()).await) });
    answer.ok_or_else(|| tonic::Status::unavailable("the keep-alive has ended without an answer").into())
}

/// Creates a gRPC client without a limit on the size of answers, because lists may exceed tonic's default.
fn grpc_client(channel: &Channel) -> Grpc<Channel> {
    Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX)
}

fn request_with_token<T>(message: T, token: Token) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

fn into_stream<T>(requests: mpsc::UnboundedReceiver<T>) -> impl Stream<Item = T> {
    stream::unfold(requests, async |mut requests| Some((requests.recv().await?, requests)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::{net::TcpListener, pin::pin};

    #[tokio::test]
    async fn connect_skips_mutex_queue_once_connected() {
        let member = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = Config::parse(&format!("etcd://{}", member.local_addr().unwrap())).unwrap();
        let link = Link::new(&config).unwrap();
        let [mut first, mut second, mut third] =
            [pin!(link.connect()), pin!(link.connect()), pin!(link.connect())];
        assert!([&mut first, &mut second, &mut third].into_iter().all(|call| call.now_or_never().is_none()));
        assert!(first.await.is_ok());
        assert!(third.now_or_never().is_some() && link.connect().now_or_never().is_some());
    }
}
