//! Deprecated names from version 0.0.1. `docs/upgrading.md` lists their replacements.
//!
//! Items that have only moved are re-exported, although a re-export cannot give a deprecation warning. A type
//! alias could, but it would be ambiguous next to `use leasehold::store::*`.

#![allow(deprecated, reason = "these are the deprecated names")]

use crate::{
    BoxError, ElectError, Election, ElectionBuilder, Fence, Term, WorkResult, Worker, worker::Sealed,
};
pub use crate::{
    handoff::{Ending, HandOffError, HandoffId, Handover, Kept, Preference, Step, To, Vacated},
    observe::{Event, Happening, Measurement, Propagator, Standings, Stood, WorkerOutcome},
    term::Pulse,
};
pub use ::leasehold_core::{
    self, Acquire, Admit, AttemptId, Bid, BootClock, BoxFuture, Candidacy, Claim, Clock, Durability, Ended,
    Envelope, Fate, FenceGate, FenceRangeError, Finding, Force, GateGuard, Granted, Inbox, JeopardyCause,
    Keeper, LeaseRecord, LeaseState, LeaseStore, Mail, ManualClock, Moment, NotHolder, NoteFault, Parting,
    Reach, Renew, Renewal, ResourceName, Retry, Roster, Scope, Severity, Sighting, Stalls, Standing, Store,
    Timing, Traits, Verb, Watch, WatchFeed,
};

#[doc(hidden)]
impl ElectionBuilder {
    #[deprecated = "use `lead_actor`"]
    pub async fn run<W, F>(self, make: F) -> Result<Election, ElectError>
    where
        W: Worker,
        F: Fn(Term) -> (W, W::Arguments) + Send + Sync + 'static,
    {
        self.lead_actor(make).await
    }
}

#[doc(hidden)]
impl Term {
    #[deprecated = "use `heartbeat`"]
    pub fn pulse(&self) {
        self.heartbeat();
    }
}

impl Pulse {
    /// Keeps code written for 0.0.1 compiling. It can never run, because `Pulse` is uninhabited.
    pub fn beat(self) {
        match self.0 {}
    }
}

/// Implements [`WorkResult`] for common plain types, because in 0.0.1 the work of `hold` could return any
/// value. A blanket implementation would overlap with the one for `Result`.
macro_rules! impl_work_result {
    ($($name:ident $(<$inner:ident>)?),*) => { $(
        impl$(<$inner>)? Sealed for $name$(<$inner>)? {}

        #[doc(hidden)]
        #[diagnostic::do_not_recommend]
        impl$(<$inner>)? WorkResult for $name$(<$inner>)? {
            type Output = Self;

            fn into_result(self) -> Result<Self, BoxError> {
                Ok(self)
            }
        }
    )* };
}

impl_work_result!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize, f32, f64);
impl_work_result!(bool, String, Fence, Option<T>, Vec<T>);
