//! Lets an attempt of a schedule end the transaction of an earlier attempt.
//!
//! An attempt that was given up cannot roll back if its connection is silent or its process is paused. Its
//! mark would then keep out all further attempts. So the transaction that has inserted a mark holds two
//! advisory locks, which exclude nobody, but show its fencing token in `pg_locks`:
//!
//! ```text
//! place           the hash of the schema, the lease and the schedule
//! place # token   that hash, XOR the token
//! ```
//! A higher token proves that the earlier attempt is over, so no time limit has to be guessed. The slot is
//! not part of the place, because the row locks of an earlier slot would keep out the next one too.

use leasehold_core::{internal::CurrentRun, schedule::SlotId};
use std::fmt::Write;

/// Two select-list items that take the locks of the place `$4` and the token `$5`, unless those are NULL.
pub(super) const SHOW_TOKEN: &str =
    "pg_catalog.pg_try_advisory_xact_lock_shared(pg_catalog.hashtextextended($4, 0)),
    pg_catalog.pg_try_advisory_xact_lock_shared(pg_catalog.hashtextextended($4, 0) OPERATOR(pg_catalog.#) $5)";

/// Ends the sessions that hold the place under a lower token, as far as the role may. The arguments are in
/// settings, so that `pg_stat_statements` sees the same text in each run.
///
/// The key of an unrelated lock is practically never within 2^43 of a token.
///
/// A commit that waits for a standby is spared: its mark would become visible before it is replicated. So is
/// a session whose activity the role cannot see, and one that a pooler has since given to another client.
const END_EARLIER: &str = "DO $$
DECLARE
  place CONSTANT bigint := hashtextextended(current_setting('leasehold.run_place'), 0);
  token CONSTANT bigint := current_setting('leasehold.run_token');
  earlier integer;
BEGIN
  FOR earlier IN
    SELECT l.pid FROM pg_locks l JOIN pg_database d ON d.oid = l.database,
      LATERAL (SELECT (l.classid::bigint << 32 | l.objid::bigint) # place AS shown) k
    WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND d.datname = current_database()
    GROUP BY l.pid
    HAVING bool_or(k.shown = 0) AND bool_or(k.shown BETWEEN greatest(1, token - 8796093022208) AND token - 1)
      AND NOT bool_or(k.shown BETWEEN token AND token + 8796093022208)
  LOOP
    PERFORM pg_terminate_backend(a.pid) FROM pg_stat_activity a
      WHERE a.pid = earlier AND a.xact_start < statement_timestamp() AND a.wait_event IS DISTINCT FROM 'SyncRep';
  END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
  NULL;
END$$";

/// One attempt of a schedule to mark a slot.
pub(crate) struct Attempt {
    /// The text that is hashed. It is hexadecimal, so it needs no escaping in SQL.
    pub(crate) place: String,
    pub(crate) token: i64,
}

impl Attempt {
    /// Returns `None` unless the caller is the job of a schedule.
    pub(crate) fn current(schema: &str, id: &SlotId) -> Option<Self> {
        let CurrentRun { lease, fence } = CurrentRun::get()?;
        let names = format!("{schema}\0{lease}\0{}", id.schedule);
        let mut place = String::new();
        for byte in names.bytes() {
            let _ = write!(place, "{byte:02x}");
        }
        Some(Self { place, token: i64::from(fence) })
    }

    /// Returns the statements that end the transaction of an earlier attempt. Send them as one query.
    pub(super) fn end_earlier_sql(&self) -> String {
        let Self { place, token } = self;
        format!(
            "SELECT pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
               pg_catalog.set_config('leasehold.run_place', '{place}', true),
               pg_catalog.set_config('leasehold.run_token', '{token}', true);
             {END_EARLIER}"
        )
    }
}
