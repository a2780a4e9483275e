//! Schedules: jobs that run once in each slot, on one of the replicas.
//!
//! # Examples
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let node = leasehold::Node::connect("memory:").await?;
//! use leasehold::{BoxError, schedule::AtLeastOnce};
//! use std::time::Duration;
//!
//! // Every replica runs this code, and one of them runs the job in each hour.
//! let report = node
//!     .schedule("report", AtLeastOnce::default())
//!     .every(Duration::from_secs(3600))
//!     .run(|run| async move {
//!         println!("writing the report that is due at {}", run.slot());
//!         Ok::<_, BoxError>(())
//!     })
//!     .await?;
//!
//! let slots = report.next(2).await?;
//! assert_eq!(slots[1], slots[0].plus(3600));
//! # Ok(())
//! # }
//! ```
//!
//! # How a slot is run
//! A *slot* is one time at which the schedule is due.
//!
//! ```text
//! slot due ─► read the ledger ─► ask for the lease ─► claim the slot ─► run ─► record the outcome ─► release
//!                                      └ another replica holds it: stand by, in case it crashes
//! ```
//! The lease decides which replica runs a slot. The *ledger*, a record in the store, tracks which slots were
//! run. The ledger is needed because a lease only prevents concurrent runs: if a job took less time than the
//! clock skew between two hosts, both would run it.

mod actor;
mod attempt;
mod builder;
mod by_hand;
mod error;
mod failure;
mod handle;
mod job;
mod lane;
mod limited;
mod message;
mod one_slot;
mod promise;
mod reading;
mod roster;
mod run;
mod settings;
mod versions;

pub use builder::ScheduleBuilder;
pub use error::ScheduleError;
pub use failure::Failure;
pub use handle::Schedule;
#[doc(inline)]
pub use leasehold_core::schedule::{
    Committed, Definition, FailedAttempt, Missed, Overlap, PastRun, Paused, Skipped, SkippedRange, Slot,
    SlotError, SlotId, SlotOutcome, SlotReport, Timetable, TimetableError,
};
pub use promise::{AtLeastOnce, AtMostOnce, ExactlyOnce, Promise};
pub use run::{Occasion, Run};
