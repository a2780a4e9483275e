//! The revision of an object: its entity tag and its version, in one text.

use leasehold_core::driver::Revision;
use object_store::UpdateVersion;

/// Each kind of service compares one of the two values.
pub(crate) fn revision(e_tag: Option<String>, version: Option<String>) -> Revision {
    format!("{}\n{}", e_tag.unwrap_or_default(), version.unwrap_or_default()).into()
}

pub(crate) fn condition(revision: &Revision) -> UpdateVersion {
    let (e_tag, version) = revision.split_once('\n').unwrap_or((revision, ""));
    let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    UpdateVersion { e_tag: known(e_tag), version: known(version) }
}
