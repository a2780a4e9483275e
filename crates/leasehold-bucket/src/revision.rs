//! The revision of an object: its ETag and its version, joined by a newline.

use leasehold_core::driver::Revision;
use object_store::UpdateVersion;

/// Joins an ETag and a version into a revision. Both are kept, because services differ in which one they
/// compare.
pub(crate) fn revision(e_tag: Option<String>, version: Option<String>) -> Revision {
    format!("{}\n{}", e_tag.unwrap_or_default(), version.unwrap_or_default()).into()
}

/// Splits a revision into the precondition of a write. An empty part becomes `None`.
pub(crate) fn condition(revision: &Revision) -> UpdateVersion {
    let (e_tag, version) = revision.split_once('\n').unwrap_or((revision, ""));
    let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    UpdateVersion { e_tag: non_empty(e_tag), version: non_empty(version) }
}
