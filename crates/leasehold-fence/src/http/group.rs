//! Recognises the leases of a group by their names.

use leasehold_core::LeaseName;

/// Returns whether `lease` is `GROUP/shard/INDEX` or `GROUP/partition/NAME`.
pub(super) fn contains(group: &LeaseName, lease: &LeaseName) -> bool {
    let Some(rest) = lease.as_str().strip_prefix(group.as_str()) else { return false };
    match rest.strip_prefix("/shard/") {
        // Another spelling of the index would have a mark of its own.
        Some(index) => index.parse::<u32>().is_ok_and(|number| number.to_string() == index),
        None => rest.strip_prefix("/partition/").is_some_and(|name| !name.is_empty()),
    }
}
