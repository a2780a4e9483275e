//! SQL fragments that limit a wait for a lock, and name the blocking sessions for the error message.

/// Returns an SQL expression that describes up to eight holders of the locks that meet `condition`, the
/// oldest transaction first.
///
/// `condition` can refer to `l` (`pg_locks`), `a` (`pg_stat_activity`) and `p` (`pg_prepared_xacts`). A
/// prepared transaction has no process, so it is found through the lock on its own transaction id. Without
/// `pg_read_all_stats`, the server hides the state of another role's session.
pub(crate) fn holders(condition: &str) -> String {
    format!(
        "coalesce(nullif(array_to_string(ARRAY(
        SELECT CASE WHEN l.pid IS NULL THEN format('prepared transaction %L (user %s)', p.gid, p.owner)
          ELSE format('session %s (user %s, application %L, state %s)', l.pid, a.usename, a.application_name,
            coalesce(a.state || coalesce(': ' || a.wait_event, ''), 'hidden')) END
        FROM pg_catalog.pg_locks l
          LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
          LEFT JOIN pg_catalog.pg_locks x
            ON l.pid IS NULL AND x.virtualtransaction = l.virtualtransaction AND x.locktype = 'transactionid'
          LEFT JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = x.transactionid
        WHERE l.granted AND (l.pid <> pg_backend_pid() OR p.gid IS NOT NULL) AND {condition}
        GROUP BY 1 ORDER BY max(age(coalesce(a.backend_xid, p.transaction))) DESC NULLS LAST LIMIT 8
      ), ', '), ''), '{UNKNOWN_HOLDER}')"
    )
}

/// The placeholder in error messages for a blocker that cannot be identified, because it has just ended or
/// holds no matching lock.
pub(crate) const UNKNOWN_HOLDER: &str = "another transaction";

/// Returns an always-true SQL condition whose side effect is to set the transaction's `lock_timeout` to
/// `default`, unless one is already set. The previous value is saved in `leasehold.lock_timeout` for
/// [`RESTORE_WAIT`].
pub(crate) fn limit_wait(default: &str) -> String {
    format!(
        "pg_catalog.set_config('lock_timeout', CASE
           WHEN pg_catalog.set_config('leasehold.lock_timeout', pg_catalog.current_setting('lock_timeout'), true)
             OPERATOR(pg_catalog.=) '0' THEN '{default}'
           ELSE pg_catalog.current_setting('lock_timeout') END, true) IS NOT NULL"
    )
}

/// An expression that undoes [`limit_wait`].
pub(crate) const RESTORE_WAIT: &str =
    "pg_catalog.set_config('lock_timeout', pg_catalog.current_setting('leasehold.lock_timeout'), true)";
