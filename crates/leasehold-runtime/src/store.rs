//! Using a store without a [`Node`](crate::Node), and writing one.
//!
//! * To write a store, implement [`driver::Driver`]. [`DriverStore`] adds everything else.
//! * To use a store directly, see the inner module [`store`] for its rules and traits, and [`bounds`] for its limits.
//!   The other types here are its requests and answers.
//! * [`MemoryStore`] keeps leases in this process, and [`ManualClock`] or [`TokioClock`] lets a test move its time.

#[doc(inline)]
pub use leasehold_core::{
    Acquire, AcquireRequest, Admit, AttemptId, AttemptIdError, BootClock, BoxFuture, Candidacy, Capabilities,
    Claim, Clock, Defeat, DriverStore, Durability, EncodeError, EndReason, Ended, Fence, FenceChecks,
    FenceRangeError, FencedError, Finding, Force, GateGuard, Grant, GrantWriter, Granted, Held, Inbox,
    JeopardyCause, LeaseName, LeaseRecord, LeaseState, LeaseStore, Lost, LostCause, ManualClock, Mark,
    MemoryStore, Message, Messages, Moment, NameError, NameSet, NotHolder, Note, NoteFault, NoteTooLarge,
    Obstacle, Permit, PermitError, Predecessor, Reach, Release, ReleaseOptions, Renew, Renewal, ReplicaId,
    ResourceName, Retry, Roster, Scope, Severity, SharedStore, Stale, Stalls, Standing, Store, StoreError,
    StoreErrorKind, SystemWallClock, TestWallClock, Timing, TimingError, TokioClock, TraceContext,
    UnreadableNote, Verb, WallClock, Watch, WatchEvent, WatchFeed, WorkEnd, Writer, bounds, driver, listing,
    memory, store,
};
