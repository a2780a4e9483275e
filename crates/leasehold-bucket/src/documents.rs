//! Implements [`Documents`] on a bucket, with one object for each entry.
//!
//! This module only reads and writes. `ObservedDriver` builds on it, and decides when an entry has expired.
//!
//! A removed entry is overwritten with a *tombstone*, because not every service has conditional deletes.

use crate::{
    aws::Aws,
    bucket::{Bucket, Lookup},
    changes::BucketChanges,
    conditions,
    config::Config,
    diagnose,
    error::{WrongRegion, config_error},
    listing::has_single_use_names,
    refresh::RefreshingProvider,
    revision::condition,
    wire::Wire,
};
use leasehold_core::{
    AttemptId, Capabilities, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Collection, Connect, Content, Document, Documents, DriverError, Key, ListedDocuments, Pages,
        Revision, Selection, pages_by_keys,
    },
    internal::{link::Limits, message::MAX_MESSAGE_AGE},
};
use object_store::{BackoffConfig, ObjectStore, PutMode, RetryConfig, aws::S3ConditionalPut};
use std::{fmt, sync::Arc, time::Duration};
use tokio::{
    sync::OnceCell,
    time::{sleep, timeout},
};

/// How far the clocks of a service's servers are assumed to differ at most.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(30);
/// The pause before a notification of a message is sent again.
const NOTIFY_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The client's backoff between retries. Its retries are few and quick, because callers have short deadlines
/// and retry on their own.
const RETRY_BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(50),
    max_backoff: Duration::from_millis(500),
    base: 2.0,
};
/// The maximum number of attempts for one request.
const MAX_ATTEMPTS: u32 = 3;
/// The time after which the client stops retrying, if the address sets no response timeout.
const DEFAULT_RETRY_TIMEOUT: Duration = Duration::from_secs(6);

/// An implementation of [`Documents`] that stores each entry as one JSON object in a bucket.
pub struct BucketDocuments {
    bucket: Arc<Bucket>,
    config: Config,
    capabilities: Capabilities,
    /// Set after the service has shown that it respects conditions.
    verified: OnceCell<()>,
}

impl BucketDocuments {
    /// Opens a store on an existing `object_store` client, such as one for Google Cloud Storage, Azure or
    /// memory. `config` supplies the prefix, the poll interval and the address that errors show. It does not
    /// reconfigure the client.
    ///
    /// This call writes test objects, to check that the service enforces conditional writes. If the client
    /// may only read, the check is deferred to the first write.
    ///
    /// Such a client does not expose the service's clock, so fencing tokens follow that of each host.
    ///
    /// Disable the client's retries by setting `max_retries: 0` in its `RetryConfig`. A client that retries
    /// returns only the last response, so a successful write could be reported as a conflict.
    ///
    /// # Errors
    /// Returns [`StoreErrorKind::Config`] if `store` does not support conditional writes, or ignores their
    /// conditions. If a request fails, returns that request's error.
    pub async fn on(store: Arc<dyn ObjectStore>, config: &Config) -> Result<Self, DriverError> {
        Self::open(store.clone(), store, config, None).await
    }

    /// Creates the store, and tests the service's conditional writes. `wire` is the HTTP transport of both
    /// clients, or `None` if the user supplied the client.
    async fn open(
        store: Arc<dyn ObjectStore>,
        store_without_retries: Arc<dyn ObjectStore>,
        config: &Config,
        wire: Option<Wire>,
    ) -> Result<Self, DriverError> {
        let mut capabilities = Capabilities::new(Self::KIND, Reach::Network, Durability::PowerLoss);
        capabilities.min_ttl = config.min_ttl();
        capabilities.wake_up = config.poll;
        // An endpoint with `@` contains credentials, which must not be displayed.
        capabilities.server = config.endpoint.clone().filter(|endpoint| !endpoint.contains('@'));

        let bucket = Arc::new(Bucket::new(store, store_without_retries, config, wire));
        let documents = Self { bucket, config: config.clone(), capabilities, verified: OnceCell::new() };
        match documents.verify().await {
            // The test needs write permission, which a read-only user lacks. Open the store anyway if a read
            // of an arbitrary key is allowed. `write` runs the test again before it writes anything.
            Err(error) if *error.kind() == StoreErrorKind::Denied => {
                documents.bucket.get(&Key::new(Collection::Lease, "-", ""), None).await.map_err(|_| error)?;
            }
            verified => verified.map_err(|error| error.with_unknown(false))?,
        }
        Ok(documents)
    }

