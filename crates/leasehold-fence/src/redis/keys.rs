//! The keys that are kept beside the user's data.

use leasehold_core::{Mark, ResourceName};

/// Returns the default key of a mark.
pub(super) fn mark(mark: &Mark) -> String {
    floors(&mark.resource) + mark.lease.as_str()
}

/// Returns the key of the record of requests that belongs to a mark.
pub(super) fn requests(mark: &Mark) -> String {
    requests_prefix(&mark.resource) + mark.lease.as_str()
}

/// Returns the key of a resource's floors, the highest tokens of its removed marks. It is also the prefix of
/// the marks' default keys.
pub(super) fn floors(resource: &ResourceName) -> String {
    hash_tag(resource) + ":fence:"
}

/// Returns what precedes the lease's name in the key of a record of requests.
pub(super) fn requests_prefix(resource: &ResourceName) -> String {
    hash_tag(resource) + ":requests:"
}

/// A closing brace would end the tag, so it is percent-encoded.
fn hash_tag(resource: &ResourceName) -> String {
    format!("{{{}}}", resource.as_str().replace('%', "%25").replace('}', "%7D"))
}
