//! Leases, elections and fenced work as supervised actors.
//!
//! A service that runs as several replicas needs some jobs done by one replica at a time. A lease gives one replica
//! the right to do such a job. The lease expires if its holder stops renewing it. A *fence token* lets the protected
//! resource refuse the writes of an old holder that wakes up too late.
//!
//! Your work runs as a *worker*, which is a child of the actor that renews the lease, in a [`ractor`] supervision
//! tree. If renewal ends for any reason, the worker ends too.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::Node;
//!
//! let node = Node::connect("memory:").await?;
//! let run = node
//!     .lease("invoice-run")
//!     .hold(|term| async move {
//!         let permit = term.check()?;
//!         Ok::<_, leasehold::Lost>(format!("invoices written under fence {}", permit.fence()))
//!     })
//!     .await?;
//! assert_eq!(run.output, "invoices written under fence 1");
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//! * [`Node`]: one replica on one store. [`connect`] opens a store by its address.
//! * [`Lease`]: holds a lease once, while a future runs. [`ElectionBuilder`] and [`Election`]: campaign for a lease
//!   until stopped.
//! * [`Semaphore`]: a limited number of holders at once.
//! * [`Term`]: what the worker is given. [`Worker`] and [`Notice`]: an actor as the worker.
//! * [`Fenced`]: a resource that checks fence tokens.
//! * [`schedule`]: jobs that run once in each slot of a timetable, on one of the replicas.
//! * [`shards`]: work that is spread over the replicas.
//! * [`handoff`]: planned changes of leader. [`shutdown`]: an orderly end on a signal.
//! * [`observe`]: events and measurements, for logs, metrics and traces.
//! * `session_lock` (feature `postgres`): work under the lock of a PostgreSQL session.
//! * [`store`]: the interface of stores, for authors of stores and of tools.

mod client;
#[doc(hidden)]
mod compat;
mod connect;
mod context;
mod election;
mod error;
#[doc(hidden)]
pub mod extension;
mod fenced;
mod finished;
pub mod handoff;
mod health;
mod holding;
mod lease;
mod lease_options;
mod migrate;
mod node;
pub mod observe;
#[doc(hidden)]
pub mod presence;
mod queue;
pub mod schedule;
mod semaphore;
#[cfg(feature = "postgres")]
pub mod session_lock;
pub mod shards;
pub mod shutdown;
mod stopped;
mod support;
mod term;
mod worker;

#[doc(hidden)]
pub use client::handle::{StoreHandle, Subscription};
#[doc(hidden)]
#[deprecated = "a name of version 0.0.1; see docs/upgrading.md"]
pub use compat::*;
pub use connect::{connect, connect_on};
pub use election::{ElectError, Election, ElectionBuilder, Leader, Position};
pub use error::{ConfigError, HoldError, StartError};
pub use fenced::Fenced;
pub use finished::Finished;
pub use lease::Lease;
pub use leasehold_core as store;
pub use leasehold_core::{
    Fence, FencedError, LeaseName, Lost, Mark, MemoryStore, Permit, Predecessor, ReplicaId, SharedStore,
    WorkEnd, Writer,
};
pub use migrate::migrate;
pub use node::{Node, NodeBuilder};
#[doc(hidden)]
pub use presence::RosterEntry;
/// The version that [`Worker`]s are written for.
pub use ractor;
pub use semaphore::Semaphore;
pub use stopped::Stopped;
pub use term::Term;
pub use worker::{BoxError, Notice, WorkResult, Worker};
