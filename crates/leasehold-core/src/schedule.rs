//! Schedules: their slots, which of them run, and how often.
//!
//! ```text
//! timetable   cron expression or interval ──► slots, each a whole second of UTC
//! definition  timetable, promise, and the rules for missed and overlapping slots
//! ledger      the decided slots; one entry per schedule in the store
//!   due         what to do now
//!   change      begin and finish a run
//!   control     pause, resume, define, run by hand
//!   health      what shows that a schedule has stopped
//!   claim       begin one slot that something other than the timetable found due
//! stored      ledgers in a store: read, compare and swap
//! ```
//! Pure, like [`lease`](crate::lease): the caller passes the present time.

mod change;
mod claim;
mod committed;
mod control;
mod definition;
mod due;
mod health;
mod ledger;
mod outcome;
mod slot;
mod slot_id;
mod stored;
mod timetable;

pub use change::{Author, Begun};
pub use claim::Claimed;
pub use committed::Committed;
pub use definition::{Definition, LANES, LATE, Missed, Overlap, Promise, QUEUED};
pub use due::{Outlook, SkippedRange};
pub use ledger::{Ledger, OpenRun, Paused};
pub use outcome::{PastRun, Skipped, SlotOutcome, SlotReport};
pub use slot::{Slot, SlotError};
pub use slot_id::SlotId;
pub use stored::{Ledgers, NamedLedgers, StoredLedger, WriteLedger, change};
pub use timetable::{Timetable, TimetableError};

#[cfg(test)]
mod tests;
