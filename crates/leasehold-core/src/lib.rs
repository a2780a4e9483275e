//! The types, rules and pure state machines of leasehold.
//!
//! This crate contains no actors, and no network access. Store crates implement [`driver::Driver`]; the crate `leasehold` runs the
//! state machines in supervised actors.
//!
//! # Map
//! * Types: [`LeaseName`], [`ReplicaId`], [`Fence`], [`AcquireRequest`] and [`Claim`], [`Note`], [`Predecessor`], [`TraceContext`].
//! * Time: [`Clock`] and [`Moment`]; [`Timing`], the checked durations of a lease; [`Stalls`] of a runtime, which help to choose a ttl.
//! * State machines: [`campaign`] (acquiring a lease), [`tenure`] (holding it), [`term_end`] (ending a term), [`handoff`] (to a successor),
//!   [`backoff`]. What a holder knows: [`Grant`], [`Permit`], [`Standing`], [`Lost`].
//! * [`schedule`]: the slots of a schedule, and which of them have run.
//! * Stores: [`lease`] (the state of a lease, and its changes), [`driver`] (what each kind of store implements), and [`DriverStore`]
//!   (everything else). [`MemoryStore`] keeps leases in this process.
//! * The contract of a store: [`store`] (rules and traits), [`outcome`] (its answers), [`StoreError`], [`LeaseRecord`],
//!   [`Watch`], [`Capabilities`].

#[doc(hidden)]
mod compat;
mod contract;
pub mod driver;
pub mod driver_store;
pub mod fenced;
#[doc(hidden)]
pub mod format;
pub mod lease;
mod machines;
pub mod memory;
mod model;
mod notify_on_drop;
pub mod schedule;
mod time;

#[doc(hidden)]
#[deprecated = "a name of version 0.0.1; see docs/upgrading.md"]
pub use compat::*;
pub use contract::{
    bounds, capabilities, error, gate, listing, message, outcome, record, roster, store, watch,
};
pub use machines::{campaign, grant, handoff, standing, tenure, term_end};
pub use model::{claim, fence, name, name_set, note, predecessor, trace};
pub use time::{backoff, clock, stalls, timing};

pub use capabilities::{Capabilities, Durability, Reach};
pub use claim::{AcquireRequest, AttemptId, Claim};
pub use clock::{
    BootClock, Clock, ManualClock, Moment, SystemWallClock, TestWallClock, TokioClock, WallClock,
};
pub use driver_store::DriverStore;
pub use error::{Retry, StoreError, StoreErrorKind, Verb, causes};
pub use fence::{Fence, FenceRangeError};
pub use fenced::{FencedError, Mark, Writer};
pub use gate::GateGuard;
pub use grant::{Grant, GrantWriter, Permit, PermitError};
pub use memory::MemoryStore;
pub use message::{Inbox, Message};
pub use name::{LeaseName, NameError, ReplicaId, ResourceName};
pub use name_set::NameSet;
pub use note::{EncodeError, Note, NoteFault, NoteTooLarge, UnreadableNote};
pub use outcome::{Acquire, Admit, Force, Granted, Held, NotHolder, Release, Renew, Stale};
pub use predecessor::{EndReason, Ended, Predecessor, WorkEnd};
pub use record::{LeaseRecord, LeaseState};
pub use roster::Candidacy;
pub use stalls::Stalls;
pub use standing::{JeopardyCause, Lost, LostCause, Standing};
pub use store::{
    BoxFuture, FenceChecks, Finding, LeaseStore, Messages, ReleaseOptions, Renewal, Roster, Severity,
    SharedStore, Store,
};
pub use timing::{Timing, TimingError};
pub use trace::TraceContext;
pub use watch::{Scope, Watch, WatchEvent, WatchFeed};
