//! Lets operators see and cancel the tasks that run on this replica. A background loop publishes the running
//! tasks in the database, updates their metrics, and cancels those whose rows an operator has removed.
//! Nothing else depends on it, so a failure is only logged.
//!
//! Each *kind* (entity type) with tasks has its own loop. A task is a row in the database, and a *run* is one
//! attempt to execute it.

use super::{Kind, RunningTask};
use crate::{
    TARGET,
    database::{
        Fault,
        task_runs::{self, Waiting},
    },
};
use std::{sync::Weak, time::Duration};
use tokio::time::sleep;

/// The pause between two rounds of the loop. While the database answers, a run outlives the removal of its
/// row by about this time at most.
const PUBLISH_EVERY: Duration = Duration::from_secs(2);
/// The waiting tasks are counted only once in this many rounds, because a count reads up to 10,000 rows.
const ROUNDS_PER_COUNT: u32 = 3;

/// Periodically cancels the removed tasks, and counts and publishes the others, until the kind is dropped.
pub(super) async fn follow(kind: Weak<Kind>) {
    let mut has_stored_list = false;
    let mut has_failed = false;
    for round in (0..ROUNDS_PER_COUNT).cycle() {
        sleep(PUBLISH_EVERY).await;
        let Some(kind) = kind.upgrade() else { return };
        let update = async {
            kind.cancel_removed_tasks().await?;
            if round == 0 {
                kind.update_task_gauges().await?;
            }
            kind.publish_runs(&mut has_stored_list).await
        };
        let failure = update.await.err();
        // Log only the first of consecutive failures.
        if !has_failed && let Some(fault) = &failure {
            tracing::warn!(target: TARGET, error = fault.why, "the running tasks cannot be listed");
        }
        has_failed = failure.is_some();
    }
}

impl Kind {
    /// Returns the row ids of the running tasks.
    fn running_rows(&self) -> Vec<i64> {
        self.places.visit(|running| running.row)
    }

    /// Cancels the runs whose rows an operator has deleted, or made dead letters.
    async fn cancel_removed_tasks(&self) -> Result<(), Fault> {
        let rows = self.running_rows();
        if !rows.is_empty() {
            let removed = task_runs::removed(&*self.backend.database, &rows).await?;
            self.places.visit(|running| {
                if removed.contains(&running.row) {
                    (running.cancel)();
                }
            });
        }
        Ok(())
    }

    /// Updates the gauges of running, slow and waiting tasks. A task is slow once it has used half of its
    /// timeout.
    async fn update_task_gauges(&self) -> Result<(), Fault> {
        let led_shards = self.led_shards();
        let shards: Vec<_> = led_shards
            .into_iter()
            .filter(|shard| shard.refusal().is_none())
            .map(|shard| shard.index)
            .collect();
        let waiting = if shards.is_empty() {
            Waiting::default()
        } else {
            let database = &*self.backend.database;
            task_runs::count_waiting(database, &self.name, self.layout.count(), &shards, &self.running_rows())
                .await?
        };
        let slow_flags = self.places.visit(|running| running.began.elapsed() > running.timeout / 2);
        let running = slow_flags.len() as u64;
        let slow = slow_flags.iter().filter(|is_slow| **is_slow).count() as u64;
        let counts = [running, slow, waiting.tasks];
        self.instruments.entity_tasks(self.layout.name(), counts, waiting.longest);
        Ok(())
    }

    /// Stores the list of this replica's running tasks, or removes it when the last one has ended.
    /// `has_stored_list` tracks whether the database may have a list, so that an idle replica writes nothing.
    async fn publish_runs(&self, has_stored_list: &mut bool) -> Result<(), Fault> {
        let runs = self.places.visit(|RunningTask { row, failures, began, .. }| {
            (*row, *failures, began.elapsed().as_millis() as u64)
        });
        let database = &*self.backend.database;
        let replica = self.replica.as_str();
        if runs.is_empty() && *has_stored_list {
            task_runs::remove_list(database, &self.name, replica).await?;
            *has_stored_list = false;
        } else if !runs.is_empty() {
            // Set before the write, which may take effect even if it fails.
            *has_stored_list = true;
            task_runs::put_list(database, &self.name, replica, &runs).await?;
        }
        Ok(())
    }
}
