//! Runs a provider of `aws-config`, over the store's own HTTP client.
//!
//! Each fetch has a thread with a runtime of its own. The application may reap all children of its main thread,
//! and so steal the status of a `credential_process`. That thread also logs nothing, because `aws-config` logs the
//! ids of keys, and what a program has printed.

use super::errors::{denied, transient_error};
use crate::wire::Wire;
use aws_config::provider_config::ProviderConfig;
use aws_credential_types::{
    Credentials,
    provider::{self, ProvideCredentials, error::CredentialsError},
};
use aws_smithy_runtime_api::{
    box_error::BoxError,
    client::{
        http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn},
        orchestrator::{HttpRequest, HttpResponse},
        result::ConnectorError,
    },
};
use http::StatusCode;
use leasehold_core::{
    driver::{DriverError, root_cause},
    internal::sync::lock,
};
use object_store::client::HttpService;
use std::{
    io,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
    time::timeout,
};
use tracing::subscriber::{NoSubscriber, set_default};

/// The time limit of a fetch. It is long, because a program may ask a person or a slow service.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Gets credentials from the provider that `build` returns. Errors begin with `description`.
pub(super) async fn fetch<P: ProvideCredentials>(
    description: &str,
    config: &ProviderConfig,
    wire: &Wire,
    build: impl FnOnce(&ProviderConfig) -> P + Send + 'static,
) -> Result<Credentials, DriverError> {
    let connector =
        Connector { wire: wire.clone(), runtime: Handle::current(), last_outcome: Arc::default() };
    let shared = SharedHttpConnector::new(connector.clone());
    let config = config.clone().with_http_client(http_client_fn(move |_, _| shared.clone()));

    let (result_tx, result_rx) = oneshot::channel();
    let result = async {
        thread::Builder::new().spawn(move || _ = result_tx.send(run(|| build(&config))))?;
        result_rx.await.map_err(io::Error::other)?
    };
    match result.await {
        Ok(Ok(credentials)) => Ok(credentials),
        Ok(Err(error)) => Err(connector.explain(description, &error)),
        Err(error) => Err(transient_error(format!("{description} gave no credentials: {error}"))),
    }
}

/// Blocks until the provider has answered, or until [`TIMEOUT`].
fn run<P: ProvideCredentials>(build: impl FnOnce() -> P) -> io::Result<provider::Result> {
    let _silence = set_default(NoSubscriber::new());
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async { timeout(TIMEOUT, build().provide_credentials()).await });
    result.map_err(|_| io::Error::other(format!("no answer within {TIMEOUT:?}")))
}

/// Sends requests on the store's runtime, where the connections of [`Wire`] live.
#[derive(Debug, Clone)]
struct Connector {
    wire: Wire,
    runtime: Handle,
    /// The status of the last response, or why there was none.
    last_outcome: Arc<Mutex<Option<Result<StatusCode, String>>>>,
}

impl Connector {
    async fn send(wire: Wire, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let request = request.try_into_http1x()?.map(|body| body.bytes().unwrap_or_default().to_vec().into());
        let (head, body) = wire.call(request).await?.into_parts();
        Ok(http::Response::from_parts(head, body.bytes().await?.into()).try_into()?)
    }

    /// Classifies a failure. What a service or a program has said is left out, because it may have secrets.
    fn explain(&self, description: &str, error: &CredentialsError) -> DriverError {
        let describe = |cause: &str| format!("{description} gave no valid credentials: {cause}");
        let cause = root_cause(error);
        match &*lock(&self.last_outcome) {
            Some(Err(cause)) => transient_error(describe(cause)),
            Some(Ok(status)) => {
                let message = describe(&format!("the service that issues them responded with {status}"));
                match status.as_u16() {
                    408 | 429 | 500.. => transient_error(message),
                    _ => denied(message),
                }
            }
            None if cause.contains("external process") => {
                denied(describe("its credential_process has failed; run that in a shell to see why"))
            }
            None => denied(describe(&cause)),
        }
    }
}

impl HttpConnector for Connector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let task = self.runtime.spawn(Self::send(self.wire.clone(), request));
        let last_outcome = self.last_outcome.clone();
        HttpConnectorFuture::new(async move {
            let result = task.await.unwrap_or_else(|error| Err(error.into()));
            *lock(&last_outcome) = Some(match &result {
                Ok(response) => Ok(response.status().into()),
                Err(error) => Err(root_cause(&**error)),
            });
            result.map_err(ConnectorError::io)
        })
    }
}
