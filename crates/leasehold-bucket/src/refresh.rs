//! Refreshes credentials in the background, so that a request waits for them only if none are valid.
//!
//! The HTTP transport ([`Wire`]) counts the responses that refuse the access keys. Keys and their provider
//! each record that count, and are replaced once it has grown.

use crate::wire::Wire;
use futures_util::future::BoxFuture;
use leasehold_core::internal::sync::lock;
use leasehold_net::Credentials;
use object_store::{
    CredentialProvider, Error, Result,
    aws::{AwsCredential, AwsCredentialProvider},
};
use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

/// How long fetched keys are used. Providers do not expose the expiry, but they replace keys that have less
/// than five minutes left, so any shorter lifetime is safe.
const KEY_LIFETIME: Duration = Duration::from_mins(2);

/// A credential provider that refreshes its keys in the background, and also when the service refuses them.
pub(crate) struct RefreshingProvider {
    wire: Wire,
    new_provider: Box<dyn Fn() -> Result<AwsCredentialProvider> + Send + Sync>,
    current: Mutex<CurrentProvider>,
    keys: Credentials<FetchedKeys, Arc<Error>>,
}

/// The underlying provider. It caches its keys, so it must be recreated to get new ones after a refusal.
struct CurrentProvider {
    provider: AwsCredentialProvider,
    refusals_at_creation: u64,
}

struct FetchedKeys {
    credential: Arc<AwsCredential>,
    refusals_at_fetch: u64,
}

impl RefreshingProvider {
    /// `wire` is the bucket's transport. `new_provider` is called now, and again after keys were refused.
    pub(crate) fn new(
        wire: Wire,
        new_provider: impl Fn() -> Result<AwsCredentialProvider> + Send + Sync + 'static,
    ) -> Result<Self> {
        Ok(Self {
            current: Mutex::new(CurrentProvider { provider: new_provider()?, refusals_at_creation: 0 }),
            wire,
            new_provider: Box::new(new_provider),
            keys: Credentials::default(),
        })
    }

    /// Returns the cached keys, or fetches new ones if those have expired or were refused.
    async fn keys(&self) -> Result<Arc<AwsCredential>> {
        let refusals = self.wire.refusals();
        // Invalidate keys that were fetched before the latest refusal.
        self.keys.refused(|keys| keys.refusals_at_fetch < refusals);
        let load = || {
            let provider = self.provider(refusals);
            let wire = self.wire.clone();
            async move {
                let credential = provider.get_credential().await?;
                Ok((FetchedKeys { credential, refusals_at_fetch: wire.refusals() }, KEY_LIFETIME))
            }
        };
        match self.keys.get(load).await {
            Ok(keys) => Ok(keys.credential.clone()),
            Err(error) => Err(Error::Generic { store: "S3", source: error.into() }),
        }
    }

    /// Returns the provider, after replacing it if keys were refused since its creation. If no new provider
    /// can be created, the old one stays in use.
    fn provider(&self, refusals: u64) -> AwsCredentialProvider {
        let mut current = lock(&self.current);
        if current.refusals_at_creation < refusals
            && let Ok(provider) = (self.new_provider)()
        {
            *current = CurrentProvider { provider, refusals_at_creation: refusals };
        }
        current.provider.clone()
    }
}

impl CredentialProvider for RefreshingProvider {
    type Credential = AwsCredential;

    fn get_credential<'a: 'c, 'c>(&'a self) -> BoxFuture<'c, Result<Arc<AwsCredential>>> {
        Box::pin(self.keys())
    }
}

impl fmt::Debug for RefreshingProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.keys.fmt(f)
    }
}
