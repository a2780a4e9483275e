//! Sends requests through an HTTP client, and replaces the client, with all its connections, when one of them
//! stops answering.

use super::{Limits, backoff};
use crate::{driver::or_doubt, sync::lock};
use std::{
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
/// A client that fails or is slow is *retired*: its requests continue, but the next request creates a new
/// client.
#[derive(Debug)]
pub struct Pool<C>(Mutex<Option<CurrentClient<C>>>);

#[derive(Debug)]
struct CurrentClient<C> {
    client: Arc<C>,
    /// Whether any request through this client has been answered.
    has_answered: bool,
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
                let new_client = CurrentClient { client: make()?.into(), has_answered: false };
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

    /// Records that `client` has answered.
    ///
    /// If `client` was retired and its answer was slow, it becomes the current client again, unless its
    /// replacement has already answered. This avoids a new handshake, which can outlast a lease on a slow
    /// network. A fast answer does not reinstate it, because the connection that caused its retirement may
    /// still be dead.
    fn on_answer(&self, client: Arc<C>, is_slow: bool) {
        match &mut *lock(&self.0) {
            Some(current) if Arc::ptr_eq(&current.client, &client) => current.has_answered = true,
            // `client` is retired, and its replacement works.
            Some(CurrentClient { has_answered: true, .. }) => {}
            // `client` is retired, but it was only slow, so it is reinstated.
            current if is_slow => *current = Some(CurrentClient { client, has_answered: true }),
            // `client` is retired, and a fast answer says nothing about its other connections.
            _ => {}
        }
    }

    /// Sends one request through `client`, and retires the client if no answer has come after `retire_after`.
    /// A late answer may [reinstate it](Self::on_answer).
    async fn send_once<T: Reply, E, F: Future<Output = Result<T, E>>>(
        &self,
        client: Arc<C>,
        retire_after: Duration,
        request: &impl Fn(Arc<C>) -> F,
    ) -> Result<T, E> {
        let sent_at = Instant::now();
        let retire_client = || self.doubt(&client);
        let reply = or_doubt(Some(retire_after), request(client.clone()), retire_client).await?;
        // A 5xx does not count as an answer, because a gateway may send it for a dead server.
        if reply.status() < FIRST_SERVER_ERROR {
            self.on_answer(client, sent_at.elapsed() >= retire_after);
        }
        Ok(reply)
    }

    /// Like [`Limits::send`], but retires a client that fails or has not answered within `retire_after`. A
    /// client that was merely slow is reinstated if it answers before its replacement does.
    ///
    /// A throttled request is retried with back-off. If the next retry would start after the [request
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
        let mut retry_backoff = None;
        let request = &request;

        loop {
            let mut last_client: Option<Arc<C>> = None;
            let attempt = || {
                // A further attempt starts only if the previous one is late, so it gets a new client.
                if let Some(late_client) = last_client.take() {
                    self.doubt(&late_client);
                }
                let client = self.get(&make);
                last_client = client.as_ref().ok().cloned();
                async move { self.send_once(client?, retire_after, request).await }
            };

            let reply = match limits.send(is_repeatable, attempt).await {
                Some(Ok(reply)) => reply,
                failure => {
                    // Retire the client after any failure. The server may have refused its certificates, and
                    // a new client reads them again.
                    if let Some(failed_client) = last_client {
                        self.doubt(&failed_client);
                    }
                    return failure;
                }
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
