//! An actor for each key, whose state is a row in your PostgreSQL or SQLite database.
//!
//! A reply means that the change is committed, a repeated call takes effect once, and a former owner can neither write nor
//! answer. `docs/guide/entities.md` and `docs/guide/messages.md` have the guarantees and the limits.
//!
//! ```
//! use leasehold_entity::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! enum Msg { Add(u64, Reply<u64>) }
//! protocol!(Msg, name = "counter");
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter { count: u64 }
//!
//! impl Entity for Counter {
//!     const KIND: &str = "counter";
//!     type Protocol = Msg;
//!     type Shared = ();
//!
//!     async fn handle(&mut self, Msg::Add(n, reply): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
//!         self.count += n;
//!         reply.send(self.count);
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), BoxError> {
//! let replica = Replica::in_memory().await?;
//! let group = replica.node.shards("counters", 16);
//! let counters = replica.serve_entities(group, replica.storage.host::<Counter>(())).await?;
//! assert_eq!(call!(counters.key("ada"), Msg::Add, 5)?, 5);
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//! * [`Replica`]: starts one process of a service, and stops it in order. [`prelude`]: what most programs import.
//! * [`Entity`] and [`Turn`]: what you implement, and what its handlers are given, to send messages and set timers.
//! * [`Task`] and [`Run`]: slow work that does not hold up its entity.
//! * [`Storage`]: the database. [`Host`] serves one kind of entity from it.
//! * [`Entities`], [`EntityRef`] and [`Watch`]: the side of the callers.
//! * [`TestEntity`]: runs the handlers of one entity in your tests.
//! * [`Checkpoint`]: a stored value for any elected worker or shard. [`StoredCheckpoint`] reaches it from outside.
//!
//! The features `sqlite`, which is on by default, and `postgres` add the databases, also as stores of leases. A program that only
//! calls needs neither. `tls`, which is on by default, and `telemetry` are those of [`service`].

// Without a database, nothing reads a batch.
#![cfg_attr(not(any(feature = "sqlite", feature = "postgres")), allow(dead_code))]

mod cache;
mod checkpoint;
mod committer;
mod database;
mod destinations;
mod entity;
mod error;
#[doc(hidden)]
pub mod extension;
mod health;
mod host;
mod json;
mod lease_store;
mod limit;
mod null_options;
mod outbox;
mod pacer;
mod proxy;
mod queue;
mod receipt;
mod replica;
mod shard;
mod storage;
mod stored_checkpoint;
mod task;
mod test_entity;
mod turn;
mod watch;

pub use checkpoint::Checkpoint;
pub use entity::{Entity, Turn};
pub use error::{ServeError, StorageError};
pub use host::Host;
pub use proxy::{Entities, EntityRef, NetworkExt};
pub use replica::Replica;
pub use storage::Storage;
pub use stored_checkpoint::StoredCheckpoint;
pub use task::{Run, Task};
pub use test_entity::TestEntity;
pub use watch::{Update, Watch};

pub use leasehold;
pub use leasehold_service as service;

/// What a service with entities usually imports: `use leasehold_entity::prelude::*;`. It replaces the prelude of [`service`].
pub mod prelude {
    pub use crate::{Entities, Entity, EntityRef, NetworkExt, Replica, Run, Storage, Task, Turn, Update};
    pub use leasehold_service::prelude::*;
}

use leasehold::store::sync::lock;
use leasehold_service::extension::check_name;

/// Of all spans and log messages.
const TARGET: &str = "leasehold::entity";

/// The largest state, checkpoint, reply or message, in bytes of JSON.
const MAX_JSON_BYTES: usize = 256 << 10;
