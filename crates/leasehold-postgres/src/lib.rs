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
//! and `password_file`. [`Config`] describes them all.
//! [`docs/stores/postgres.md`](https://docs.rs/crate/leasehold-postgres/latest/source/docs/stores/postgres.md)
//! explains how to set the database up.
//!
//! For locks and claims in your own tables, see the crate [`leasehold-postgres-locks`]; for fenced writes,
//! see [`leasehold-fence`].
//!
//! # Guarantees
//! * Each change is one statement and one transaction, so a lease and its fencing token change together or
//!   not at all. Renewals and releases compare the holder's attempt id, so a delayed copy of an old request
//!   changes nothing.
//! * A confirmed change of a lease is on disk. If `synchronous_commit` is off, the statement turns it on for its
//!   own transaction. Any other value is kept.
//! * Concurrent requests share statements and commits. Such batches cannot deadlock, and a locked row delays
//!   only its own request.
//! * No request waits in the server without a limit. A row that another transaction has locked causes an
//!   error after one second, and nothing is changed. A renewal tries such a row for only about 50 ms.
//! * If a connection stops responding, for example because its commit waits for a missing standby, the driver
//!   closes it, and the next connection ends the old backend. So such sessions do not pile up.
//! * Every isolation level works, because serialization failures and deadlocks are retried at once.
//! * Notifications are optional. If one is late or lost, a watcher notices the change within about 10 s. It
//!   polls once a second behind a pooler in transaction or statement mode, and while the server's
//!   notification queue is more than half full.
//! * Tokens still rise after a restore or a failover, because they follow the server's clock. If that clock
//!   is behind, the next token is still higher than the last one that the acquiring process has seen.
//! * Nothing runs with the permissions of the schema's owner, and no statement depends on the `search_path`.
//! * Every call ends by its caller's deadline.
//!
//! # Synchronous replication
//! If the wait for a synchronous standby is cancelled, or its session is ended, PostgreSQL keeps the commit
//! on the primary alone. The driver reports the outcome of such a change as unknown. A new lease, a renewal,
//! the claim of a scheduled run or a resource's highest token then counts only after a later write of it has
//! reached the standby.
//!
//! # When the server refuses new connections
//! A server may refuse logins while the open connections still work: it may be full, a proxy may be draining,
//! or the password may have changed. The driver then logs a warning, and keeps trying. Meanwhile, writes,
//! reads and renewals share the connections that are open, and watches poll once a second. Only requests with
//! `crash_witness` fail, because that needs a connection of its own.
//!
//! The server ends the sessions of a host that has vanished after about 11 s. Behind a pooler, the pooler's
//! own TCP settings decide.
//!
//! # Fast crash detection
//! With `crash_witness`, the holder's process keeps an advisory lock on a connection of its own. While that
//! lock is free, the process's renewals are refused, so it loses its leases at their deadline unless it can
//! connect again.
//!
//! A host that is cut off or loses power closes no connection, so others wait for the ttl. To ensure that,
//! the server keeps this session for 5 to 15 s longer than the longest ttl that the process has used with
//! `crash_witness`. If a pooler or a proxy drops a silent client sooner than the ttl, a partition looks like
//! a crash.
//!
//! # Poolers
//! Behind a pooler that gives each transaction another session, the driver uses unnamed statements and no
//! session settings. Behind any pooler, a connection has one request in flight. The driver recognizes the
//! errors of PgBouncer, Supavisor and Neon's proxy by their text. The tests run a real PgBouncer, but use
//! only the error messages of the other two.
//!
//! PgBouncer may log `unsupported startup parameter: options`. That is harmless, because the driver then logs
//! in without them. A pooler that accepts the options, and sets them in each session that it lends, as PgDog
//! does, is detected too. The tests imitate that.
//!
//! # Warnings
//! When the store is opened, it warns of the settings that `leasehold doctor` reports too: `fsync`,
//! `full_page_writes`, a standby, a read-only default, commits that do not wait for a standby, short
//! timeouts, an encoding other than UTF8, few free connections, and a pooler. `doctor` sees the old
//! transactions of other users only if its role has `pg_read_all_stats`.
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

pub use config::{Config, Schema};
pub use driver::{PostgresDriver, PostgresStore};
pub use layout::{LAYOUT_VERSION, grants_sql, layout_sql, migrate};
pub use pooler::{backend, is_one_session};
#[doc(hidden)]
pub use subscription::PostgresSubscription;

/// Opens a store for `leasehold::connect`. This wrapper is not generic, so the store's code is instantiated
/// in this crate rather than in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    PostgresStore::open_shared(address)
}
