//! Reads and repairs the rows of the table `message`, beside their owners.
//!
//! An owner may have read a row before. But its commit cannot handle or change one that is gone or set aside, and it drops the run
//! of such a task within seconds.

use super::{Admin, Result, check_key, unchanged};
use crate::database::{columns::Columns, slot_of};
use serde::Serialize;

/// A statement that returns the columns of a [`Message`].
macro_rules! messages {
    ($before:expr, $after:expr) => {
        concat!(
            $before,
            " id, key, name, task, sender_kind, sender_key, CAST(@millis(sent_at) AS bigint) AS sent,
            CAST(@millis(due_at) AS bigint) AS due, failures,
            coalesce(error, CASE WHEN name = '' THEN trim(body, '\"') END), body,
            CASE WHEN name IS NULL THEN 'message' WHEN name = '' THEN 'alarm' WHEN task IS NOT NULL THEN 'task'
                WHEN task_id IS NULL THEN 'timer' ELSE 'result' END ",
            $after
        )
    };
}

/// The first rows with a condition behind a key and an id, up to a key.
macro_rules! page {
    ($condition:literal) => {
        concat!(
            " FROM @message WHERE kind = $1 AND ",
            $condition,
            " AND (key, id) > ($2, CAST($3 AS bigint)) AND key <= $4 ORDER BY key, id LIMIT CAST($5 AS bigint)"
        )
    };
}

/// Changes the rows with a condition: the one whose id is `$2`, and those of a page. The condition is checked again under the lock.
macro_rules! change {
    ($verb:literal, $condition:literal, $page:expr) => {
        [
            messages!(
                concat!(
                    $verb,
                    " WHERE id = CAST($2 AS bigint) AND kind || '' = $1 AND (",
                    $condition,
                    ") IS TRUE RETURNING"
                ),
                ""
            ),
            messages!(
                concat!(
                    $verb,
                    " WHERE (",
                    $condition,
                    ") IS TRUE AND id IN (SELECT id",
                    $page,
                    ") RETURNING"
                ),
                ""
            ),
        ]
    };
}

/// A replica writes its list of running tasks every 2 s.
const RUNS_ARE_VALID_MS: &str = "10000";

/// A message, a timer, a task or a dead letter. Times are counted from 1970.
#[derive(Debug, Serialize)]
pub struct Message {
    pub id: i64,
    pub key: String,
    pub name: Option<String>,
    pub task: Option<String>,
    pub sender_kind: Option<String>,
    pub sender_key: Option<String>,
    pub sent_at_ms: Option<i64>,
    pub due_at_ms: Option<i64>,
    pub failures: i64,
    pub error: Option<String>,
    #[serde(skip)]
    pub body: String,
    /// `message`, `timer`, `task`, `result` or `alarm`.
    pub trigger: String,
    /// Only [`Admin::entity`] finds these out. They can be 2 s old, and after a crash 10 s.
    pub is_running: bool,
    pub run: Option<TaskRun>,
}

#[derive(Debug, Serialize)]
pub struct TaskRun {
    pub replica: String,
    pub began_at_ms: i64,
}

/// The rows of a kind, or those with this key or id.
#[derive(Debug)]
pub struct Selection<'a> {
    pub kind: &'a str,
    pub key: Option<&'a str>,
    pub id: Option<i64>,
}

/// What is done with the selected rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Only dead letters.
    List,
    /// Dead letters, or by its id a waiting row that has failed.
    Revive,
    /// Dead letters, or by its id any row.
    Drop,
    /// Ends the pause of waiting rows that have failed.
    Retry,
    /// Makes waiting rows dead letters. Without an id, these are the messages of the key, and not its timers and tasks.
    SetAside,
}

impl Message {
    fn from_row(row: &mut Columns) -> Self {
        Self {
            id: row.get(),
            key: row.get(),
            name: row.optional(),
            task: row.optional(),
            sender_kind: row.optional(),
            sender_key: row.optional(),
            sent_at_ms: row.optional(),
            due_at_ms: row.optional(),
            failures: row.get(),
            error: row.optional(),
            body: row.get(),
            trigger: row.get(),
            is_running: false,
            run: None,
        }
    }
}

/// The bound of a page without a key is beyond all keys, which have at most 200 bytes.
fn last_key(key: Option<&str>) -> String {
    key.map_or_else(|| char::MAX.to_string().repeat(51), str::to_owned)
}

impl Admin {
    async fn messages(&self, sql: &'static str, values: &[&str]) -> Result<Vec<Message>> {
        if self.has_messages { self.query(sql, values, Message::from_row).await } else { Ok(Vec::new()) }
    }

    /// The timers, tasks, waiting messages and dead letters of a key.
    pub(super) async fn rows_of(&self, kind: &str, key: &str, limit: usize) -> Result<[Vec<Message>; 4]> {
        // Only the right indexes have these orders.
        const NAMED: &str = messages!(
            "SELECT",
            "FROM @message WHERE kind = $1 AND (task IS NULL) = (SELECT $3 = 'timer') AND key BETWEEN $2 AND $2 AND name IS NOT NULL
            AND due_at IS NOT NULL ORDER BY key, due_at LIMIT CAST($4 AS bigint)"
        );
        const MAILBOX: &str = messages!(
            "SELECT",
            "FROM @message WHERE kind = $1 AND slot = CAST($3 AS bigint) AND key BETWEEN $2 AND $2 AND name IS NULL
            AND due_at IS NOT NULL ORDER BY key, id LIMIT CAST($4 AS bigint)"
        );
        let (mut rows, slot) = (<[_; 4]>::default(), slot_of(key).to_string());
        for (rows, (sql, which)) in rows.iter_mut().zip([(NAMED, "timer"), (NAMED, "task"), (MAILBOX, &slot)])
        {
            *rows = self.messages(sql, &[kind, key, which, &limit.to_string()]).await?;
        }
        rows[3] = self.act(&Selection { kind, key: Some(key), id: None }, Action::List, None, limit).await?;
        self.find_runs(kind, &mut rows[1]).await?;
        Ok(rows)
    }

