//! The statements of an opened database, for both clients.
//!
//! Each transaction holds an advisory lock of its own, from before its `COMMIT` can be sent until it has
//! ended. Settling waits for that lock.
//!
//! Each text is one simple query, so it takes one round trip, and a pooler keeps it on one session. Its
//! `BEGIN` comes late, and adopts the statements before it. So a refusal leaves no aborted transaction.

use super::trigger::quote_literal;
use leasehold_core::{FencedError, Writer, resource::Access};
use leasehold_postgres_locks::work::SAVEPOINT;
use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::atomic::{AtomicI32, Ordering},
};

/// A query that fails on a standby, whose rows may be old, and whose locks stop no writer.
pub(crate) const CHECK_PRIMARY: &str =
    "SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_current_xact_id() END";

/// The lowest idle limit. A successor grants a former holder as much before it ends its session.
const MIN_IDLE_MILLIS: i32 = 5_000;

/// The request number under which a database is opened. No transaction has it.
const OPENING: u64 = 0;

/// The isolation level of a transaction on an opened database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// Each statement sees what was committed before it began.
    ReadCommitted,
    /// All statements see what was committed before the transaction began.
    RepeatableRead,
    /// Like `RepeatableRead`, and serializable transactions commit only if some serial order explains them.
    Serializable,
}

impl Isolation {
    const fn as_sql(self) -> &'static str {
        match self {
            Self::ReadCommitted => "READ COMMITTED",
            Self::RepeatableRead => "REPEATABLE READ",
            Self::Serializable => "SERIALIZABLE",
        }
    }
}

/// Builds the statements of one term for one mark.
pub(crate) struct Statements {
    access: Access,
    /// The call that accepts the token, and waits for former holders with the rights of this role.
    raise: String,
    /// The same for a mark that is raised already. It saves the server two calls of functions.
    accept: String,
    /// The longest time for which the lease was seen trusted. The time that is left now would be too short a
    /// limit just before a late renewal.
    idle_millis: AtomicI32,
}

impl Statements {
    pub(crate) fn new(quoted_schema: &str, access: Access) -> Self {
        let resource = quote_literal(access.mark().resource.as_str());
        let lease = quote_literal(access.mark().lease.as_str());
        let fence = access.fence();
        let call =
            |overload| format!("{quoted_schema}.fenced({resource}::pg_catalog.{overload}, {lease}, {fence})");
        Self {
            access,
            raise: call("varchar"),
            accept: call("text"),
            idle_millis: AtomicI32::new(MIN_IDLE_MILLIS),
        }
    }

    pub(crate) const fn access(&self) -> &Access {
        &self.access
    }

    /// Returns the transaction that raises the mark.
    pub(crate) fn open(&self) -> Result<String, FencedError> {
        self.update_idle_limit()?;
        Ok(self.barrier(OPENING, ""))
    }

    /// Returns the transaction that succeeds once that of `request` has ended.
    pub(crate) fn settle(&self, request: u64) -> String {
        // If the network has lost the COMMIT, the session would keep its lock until the idle limit.
        let end_abandoned = format!(
            "DO $$ BEGIN
               PERFORM pg_terminate_backend(pid) FROM pg_locks l JOIN pg_stat_activity a USING (pid)
               WHERE l.locktype = 'advisory' AND l.classid::bigint << 32 | l.objid::bigint = {}
                 AND a.datname = current_database() AND a.state LIKE 'idle in transaction%'
                 AND a.state_change < clock_timestamp() - interval '{MIN_IDLE_MILLIS} ms';
             EXCEPTION WHEN insufficient_privilege THEN
             END $$;",
            self.lock_key(request)
        );
        self.barrier(request, &end_abandoned)
    }

    /// Returns a transaction that runs `first`, takes the lock of `request`, and accepts the token.
    ///
    /// A commit is visible before a synchronous standby has it, if its session was ended or the server has
    /// restarted. At `REPEATABLE READ`, accepting a token always changes or locks the mark's row. That writes
    /// WAL, so this commit waits until the standby has all earlier ones. The lock keeps repeated attempts
    /// from piling up in that wait.
    ///
    /// The first timeout frees the pool's connection soon. The second leaves a former holder its 5 s. Together
    /// they are below [`ANSWER_TIMEOUT`](super::outage::ANSWER_TIMEOUT).
    fn barrier(&self, request: u64, first: &str) -> String {
        format!(
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET LOCAL search_path = pg_catalog, pg_temp; \
             {first} SET LOCAL lock_timeout = '1s'; {CHECK_PRIMARY}, pg_advisory_xact_lock({}); \
             SET LOCAL lock_timeout = '15s'; SELECT {}; BEGIN; COMMIT",
            self.lock_key(request),
            self.raise
        )
    }

    /// Returns the statements that begin the transaction of `request`, and present the token to triggers.
    pub(crate) fn begin(&self, request: u64, isolation: Isolation) -> Result<String, FencedError> {
        const OWN_LIMIT: &str = "pg_catalog.current_setting('idle_in_transaction_session_timeout')";
        let idle_millis = self.update_idle_limit()?;
        let fence = self.access.fence();
        let issued = quote_literal(&format!("{fence} {}", self.access.mark().lease.as_str()));
        Ok(format!(
            "SET TRANSACTION ISOLATION LEVEL {}; {CHECK_PRIMARY}, {}, pg_catalog.pg_advisory_xact_lock({}), \
             CASE WHEN pg_catalog.texteq({OWN_LIMIT}, '0') \
               OR pg_catalog.interval_gt({OWN_LIMIT}::interval, '{idle_millis} ms') \
             THEN pg_catalog.set_config('idle_in_transaction_session_timeout', '{idle_millis}', true) END; \
             SET LOCAL leasehold.fence = '{fence}'; SET LOCAL leasehold.issued = {issued}; BEGIN; {SAVEPOINT}",
            isolation.as_sql(),
            self.accept,
            self.lock_key(request),
        ))
    }

    fn update_idle_limit(&self) -> Result<i32, FencedError> {
        let (_, trusted_for) = self.access.present()?;
        let millis = i32::try_from(trusted_for.unwrap_or_default().as_millis()).unwrap_or(i32::MAX);
        Ok(self.idle_millis.fetch_max(millis, Ordering::Relaxed).max(millis))
    }

    /// Returns a positive `bigint`. Only this process needs the key, so the hash may differ between builds.
    fn lock_key(&self, request: u64) -> u64 {
        let identity = (self.access.mark(), self.access.fence().get(), request);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(identity) >> 1
    }
}
