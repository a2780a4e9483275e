//! Reads the rows of the table `message`.

use super::{Action, Admin, Result, Selection};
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
pub(super) use messages;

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

impl Admin {
    pub(super) async fn messages(&self, sql: &'static str, values: &[&str]) -> Result<Vec<Message>> {
        self.query(sql, values, Message::from_row).await
    }

    /// The timers, tasks, waiting messages and dead letters of a key.
    pub(super) async fn rows_of(&self, kind: &str, key: &str, limit: usize) -> Result<[Vec<Message>; 4]> {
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
        rows[3] = self.act(&Selection { kind, key: Some(key), id: None }, Action::List, limit).await?;
        self.find_runs(kind, &mut rows[1]).await?;
        Ok(rows)
    }

    async fn find_runs(&self, kind: &str, tasks: &mut [Message]) -> Result<()> {
        const LISTS: &str = "SELECT replica, CAST(@millis(seen_at) AS bigint), runs FROM @task_run
            WHERE kind = $1 AND @millis(seen_at) > @millis(@now) - CAST($2 AS bigint) ORDER BY seen_at";
        if tasks.is_empty() {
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
}
