//! The actors of leasehold: nodes, leases, elections, shards, schedules and consumers.
//!
//! Depend on the crate [`leasehold`](https://docs.rs/leasehold), which re-exports all of this and has the
//! introduction. `ARCHITECTURE.md` has a map of the modules.

#![cfg_attr(docsrs, feature(doc_cfg))]

// The modules are layers, from the lowest to the highest. None imports a later one.
pub mod store;

pub mod observe;

mod support;

pub mod handoff;

mod health;

mod term;

mod client;

mod node;

mod locks;

mod leaders;

mod feeds;

#[doc(hidden)]
pub mod extension;

#[doc(hidden)]
pub use client::handle::{StoreHandle, Subscription};
pub use client::{
    connect::{connect, connect_on},
    migrate::migrate,
};
pub use feeds::{admin, feed, relay, topic};
pub use leaders::{
    election::{ElectError, Election, ElectionBuilder, Leader, LeaderElector, LeaderGuard, Position},
    schedule, shards,
};
pub use leasehold_core::{
    Defeat, EncodeError, EndReason, Fence, FencedError, Grant, Held, LeaseName, Lost, LostCause, Mark,
    MemoryStore, NameError, Note, NoteTooLarge, Obstacle, Permit, PermitError, Predecessor, Release,
    ReplicaId, SharedStore, Stale, StoreError, StoreErrorKind, TestWallClock, TimingError, TokioClock,
    TraceContext, UnreadableNote, WorkEnd, Writer,
};
use leasehold_ractor_check as _;
#[cfg(feature = "postgres")]
pub use locks::session_lock;
pub use locks::{
    fenced::Fenced,
    lease::{Lease, LeaseGuard, Semaphore},
};
#[doc(hidden)]
pub use node::presence::{self, RosterEntry};
pub use node::{
    Node, NodeBuilder,
    error::{ConfigError, HoldError, StartError},
    shutdown,
};
/// The version of ractor that [`Worker`]s must be written against.
pub use ractor;
pub use term::{
    Notice, Term,
    finished::Finished,
    resource,
    stopped::Stopped,
    worker::{BoxError, Tree, WorkResult, Worker},
};
