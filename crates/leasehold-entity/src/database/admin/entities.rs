//! The operator's statements for kinds, keys, states, alarms and histories.
//!
//! A *kind* is all entities of one type, and an *alarm* is an entity's unnamed timer. The details of an
//! alarm's failures are stored in the table `receipt`, under reserved ids.
//! [`Database::query`](crate::database::Database::query) explains the SQL dialect.

use super::{Tables, next_text};
use crate::database::{Fault, columns::Columns, history::ERASED_AT_ONCE, messages::ALARM_ERROR};
use serde::Serialize;

/// A kind, and the group that serves it.
#[derive(Debug, Serialize)]
pub struct Kind {
    pub kind: String,
    pub group: String,
    pub shards: u32,
}

/// The state of an entity, or the value of a checkpoint. SQLite does not check that it is JSON.
#[derive(Debug)]
pub struct Stored {
    pub version: u32,
    pub json: String,
}

/// The alarm of an entity. Times are in Unix milliseconds.
#[derive(Debug, Serialize)]
pub struct Alarm {
    pub due_at_ms: Option<i64>,
    pub failures: i64,
    /// The error of its latest failure, which is kept for an hour.
    pub error: Option<String>,
    /// When the first of these failures occurred.
    pub failing_since_at_ms: Option<i64>,
    /// Whether the alarm was due when it was read, by the database's clock.
    #[serde(skip)]
    pub is_due: bool,
}

/// A subquery for the latest error of the alarm of the key `alarm.key`, as JSON. The value `$2` is
/// [`ALARM_ERROR`].
macro_rules! alarm_error {
    () => {
        "(SELECT reply FROM @receipt @indexed_by(receipt_key)
            WHERE key = alarm.key AND kind || '' = $1 AND substr(call_id, 1, length($2)) = $2
            ORDER BY @millis(expires_at) + 0 DESC LIMIT 1)"
    };
}
pub(super) use alarm_error;

/// A subquery for when the alarm of the key `alarm.key` first failed, in Unix milliseconds. It repeats the
/// value of [`FAILING_SINCE`](crate::database::messages::FAILING_SINCE), because `concat!` takes only
/// literals. `nullif` handles a reply that an erasure has emptied.
macro_rules! alarm_failing_since {
    () => {
        concat!(
            "(SELECT CAST(nullif(reply, '') AS bigint) FROM @receipt @indexed_by(receipt_pkey) \
             WHERE call_id = '",
            "\x7ffailing-since",
            "' AND kind = $1 AND key = alarm.key)"
        )
    };
}
pub(super) use alarm_failing_since;

/// Reads the column of `alarm_error`. Returns `None` if there is no error, or an erasure has emptied it.
pub(super) fn read_alarm_error(row: &mut Columns) -> Option<String> {
    let json: Option<String> = row.optional();
    // A damaged error is shown as it is.
    json.map(|json| serde_json::from_str(&json).unwrap_or(json))
}

