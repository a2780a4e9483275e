//! A cache for credentials that are slow to obtain, and that can expire or be revoked.
//!
//! At most one load runs at a time, in a task of its own. Loads are spaced by a back-off, so that a server
//! that keeps refusing the credentials is not flooded with logins.
//!
//! | Source | When it is read again |
//! |---|---|
//! | `password_file`, certificates and keys | for each new connection or login |
//! | Consul's `token_file` | for each request |
//! | a kubeconfig, and the files that it names | after a 401, and every five minutes |
//! | a kubeconfig's `exec` plugin | after a 401, and after half of the credentials' lifetime |
//! | the source of S3 keys | after a refusal, and up to five minutes before the keys expire |
//!
//! One load serves all requests of a store, and goes on if they time out. Until the old credentials expire,
//! requests use them and do not wait. Repeated loads back off for up to 5 s. A kubeconfig that now selects
//! another server or namespace is ignored. A plugin may run for 60 s and print 1 MiB, and gets the terminal's
//! input only when the store is opened.

use futures_util::{FutureExt, future::Shared};
use leasehold_core::{
    BoxFuture,
    backoff::Backoff,
    internal::{link::backoff, sync::lock},
};
use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// The timeout for a login, or for a program that provides credentials. Giving up sooner only adds to the
/// server's work. [`Credentials`] does not apply it; each load must do so itself.
pub const LOGIN: Duration = Duration::from_secs(60);
/// The first pause between two loads.
const BACKOFF_BASE: Duration = Duration::from_millis(100);
/// The longest pause between two loads.
const BACKOFF_CAP: Duration = Duration::from_secs(5);
/// A successful load resets the back-off if this much time has passed since the previous successful one.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The longest back-off that a caller waits for. With a longer one it would time out, which would hide the
/// server's refusal.
const MAX_BACKOFF_WAIT: Duration = Duration::from_secs(1);

/// A cache of credentials. One load serves all callers, and continues even if they are cancelled.
pub struct Credentials<T, E>(Arc<Mutex<State<T, E>>>);

/// A load whose result any number of callers can await.
type Loading<T, E> = Shared<BoxFuture<'static, Result<Arc<T>, E>>>;

struct State<T, E> {
    /// The latest credentials, unless the server has refused them. They may have expired.
    current: Option<Arc<T>>,
    /// The credentials of the last load, even if the server has refused them since. `None` if it failed.
    last_loaded: Option<Arc<T>>,
    /// When the last successful load finished.
    loaded_at: Instant,
    /// How long the credentials are valid, counted from `loaded_at`.
    lifetime: Duration,
    /// The load in progress.
    loading: Option<Loading<T, E>>,
    /// The earliest time for the next load.
    next_load_at: Instant,
    backoff: Backoff,
}

impl<T, E> State<T, E> {
    /// Returns the age at which the credentials are refreshed.
    fn refresh_after(&self) -> Duration {
        self.lifetime / 2
    }

    /// Stores the result of a load, and sets the earliest time for the next one.
    fn finish_load(&mut self, result: &Result<(Arc<T>, Duration), E>) {
        let now = Instant::now();
        match result {
            Ok((credentials, lifetime)) => {
                if now - self.loaded_at >= STABLE_AFTER {
                    self.backoff.reset();
                }
                self.current = Some(credentials.clone());
                self.loaded_at = now;
                self.lifetime = *lifetime;
                self.last_loaded = Some(credentials.clone());
            }
            Err(_) => self.last_loaded = None,
        }
        self.loading = None;
        self.next_load_at = now + self.backoff.next_delay();
    }
}

impl<T, E> Default for Credentials<T, E> {
    fn default() -> Self {
        let now = Instant::now();
        let state = State {
            current: None,
            last_loaded: None,
            loaded_at: now,
            lifetime: Duration::ZERO,
            loading: None,
            next_load_at: now,
            backoff: backoff(BACKOFF_BASE, BACKOFF_CAP),
        };
        Self(Arc::new(state.into()))
    }
}

impl<T: Send + Sync + 'static, E: Clone + Send + Sync + 'static> Credentials<T, E> {
    /// Returns the current credentials, and loads them if necessary.
    ///
    /// `load` returns new credentials and their lifetime. After half of the lifetime, a call returns the
    /// cached credentials and starts a refresh in the background.
    ///
    /// If the back-off delays the next load by more than 1 s, this may return expired or refused credentials.
    /// The caller then sees the server's refusal instead of a timeout.
    ///
    /// # Errors
    /// The error of `load`, if there are no valid credentials.
    pub async fn get<F>(&self, load: impl FnOnce() -> F) -> Result<Arc<T>, E>
    where
        F: Future<Output = Result<(T, Duration), E>> + Send + 'static,
    {
        let loading = {
            let mut state = lock(&self.0);
            let age = state.loaded_at.elapsed();
            let valid = if age < state.lifetime { state.current.clone() } else { None };
            if let Some(valid) = &valid
                && age < state.refresh_after()
            {
                return Ok(valid.clone());
            }

            // Start a load if none is running, but wait for it only if there is nothing to use meanwhile.
            let next_load_at = state.next_load_at;
            let loading = state.loading.get_or_insert_with(|| self.spawn_load(next_load_at, load())).clone();
            let is_backoff_long = next_load_at > Instant::now() + MAX_BACKOFF_WAIT;
            if let Some(valid) = valid {
                return Ok(valid);
            }
            // See `MAX_BACKOFF_WAIT` for why expired or refused credentials are better than waiting.
            if is_backoff_long && let Some(last) = &state.last_loaded {
                return Ok(last.clone());
            }
            loading
        };
        loading.await
    }

    /// Returns the credentials that were loaded last, unless the server has refused them. They may have
    /// expired.
    #[must_use]
    pub fn current(&self) -> Option<Arc<T>> {
        lock(&self.0).current.clone()
    }

    /// Spawns a load that begins at `at`, and stores its result in the cache.
    fn spawn_load(
        &self,
        at: Instant,
        load: impl Future<Output = Result<(T, Duration), E>> + Send + 'static,
    ) -> Loading<T, E> {
        let weak_state = Arc::downgrade(&self.0);
        let loading = async move {
            sleep_until(at).await;
            let result = load.await.map(|(value, lifetime)| (Arc::new(value), lifetime));
            if let Some(state) = weak_state.upgrade() {
                lock(&state).finish_load(&result);
            }
            result.map(|(value, _)| value)
        };

        let loading = loading.boxed().shared();
        tokio::spawn(loading.clone());
        loading
    }

    /// Records that the server has refused credentials. `is_refused` is called with the cached credentials,
    /// and returns whether they are the refused ones. If so, they are invalidated, and the next caller starts
    /// a load.
    pub fn refused(&self, is_refused: impl FnOnce(&T) -> bool) {
        lock(&self.0).current.take_if(|current| is_refused(current));
    }

    /// Records that the server has accepted the current credentials. This resets the back-off, unless a
    /// refresh is due.
    pub fn accepted(&self) {
        let mut state = lock(&self.0);
        // Once a refresh is due, keep the back-off, because it also spaces the retries of that refresh.
        if state.loaded_at.elapsed() < state.refresh_after() {
            state.backoff.reset();
        }
    }
}

impl<T, E> fmt::Debug for Credentials<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
