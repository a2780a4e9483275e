//! The rules of schedules: which slots run, and how often.
//!
//! A *slot* is one time at which a schedule is due. The *ledger* records in the store what happened to each
//! slot. A run's *window* is the time that it covers, from the previous run's slot to its own. Concurrent
//! runs use different *lanes*, each with a lease of its own.
//!
//! ```text
//! timetable   cron expression or interval ──► slots, each a whole second of UTC
//! definition  timetable, execution guarantee, and the rules for missed and overlapping slots
//! ledger      the decided slots, and what is due; one entry per schedule in the store
//! details     earlier attempts, their output, and status flags, in a backward-compatible encoding
//! deploys     the order in which definitions and jobs came into force
//! change      each change of a ledger: begin and finish a run, pause, define
//! stored      ledgers in a store: read, compare and swap
//! ```
//! The rules are pure functions: the caller passes the current time.

mod change;
mod committed;
pub(crate) mod current_run;
mod definition;
pub(crate) mod deploys;
mod details;
mod ledger;
mod lost;
mod outcome;
mod slot;
mod slot_id;
mod stored;
mod timetable;

pub use change::{Author, Begun, Claimed};
pub use committed::Committed;
pub use definition::{Definition, LANES, LATE, Missed, Overlap, Promise, QUEUED};
pub use ledger::{Ledger, OpenRun, Outlook, Paused, SkippedRange};
pub use outcome::{FailedAttempt, PastRun, Skipped, SlotOutcome, SlotReport};
pub use slot::{Slot, SlotError};
pub use slot_id::SlotId;
pub use stored::{Ledgers, NamedLedgers, StoredLedger, WriteLedger, change};
pub use timetable::{Timetable, TimetableError};

#[cfg(test)]
mod tests;
