//! Locks and claims in the user's own PostgreSQL database, on the user's own connections.
//!
//! They protect writes to PostgreSQL in the transaction that writes. None of them needs a store for leases.
//! [`docs/guide/postgres.md`](https://docs.rs/crate/leasehold-postgres-locks/latest/source/docs/guide/postgres.md)
//! explains each, and
//! [`docs/choosing.md`](https://docs.rs/crate/leasehold-postgres-locks/latest/source/docs/choosing.md)
//! compares them.
//!
//! # Modules
//! ```text
//! exclusive          a lock for one transaction
//! session            a lock for one session, on its own connection
//! claims             rows that a worker claims for a limited time
//! commit, work       a commit that reports its outcome; a transaction that the user's work must not end
//! connector, pooler  connection settings; detection of poolers that share sessions
//! key, identifier    keys of locks; names of tables and columns
//! ```
//!
//! # Errors and unknown outcomes
//!
//! The *work* is the closure that you run under a lock. `Ok` means committed. Every error of a transaction
//! has the method `is_unknown()`. If it is false, nothing was written. The exception is work that sends
//! `COMMIT` itself and then loses its connection: that commit cannot be noticed.
//!
//! | what happened | `is_unknown()` |
//! |---|---|
//! | The work failed, or the server refused a statement or the commit. | false |
//! | The work ignored a failed statement (`Aborted`). A plain `COMMIT` would roll back, and report success. | false |
//! | The connection or a pooler failed during the commit (`Unknown`). | true |
//! | The work sent `COMMIT` or `ROLLBACK` itself (`Ended`). A transaction that it then began, as with `AND CHAIN`, is rolled back. Statements outside of a transaction cannot be. | true |
//!
//! To notice the last case, the work runs after a savepoint. A dropped future, as after a timeout, is rolled
//! back unless its commit was already sent, so treat it as unknown. For your own transaction,
//! `leasehold_fence::postgres::commit(tx)` tells the first three cases apart.
//!
//! If an operator cancels a commit's wait for a synchronous standby, the result is `Ok`, although only the
//! primary has the transaction. PostgreSQL reports this only in a warning to the task that drives your
//! connection.

mod claims;
mod commit;
mod connector;
mod error_text;
mod exclusive;
mod identifier;
mod key;
#[doc(hidden)] // Shared with `leasehold-postgres`, which documents it.
pub mod pooler;
mod session;
#[doc(hidden)] // Shared with `leasehold-fence`.
pub mod work;

pub use claims::{ClaimError, ClaimTable, MAX_CLAIM_TTL, Renewed, RowClaim, RowKey};
pub use commit::{CommitError, commit, ends_session, is_refusal, leaves_in_doubt, warns_of_no_standby};
pub use connector::Connector;
pub use error_text::said;
pub use exclusive::{DEFAULT_WAIT, Interrupt, LockError, MAX_WAIT, TransactionLock, exclusive, shared};
pub use identifier::{Identifier, IdentifierError, TableName};
pub use key::Key;
pub use session::{MAX_SILENCE, MIN_SILENCE, NotLocked, SessionLock, SessionLost, WantedLock};
