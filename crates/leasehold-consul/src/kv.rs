//! Sends reads and transactions to Consul's KV API.

use crate::{
    keys::Keys,
    link::Link,
    pairs::{self, Pair, Transaction},
};
use bytes::Bytes;
use http::Method;
use leasehold_core::driver::DriverError;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The characters of a key that must be escaped in a URL. Names are stored percent-encoded, so only their `%`
/// needs escaping.
pub(crate) const ENCODE_SET: &AsciiSet = &CONTROLS.add(b'%');

/// The connections and the key prefix of a store, shared by its requests and subscriptions.
pub(crate) struct KvClient {
    pub(crate) link: Link,
    pub(crate) keys: Keys,
}

/// Returns the request path to read all documents with this prefix.
pub(crate) fn recurse_path(path_prefix: &str) -> String {
    format!("kv/{}?recurse", utf8_percent_encode(path_prefix, ENCODE_SET))
}

impl KvClient {
    /// Reads the key-value pairs at `target`, which is the path and query after `/v1/`. The read is
    /// linearizable only if the query contains `consistent`.
    pub(crate) async fn read(&self, target: &str) -> Result<Vec<Pair>, DriverError> {
        let answer = self.link.call(&Method::GET, target, Bytes::new()).await?;
        let (items, _index) = pairs::parse_list(&answer)?;
        Ok(items)
    }

    /// Runs a conditional transaction on one key. Returns the key's modify index, or `None` if the condition
    /// did not hold.
    pub(crate) async fn change(&self, transaction: Transaction<'_>) -> Result<Option<u64>, DriverError> {
        let body = transaction.to_json(self.link.namespace()).into();
        let answer = self.link.call(&Method::PUT, "txn", body).await?;
        pairs::parse_transaction(&answer)
    }
}
