//! Stores leases in PostgreSQL.
//!
//! Open a [`PostgresStore`] from an address or a [`Config`]. Its schema must exist: create it with
//! [`migrate()`], or let an administrator run the output of [`layout_sql`] and [`grants_sql`].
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
//! `postgres://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?PARAMETERS`
//!
//! The parameters and `PG…` environment variables are those of libpq. This crate adds the parameters
//! `schema`, `connections`, `response_timeout`, `session_poll`, `migrate`, `allow_read_only`, `password_env`
//! and `password_file`.
//! [`docs/semantics/postgres.md`](https://docs.rs/crate/leasehold-postgres/latest/source/docs/semantics/postgres.md)
//! describes them, and what the store guarantees.
//!
//! For locks and claims in your own tables, see the crate [`leasehold-postgres-locks`]; for fenced writes,
//! see [`leasehold-fence`].
//!
//! # Map
//! For contributors, these are the main private modules:
//!
//! ```text
//! driver, swap               PostgresDriver: one row for each entry, and one statement for each change
//! batch                      the requests of many callers in one statement
//! layout, statements, entry  the schema, the statements, and their rows
//! session                    the crash witness: an advisory lock that ends with this process
//! subscription, channel      notifications, by NOTIFY or by polling
//! pool, connection           the connections, which are reopened when they end
//! server, login, pooler      connecting to a server, and detecting a pooler
//! diagnose                   settings that endanger leases
//! config, error              the address; failures, and whether a request may have taken effect
//! ```
//!
//! [`leasehold-fence`]: https://docs.rs/leasehold-fence
//! [`leasehold-postgres-locks`]: https://docs.rs/leasehold-postgres-locks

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
#[doc(hidden)]
pub mod extension;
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
#[deprecated = "a name of version 0.0.1; see docs/upgrading.md"]
#[doc(no_inline)]
pub use compat::*;
pub use config::{Config, Schema};
pub use driver::{PostgresDriver, PostgresStore};
pub use layout::{LAYOUT_VERSION, grants_sql, layout_sql, migrate};
pub use pooler::{backend, is_one_session};
pub use subscription::PostgresSubscription;

/// Opens a store for `leasehold::connect`. This wrapper is not generic, so the store's code is instantiated
/// in this crate rather than in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    PostgresStore::open_shared(address)
}
