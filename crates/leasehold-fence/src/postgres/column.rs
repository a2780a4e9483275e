//! A fencing token in each row of the user's own table.

use super::{
    holders::{RESTORE_WAIT, UNKNOWN_HOLDER, holders, limit_wait},
    idle::{SET_IDLE_TIMEOUT, idle_timeout_param, restore_lower_limit},
    refused::{refused, refused_with},
};
use leasehold_core::{
    Fence, FencedError, Mark, Writer,
    fenced::{MAX_JUMP, compare},
};
use leasehold_postgres_locks::{Identifier, TableName, work::FLUSH};
use tokio_postgres::{
    GenericClient, Row,
    error::SqlState,
    types::{ToSql, Type},
};

/// How long to wait for a locked row, unless the session has its own `lock_timeout`.
const DEFAULT_LOCK_TIMEOUT: &str = "30s";

/// A column in the user's own table that contains, for each row, the highest fencing token that wrote it.
///
/// Use this if rows belong to different leases (one per tenant or shard), and you do not want to install
/// leasehold's schema in the database. Each row must belong to one lease. The column is a `bigint`, and is
/// NULL until the row first accepts a fencing token:
///
/// ```sql
/// ALTER TABLE shard ADD COLUMN fence bigint CHECK (fence BETWEEN 1 AND 9007199254740991);
/// ```
#[derive(Debug, Clone)]
pub struct FenceColumn {
    table: String,
    /// The statement that raises the fencing token without waiting. It skips a row that is locked.
    try_raise_sql: String,
    /// The statement that raises the token, and waits for a locked row.
    raise_sql: String,
    /// The query that names the sessions which are writing to the table.
    writers_sql: String,
    /// The query that reads a row's token, to explain a refusal.
    select_sql: String,
}

impl FenceColumn {
    /// Uses the column `fence` of `table`, whose rows are identified by the column `key`.
    #[must_use]
    pub fn new(table: &TableName, key: &Identifier, fence: &Identifier) -> Self {
        // A single statement locks the row and then compares its token. `$1` is the idle timeout, `$2` the
        // key and `$3` the new token, which may exceed the stored one by at most `MAX_JUMP`.
        let raise = format!(
            "UPDATE {table} SET {fence} = $3 WHERE {key} = $2 \
             AND ({fence} IS NULL OR {fence} BETWEEN greatest(1, $3 - {MAX_JUMP}) AND $3)"
        );
        // Errors name the sessions that write to the table. Finding the one that has locked the row would
        // work only for a plain table, and only for a role that may read all its columns.
        let is_table_writer = format!(
            "l.relation = '{table}'::regclass AND l.mode <> 'AccessShareLock' \
             AND coalesce(a.datname, p.database) = current_database()"
        );
        Self {
            try_raise_sql: format!(
                "{raise} AND EXISTS (SELECT FROM {table} WHERE {key} = $2 FOR NO KEY UPDATE SKIP LOCKED) \
                 RETURNING {FLUSH}, {SET_IDLE_TIMEOUT}"
            ),
            raise_sql: format!(
                "{raise} AND (SELECT {}) RETURNING {RESTORE_WAIT}, {FLUSH}, {SET_IDLE_TIMEOUT}",
                limit_wait(DEFAULT_LOCK_TIMEOUT)
            ),
            writers_sql: format!("SELECT {}", holders(&is_table_writer)),
            select_sql: format!("SELECT {fence} FROM {table} WHERE {key} = $1"),
            table: table.to_string(),
        }
    }

    /// Checks the writer's fencing token against one row, and stores it in that row.
    ///
    /// Call this in your own transaction, before its writes. Until the transaction ends, no other token is
    /// accepted for this row.
    ///
    /// On success, this also limits the transaction's [idle time](super#idle-transactions). Nothing else ends
    /// the transaction of a paused writer, so pass the term, and not a permit or a bare token.
    ///
    /// If another transaction has locked the row, this waits for up to 30 s, or for the session's own
    /// `lock_timeout`. The timeout error lists the oldest transactions that are writing to the table.
    ///
    /// `mark` names the row and its lease in errors and logs. `key_type` is the type of the key column, such
    /// as [`Type::INT8`].
    ///
    /// # Errors
    /// [`FencedError`]. Unlike with [`accept`](super::accept), the server does not abort the transaction:
    /// roll it back.
    pub async fn accept<C, K>(
        &self,
        tx: &C,
        mark: &Mark,
        key: &K,
        key_type: Type,
        writer: impl Writer,
    ) -> Result<(), FencedError>
    where
        C: GenericClient + Sync,
        K: ToSql + Sync,
    {
        let (fence, trusted_for) = mark.present(&writer)?;
        let params: [(&(dyn ToSql + Sync), Type); 3] = [
            (&idle_timeout_param(trusted_for), Type::TEXT),
            (key, key_type.clone()),
            (&i64::from(fence), Type::INT8),
        ];

        let mut updated_rows = tx.query_typed(&self.try_raise_sql, &params).await.map_err(refused)?;
        if updated_rows.is_empty() {
            // The row may have been skipped because it is locked.
            updated_rows = self.wait_and_raise(tx, &params).await?;
        }
        if !updated_rows.is_empty() {
            return restore_lower_limit(tx, &updated_rows, trusted_for).await;
        }

        // No row was updated. Read the row to find out why.
        let rows = tx.query_typed(&self.select_sql, &[(key, key_type)]).await.map_err(refused)?;
        let Some(row) = rows.first() else {
            return Err(FencedError::failed(format!(
                "there is no row with this key in {}, or row security hides it",
                self.table
            )));
        };

        // The fencing token is NULL here only if another program has reset it since the UPDATE. It is then
        // read as 0, and reported as an invalid token.
        let stored = row.try_get::<_, Option<i64>>(0).map_err(refused)?.unwrap_or_default();
        let Ok(highest) = Fence::try_from(stored) else {
            return Err(FencedError::unreadable(
                mark,
                format!("its row of {} contains {stored}, which is not a fence token", self.table),
            ));
        };
        let comparison = compare(Some(highest), fence);
        if let Err(FencedError::Stale(stale)) = &comparison {
            writer.refused(mark, *stale);
        }
        comparison?;
        // The token is acceptable now, so the row must have changed since the UPDATE.
        Err(FencedError::failed("another transaction changed the row: repeat this transaction"))
    }

    /// Waits for the row's lock, and raises its token. Returns no rows if the row is missing or refuses the
    /// token.
    async fn wait_and_raise<C: GenericClient + Sync>(
        &self,
        tx: &C,
        params: &[(&(dyn ToSql + Sync), Type); 3],
    ) -> Result<Vec<Row>, FencedError> {
        // The holders of the lock are looked up first, because a wait that fails aborts the transaction.
        let writer_rows = tx.query_typed(&self.writers_sql, &[]).await.map_err(refused)?;
        tx.query_typed(&self.raise_sql, params).await.map_err(|error| match error.code() {
            Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                let writers =
                    writer_rows.first().and_then(|row| row.try_get(0).ok()).unwrap_or(UNKNOWN_HOLDER);
                refused_with(
                    error,
                    &format!("; the row is locked, and {} was being written by {writers}", self.table),
                )
            }
            _ => refused(error),
        })
    }
}
