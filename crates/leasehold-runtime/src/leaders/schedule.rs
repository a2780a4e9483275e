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
//!
//! # After a failed run
//! A replica whose last run has failed lets the others try each new slot first, until a run succeeds on it. An
//! error, a panic, a timeout and the loss of the lease all count as failures. The replica waits for the
//! [`jitter`](ScheduleBuilder::jitter), and then for at most a second, or half of the interval if that is less.
//! So this works only if the clocks of the hosts differ by less than half of that.
//!
//! If no other replica takes the slot, this one runs it. That second does not count towards an overlap with
//! the next slot, or towards the pause before a retry, and the history shows the run's end as that much
//! earlier. A replica that keeps failing does not wait for slots that are already overdue.
//!
//! Only the running [`Schedule`] remembers the failure. Manual runs do not count, and
//! [`run_slot`](ScheduleBuilder::run_slot) knows nothing of earlier calls.
//!
//! # Passing state to the next run
//! A run gets the state that the run before it has left with `leave_note`, from `run.term().inherited()`. A
//! run that fails or is interrupted passes that state on, unless it leaves a new one. A run that succeeds
//! without leaving any erases it, even a manual run.
//!
//! # Requests to the store
//! Each replica reads the ledger at each slot. In between, 10,000 idle schedules cost it about three requests
//! a second. While another replica's definition is in force, a schedule makes up to three reads every 10 s.
//! During an outage, only one schedule of a node keeps trying, and the others follow within a second of its
//! first response.
//!
//! A replica repeats a failed write of the ledger for one ttl, or for three request timeouts if that is
//! longer: by default, for 30 s. It then logs the store's error, and gives the lease up. If the end of a run
//! was not recorded, the run counts as interrupted, as after a crash.
//!
//! If the log says `the store has lost the ledger`, a replica has restored the ledger as it last saw it. A
//! later pause of the schedule is then forgotten, and a later slot may run again.

mod actor;
mod attempt;
mod builder;
mod by_hand;
mod deference;
mod error;
mod failure;
mod handle;
mod job;
mod lane;
mod limited;
mod lost;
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
