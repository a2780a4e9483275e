//! Sends requests to the API server, with the current credentials.

use crate::{
    client,
    config::{Config, load_client_config},
    error::{self, NoCredentials},
    plugin,
};
use http::StatusCode;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, Error, api::PostParams};
use leasehold_core::{
    driver::ServerClock,
    internal::link::{Limits, is_renewal},
};
use leasehold_net::{Credentials, Dialer, Pool, Reply};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The lifetime of credentials without an expiry time, such as those in files.
const DEFAULT_CREDENTIAL_LIFETIME: Duration = Duration::from_mins(10);
/// The retry delay for a 429 from API Priority and Fairness. The server sends its delay only in a header,
/// which kube drops, so the value is repeated here.
const THROTTLED_RETRY_SECS: u32 = 1;

/// Returns the parameters of a write, which name leasehold as the field manager.
pub(crate) fn post_params() -> PostParams {
    PostParams { field_manager: Some("leasehold".into()), ..PostParams::default() }
}

/// The client of the API server. It logs in and connects when needed.
pub(crate) struct Link {
    config: Config,
    /// kube's configuration as it was loaded when the store was opened.
    client_config: kube::Config,
    clock: Arc<ServerClock>,
    login: Credentials<Login, NoCredentials>,
    /// How many HTTP clients have been built.
    generation: AtomicU64,
}

/// Credentials, and the connections that use them.
struct Login {
    client_config: kube::Config,
    pool: Pool<Client>,
    dialer: Dialer,
}

/// A response of the server, which may have an error status. Transport errors are never wrapped in this.
struct ApiResponse<T> {
    result: kube::Result<T>,
}

/// Whether a request may be sent a second time while the first is unanswered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hedging {
    Allowed,
    Forbidden,
}

impl<T> Reply for ApiResponse<T> {
    fn status(&self) -> u16 {
        if let Err(Error::Api(status)) = &self.result { status.code } else { StatusCode::OK.as_u16() }
    }

    fn retry_after(&self) -> Option<u32> {
        let Err(Error::Api(status)) = &self.result else { return None };
        match &status.details {
            Some(details) => Some(details.retry_after_seconds),
            None if status.code == StatusCode::TOO_MANY_REQUESTS.as_u16() => Some(THROTTLED_RETRY_SECS),
            None => None,
        }
    }
}

impl Link {
    pub(crate) fn new(config: &Config, client_config: kube::Config) -> Self {
        Self {
            config: config.clone(),
            client_config,
            clock: Arc::default(),
            login: Credentials::default(),
            generation: AtomicU64::new(0),
        }
    }

    pub(crate) const fn client_config(&self) -> &kube::Config {
        &self.client_config
    }

    pub(crate) const fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// Returns the server's clock, in milliseconds since 1970.
    pub(crate) fn time(&self) -> Option<u64> {
        self.clock.time()
    }

    /// Returns the generation of the connections. It increases whenever an HTTP client is built, as when a
    /// connection stops responding or the credentials change.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Sends a read. If its response is late, sends it over another connection too.
    pub(crate) async fn read<T: Send, F: Future<Output = kube::Result<T>> + Send>(
        &self,
        request: impl Fn(Api<Lease>) -> F + Send + Sync,
    ) -> kube::Result<T> {
        self.send(Hedging::Allowed, request).await
    }

    /// Sends a write. It is repeated only if the server has rejected it, so it takes effect at most once.
    pub(crate) async fn change<T: Send, F: Future<Output = kube::Result<T>> + Send>(
        &self,
        request: impl FnOnce(Api<Lease>) -> F + Clone + Send + Sync,
    ) -> kube::Result<T> {
        self.send(Hedging::Forbidden, |leases| request.clone()(leases)).await
    }

    /// Sends a request. After a 401 response, reloads the credentials and retries once.
    async fn send<T: Send, F: Future<Output = kube::Result<T>> + Send>(
        &self,
        hedging: Hedging,
        request: impl Fn(Api<Lease>) -> F + Send + Sync,
    ) -> kube::Result<T> {
        let limits = self.limits();
        let is_repeatable = hedging == Hedging::Allowed;
        let mut is_retry = false;
        let attempt = |client: Arc<Client>| {
            let pending =
                request(Api::namespaced(Client::clone(&client), &self.client_config.default_namespace));
            // Boxed, because the client's futures are large.
            Box::pin(async move {
                match pending.await {
                    result @ (Ok(_) | Err(Error::Api(_))) => Ok(ApiResponse { result }),
                    Err(error) => Err(error),
                }
            })
        };

        loop {
            let login = self.current_login().await?;
            // A renewal abandons an unresponsive connection early, because the holder's next attempt would
            // otherwise reuse it. Other requests wait longer, because handshakes add to the load of a busy
            // server.
            let retire_after = if is_renewal() { limits.renewal_patience() } else { limits.patience() };
            let pending =
                login.pool.send(limits, retire_after, is_repeatable, || self.connect(&login), &attempt);
            let response = pending.await.unwrap_or_else(|| Err(error::timed_out(limits.request())))?;
            if response.status() != StatusCode::UNAUTHORIZED.as_u16() {
                self.login.accepted();
                return response.result;
            }

            // The credentials were rejected. Discard them, and retry once with new ones.
            self.login.refused(|current| std::ptr::eq(current, &*login));
            if is_retry {
                return response.result;
            }
            is_retry = true;
        }
    }

    /// Returns a client for resources other than leases.
    pub(crate) async fn client(&self) -> kube::Result<Client> {
        let login = self.current_login().await?;
        login.pool.get(|| self.connect(&login)).map(Arc::unwrap_or_clone)
    }

    /// Returns the cached credentials, and loads new ones when needed.
    async fn current_login(&self) -> kube::Result<Arc<Login>> {
        let load = || log_in(self.config.clone(), self.client_config.clone(), self.generation() == 0);
        self.login.get(load).await.map_err(|error| Error::Service(error.into()))
    }

    /// Builds an HTTP client, which connects at its first request, and increments the generation.
    fn connect(&self, login: &Login) -> kube::Result<Client> {
        // The pool asks for a further client only after it has retired the last.
        login.dialer.doubt();
        let client = client::build(&login.client_config, self.clock.clone(), &login.dialer)?;
        self.generation.fetch_add(1, Ordering::Relaxed);
        Ok(client)
    }
}

/// Loads the credentials, and returns them with their lifetime. Each login after the first reads the
/// kubeconfig again.
async fn log_in(
    config: Config,
    mut client_config: kube::Config,
    is_first: bool,
) -> Result<(Login, Duration), NoCredentials> {
    // The kubeconfig may be gone, or its current context may be another cluster by now. In both cases, keep
    // the original configuration, so that the store never moves to other leases.
    if !is_first
        && let Ok(new_config) = load_client_config(&config).await
        && new_config.cluster_url == client_config.cluster_url
        && new_config.default_namespace == client_config.default_namespace
    {
        client_config = new_config;
    }
    let lifetime = plugin::resolve(&mut client_config.auth_info, is_first).await.map_err(NoCredentials)?;
    let login = Login { client_config, pool: Pool::default(), dialer: Dialer::default() };
    Ok((login, lifetime.unwrap_or(DEFAULT_CREDENTIAL_LIFETIME)))
}
