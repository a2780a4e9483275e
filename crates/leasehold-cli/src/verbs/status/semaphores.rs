//! Semaphores: who holds a place, and who waits for one.
//!
//! A semaphore consists of the leases `NAME/place/N`, its *places*, each of which admits one holder.

use super::{
    Waiter,
    table::{self, format_millis, none},
};
use leasehold::LeaseName;
use leasehold_core::{Candidacy, LeaseRecord, internal::name::masked};
use serde::Serialize;

/// One semaphore as `--json` shows it. The limit is omitted, because the store does not record it.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    semaphore: String,
    holders: Vec<Holder>,
    /// The waiters, in queue order.
    waiters: Vec<Waiter>,
}

/// A replica that holds a place, with its fencing token.
#[derive(Debug, Serialize)]
struct Holder {
    place: u16,
    replica: String,
    fence: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    held_for_ms: Option<u64>,
}

/// Returns the semaphore's name and the place's number, if `record` is the lease of a place.
pub(crate) fn place(record: &LeaseRecord) -> Option<(&str, u16)> {
    let (name, place) = record.name.as_str().rsplit_once("/place/")?;
    Some((name, place.parse().ok()?))
}

/// Returns the name under which the store queues the semaphore's waiters, or `None` if that name is invalid.
pub(crate) fn roster(name: &str) -> Option<LeaseName> {
    LeaseName::from_stored(format!("{name}/waiters")).ok()
}

impl Row {
    /// Builds the row of the semaphore `name`. Ignores records that are not its places, or are not held.
    pub(super) fn of(name: &str, records: &[LeaseRecord], waiters: &[Candidacy]) -> Self {
        let mut holders = Vec::new();
        for record in records {
            if let Some((semaphore, index)) = place(record)
                && semaphore == name
                && let Some(claim) = record.claim()
            {
                let held_for_ms = super::Row::of(record, &[]).held_for_ms;
                holders.push(Holder {
                    place: index,
                    replica: claim.replica.to_string(),
                    fence: claim.fence.get(),
                    held_for_ms,
                });
            }
        }
        holders.sort_by_key(|holder| holder.place);
        Self { semaphore: masked(name).into(), holders, waiters: waiters.iter().map(Waiter::of).collect() }
    }
}

/// Renders a table with a line for each holder or waiter, and a `vacant` line for each semaphore without
/// holders. Empty if there are no semaphores.
pub(super) fn text(rows: &[Row]) -> String {
    let mut lines = Vec::new();
    for Row { semaphore, holders, waiters } in rows {
        lines.extend(holders.iter().map(|Holder { place, replica, fence, held_for_ms }| {
            let held_for = held_for_ms.map_or_else(none, format_millis);
            [
                semaphore.clone(),
                "held".to_owned(),
                replica.clone(),
                place.to_string(),
                fence.to_string(),
                held_for,
            ]
        }));
        let line_without_place =
            |state: &str, replica| [semaphore.clone(), state.to_owned(), replica, none(), none(), none()];
        if holders.is_empty() {
            lines.push(line_without_place("vacant", none()));
        }
        lines.extend(waiters.iter().map(|waiter| line_without_place("waiting", waiter.replica.clone())));
    }
    table::render(["SEMAPHORE", "STATE", "REPLICA", "PLACE", "FENCE", "HELD FOR"], lines.into_iter())
}
