//! Handoff: how a leader ends its term in favour of a successor.
//!
//! ```text
//! leader                           store                         successor
//!    │ ── Propose ───────────────────────────────────────────────► │ warms up
//!    │ ◄────────────────────────────────────────── Ready │ Decline │
//!    │ worker quiesces; renewals continue                          │
//!    │ worker joined, before any release                           │
//!    │ release(successor, window, note)─►│  the commit point       │
//!    │ ── Yours ─────────────────────────│───────────────────────► │
//!    │                                   │ ◄────────────── acquire │
//!    │ ◄─────────────────────────────────│─────────────── Starting │ if the worker's start is slow
//!    │ ◄─────────────────────────────────│─── Assumed │ NotStarted │
//! ```
//! The release reserves the lease for the successor for the duration `window`, and stores the `note`, the
//! bytes that the old worker leaves for the new one.
//!
//! Messages only speed things up: the record in the store decides who holds the lease. A lost, late,
//! duplicate or forged message costs time, but never safety.

pub use crate::machines::handoff::{Ending, HandoffId, Kept, Preference, Refusal, Step, To, Vacated};
