//! Sends requests through an HTTP client, and replaces the client, with all its connections, when it stops
//! answering.
//!
//! # Throttling
//! A request that gets HTTP 429 is repeated after `Retry-After` and a jittered back-off, within the timeout
//! for one response. So is a read that gets HTTP 503. After a write that gets 503, the entry is read to find
//! out whether the write was made. ZooKeeper's `THROTTLEDOP` is treated like 429, and etcd's "too many
//! requests" is repeated up to five times.

use leasehold_core::internal::{
    link::{Limits, backoff},
    sync::lock,
};
use std::{
    convert::Infallible,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

// HTTP status codes.
const REQUEST_TIMEOUT: u16 = 408;
const TOO_MANY_REQUESTS: u16 = 429;
const CLIENT_CLOSED_REQUEST: u16 = 499;
const FIRST_SERVER_ERROR: u16 = 500;
const SERVICE_UNAVAILABLE: u16 = 503;

/// The first pause after a throttled request, in addition to its `Retry-After`.
const BACKOFF_BASE: Duration = Duration::from_millis(100);
/// The longest such pause.
const BACKOFF_CAP: Duration = Duration::from_secs(2);
/// How often a read is repeated after an error: once through the same client, and once through a new one.
const MAX_REPEATS: u32 = 2;

/// An HTTP response.
pub trait Reply {
    /// Returns the status code.
    fn status(&self) -> u16;
    /// Returns the `Retry-After` header, in seconds.
    fn retry_after(&self) -> Option<u32>;
}

/// Returns whether an HTTP status shows that the request was not carried out. A gateway may answer 408, 499
/// or any 5xx after it has passed the request on.
#[must_use]
pub const fn is_refusal(status: u16) -> bool {
    matches!(status, 300..500) && !matches!(status, REQUEST_TIMEOUT | CLIENT_CLOSED_REQUEST)
}

/// Returns whether the server is throttling, and the request can safely be sent again.
const fn may_retry(status: u16, is_repeatable: bool) -> bool {
    match status {
        TOO_MANY_REQUESTS => true,
        // A proxy may answer 503 to a write that it has passed on, so the write may have taken effect.
        SERVICE_UNAVAILABLE => is_repeatable,
        _ => false,
    }
}

/// Holds the HTTP client that new requests use.
///
/// A client that falls silent or keeps failing is *retired*: its requests continue, but the next request
/// creates a new client. One late answer or one closed connection does not retire a client that still answers
/// other requests.
#[derive(Debug)]
pub struct Pool<C>(Mutex<Option<CurrentClient<C>>>);

#[derive(Debug)]
struct CurrentClient<C> {
    client: Arc<C>,
    /// When a request through this client was last answered.
    answered_at: Option<Instant>,
    /// When a request first failed after that answer.
    failed_at: Option<Instant>,
}

impl<C> Default for Pool<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C> Pool<C> {
    /// Returns the current client, or creates one with `make`.
    ///
    /// # Errors
    /// The error of `make`.
    pub fn get<E>(&self, make: impl FnOnce() -> Result<C, E>) -> Result<Arc<C>, E> {
        let mut current = lock(&self.0);
        match &*current {
            Some(current) => Ok(current.client.clone()),
            None => {
                let new_client = CurrentClient { client: make()?.into(), answered_at: None, failed_at: None };
                Ok(current.insert(new_client).client.clone())
            }
        }
    }

    /// Returns whether `client` is still the current client, that is, it has not been retired.
    pub fn is_latest(&self, client: &Arc<C>) -> bool {
        lock(&self.0).as_ref().is_some_and(|current| Arc::ptr_eq(&current.client, client))
    }

    /// Retires a client whose connections may be dead, so that later requests use a new one. Requests in
    /// flight continue.
    pub fn doubt(&self, client: &Arc<C>) {
        lock(&self.0).take_if(|current| Arc::ptr_eq(&current.client, client));
    }

    /// Returns when `client` has last answered, or `None` if it has not, or is retired.
    fn answered_at(&self, client: &Arc<C>) -> Option<Instant> {
        lock(&self.0).as_ref().filter(|current| Arc::ptr_eq(&current.client, client))?.answered_at
    }

    /// Returns whether there is a current client, and it has answered a request.
    fn has_answered(&self) -> bool {
        lock(&self.0).as_ref().is_some_and(|current| current.answered_at.is_some())
    }

    /// Records that `client` has answered.
    ///
    /// If `client` was retired and its answer was slow, it becomes the current client again, unless its
    /// replacement has already answered. This avoids a new handshake, which can outlast a lease on a slow
    /// network. A fast answer does not reinstate it, because the connection that caused its retirement may
    /// still be dead.
    fn on_answer(&self, client: Arc<C>, is_slow: bool) {
        let mut current = lock(&self.0);
        let is_current = current.as_ref().is_some_and(|current| Arc::ptr_eq(&current.client, &client));
        let has_replacement_answered = current.as_ref().is_some_and(|current| current.answered_at.is_some());
        if is_current || (is_slow && !has_replacement_answered) {
            *current = Some(CurrentClient { client, answered_at: Some(Instant::now()), failed_at: None });
        }
    }

    /// Records that a request through `client` has failed.
    ///
    /// A server that closes a connection fails the requests that are under way, and the client just opens
    /// another. So a client that has answered before is retired only if a later request fails too. The server
    /// may then refuse its certificates, and a new client reads them again.
    fn on_failure(&self, client: &Arc<C>, sent_at: Instant) {
        let mut slot = lock(&self.0);
        let Some(current) = slot.as_mut().filter(|current| Arc::ptr_eq(&current.client, client)) else {
            return;
        };
        if current.answered_at.is_none() || current.failed_at.is_some_and(|failed_at| failed_at <= sent_at) {
            *slot = None;
        } else {
            current.failed_at.get_or_insert_with(Instant::now);
        }
    }

    /// Retires `client` once it has answered no request for `retire_after`, counted from `sent_at` at the
    /// earliest.
    async fn retire_when_silent(
        &self,
        client: &Arc<C>,
        sent_at: Instant,
        retire_after: Duration,
    ) -> Infallible {
        let mut silent_since = sent_at;
        loop {
            sleep(retire_after.saturating_sub(silent_since.elapsed())).await;
            match self.answered_at(client) {
                Some(answered_at) if answered_at > silent_since => silent_since = answered_at,
                _ => break,
            }
        }
        self.doubt(client);
        pending().await
    }

    /// Sends one request through `client`, and records what that shows about the client.
    async fn send_once<T: Reply, E, F: Future<Output = Result<T, E>>>(
        &self,
        client: Arc<C>,
        retire_after: Duration,
        request: &impl Fn(Arc<C>) -> F,
    ) -> Result<T, E> {
        let sent_at = Instant::now();
        let result = tokio::select! {
            biased;
            result = request(client.clone()) => result,
            never = self.retire_when_silent(&client, sent_at, retire_after) => match never {},
        };
        match &result {
            // A 5xx does not count as an answer, because a gateway may send it for a dead server.
            Ok(reply) if reply.status() >= FIRST_SERVER_ERROR => {}
            Ok(_) => self.on_answer(client, sent_at.elapsed() >= retire_after),
            Err(_) => self.on_failure(&client, sent_at),
        }
        result
    }

    /// Like [`Limits::send`], but retires a client that keeps failing, or answers nothing for `retire_after`
    /// while this request waits. A client that was merely slow is reinstated if it answers before its
    /// replacement does.
    ///
    /// A repeatable request that fails through a client which has worked so far is sent again at once. A
    /// throttled request is retried with back-off. If the next retry would start after the [request
    /// limit](Limits::request), the throttling response is returned instead.
    ///
    /// `make` creates a client, and `request` sends the request through one. Returns `None` after a timeout.
    pub async fn send<T: Reply, E, F: Future<Output = Result<T, E>>>(
        &self,
        limits: &Limits,
        retire_after: Duration,
        is_repeatable: bool,
        make: impl Fn() -> Result<C, E>,
        request: impl Fn(Arc<C>) -> F,
    ) -> Option<Result<T, E>> {
        let deadline = Instant::now() + limits.request();
        // A silent client must be retired before the request times out.
        let retire_after = retire_after.min(limits.request() * 3 / 4);
        let mut retry_backoff = None;
        let mut repeats_left = if is_repeatable { MAX_REPEATS } else { 0 };
        let request = &request;

        loop {
            let has_answered_before = self.has_answered();
            let attempt = || {
                let client = self.get(&make);
                async move { self.send_once(client?, retire_after, request).await }
            };

            let reply = match limits.send(is_repeatable, attempt).await {
                Some(Ok(reply)) => reply,
                Some(Err(_))
                    if repeats_left > 0
                        && (has_answered_before || self.has_answered())
                        && Instant::now() < deadline =>
                {
                    repeats_left -= 1;
                    continue;
                }
                failure => return failure,
            };

            if !may_retry(reply.status(), is_repeatable) {
                return Some(Ok(reply));
            }

            // The server is throttling. Back off, unless the pause would outlast the deadline.
            let retry_backoff = retry_backoff.get_or_insert_with(|| backoff(BACKOFF_BASE, BACKOFF_CAP));
            let retry_after = Duration::from_secs(reply.retry_after().unwrap_or(0).into());
            let pause = retry_after + retry_backoff.next_delay();
            if Instant::now() + pause >= deadline {
                return Some(Ok(reply));
            }
            sleep(pause).await;
        }
    }
}
