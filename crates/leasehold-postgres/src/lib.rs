//! Stores leases in PostgreSQL.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let config = leasehold_postgres::Config::parse("postgres://app@db.example/app?sslmode=verify-full")
//!     .map_err(|kind| leasehold_core::StoreError::new(kind, leasehold_core::Verb::Connect, "postgres"))?;
//! leasehold_postgres::migrate(&config).await?;
//! let store = leasehold_postgres::PostgresStore::with(&config).await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `postgres://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?PARAMETERS`, with the parameters and `PG…` variables of
//! PostgreSQL's own clients, and `schema`, `connections`, `response_timeout`, `session_poll`, `migrate`, `password_env`
//! and `password_file`. `docs/semantics/postgres.md` describes them, and what the store guarantees.
//!
//! For locks and claims in your own tables, see the crate `leasehold-postgres-locks`; for fenced writes, see
//! `leasehold-fence`.
//!
//! # Map
//! ```text
//! driver          PostgresDriver: what leasehold-core asks of a place that keeps entries
//! ├─ swap         changes of entries: one row is one entry, one statement is one change
//! ├─ batch        requests of many callers in one statement
//! ├─ session      the advisory lock that falls with this process: the crash witness
//! ├─ subscription changes that others made, by NOTIFY, and by looking where that does not do
//! │  └─ channel   which changes go by which channel, and as which text
//! ├─ diagnose     what in the server's settings endangers leases
//! ├─ layout       the schema: one table
//! └─ pool         connections, made again when they end
//!    ├─ connection, server, pooler
//!    ├─ statements, entry    the statements, and the rows that they answer with
//!    └─ config, error
//! ```

mod batch;
mod channel;
#[doc(hidden)]
mod compat;
mod config;
mod connection;
mod diagnose;
mod driver;
mod entry;
mod error;
mod layout;
mod login;
mod pool;
mod pooler;
mod server;
mod session;
mod statements;
mod subscription;
mod swap;

#[doc(hidden)]
#[deprecated = "names of release 883b39d"]
pub use compat::*;
pub use config::{Config, Schema};
pub use driver::{PostgresDriver, PostgresStore};
pub use layout::{LAYOUT_VERSION, grants_sql, layout_sql, migrate};
pub use pooler::{backend, is_one_session};
pub use subscription::PostgresSubscription;
