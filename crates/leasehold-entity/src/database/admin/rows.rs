//! The operator's statements that read, insert and change whole rows of the table `message`.
//!
//! Timers and tasks have a `name`, and messages have none. A row without `due_at` is a *dead letter*, which
//! is no longer delivered. [`Database::query`](crate::database::Database::query) explains the SQL dialect.

use super::Tables;
use crate::database::{Fault, FaultKind, columns::Columns, slot_of};
use serde::Serialize;
use serde_json::json;

/// How long a replica's list of running tasks is valid. It is written every 2 s, so this allows for a few
/// failed writes.
const RUN_LIST_TTL_MS: &str = "10000";

/// An SQL expression for the error of a row. The dead letter of an alarm, whose name is empty, stores it in
/// its body.
macro_rules! error_of_row {
    () => {
        "coalesce(error, CASE WHEN name = '' THEN trim(body, '\"') END)"
    };
}
pub(super) use error_of_row;

/// An SQL expression for the type of a row, as in [`Message::trigger`].
macro_rules! trigger {
    () => {
        "CASE WHEN name IS NULL THEN 'message' WHEN name = '' THEN 'alarm' WHEN task IS NOT NULL THEN 'task'
            WHEN task_id IS NULL THEN 'timer' ELSE 'result' END"
    };
}
pub(super) use trigger;

/// The columns of a [`Message`].
macro_rules! columns {
    () => {
        concat!(
            " id, key, name, task, sender_kind, sender_key, CAST(@millis(sent_at) AS bigint) AS sent,
            CAST(@millis(due_at) AS bigint) AS due, failures, ",
            error_of_row!(),
            ", body, ",
            trigger!()
        )
    };
}

/// A `WHERE` clause for the rows with the ids `$2` that meet a condition. It is written so that the planner
/// can only use the primary key.
macro_rules! by_ids {
    ($condition:literal) => {
        concat!(" WHERE id = @each($2) AND kind || '' = $1 AND (", $condition, ") IS TRUE")
    };
}
pub(super) use by_ids;

/// Changes the rows with the ids `$2` that meet a condition. The condition is checked under their locks.
macro_rules! change {
    ($statement:literal, $condition:literal) => {
        concat!($statement, by_ids!($condition), " RETURNING", columns!())
    };
}

/// A message, a timer, a task or a dead letter. Times are in Unix milliseconds.
#[derive(Debug, Serialize)]
pub struct Message {
    pub id: i64,
    pub key: String,
    /// The name of a timer or task. `None` for a message.
    pub name: Option<String>,
    /// The type of the task, if the row is a task without a result.
    pub task: Option<String>,
    pub sender_kind: Option<String>,
    pub sender_key: Option<String>,
    pub sent_at_ms: Option<i64>,
    /// When the row is next due. `None` for a dead letter.
    pub due_at_ms: Option<i64>,
    pub failures: i64,
    pub error: Option<String>,
    #[serde(skip)]
    pub body: String,
    /// The type of the row: `message`, `timer`, `task`, `result` or `alarm`.
    pub trigger: String,
    /// Whether the task is running.
    ///
    /// This field and `run` are set only when listing the tasks of one entity. They can be out of date by two
    /// seconds, or by ten if the replica has crashed.
    pub is_running: bool,
    pub run: Option<TaskRun>,
}

/// Where a task runs, and since when.
#[derive(Debug, Serialize)]
pub struct TaskRun {
    pub replica: String,
    pub began_at_ms: i64,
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

/// What one statement does with rows that are named by their ids.
#[derive(Clone, Copy)]
pub(crate) enum Operation {
    /// Returns those that are dead letters, and changes nothing.
    ReadDeadLetters,
    /// Makes dead letters and failing rows due now, and resets their failure counts.
    Revive,
    DeleteDeadLetters,
    DeleteAny,
    /// Makes waiting rows that have failures or an error due now, and keeps their failure counts.
    Retry,
    /// Turns waiting rows into dead letters.
    SetAside,
    /// Sets aside only rows that are still tasks. A task that succeeds becomes its result, and keeps its id.
    SetAsideTasks,
}

impl Operation {
    const fn statement(self) -> &'static str {
        match self {
            Self::ReadDeadLetters => {
                concat!("SELECT", columns!(), " FROM @message", by_ids!("due_at IS NULL"))
            }
            Self::Revive => {
                change!("UPDATE @message SET due_at = @now, failures = 0", "due_at IS NULL OR failures > 0")
            }
            Self::DeleteDeadLetters => change!("DELETE FROM @message", "due_at IS NULL"),
            Self::DeleteAny => change!("DELETE FROM @message", "1 = 1"),
            Self::Retry => change!(
                "UPDATE @message SET due_at = @now",
                "due_at IS NOT NULL AND (failures > 0 OR error IS NOT NULL)"
            ),
            Self::SetAside => change!(
                "UPDATE @message SET due_at = NULL, error = coalesce(error, 'an operator has set it aside')",
                "due_at IS NOT NULL"
            ),
            Self::SetAsideTasks => change!(
                "UPDATE @message SET due_at = NULL, error = coalesce(error, 'an operator has set it aside')",
                "due_at IS NOT NULL AND task IS NOT NULL"
            ),
        }
    }
}

