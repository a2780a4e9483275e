//! Caches documents, so that a listing fetches only the objects that have changed.

use crate::revision::condition;
use leasehold_core::{
    driver::{Document, Key, ListedDocuments},
    internal::sync::lock,
};
use object_store::ObjectMeta;
use std::{collections::HashMap, sync::Mutex};

/// The maximum number of cached documents.
const CAPACITY: usize = 4_096;

/// The last known document (the parsed content of an object) for each key.
#[derive(Debug, Default)]
pub(crate) struct DocumentCache(Mutex<HashMap<Key, Document>>);

impl DocumentCache {
    /// Splits a listing into the cached documents whose ETag is unchanged, and the keys that must be read.
    pub(crate) fn split_unchanged(&self, objects: Vec<(Key, &ObjectMeta)>) -> (ListedDocuments, Vec<Key>) {
        let mut unchanged_documents = Vec::new();
        let mut changed_keys = Vec::new();
        let documents = lock(&self.0);
        for (key, meta) in objects {
            match documents.get(&key) {
                Some(document) if has_same_etag(document, meta) => {
                    unchanged_documents.push((key, Ok(document.clone())));
                }
                _ => changed_keys.push(key),
            }
        }
        (unchanged_documents, changed_keys)
    }

    /// Caches documents, except those with an attachment, which may be large.
    ///
    /// If they do not fit, the whole cache is cleared first. An evicted document costs only one more read.
    pub(crate) fn remember(&self, listing: &ListedDocuments) {
        let mut documents = lock(&self.0);
        if documents.len() + listing.len() > CAPACITY {
            documents.clear();
        }
        let cacheable = listing.iter().filter_map(|(key, result)| match result {
            Ok(document) if document.content.attachment.is_none() => Some((key.clone(), document.clone())),
            _ => None,
        });
        documents.extend(cacheable.take(CAPACITY));
    }
}

/// Whether a listed object has the ETag of a cached document. Without ETags, it counts as changed.
fn has_same_etag(document: &Document, meta: &ObjectMeta) -> bool {
    let cached_etag = condition(&document.revision).e_tag;
    cached_etag.is_some() && cached_etag == meta.e_tag
}