    /// Tests that the service respects conditional writes and keeps our objects, unless an earlier call has shown
    /// that.
    async fn verify(&self) -> Result<(), DriverError> {
        let verify = async {
            conditions::verify(&self.bucket).await?;
            // The responses to that test have announced any such rule.
            if self.bucket.has_expiration_rule() {
                return Err(StoreErrorKind::Config(diagnose::EXPIRING_OBJECTS.into()).into());
            }
            Ok(())
        };
        self.verified.get_or_try_init(|| Box::pin(verify)).await.copied()
    }

    /// Notifies a replica that it has a message. The message is already stored, so a failed notification is
    /// retried in the background until the message expires. The caller waits for at most one response
    /// timeout.
    async fn notify(&self, replica: &str) {
        let bucket = self.bucket.clone();
        let path = self.bucket.paths.notification(replica);
        let notification = async move {
            let notify = || {
                bucket.put_with_retries(&path, AttemptId::random().to_hex().into_bytes(), PutMode::Overwrite)
            };
            while notify().await.is_err() {
                sleep(NOTIFY_RETRY_PAUSE).await;
            }
        };
        let task = tokio::spawn(timeout(MAX_MESSAGE_AGE, notification));
        _ = timeout(self.config.limits.response(), task).await;
    }
}

impl fmt::Debug for BucketDocuments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BucketStore({})", self.bucket.address)
    }
}

impl Documents for BucketDocuments {
    type Changes = BucketChanges;

    fn address(&self) -> &str {
        &self.bucket.address
    }

    fn name(&self, key: &Key) -> String {
        self.bucket.name(key)
    }

    fn limits(&self) -> Option<&Limits> {
        self.bucket.wire.as_ref().map(Wire::limits)
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.bucket.time()
    }

    /// Includes the request timeout, because the estimate of the service's clock may be ahead by up to one
    /// round trip.
    fn clock_skew(&self) -> Duration {
        MAX_CLOCK_SKEW + self.config.limits.request()
    }

    async fn read(&self, key: &Key) -> Result<Option<Document>, DriverError> {
        Ok(self.bucket.get(key, None).await?.document())
    }

    async fn write(
        &self,
        key: &Key,
        content: &Content,
        revision: Option<&Revision>,
    ) -> Result<Option<Revision>, DriverError> {
        self.verify().await.map_err(|error| error.with_unknown(false))?;
        let path = self.bucket.paths.of(key);
        let body = content.to_json();
        let mode = revision.map_or(PutMode::Create, |revision| PutMode::Update(condition(revision)));
        let result = self.bucket.put(&path, body.clone(), mode).await;

        // The name of a message is unique, so a failed condition means that it is already stored. After an
        // unknown outcome it may be stored. The recipient is notified in both cases, as after a success.
        let may_be_stored = match &result {
            Ok(_) => true,
            Err(error) => error.is_unknown(),
        };
        if key.collection == Collection::Message && may_be_stored {
            self.notify(&key.group).await;
            return result;
        }

        // A create also fails if a tombstone has the key. In that case, replace the tombstone.
        let is_create_conflict = revision.is_none() && matches!(result, Ok(None));
        if is_create_conflict
            // A failed read is ignored. The caller sees a conflict, and gets the error when it reads the
            // object itself.
            && let Ok(Lookup::Tombstone(tombstone, _)) = self.bucket.get(key, None).await
        {
            return self.bucket.put(&path, body, PutMode::Update(condition(&tombstone))).await;
        }
        result
    }

