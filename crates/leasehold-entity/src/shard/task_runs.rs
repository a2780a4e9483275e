//! Lets operators see and end the tasks that run on this replica. No turn or task depends on it, so a failure is only logged.

use super::{Kind, Running};
use crate::{
    TARGET,
    database::{Fault, columns::Columns},
};
use serde_json::json;
use std::{collections::HashSet, sync::Weak, time::Duration};
use tokio::time::sleep;

/// How often the running tasks are listed. A run whose row an operator has removed goes on for up to this time.
const LIST_EVERY: Duration = Duration::from_secs(2);
/// The waiting tasks are counted only with one of so many lists, because a count reads up to 10,000 rows.
const LISTS_OF_A_COUNT: u32 = 3;

pub(super) async fn follow(kind: Weak<Kind>) {
    let mut is_listed = false;
    let mut has_failed = false;
    for round in (0..LISTS_OF_A_COUNT).cycle() {
        sleep(LIST_EVERY).await;
        let Some(kind) = kind.upgrade() else { return };
        if !kind.backend.destinations.has_table() {
            continue;
        }
        let followed = async {
            kind.end_removed_tasks().await?;
            if round == 0 {
                kind.count_tasks().await?;
            }
            kind.list_runs(&mut is_listed).await
        };
        let failure = followed.await.err();
        if !has_failed && let Some(fault) = &failure {
            tracing::warn!(target: TARGET, error = fault.why, "the running tasks cannot be listed");
        }
        has_failed = failure.is_some();
    }
}

impl Kind {
    fn running_rows(&self) -> Vec<i64> {
        self.places.visit(|running| running.row)
    }

    /// Drops the runs whose rows an operator has dropped or set aside.
    async fn end_removed_tasks(&self) -> Result<(), Fault> {
        const REMOVED: &str = "SELECT value FROM (@numbers($1)) runs
            WHERE (SELECT due_at FROM @message WHERE id = runs.value) IS NULL";
        let rows = self.running_rows();
        if !rows.is_empty() {
            let removed = self.backend.database.query(REMOVED, &[&json!(rows).to_string()]).await?;
            let removed: HashSet<i64> = Columns::read_all(removed, Columns::get).into_iter().collect();
            self.places.visit(|running| {
                if removed.contains(&running.row) {
                    (running.cancel)();
                }
            });
        }
        Ok(())
    }

    async fn count_tasks(&self) -> Result<(), Fault> {
        const WAITING: &str = "SELECT count(*), CAST(@millis(@now) - @millis(min(due_at)) AS bigint) FROM (
            SELECT due_at FROM @message WHERE kind = $1 AND (task IS NULL) = (SELECT 1 = 0) AND name IS NOT NULL AND due_at <= (SELECT @now)
                AND (slot % CAST($2 AS bigint) IN (@numbers($3))) IS TRUE AND id NOT IN (@numbers($4))
            ORDER BY due_at LIMIT (SELECT 10000)) waiting";
        let led = self.led_shards();
        let shards: Vec<_> =
            led.into_iter().filter(|shard| shard.refusal().is_none()).map(|shard| shard.index).collect();
        let shard_list = json!(shards).to_string();
        let running_list = json!(self.running_rows()).to_string();
        let values = [&*self.name, &self.layout.count().to_string(), &shard_list, &running_list];
        let counted = if shards.is_empty() {
            Vec::new()
        } else {
            self.backend.database.query(WAITING, &values).await?
        };
        let (waiting, millis) =
            Columns::read_all(counted, |row| (row.get(), row.get())).pop().unwrap_or_default();
        let are_slow = self.places.visit(|running| running.began.elapsed() > running.timeout / 2);
        let running = are_slow.len() as u64;
        let slow = are_slow.iter().filter(|is_slow| **is_slow).count() as u64;
        let counts = [running, slow, waiting];
        self.instruments.entity_tasks(self.layout.name(), counts, Duration::from_millis(millis));
        Ok(())
    }

    /// Stores the list of this replica's running tasks. Nothing is written while no task runs.
    async fn list_runs(&self, is_listed: &mut bool) -> Result<(), Fault> {
        const PUT: &str = "INSERT INTO @task_run VALUES ($1, $2, $3, @now)
            ON CONFLICT (kind, replica) DO UPDATE SET runs = excluded.runs, seen_at = excluded.seen_at";
        // This also removes the lists of replicas that are gone.
        const REMOVE: &str = "DELETE FROM @task_run WHERE kind = $1 AND (replica = $2 OR @millis(seen_at) < @millis(@now) - 3600000)";
        let runs = self.places.visit(|Running { row, failures, began, .. }| {
            (*row, *failures, began.elapsed().as_millis() as u64)
        });
        let database = &self.backend.database;
        let replica = self.replica.as_str();
        if runs.is_empty() && *is_listed {
            database.query(REMOVE, &[&self.name, replica]).await?;
            *is_listed = false;
        } else if !runs.is_empty() && (*is_listed || database.has_table("task_run").await?) {
            *is_listed = true;
            database.query(PUT, &[&self.name, replica, &json!(runs).to_string()]).await?;
        }
        Ok(())
    }
}
