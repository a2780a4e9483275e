//! Requests to the KV store.

use crate::{
    keys::Keys,
    link::Link,
    pairs::{self, Pair, Transaction},
};
use bytes::Bytes;
use http::Method;
use leasehold_core::driver::DriverError;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The only character of these paths that has a meaning in the path of a request.
pub(crate) const ENCODE_SET: &AsciiSet = &CONTROLS.add(b'%');

/// Shared by the subscriptions and the requests.
pub(crate) struct Shared {
    pub(crate) link: Link,
    pub(crate) keys: Keys,
}

/// The request path to read all documents with this prefix.
pub(crate) fn recurse_path(beginning: &str) -> String {
    format!("kv/{}?recurse", utf8_percent_encode(beginning, ENCODE_SET))
}

impl Shared {
    /// Reads documents from the leader, after most of the servers have confirmed that it still leads.
    pub(crate) async fn read(&self, target: &str) -> Result<Vec<Pair>, DriverError> {
        let answer = self.link.call(&Method::GET, target, Bytes::new()).await?;
        pairs::pairs(&answer).map(|(pairs, _)| pairs)
    }

    pub(crate) async fn change(&self, transaction: Transaction<'_>) -> Result<Option<u64>, DriverError> {
        let body = transaction.to_json(self.link.namespace()).into();
        let answer = self.link.call(&Method::PUT, "txn", body).await?;
        pairs::outcome(&answer)
    }
}
