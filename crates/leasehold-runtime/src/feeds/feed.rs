//! Consumes a feed, so that each record takes effect in your database once and in order.
//!
//! You write a [`Handler`], and run a [`Consumer`] as the worker of an election or a shard, or as a child in a
//! supervision tree. It reads batches from a [`Source`], and commits each together with its offset. It never
//! skips a record: a bad one, or a [`Gap`], *stalls* its partition until you decide.
//!
//! The module `leasehold::fence` has the databases that keep offsets, PostgreSQL and SQLite, and Redis Streams as
//! a source. `docs/guide/feeds.md` has examples, and [`admin`](crate::admin) skips, rewinds and pauses.

// | module | its job |
// |---|---|
// | `machine` | decides on the next step, without I/O; its header has the rules |
// | `runner` | takes the steps |
// | `runner/copier` | takes the same steps for a relay, whose round stands in for the handler |
// | `transaction` | ends the transaction of a handler, also on the server |
// | `partition` | passes their results to the machine, the health and the telemetry |
// | `child` | calls the runner from an actor |
// | `source` | checks what a source returns |
// | `colocated` | what a topic adds, whose records are beside the offsets |
// | `tag` | records whose offset a row is, and how its source is rewound |
// | `telemetry` | logs, measures and traces |
//
// `health/fitness/stalls` decides whether a stall is this replica's fault.

mod child;
mod colocated;
mod consumer;
mod failure;
mod handler;
mod machine;
mod partition;
mod runner;
mod settings;
mod source;
mod tag;
mod telemetry;
mod transaction;

pub(crate) use colocated::Colocated;
pub(crate) use failure::{call, catch_panic};
pub(crate) use runner::{Copier, RoundEnd};
pub(crate) use settings::{Settings, validate_key, validate_offset};
pub(crate) use source::BadRecord;
pub(crate) use tag::Tag;

pub use consumer::Consumer;
pub use handler::Handler;
pub use leasehold_core::feed::{Batch, Destination, Gap, Record, Source};
