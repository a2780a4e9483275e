//! Lists documents in pages.
//!
//! Consul has no pagination. So the keys are first listed without their values, and then read by prefixes
//! that each cover at most one page.

use super::ConsulDocuments;
use crate::{kv::ENCODE_SET, pairs};
use bytes::Bytes;
use futures_util::{StreamExt, TryFutureExt, stream};
use http::Method;
use leasehold_core::driver::{
    Collection, Document, Documents, DriverError, Key, ListedDocuments, PAGE, Pages, Selection,
};
use percent_encoding::utf8_percent_encode;

/// The maximum number of documents that are planned for one page. Most pages have far fewer.
const MAX_PAGE_DOCUMENTS: usize = 2 * PAGE;

/// What one request reads.
enum PageRequest {
    /// All documents whose name starts with this prefix.
    Prefix(String),
    /// A single document, whose name is the prefix of too many others.
    One(Key),
}

impl ConsulDocuments {
    /// Streams the documents whose name starts with `prefix`. Each page is read on demand, so the pages do
    /// not form one snapshot.
    pub(super) fn list_pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a, Document> {
        let read =
            move |requests| stream::iter(requests).then(move |request| self.read_page(collection, request));
        self.plan_requests(collection, prefix).map_ok(read).try_flatten_stream().boxed()
    }

    /// Lists the keys whose name starts with `prefix`, and plans the requests that read their documents.
    async fn plan_requests(
        &self,
        collection: Collection,
        prefix: &str,
    ) -> Result<Vec<PageRequest>, DriverError> {
        let path_prefix = self.client.keys.prefix_of_selection(collection, Selection::Prefix(prefix));
        let target = format!("kv/{}?keys&consistent", utf8_percent_encode(&path_prefix, ENCODE_SET));
        let answer = self.client.link.call(&Method::GET, &target, Bytes::new()).await?;
        let (paths, _index) = pairs::parse_list::<String>(&answer)?;
        let mut keys: Vec<_> = paths.iter().filter_map(|path| self.client.keys.read(path)).collect();
        keys.retain(|key| key.group.starts_with(prefix));
        keys.sort_unstable();
        Ok(split(&keys, prefix.len()))
    }

    async fn read_page(
        &self,
        collection: Collection,
        request: PageRequest,
    ) -> Result<ListedDocuments, DriverError> {
        match request {
            PageRequest::Prefix(prefix) => self.list(collection, Selection::Prefix(&prefix)).await,
            PageRequest::One(key) => match self.read(&key).await {
                Ok(Some(document)) => Ok(vec![(key, Ok(document))]),
                Ok(None) => Ok(Vec::new()),
                // An unparsable document is listed with its error, and does not fail the page.
                Err(error) if error.is_unreadable() => Ok(vec![(key, Err(error))]),
                Err(error) => Err(error),
            },
        }
    }
}

/// Splits sorted keys into requests of at most one page. Their names (`Key::group`) must all begin with the
/// same `common_len` bytes. Keys that exceed a page are divided by their next character, recursively.
fn split(keys: &[Key], common_len: usize) -> Vec<PageRequest> {
    let Some(first) = keys.first() else { return Vec::new() };
    if keys.len() <= MAX_PAGE_DOCUMENTS {
        return vec![PageRequest::Prefix(first.group[..common_len].to_owned())];
    }
    let next_char = |key: &Key| key.group[common_len..].chars().next();
    let mut requests = Vec::new();
    for chunk in keys.chunk_by(|a, b| next_char(a) == next_char(b)) {
        match next_char(&chunk[0]) {
            Some(character) => requests.extend(split(chunk, common_len + character.len_utf8())),
            // The name is the common prefix itself, so no longer prefix can select it.
            None => requests.extend(chunk.iter().cloned().map(PageRequest::One)),
        }
    }
    requests
}

#[test]
fn pages_cover_each_key_once_and_in_order() {
    let names = (0..5_000).map(|n| format!("é{n}")).chain(["é", "è", "a"].map(String::from));
    let mut keys: Vec<_> = names.map(|name| Key::new(Collection::Lease, &name, "")).collect();
    keys.sort();
    let covered = |request| match request {
        PageRequest::Prefix(prefix) => {
            keys.iter().filter(|key| key.group.starts_with(&prefix)).cloned().collect()
        }
        PageRequest::One(key) => vec![key],
    };
    let pages: Vec<_> = split(&keys, 0).into_iter().map(covered).collect();
    assert!(pages.len() < 20 && pages.iter().all(|page| page.len() <= MAX_PAGE_DOCUMENTS));
    assert_eq!(pages.concat(), keys);
}
