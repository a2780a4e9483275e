//! Tracks the scripts whose source is on its way over a connection.
//!
//! A server without a script refuses all calls that are in flight. If each of their callers sent the source,
//! the copies would fill a slow link, and delay the renewals on it.

use leasehold_core::internal::sync::lock;
use std::sync::{Arc, Mutex};

/// The hashes of those scripts. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Uploads(Arc<Mutex<Vec<&'static str>>>);

/// An upload, which ends when this is dropped.
pub(super) struct Upload {
    uploads: Uploads,
    hash: &'static str,
}

impl Uploads {
    /// Returns `None` if an upload of this script is in progress.
    pub(super) fn begin(&self, hash: &'static str) -> Option<Upload> {
        let mut hashes = lock(&self.0);
        if hashes.contains(&hash) {
            return None;
        }
        hashes.push(hash);
        Some(Upload { uploads: self.clone(), hash })
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        lock(&self.uploads.0).retain(|hash| *hash != self.hash);
    }
}