impl Tables<'_> {
    pub(crate) async fn kinds(&self) -> Result<Vec<Kind>, Fault> {
        const KINDS: &str = "SELECT kind, group_name, shards FROM @assignment ORDER BY kind";
        self.query(KINDS, &[], |row| Kind { kind: row.get(), group: row.get(), shards: row.get() }).await
    }

    /// Lists, in order, up to `limit` keys after `after` that have a state and begin with `prefix`.
    pub(crate) async fn keys(
        &self,
        kind: &str,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, Fault> {
        const KEYS: &str = "SELECT key FROM @state WHERE kind = $1 AND key >= $2 \
            ORDER BY key LIMIT (SELECT CAST($3 AS bigint))";
        // Merge the two lower bounds here. Given both, SQLite might start each page at the lower one.
        let next = next_text(after);
        let first = prefix.max(&next);
        let mut keys: Vec<String> =
            self.query(KEYS, &[kind, first, &limit.to_string()], Columns::get).await?;
        keys.retain(|key| key.starts_with(prefix));
        Ok(keys)
    }

    pub(crate) async fn state(&self, kind: &str, key: &str) -> Result<Option<Stored>, Fault> {
        const STATE: &str = "SELECT version, CAST(state AS text) FROM @state WHERE kind = $1 AND key = $2";
        let read = |row: &mut Columns| Stored { version: row.get(), json: row.get() };
        Ok(self.query(STATE, &[kind, key], read).await?.pop())
    }

    pub(crate) async fn has_state(&self, kind: &str, key: &str) -> Result<bool, Fault> {
        const VERSION: &str = "SELECT version FROM @state WHERE kind = $1 AND key = $2";
        Ok(self.count(VERSION, &[kind, key]).await? > 0)
    }

    /// The fencing token of the last claim of a shard, or `None` if it was never claimed.
    pub(crate) async fn fence(&self, kind: &str, lease: &str) -> Result<Option<i64>, Fault> {
        const FENCE: &str = "SELECT fence FROM @owner WHERE kind = $1 AND lease = $2 AND fence > 0";
        Ok(self.query(FENCE, &[kind, lease], Columns::get).await?.pop())
    }

    pub(crate) async fn alarm(&self, kind: &str, key: &str) -> Result<Option<Alarm>, Fault> {
        const ALARM: &str = concat!(
            "SELECT CAST(@millis(due_at) AS bigint), failures, CASE WHEN failures > 0 THEN ",
            alarm_error!(),
            " END, CASE WHEN failures > 0 THEN ",
            alarm_failing_since!(),
            " END, CASE WHEN due_at <= @now THEN 'true' ELSE 'false' END
            FROM @alarm alarm WHERE kind = $1 AND key BETWEEN $3 AND $3 ORDER BY key"
        );
        let read = |row: &mut Columns| Alarm {
            due_at_ms: row.optional(),
            failures: row.get(),
            error: read_alarm_error(row),
            failing_since_at_ms: row.optional(),
            is_due: row.get(),
        };
        Ok(self.query(ALARM, &[kind, ALARM_ERROR, key], read).await?.pop())
    }

    /// Makes the failing alarms of the keys `first..=last` due now. Returns their keys.
    pub(crate) async fn retry_alarms(
        &self,
        kind: &str,
        first: &str,
        last: &str,
    ) -> Result<Vec<String>, Fault> {
        const RETRY: &str = "UPDATE @alarm @indexed_by(alarm_failing) SET due_at = @now
            WHERE kind = $1 AND failures > 0 AND key >= $2 AND key <= $3 RETURNING key";
        let mut keys: Vec<String> = self.query(RETRY, &[kind, first, last], Columns::get).await?;
        // `RETURNING` promises no order.
        keys.sort();
        Ok(keys)
    }

    /// Deletes all but the latest `kept + 1` entries of a key's history, in batches. The commit that erases
    /// the key can then remove the rest, because it deletes the latest entry and `kept` more.
    pub(crate) async fn shorten_history(&self, kind: &str, key: &str, kept: u32) -> Result<(), Fault> {
        const FIRST: &str =
            "SELECT sequence FROM @history WHERE kind = $1 AND key = $2 ORDER BY sequence LIMIT 1";
        const DELETE_OLDEST: &str = "DELETE FROM @history @indexed_by(history_pkey)
            WHERE kind = $1 AND key = $2 AND sequence <= (SELECT max(sequence) FROM (
                SELECT sequence FROM @history WHERE kind = $1 AND key = $2 AND sequence < (
                    SELECT sequence FROM @history WHERE kind = $1 AND key = $2 \
                    ORDER BY sequence DESC LIMIT 1 OFFSET (SELECT CAST($3 AS bigint)))
                ORDER BY sequence LIMIT (SELECT CAST($4 AS bigint))) oldest)
            RETURNING sequence";
        // Skip the deletion if there is no history, so that the role then needs no right to delete entries.
        if self.count(FIRST, &[kind, key]).await? == 0 {
            return Ok(());
        }
        let values = [kind, key, &kept.to_string(), &ERASED_AT_ONCE.to_string()];
        loop {
            let deleted = self.count(DELETE_OLDEST, &values).await?;
            if deleted < ERASED_AT_ONCE as usize {
                return Ok(());
            }
        }
    }
}