    async fn remove(&self, key: &Key, document: &Document) -> Result<bool, DriverError> {
        if !self.bucket.write_tombstone(key, document).await? {
            return Ok(false);
        }
        if has_single_use_names(key.collection) {
            // The tombstone counts as removed, so nothing waits for the delete. If it fails, the next list
            // repeats it.
            let bucket = self.bucket.clone();
            let path = self.bucket.paths.of(key);
            tokio::spawn(async move { bucket.delete(&path).await });
        }
        Ok(true)
    }

    async fn list(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<ListedDocuments, DriverError> {
        self.bucket.documents(collection, selection).await
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a, Document> {
        pages_by_keys(self.bucket.keys(collection, prefix), |keys| self.bucket.read_all(keys.into_iter()))
    }

    async fn purge(&self, prefix: &str, before: u64) -> Result<(), DriverError> {
        self.bucket.delete_tombstones(prefix, before).await
    }

    async fn changes(&self) -> Result<BucketChanges, DriverError> {
        Ok(BucketChanges::of(self.bucket.clone(), self.config.poll))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::findings(&self.bucket, &self.config).await
    }
}

impl Connect for BucketDocuments {
    type Config = Config;

    const KIND: &'static str = "bucket";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.address()
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        match Box::pin(Self::connect_in_region(config)).await {
            // The region of the environment or the profile is only a default, so the bucket's actual region
            // is tried next.
            Err(error)
                if config.region.is_none()
                    && let Some(region) = WrongRegion::of(&error) =>
            {
                Box::pin(Self::connect_in_region(&Config { region: Some(region), ..config.clone() })).await
            }
            result => result,
        }
    }
}

impl BucketDocuments {
    /// Builds the S3 clients for the configured region, and opens the store. Fails if the bucket is in
    /// another region.
    async fn connect_in_region(config: &Config) -> Result<Self, DriverError> {
        let mut aws = Aws::read(config)?;
        let config = &Config { endpoint: aws.endpoint.clone(), ..config.clone() };
        let wire = Wire::new(config.limits.clone(), aws.tls.clone());

        let retry = RetryConfig {
            backoff: RETRY_BACKOFF,
            max_retries: MAX_ATTEMPTS as usize - 1,
            retry_timeout: config
                .limits
                .response_timeout
                .map_or(DEFAULT_RETRY_TIMEOUT, |limit| limit * MAX_ATTEMPTS),
        };
        aws.builder = aws.builder.with_retry(retry);
        let builder = aws
            .builder
            .clone()
            .with_conditional_put(S3ConditionalPut::ETagMatch)
            .with_disable_bulk_delete(true)
            .with_http_connector(wire.clone());

        // Credential services get their own transport, because a transport treats the `Date` of every
        // response as the bucket's clock.
        let credentials_wire = Wire::new(config.limits.clone(), aws.tls.clone());
        let provider =
            RefreshingProvider::new(wire.clone(), move || aws.credentials(credentials_wire.clone()));
        let builder = builder.with_credentials(Arc::new(provider.map_err(|error| config_error(&error))?));

        let store = builder.clone().build().map_err(|error| config_error(&error))?;
        let no_retries = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let store_without_retries = builder.with_retry(no_retries).build();
        let store_without_retries = store_without_retries.map_err(|error| config_error(&error))?;
        let result =
            Self::open(Arc::new(store), Arc::new(store_without_retries), config, Some(wire.clone())).await;
        // Opening begins with writes, which are not repeated on a new connection. So only the next attempt to open
        // can leave a silent address.
        if let Err(error) = &result
            && matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_))
        {
            wire.doubt_address();
        }
        result
    }
}
