//! A schedule that writes one invoice for each customer in each night, exactly once.
//!
//! ```text
//!   A  slot 7 ── mark and invoices committed ── killed
//!   B  stands by ────────────────────────────────lease expires── slot 7 again: marked already ── 8, 9, 10 ── …
//! ```
//! # Map
//! * [`replica`]: what each replica does. * [`books`]: the invoices, in PostgreSQL or SQLite.
//! * [`scene`]: what is done to the replicas, and what is expected.

pub mod books;
pub mod replica;
pub mod scene;

/// The schedule.
pub const SCHEDULE: &str = "nightly-invoices";
/// How many customers there are.
pub const CUSTOMERS: i64 = 10;
