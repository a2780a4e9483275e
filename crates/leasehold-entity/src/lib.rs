//! An actor for each key, whose state is a row in your PostgreSQL or SQLite database.
//!
//! A reply means that the change is committed, and a repeated call takes effect once. A replica that no
//! longer owns a key can neither write its state nor answer its calls.
//!
//! [`docs/guide/entities.md`](https://docs.rs/crate/leasehold-entity/latest/source/docs/guide/entities.md)
//! and
//! [`docs/guide/messages.md`](https://docs.rs/crate/leasehold-entity/latest/source/docs/guide/messages.md)
//! describe the guarantees and the limits.
//!
//! ```
//! use leasehold::entity::prelude::*;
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
//! * [`Replica`]: starts one process of a service, and shuts it down gracefully. [`prelude`]: what most
//!   programs import.
//! * [`Entity`] and [`Turn`]: what you implement, and what its handlers are given, to send messages and set
//!   timers.
//! * [`Task`] and [`Run`]: slow work that does not hold up its entity.
//! * [`Storage`]: the database. [`Host`] serves one kind of entity from it.
//! * [`Entities`], [`EntityRef`] and [`Watch`]: the handles through which callers reach entities.
//! * [`History`]: what has happened to a key.
//! * [`Check`]: compares a program with what is stored, before a deploy.
//! * [`TestEntity`]: runs the handlers of one entity in your tests.
//! * [`Storage::send_to_many`] and [`Storage::send_to_all`]: imports, and other work on all keys.
//! * [`Checkpoint`]: a stored value for any elected worker or shard. [`StoredCheckpoint`] reaches it from
//!   outside.
//!
//! # Features
//! `sqlite` (default) and `postgres` add that database, both for entities and as a store of leases. A program that
//! only calls entities needs neither. `tls` and `telemetry` apply as for a service.

#![cfg_attr(docsrs, feature(doc_cfg))]
// Only the database drivers read the fields of a commit batch, so these are unused without a driver.
#![cfg_attr(not(any(feature = "sqlite", feature = "postgres")), allow(dead_code))]

// A request passes through the layers `api`, `key`, `shard`, `commit` and `database`. No layer imports an
// earlier one. The headers of `key.rs` and `shard.rs` follow a turn and a message through them.
mod api;
mod commit;
mod database;
mod error;
#[doc(hidden)]
pub mod extension;
mod key;
#[cfg(test)]
#[cfg(feature = "sqlite")]
mod plans;
mod shard;

pub use api::{
    bulk::BulkSend,
    check::{Check, CheckReport, Mismatch},
    checkpoint::Checkpoint,
    entity::{Entity, Turn},
    history::{History, HistoryEntry},
    host::Host,
    proxy::{Entities, EntityRef, NetworkExt},
    replica::Replica,
    storage::Storage,
    stored_checkpoint::StoredCheckpoint,
    task::{Run, Task},
    test_entity::TestEntity,
    watch::{Progress, Update, Watch},
};
pub use error::{ServeError, StorageError};

/// What a service with entities usually imports: `use leasehold::entity::prelude::*;`. It replaces the prelude
/// of `leasehold::service`.
pub mod prelude {
    pub use crate::{Entities, Entity, EntityRef, NetworkExt, Replica, Run, Storage, Task, Turn, Update};
    pub use leasehold_service::prelude::*;
}

use leasehold_core::internal::sync::lock;
use leasehold_service::extension::check_name;

/// The target of all spans and log messages.
const TARGET: &str = "leasehold::entity";

/// The largest state, checkpoint, reply or message, in bytes of JSON.
const MAX_JSON_BYTES: usize = 256 << 10;
