//! Distributed locks and leader election with fencing tokens, as supervised actors.
//!
//! A service that runs as several replicas needs some jobs done by one replica at a time. A lease gives one
//! replica the right to do such a job. The lease expires if its holder stops renewing it. A *fencing token*
//! lets the protected resource refuse the writes of an old holder that wakes up too late.
//!
//! Your work normally runs as a *worker*, which is a child of the actor that renews the lease, in a
//! [`ractor`] supervision tree. If renewal ends for any reason, the worker ends too. Code under a
//! [`LeaseGuard`] is not stopped, and must check the lease itself.
//!
//! This example runs a future under a lease:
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
//! # API overview
//! Start with a [`Node`], which connects one replica to a *store*, the server or file that keeps the leases.
//! The documentation of [`connect`] lists the supported URLs.
//!
//! | to | use |
//! |---|---|
//! | run a future once, under a lease | [`Lease`]; for its errors, [`HoldError`] and [`Defeat`] |
//! | keep a lock in a struct, or behind a trait | [`Lease::acquire`], [`LeaseGuard`] |
//! | take a read lock, or lock several names | [`Lease::shared`], [`Lease::and`] |
//! | let a limited number of holders run at once | [`Semaphore`] |
//! | keep one leader, which runs a future or an actor | [`ElectionBuilder`], [`Election`], [`Worker`], [`Notice`] |
//! | ask before each round whether this replica leads | [`LeaderElector`], [`LeaderGuard`] |
//! | check, in your work, that the lease is still held | [`Term`], [`Permit`], [`Lost`] |
//! | read and write data that former holders cannot change | [`Term::open`], [`resource`], and the module `fence` |
//! | apply each record of a feed to your database once | [`feed`] |
//! | keep such a feed in that database, for several consumers | [`topic`] |
//! | follow a topic on any replica, for a cache or a browser | [`topic::Topic::follow`] |
//! | list, pause, rewind or wait for consumers | [`admin`] |
//! | send a topic's records to the outside world, in order for each key | [`relay`] |
//! | spread work over the replicas | [`shards`] |
//! | call the leader, or the owner of a key, from any replica | the module `service` |
//! | keep a durable state for each key, or a worker's checkpoint | the module `entity` |
//! | run a job once at each scheduled time | [`schedule`] |
//! | hand leadership over gracefully, or stop on a signal | [`handoff`], [`shutdown`] |
//! | follow events and measurements | [`observe`], and the module `telemetry` |
//! | lock and claim in PostgreSQL, without a store | `postgres_locks` and `session_lock`, with the feature `postgres` |
//! | test without a server | [`MemoryStore`], [`TokioClock`] |
//! | test a service under seeded faults, and replay a failure | the crate [`leasehold-test-cluster`] |
//! | write a store or a tool | [`store`] |
//!
//! # Features
//! This is the only crate that a program needs. Four features each add the module of their name.
//!
//! | feature | what it adds |
//! |---|---|
//! | `fence` | your own database as a resource that refuses former holders, and keeps offsets and topics |
//! | `service` | calls and subscriptions to an elected actor. `tls`, which is on by default, adds mutual TLS |
//! | `entity` | a durable state for each key, with messages, timers, tasks and histories. It includes `service` |
//! | `telemetry` | traces and metrics, by OpenTelemetry |
//! | `sqlite` (default), `postgres`, `redis` | that store, and the same database in `fence` and `entity` where they have it |
//! | `etcd`, `zookeeper`, `consul`, `bucket`, `kubernetes` | that store |
//! | `sqlx`, `file`, `http`, `object`, `idempotent` | `fence`, with that adapter. `sqlx` includes `postgres` |
//!
//! [`leasehold-test-cluster`]: https://docs.rs/leasehold-test-cluster

#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(inline)]
pub use leasehold_runtime::*;

#[doc(no_inline)]
pub use leasehold_runtime::ractor;

#[cfg(feature = "entity")]
#[doc(inline)]
pub use leasehold_entity as entity;
#[cfg(feature = "fence")]
#[doc(inline)]
pub use leasehold_fence as fence;
#[cfg(feature = "telemetry")]
#[doc(inline)]
pub use leasehold_otel as telemetry;
#[cfg(feature = "postgres")]
#[doc(inline)]
pub use leasehold_postgres_locks as postgres_locks;
#[cfg(feature = "service")]
#[doc(inline)]
pub use leasehold_service as service;
