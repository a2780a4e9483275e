//! Checks the layout version of a store that has no schema, and so keeps the version in an ordinary entry.

use super::{Collection, Driver, DriverError, Key, OWN_GROUP};
use crate::StoreErrorKind;
use serde::Deserialize;

/// The layout that this version uses. A store without a marker has this layout.
const CURRENT_LAYOUT: i64 = 1;

#[derive(Deserialize)]
struct LayoutMarker {
    layout: i64,
}

/// Checks that the store's layout is supported, and returns the driver if so. A newer version of leasehold
/// may keep its entries under other keys, so that every lease would look vacant to this one.
///
/// Such a version writes a marker, such as `{"layout":2}`, under a fixed key of [`Collection::FenceMark`].
/// The ordinary entries of that collection are plain numbers, so one that happens to have this key is not
/// mistaken for a marker.
///
/// # Errors
/// [`StoreErrorKind::NewerSchema`], or the failure of the read.
pub async fn check_layout<D: Driver>(driver: D) -> Result<D, DriverError> {
    let marker_key = Key::new(Collection::FenceMark, OWN_GROUP, "layout");
    let result = driver.get(&[marker_key]).await.pop();
    let entry = match result.transpose() {
        // Credentials that are limited to single leases cannot read the marker, and must keep working.
        Err(error) if *error.kind() == StoreErrorKind::Denied => None,
        Err(error) => return Err(error),
        Ok(entry) => entry.flatten(),
    };
    match entry.and_then(|entry| serde_json::from_str(&entry.value).ok()) {
        Some(LayoutMarker { layout }) if layout > CURRENT_LAYOUT => {
            Err(StoreErrorKind::NewerSchema { found: layout, known: CURRENT_LAYOUT }.into())
        }
        _ => Ok(driver),
    }
}
