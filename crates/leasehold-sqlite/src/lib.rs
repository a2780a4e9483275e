//! The embedded store of leasehold: leases for the processes of one host, in one SQLite file.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_sqlite::SqliteStore::open("sqlite:/var/lib/app/leases.db").await?;
//! # Ok(()) }
//! ```
//!
//! `docs/semantics/sqlite.md` lists its guarantees and limits. It is a [driver](leasehold_core::driver), and knows nothing of
//! leases.
//!
//! # Map
//! ```text
//! driver ── SqliteDriver: passes requests to two threads, one that reads and one that writes
//! ├─ writer        the one that writes: changes that wait together share a transaction
//! ├─ worker        such a thread, and its async interface
//! │  └─ database   its connection: one transaction per request
//! │     ├─ open, schema.sql    opening or creating a file, and its schema
//! │     └─ entries             the rows, judged at one moment
//! ├─ subscription  changes, from file events and from a poll that finds what they missed
//! ├─ wake          how processes wake each other
//! ├─ session       how the end of a process is detected
//! ├─ boot, agreed  the boot whose clock the stored times belong to
//! ├─ migrate       converts a file of layout 1
//! └─ shared, patience, files, config, disk, diagnose, error
//! ```

mod agreed;
mod boot;
mod config;
mod database;
mod diagnose;
mod disk;
mod driver;
mod entries;
mod error;
mod files;
mod migrate;
mod open;
mod patience;
mod session;
mod shared;
mod subscription;
mod wake;
mod worker;
mod writer;

pub use boot::HostClock;
pub use config::{Config, MAX_PATIENCE, MIN_SAFETY_POLL};
pub use driver::{SqliteDriver, SqliteStore};
pub use migrate::migrate;
pub use subscription::SqliteSubscription;
