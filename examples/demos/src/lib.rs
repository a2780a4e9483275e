//! The harness of the demos, which kill and pause replicas and check the result. Their command lines are beside this folder.
//!
//! Replicas here detach their writes from the term on purpose, so that a late write reaches the fence. A service must not: copy
//! from the programs in `examples/`.
//!
//! * [`shared_cache`]: one replica refreshes a cache in Redis; a late refresh is refused in the same step that would write it.
//! * [`job_queue`]: workers claim rows of a table in PostgreSQL; one is killed, one paused, and no job is lost or done twice.
//! * [`invoices`]: a nightly run in PostgreSQL; its fence is checked in the transaction of each invoice.
//! * [`nightly_invoices`]: a schedule whose effect is committed once in each night, on PostgreSQL and on SQLite.
//! * [`traced`]: a handoff and a crash, as traces and metrics of two processes.
//! * [`database`]: what several need; more of it is in `leasehold-examples-common`.

pub mod database;
pub mod invoices;
pub mod job_queue;
pub mod nightly_invoices;
pub mod shared_cache;
pub mod traced;