impl Tables<'_> {
    /// Applies `operation` to the rows with these `ids`. Returns the rows that it has read, deleted or
    /// updated, sorted by key and id. Updated rows have their new values.
    pub(crate) async fn apply(
        &self,
        operation: Operation,
        kind: &str,
        ids: &[i64],
    ) -> Result<Vec<Message>, Fault> {
        let ids = json!(ids).to_string();
        let mut rows = self.query(operation.statement(), &[kind, &ids], Message::from_row).await?;
        // `RETURNING` promises no order.
        rows.sort_by(|a, b| (&a.key, a.id).cmp(&(&b.key, b.id)));
        Ok(rows)
    }

    /// Inserts a message, and returns its id.
    pub(crate) async fn send(&self, kind: &str, key: &str, json: &str) -> Result<i64, Fault> {
        const SEND: &str = "INSERT INTO @message (kind, key, slot, body, sent_at, due_at)
            VALUES ($1, $2, CAST($3 AS bigint), $4, @now, @now) RETURNING id";
        let slot = slot_of(key).to_string();
        let id = self.query(SEND, &[kind, key, &slot, json], Columns::get).await?.pop();
        id.ok_or_else(|| Fault {
            kind: FaultKind::Rejected,
            why: format!("a trigger in {} has discarded the message", self.database.address()),
        })
    }

    /// Reads the first waiting messages of a key.
    pub(crate) async fn mailbox(&self, kind: &str, key: &str, limit: usize) -> Result<Vec<Message>, Fault> {
        const MAILBOX: &str = concat!(
            "SELECT",
            columns!(),
            " FROM @message WHERE kind = $1 AND slot = CAST($3 AS bigint) AND key BETWEEN $2 AND $2 \
             AND name IS NULL
            AND due_at IS NOT NULL ORDER BY key, id LIMIT CAST($4 AS bigint)"
        );
        let slot = slot_of(key).to_string();
        self.query(MAILBOX, &[kind, key, &slot, &limit.to_string()], Message::from_row).await
    }

    /// Reads the timers of a key, and the results of its tasks.
    pub(crate) async fn timers(&self, kind: &str, key: &str, limit: usize) -> Result<Vec<Message>, Fault> {
        self.named_rows(kind, key, "timer", limit).await
    }

    /// Reads the tasks of a key, each with whether it is running.
    pub(crate) async fn tasks(&self, kind: &str, key: &str, limit: usize) -> Result<Vec<Message>, Fault> {
        let mut tasks = self.named_rows(kind, key, "task", limit).await?;
        if !tasks.is_empty() {
            self.add_runs(kind, &mut tasks).await?;
        }
        Ok(tasks)
    }

    /// Reads the named rows of a key, the earliest due first. `row_type` is `timer` or `task`.
    async fn named_rows(
        &self,
        kind: &str,
        key: &str,
        row_type: &str,
        limit: usize,
    ) -> Result<Vec<Message>, Fault> {
        const NAMED: &str = concat!(
            "SELECT",
            columns!(),
            " FROM @message WHERE kind = $1 AND (task IS NULL) = (SELECT $3 = 'timer') \
             AND key BETWEEN $2 AND $2
            AND name IS NOT NULL AND due_at IS NOT NULL ORDER BY key, due_at LIMIT CAST($4 AS bigint)"
        );
        self.query(NAMED, &[kind, key, row_type, &limit.to_string()], Message::from_row).await
    }

    /// Fills in `is_running` and `run`, from the lists of running tasks that the replicas publish.
    async fn add_runs(&self, kind: &str, tasks: &mut [Message]) -> Result<(), Fault> {
        const LISTS: &str = "SELECT replica, CAST(@millis(seen_at) AS bigint), runs FROM @task_run
            WHERE kind = $1 AND @millis(seen_at) > @millis(@now) - CAST($2 AS bigint) ORDER BY seen_at";
        let read = |row: &mut Columns| (row.get::<String>(), row.get::<i64>(), row.get::<Runs>());
        for (replica, seen_at, Runs(runs)) in self.query(LISTS, &[kind, RUN_LIST_TTL_MS], read).await? {
            for (id, failures, elapsed_ms) in runs {
                // Compare the failure count too. If it differs, the listed run has failed since.
                if let Some(task) = tasks.iter_mut().find(|task| task.id == id && task.failures == failures) {
                    let began_at_ms = seen_at.saturating_sub(elapsed_ms);
                    task.is_running = true;
                    task.run = Some(TaskRun { replica: replica.clone(), began_at_ms });
                }
            }
        }
        Ok(())
    }
}

/// The column `runs`: for each task its id, its failures, and for how many milliseconds it has run.
#[derive(Default)]
struct Runs(Vec<(i64, i64, i64)>);

impl std::str::FromStr for Runs {
    type Err = serde_json::Error;

    fn from_str(json: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(json).map(Self)
    }
}
