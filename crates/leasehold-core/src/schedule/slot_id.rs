//! [`SlotId`], which identifies a *slot*: one time at which a schedule is due.

use super::Slot;
use crate::LeaseName;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One slot of one schedule. It is the same for every attempt, on every replica.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotId {
    /// The name of the schedule.
    pub schedule: LeaseName,
    /// When the slot is due.
    pub slot: Slot,
}

/// Writes the id like `invoices at 2026-03-01T02:00:00Z`.
impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.schedule, self.slot)
    }
}
