//! Implements [`Documents`] on Consul's KV store, with one key for each document.
//!
//! A *document* is the stored form of an entry, such as a lease or a message. Nothing here expires entries:
//! `ObservedDriver` builds on this module, and decides when they have expired.

mod pages;

use crate::{
    changes::ConsulChanges,
    config::Config,
    diagnose,
    keys::Keys,
    kv::{ENCODE_SET, KvClient, recurse_path},
    link::Link,
    pairs::{self, Transaction},
};
use leasehold_core::{
    Capabilities, Durability, Finding, Reach, StoreErrorKind,
    driver::{
        Collection, Connect, Content, Document, Documents, DriverError, Key, ListedDocuments, Pages,
        Revision, Selection,
    },
    internal::link::Limits,
};
use percent_encoding::utf8_percent_encode;
use std::{fmt, sync::Arc, time::Duration};

/// The assumed maximum clock skew between hosts. Kerberos has the same tolerance.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(5);
/// How soon a subscriber usually learns of a change. This equals the shortest time between blocking queries.
const WAKE_UP_DELAY: Duration = Duration::from_millis(20);

/// Reads, writes and watches the documents below one key prefix in Consul.
///
/// Applications use it through [`ConsulStore`](crate::ConsulStore).
pub struct ConsulDocuments {
    pub(crate) client: Arc<KvClient>,
    address: String,
    capabilities: Capabilities,
}

impl fmt::Debug for ConsulDocuments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConsulStore({})", self.address)
    }
}

impl Documents for ConsulDocuments {
    type Changes = ConsulChanges;

    fn address(&self) -> &str {
        &self.address
    }

    fn name(&self, key: &Key) -> String {
        self.client.keys.path(key)
    }

    fn limits(&self) -> Option<&Limits> {
        Some(self.client.link.limits())
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.client.link.time()
    }

    /// Allows for a large skew, because each host usually has its own agent, and each agent reports the time
    /// of its host.
    fn clock_skew(&self) -> Duration {
        MAX_CLOCK_SKEW
    }

    async fn read(&self, key: &Key) -> Result<Option<Document>, DriverError> {
        let path = self.client.keys.path(key);
        let target = format!("kv/{}?consistent", utf8_percent_encode(&path, ENCODE_SET));
        let Some(pair) = self.client.read(&target).await?.into_iter().next() else { return Ok(None) };
        pair.document(&self.client.keys).map(|(_, document)| document).transpose()
    }

    async fn write(
        &self,
        key: &Key,
        content: &Content,
        revision: Option<&Revision>,
    ) -> Result<Option<Revision>, DriverError> {
        let path = self.client.keys.path(key);
        let transaction =
            Transaction::write(&path, revision.map_or(pairs::ABSENT_INDEX, pairs::index), content);
        let new_index = self.client.change(transaction).await?;
        Ok(new_index.map(|index| pairs::revision(index, content)))
    }

    async fn remove(&self, key: &Key, document: &Document) -> Result<bool, DriverError> {
        let path = self.client.keys.path(key);
        let transaction = Transaction::remove(&path, pairs::index(&document.revision));
        Ok(self.client.change(transaction).await?.is_some())
    }

    async fn list(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<ListedDocuments, DriverError> {
        let keys = &self.client.keys;
        let mut path_prefix = keys.prefix_of_selection(collection, selection);
        if matches!(selection, Selection::Group(_)) && collection.has_items() {
            // The slash excludes other groups whose names start with this group's name.
            path_prefix.push('/');
        }
        let pairs = self.client.read(&(recurse_path(&path_prefix) + "&consistent")).await?;
        let documents = pairs.iter().filter_map(|pair| pair.document(keys));
        Ok(documents
            .filter(|(key, _)| key.collection == collection && selection.covers(&key.group))
            .collect())
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a, Document> {
        self.list_pages(collection, prefix)
    }

    async fn changes(&self) -> Result<ConsulChanges, DriverError> {
        Ok(ConsulChanges::new(self.client.clone()))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::findings(&self.client.link, &self.client.keys).await
    }
}

impl Connect for ConsulDocuments {
    type Config = Config;

    const KIND: &'static str = "consul";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.address()
    }

    /// Checks access to the cluster, and creates the empty key `PREFIX/message/` if it is missing and the
    /// token may write.
    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let client = Arc::new(KvClient { link: Link::new(config), keys: Keys::new(config.prefix.clone()) });

        // One consistent read checks that the peer is a Consul agent, that the cluster has a leader, and that
        // the token is accepted. It also yields the agent's time. A listing would not check the token,
        // because it silently omits keys that the token may not read.
        let folder = client.keys.message_folder();
        let folder_pairs = client
            .read(&format!("kv/{folder}?consistent"))
            .await
            .map_err(|error| error.with_unknown(false))?;
        if folder_pairs.is_empty() {
            // Create the key that keeps the folder of messages from being empty. A blocking query on an empty
            // folder would return whenever any key of the cluster changes.
            match client.change(Transaction::create_empty(&folder)).await {
                Err(error) if *error.kind() != StoreErrorKind::Denied => {
                    return Err(error.with_unknown(false));
                }
                // Either the key exists now, or the token is read-only and can do without it.
                _ => {}
            }
        }

        let mut capabilities = Capabilities::new(Self::KIND, Reach::Network, Durability::PowerLoss);
        capabilities.wake_up = WAKE_UP_DELAY;
        Ok(Self { client, address: config.address(), capabilities })
    }
}
