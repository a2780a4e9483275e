//! The parts of Consul's KV API that are used here: each document is one key, read and written as a whole.

use crate::{error::Failure, keys::Keys, link::Answer};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::StatusCode;
use leasehold_core::{
    StoreErrorKind,
    driver::{Content, Document, DriverError, Key, Revision},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The index with which a `cas` operation requires that the key does not exist.
pub(crate) const ABSENT_INDEX: u64 = 0;

/// A key and its value, as Consul returns them.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Pair {
    pub(crate) key: String,
    /// The value in Base64; `None` if it is empty.
    value: Option<String>,
    pub(crate) modify_index: u64,
}

/// A transaction on one document. All of its operations are carried out, or none, and the answer
/// contains the new index.
#[derive(Debug)]
pub(crate) struct Transaction<'a> {
    /// The verb of each operation. All operations have the same key, index and value.
    verbs: &'static [&'static str],
    key: &'a str,
    index: u64,
    value: Option<String>,
}

#[derive(Debug, Serialize)]
struct Operation<'a> {
    #[serde(rename = "KV")]
    kv: KvOperation<'a>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KvOperation<'a> {
    verb: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    key: &'a str,
    index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TransactionResponse {
    results: Option<Vec<OperationResult>>,
    errors: Option<Vec<OperationError>>,
}

#[derive(Debug, Deserialize)]
struct OperationResult {
    #[serde(rename = "KV")]
    kv: Option<Pair>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct OperationError {
    what: String,
}

impl<'a> Transaction<'a> {
    /// Builds a transaction that writes a document if its modify index is `index`. With [`ABSENT_INDEX`], it
    /// must not exist.
    pub(crate) fn write(key: &'a str, index: u64, content: &Content) -> Self {
        let value = Some(BASE64_STANDARD.encode(content.to_json()));
        Self { verbs: &["cas"], key, index, value }
    }

    /// Builds a transaction that creates an empty key, if it does not exist.
    pub(crate) const fn create_empty(key: &'a str) -> Self {
        Self { verbs: &["cas"], key, index: ABSENT_INDEX, value: None }
    }

    /// Builds a transaction that removes a document if its modify index is `index`. It checks the index
    /// separately, because Consul's `delete-cas` also succeeds if the document no longer exists.
    pub(crate) const fn remove(key: &'a str, index: u64) -> Self {
        Self { verbs: &["check-index", "delete"], key, index, value: None }
    }

    /// Serializes the transaction. Each operation names the namespace, because Consul would otherwise use the
    /// token's.
    pub(crate) fn to_json(&self, namespace: Option<&str>) -> Vec<u8> {
        let Self { verbs, key, index, ref value } = *self;
        let value = value.as_deref();
        let operation = |&verb| Operation { kv: KvOperation { verb, namespace, key, index, value } };
        // Serializing strings and integers cannot fail.
        serde_json::to_vec(&verbs.iter().map(operation).collect::<Vec<_>>()).unwrap_or_default()
    }
}

/// Consul's errors if a document has another index, or no longer exists.
const STALE_INDEX_ERRORS: [&str; 3] = ["index is stale", "failed index check", "failed to check index"];

/// Parses the answer to a [`Transaction`] into the key's modify index, which is 0 if the answer has none.
/// Returns `None` if the condition did not hold.
pub(crate) fn parse_transaction(answer: &Answer) -> Result<Option<u64>, DriverError> {
    if !matches!(answer.status, StatusCode::OK | StatusCode::CONFLICT) {
        return Err(Failure::from_response(answer.status, &answer.body).into());
    }
    let Ok(response) = serde_json::from_slice::<TransactionResponse>(&answer.body) else {
        return Err(not_consul_error().with_unknown(true));
    };

    match response.errors.and_then(|errors| errors.into_iter().next()) {
        Some(error) if STALE_INDEX_ERRORS.iter().any(|stale| error.what.contains(stale)) => Ok(None),
        Some(error) => Err(Failure::from_response(answer.status, error.what.as_bytes()).into()),
        None => {
            let result = response.results.and_then(|results| results.into_iter().next());
            Ok(Some(result.and_then(|result| result.kv).map_or(0, |pair| pair.modify_index)))
        }
    }
}

/// Parses an answer into its items and its `X-Consul-Index`. Consul reports an empty list with status 404.
pub(crate) fn parse_list<T: DeserializeOwned>(answer: &Answer) -> Result<(Vec<T>, u64), DriverError> {
    let Some(index) = answer.index else {
        return Err(match answer.status {
            StatusCode::OK | StatusCode::NOT_FOUND => not_consul_error(),
            status => Failure::from_response(status, &answer.body).into(),
        });
    };
    match answer.status {
        StatusCode::OK => Ok((serde_json::from_slice(&answer.body).map_err(|_| not_consul_error())?, index)),
        StatusCode::NOT_FOUND => Ok((Vec::new(), index)),
        status => Err(Failure::from_response(status, &answer.body).into()),
    }
}

fn not_consul_error() -> DriverError {
    StoreErrorKind::Foreign { found: "what answers at this address is not a Consul agent".into() }.into()
}

impl Pair {
    /// Returns a hash that identifies the pair's state. The index alone is not enough, because it repeats
    /// after a snapshot was restored.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.modify_index, &self.value).hash(&mut hasher);
        hasher.finish()
    }

    /// Parses the pair into a key and a document, or an error in its place if the value is damaged. Returns
    /// `None` if the key does not belong to leasehold.
    pub(crate) fn document(&self, keys: &Keys) -> Option<(Key, Result<Document, DriverError>)> {
        let key = keys.read(&self.key)?;
        let json = BASE64_STANDARD.decode(self.value.as_deref().unwrap_or_default());
        let content = json.map_err(|error| error.to_string()).and_then(|json| Content::from_json(&json));
        let document =
            content.map(|content| Document { revision: revision(self.modify_index, &content), content });
        Some((key, document.map_err(|problem| DriverError::corrupt(&*self.key, problem))))
    }
}

/// Builds the revision of a document from its modify index and the time of its write. The time is included
/// because an index can repeat after a snapshot was restored.
pub(crate) fn revision(index: u64, content: &Content) -> Revision {
    format!("{index} {}", content.written.unwrap_or_default()).into()
}

/// Extracts the modify index, the part of a revision that Consul compares. A malformed revision yields
/// [`ABSENT_INDEX`].
pub(crate) fn index(revision: &Revision) -> u64 {
    revision.split(' ').next().and_then(|index| index.parse().ok()).unwrap_or(ABSENT_INDEX)
}