    async fn find_runs(&self, kind: &str, tasks: &mut [Message]) -> Result<()> {
        const LISTS: &str = "SELECT replica, CAST(@millis(seen_at) AS bigint), runs FROM @task_run
            WHERE kind = $1 AND @millis(seen_at) > @millis(@now) - CAST($2 AS bigint) ORDER BY seen_at";
        if tasks.is_empty() || !self.database.has_table("task_run").await.map_err(unchanged)? {
            return Ok(());
        }
        let read = |row: &mut Columns| (row.get::<String>(), row.get::<i64>(), row.get::<String>());
        for (replica, seen_at, runs) in self.query(LISTS, &[kind, RUNS_ARE_VALID_MS], read).await? {
            for (id, failures, millis) in
                serde_json::from_str::<Vec<(i64, i64, i64)>>(&runs).unwrap_or_default()
            {
                // A run that has failed since has changed the count.
                if let Some(task) = tasks.iter_mut().find(|task| (task.id, task.failures) == (id, failures)) {
                    let run =
                        TaskRun { replica: replica.clone(), began_at_ms: seen_at.saturating_sub(millis) };
                    (task.is_running, task.run) = (true, Some(run));
                }
            }
        }
        Ok(())
    }

    /// Acts on the first rows behind `after`, by key and id, and returns them as they are then.
    pub async fn act(
        &self,
        which: &Selection<'_>,
        action: Action,
        after: Option<&Message>,
        limit: usize,
    ) -> Result<Vec<Message>> {
        let &Selection { kind, key, id } = which;
        key.map_or(Ok(()), check_key)?;
        let [by_id, by_page] = match action {
            Action::List => [
                messages!(
                    "SELECT",
                    "FROM @message WHERE id = CAST($2 AS bigint) AND kind || '' = $1 AND (due_at IS NULL) IS TRUE"
                ),
                messages!("SELECT", page!("due_at IS NULL")),
            ],
            Action::Revive => {
                change!(
                    "UPDATE @message SET due_at = @now, failures = 0",
                    "due_at IS NULL OR failures > 0",
                    page!("due_at IS NULL")
                )
            }
            Action::Drop => [
                change!("DELETE FROM @message", "1 = 1", "")[0],
                change!("DELETE FROM @message", "due_at IS NULL", page!("due_at IS NULL"))[1],
            ],
            Action::Retry => change!(
                "UPDATE @message SET due_at = @now",
                "due_at IS NOT NULL AND (failures > 0 OR error IS NOT NULL)",
                page!("failures > 0 AND due_at IS NOT NULL")
            ),
            Action::SetAside => change!(
                "UPDATE @message SET due_at = NULL, error = coalesce(error, 'an operator has set it aside')",
                "due_at IS NOT NULL",
                " FROM @message WHERE kind = $1 AND slot = CAST($4 AS bigint) AND key BETWEEN $2 AND $2 AND id > CAST($3 AS bigint)
                    AND name IS NULL AND due_at IS NOT NULL ORDER BY key, id LIMIT CAST($5 AS bigint)"
            ),
        };
        let bound = match (id, action, key) {
            (Some(id), ..) if after.is_none() => return self.messages(by_id, &[kind, &id.to_string()]).await,
            (Some(_), ..) | (_, Action::SetAside, None) => return Ok(Vec::new()),
            (_, Action::SetAside, Some(key)) => slot_of(key).to_string(),
            _ => last_key(key),
        };
        let (after_key, after_id) =
            after.map_or_else(|| (key.unwrap_or_default(), 0), |last| (&last.key, last.id));
        let values = [kind, after_key, &after_id.to_string(), &bound, &limit.to_string()];
        let mut page = self.messages(by_page, &values).await?;
        // `RETURNING` promises no order.
        page.sort_by(|a, b| (&a.key, a.id).cmp(&(&b.key, b.id)));
        Ok(page)
    }

    /// Ends the pause of the first alarms behind the key `after` that have failed. Returns their keys, in their order.
    pub async fn retry_alarms(
        &self,
        kind: &str,
        key: Option<&str>,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>> {
        const RETRY: &str = "UPDATE @alarm SET due_at = @now WHERE kind = $1 AND failures > 0 AND key IN (
            SELECT key FROM @alarm WHERE kind = $1 AND failures > 0 AND key >= $2 AND key <= $3 ORDER BY key LIMIT CAST($4 AS bigint))
            RETURNING key";
        // No key has a NUL, so this is the next text.
        let next = format!("{after}\u{1}");
        let values = [kind, key.unwrap_or_default().max(&next), &last_key(key), &limit.to_string()];
        let mut keys = self.query(RETRY, &values, Columns::get::<String>).await?;
        keys.sort();
        Ok(keys)
    }
}
