//! Credentials that take time to get, and that expire or are revoked.

use super::backoff;
use crate::{BoxFuture, backoff::Backoff, sync::lock};
use futures_util::{FutureExt, future::Shared};
use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// The limit for a login, or for a program that provides credentials. Giving up sooner only adds to the server's work.
pub const LOGIN: Duration = Duration::from_secs(60);
/// The first and the longest pause between two loads.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Credentials that were not refused for this long had been good.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// A caller waits no longer for a pause between two loads. Its time would run out, and hide the cause.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// A cache of credentials. One load serves all callers, and goes on when they stop waiting.
pub struct Credentials<T, E>(Arc<Mutex<State<T, E>>>);

type Loading<T, E> = Shared<BoxFuture<'static, Result<Arc<T>, E>>>;

struct State<T, E> {
    current: Option<Arc<T>>,
    /// The result of the last load, even if the server has refused it since.
    last: Option<Arc<T>>,
    loaded: Instant,
    lifetime: Duration,
    loading: Option<Loading<T, E>>,
    /// No load begins earlier.
    next: Instant,
    pauses: Backoff,
}

impl<T, E> Default for Credentials<T, E> {
    fn default() -> Self {
        let (now, pauses) = (Instant::now(), backoff(PAUSES.0, PAUSES.1));
        let state = State {
            current: None,
            last: None,
            loaded: now,
            lifetime: Duration::ZERO,
            loading: None,
            next: now,
            pauses,
        };
        Self(Arc::new(state.into()))
    }
}

impl<T: Send + Sync + 'static, E: Clone + Send + Sync + 'static> Credentials<T, E> {
    /// The current credentials. `load` gets new ones and their lifetime; after half of that, it runs in the background.
    /// During a long pause between two loads, refused credentials are used again.
    ///
    /// # Errors
    /// That of `load`, if there are no valid credentials.
    pub async fn get<F>(&self, load: impl FnOnce() -> F) -> Result<Arc<T>, E>
    where
        F: Future<Output = Result<(T, Duration), E>> + Send + 'static,
    {
        let loading = {
            let mut state = lock(&self.0);
            let age = state.loaded.elapsed();
            let valid = state.current.clone().filter(|_| age < state.lifetime);
            if let Some(valid) = valid.clone().filter(|_| age < state.lifetime / 2) {
                return Ok(valid);
            }
            let next = state.next;
            let loading = state.loading.get_or_insert_with(|| self.start(next, load())).clone();
            let last = state.last.clone().filter(|_| next > Instant::now() + LONGEST_WAIT);
            if let Some(at_once) = valid.or(last) {
                return Ok(at_once);
            }
            loading
        };
        loading.await
    }

    /// The credentials that were loaded last, unless the server has refused them. They may have expired.
    #[must_use]
    pub fn current(&self) -> Option<Arc<T>> {
        lock(&self.0).current.clone()
    }

    fn start(
        &self,
        at: Instant,
        load: impl Future<Output = Result<(T, Duration), E>> + Send + 'static,
    ) -> Loading<T, E> {
        let cache = Arc::downgrade(&self.0);
        let loading = async move {
            sleep_until(at).await;
            let loaded = load.await.map(|(value, lifetime)| (Arc::new(value), lifetime));
            if let Some(cache) = cache.upgrade().map(Self) {
                let (mut state, now) = (lock(&cache.0), Instant::now());
                if let Ok((value, lifetime)) = &loaded {
                    if now - state.loaded >= STABLE_AFTER {
                        state.pauses.reset();
                    }
                    (state.current, state.loaded, state.lifetime) = (Some(value.clone()), now, *lifetime);
                }
                state.last = loaded.as_ref().ok().map(|(value, _)| value.clone());
                (state.loading, state.next) = (None, now + state.pauses.next_delay());
            }
            loaded.map(|(value, _)| value)
        };
        let loading = loading.boxed().shared();
        tokio::spawn(loading.clone());
        loading
    }

    /// The server has refused credentials. If they are the current ones, the next caller loads others.
    pub fn refused(&self, were_used: impl FnOnce(&T) -> bool) {
        lock(&self.0).current.take_if(|current| were_used(current));
    }

    /// The server has accepted the current credentials, so no pause is needed if it refuses them later.
    pub fn accepted(&self) {
        let mut state = lock(&self.0);
        if state.loaded.elapsed() < state.lifetime / 2 {
            state.pauses.reset();
        }
    }
}

impl<T, E> fmt::Debug for Credentials<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
