//! Protects databases, files and services from late and repeated writes. The resource itself makes the check,
//! so the leases can be in any store.
//!
//! * **Fencing**: the resource remembers the highest fencing token of a lease that it has accepted, and
//!   refuses lower ones. So a holder whose lease is over cannot change it, however late its write arrives.
//! * **Exactly once**: a database remembers which *slots* (due times) of a schedule have taken effect. So a
//!   job that runs again changes nothing.
//!
//! A term *opens* a `Database` of PostgreSQL, Redis or SQLite, and then reads and writes through the result.
//! That also shuts former holders out before the first read, and settles each write whose answer is lost.
//!
//! A `Database` of PostgreSQL or SQLite also stores **feeds**: the offsets of consumers, the records of topics, and the
//! queues of relays. They are in this crate because an offset commits in the fenced transaction of its batch.
//! `redis::Stream` is a source for a consumer.
//!
//! # Examples
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), leasehold::BoxError> {
//! use leasehold::fence::sqlite::Database;
//!
//! let node = leasehold::Node::connect("memory:").await?;
//! let connection = rusqlite::Connection::open_in_memory()?;
//! connection.execute_batch("CREATE TABLE price (cents INTEGER)")?;
//! let db = Database::new(connection);
//!
//! let lock = node.lease("price-feed").acquire().await?;
//! let prices = lock.term().open("prices", db.clone()).await?;
//! let tx = prices.begin().await?;
//! tx.execute("INSERT INTO price VALUES (350)", [])?;
//! tx.commit().await?;
//!
//! lock.release().await?;
//! assert!(prices.begin().await.is_err());
//! # Ok(())
//! # }
//! ```
//!
//! # Fenced writes
//!
//! The *plain adapters* are the lower level, which only compares the token of each write. Name your resource
//! with a [`Mark`], and write to it as a [`Writer`] through the [module for its kind](#resources).
//!
//! The highest token that a resource has accepted is
//! its *mark*, which a [`Mark`] identifies by resource and lease. A *term* is the time for which one holder
//! has the lease, under one token. A [`Writer`] is a term, or a bare token ([`Fence`]) that was received from
//! another process. The write is accepted, or the result is a [`FencedError`]:
//!
//! | error | meaning | what to do |
//! |---|---|---|
//! | `Stale` | a later term has written | return the error; if the writer is a term, the next one's token is higher than the mark |
//! | `Lost` | the writer's term is over | stop |
//! | `Stray` | the token is implausibly far above the mark | check where the token is from |
//! | `Unreadable` | the mark is damaged | inspect and repair it |
//! | `Failed` | the resource refused, or cannot be reached | nothing was written: try again |
//! | `Unknown` | the answer was lost | write again, if the write may be repeated |
//!
//! Every error of a write has the method `is_unknown`. If it returns `false`, nothing was written, with two
//! exceptions. If your work on PostgreSQL sends `COMMIT` itself and then loses its connection, that commit
//! cannot be noticed. And `redis::Fenced` cannot notice that a client of a Cluster has sent a write twice.
//! If the future of a write is dropped, its outcome is unknown.
//!
//! # Resources
//! Each kind of resource has its own module, and a feature of the same name.
//!
//! | feature | resource | fence check | exactly once |
//! |---|---|---|---|
//! | `redis` | data in Redis or Valkey | in the script that writes it | |
//! | `postgres` | rows and tables of a PostgreSQL database | in the transaction that writes them | in the same transaction |
//! | `sqlx` | the same, through a pool of sqlx | in the transaction that writes them | in the same transaction |
//! | `sqlite` | rows of a SQLite file | in the transaction that writes them | in the same transaction |
//! | `file` | a file | under a lock that all writers acquire | |
//! | `object` | an object in S3, Google Cloud Storage or Azure | in the conditional put that replaces it | |
//! | `http` | a service of your own | before its handlers, which wait for handlers under lower tokens | |
//! | `idempotent` | an external service that supports idempotency keys | | not for a request that is noted again; prefer a key that names the work |
//!
//! A term or a permit of another lease is refused (`OtherLease`); a plain [`Fence`] does not identify its
//! lease, so it cannot be checked in this way.
//!
//! Marks in PostgreSQL, SQLite and Redis can be removed without letting a former holder write: see
//! `Retirement`.
//!
//! # If a lease is deleted by hand
//! Fencing needs tokens that keep rising, but deleting a lease from its store also deletes its last token.
//! Every store but that in memory derives the next token from a clock. Consul, Kubernetes and S3 report whole
//! seconds, so there a token can repeat if the last one is less than two seconds old and the hosts' clocks
//! are not synchronised. `leasehold prune` has no such window.

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(any(feature = "http", feature = "object", feature = "redis"))]
mod deadline;
#[cfg(feature = "file")]
pub mod file;
#[cfg(all(feature = "file", not(unix)))]
compile_error!("the feature `file` of leasehold needs Unix; the other fences also build for Windows");
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "idempotent")]
pub mod idempotent;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod keep;
#[cfg(feature = "object")]
pub mod object;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod probe;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(any(feature = "file", feature = "object", feature = "redis", feature = "sqlite"))]
mod refusal;
#[cfg(any(feature = "postgres", feature = "redis", feature = "sqlite"))]
mod retirement;
#[cfg(feature = "sqlite")]
pub mod sqlite;
#[cfg(feature = "sqlx")]
pub mod sqlx;

pub use leasehold_core::{
    Fence, FencedError, LeaseName, Lost, Mark, ResourceName, Stale, Writer,
    schedule::{Committed, SlotId},
};
#[cfg(any(feature = "postgres", feature = "redis", feature = "sqlite"))]
pub use retirement::Retirement;
