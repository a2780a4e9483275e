//! Rewrites keys for MinIO, which keeps each part of a key as a file name, and refuses parts that cannot be
//! one.
//!
//! Such a part is cut in half, and written as `^HEAD^/^TAIL`. This is unambiguous, because a `^` in a name is
//! percent-encoded. Keys are rewritten only for a service that refuses the plain key. On any other service,
//! an earlier version of this crate may hold the same lease under the plain key.

use super::Bucket;
use crate::error::{failure, is_missing};
use leasehold_core::driver::{DriverError, root_cause};
use object_store::{ObjectStoreExt, path::Path};

/// The maximum length of a file name on common file systems (`NAME_MAX`).
const MAX_FILE_NAME_BYTES: usize = 255;

fn is_invalid_file_name(part: &str) -> bool {
    part.len() > MAX_FILE_NAME_BYTES || matches!(part.trim(), "." | "..")
}

/// Splits a part of a key in two if it is not a valid file name.
fn escape_part(part: &str) -> String {
    if !is_invalid_file_name(part) {
        return part.to_owned();
    }
    let (head, tail) = part.split_at(part.floor_char_boundary(part.len() / 2));
    format!("^{head}^/^{tail}")
}

impl Bucket {
    /// Returns the key under which the service stores `path`.
    pub(super) async fn to_service_path(&self, path: &Path) -> Result<Path, DriverError> {
        if !path.as_ref().split('/').any(is_invalid_file_name) {
            return Ok(path.clone());
        }
        let requires_file_names =
            *self.requires_file_names.get_or_try_init(|| self.rejects_long_segments()).await?;
        if !requires_file_names {
            return Ok(path.clone());
        }
        let parts: Vec<_> = path.as_ref().split('/').map(escape_part).collect();
        Ok(Path::parse(parts.join("/")).unwrap_or_else(|_| path.clone()))
    }

    /// Whether the service refuses a key with a part that is too long for a file name.
    async fn rejects_long_segments(&self) -> Result<bool, DriverError> {
        match self.store.get(&self.paths.probe().join("x".repeat(MAX_FILE_NAME_BYTES + 1))).await {
            Err(error) if root_cause(&error).contains("XMinioInvalidObjectName") => Ok(true),
            Err(error) if !is_missing(&error) => Err(failure(&error).with_unknown(false)),
            _ => Ok(false),
        }
    }

    /// Converts a listed key back to its path. This is the inverse of [`Self::to_service_path`].
    pub(super) fn to_logical_path(&self, stored: Path) -> Path {
        let prefix = self.paths.prefix();
        let Some(rest) = stored.as_ref().strip_prefix(prefix).filter(|rest| rest.contains("^/^")) else {
            return stored;
        };
        Path::parse([prefix, &rest.replace("^/^", "").replace('^', "")].concat()).unwrap_or(stored)
    }
}
