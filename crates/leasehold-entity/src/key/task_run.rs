//! Runs the tasks of a kind, and commits their results. A result makes the row a due timer, so a handler that fails does not
//! repeat the work, and the result of a cancelled task finds no row.

use super::{Shard, key_task::retry_pause};
use crate::{
    TARGET,
    committer::{Lineage, Writes},
    database::messages::{Mail, Message, Update, trace_text},
    lock,
    task::RunFacts,
};
use futures_util::future::{AbortHandle, Abortable};
use leasehold_service::extension::Hold;
use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tracing::{Instrument, Span, field::Empty};

/// How long a result that is not committed delays a handoff.
const COMMIT_WITHIN: Duration = Duration::from_secs(2);

/// The tasks that run, or whose results are uncommitted.
pub(super) struct Tasks {
    most: usize,
    running: Mutex<Running>,
}

/// The id of its row, and its name.
type RunningTask = (i64, Arc<str>, AbortHandle);

#[derive(Default)]
struct Running {
    by_key: HashMap<Arc<str>, Vec<RunningTask>>,
    count: usize,
}

/// The place of a task.
struct Place {
    shard: Arc<Shard>,
    key: Arc<str>,
    id: i64,
}

/// Reports a run, also one that is dropped.
struct Report<'a> {
    shard: &'a Shard,
    span: &'a Span,
    task: &'static str,
    outcome: &'static str,
    began: Instant,
}

impl Tasks {
    pub(super) fn new(most: usize) -> Self {
        Self { most, running: Mutex::default() }
    }

    /// One key gets half of the places.
    fn room(&self, running: &Running, key: &str) -> usize {
        (self.most - running.count).min(self.most.div_ceil(2) - running.by_key.get(key).map_or(0, Vec::len))
    }

    /// How many more tasks of a key can start, and the rows of those that run.
    pub(super) fn of_key(&self, key: &str) -> (usize, Vec<i64>) {
        let running = lock(&self.running);
        (
            self.room(&running, key),
            running.by_key.get(key).into_iter().flatten().map(|(id, ..)| *id).collect(),
        )
    }

    /// The rows of all that run, and the keys that can start no more. `None` if no task can start.
    pub(super) fn unwanted(&self) -> Option<(Vec<i64>, Vec<String>)> {
        let running = lock(&self.running);
        let full_keys =
            running.by_key.keys().filter(|key| self.room(&running, key) == 0).map(ToString::to_string);
        let ids = running.by_key.values().flatten().map(|(id, ..)| *id);
        (running.count < self.most).then(|| (ids.collect(), full_keys.collect()))
    }

    /// Drops the runs that a committed turn has cancelled.
    pub(super) fn cancel(&self, key: &str, mail: &Mail) {
        if mail.cancels_all || !mail.cancelled.is_empty() {
            let running = lock(&self.running);
            let cancelled =
                running.by_key.get(key).into_iter().flatten().filter(|(_, name, _)| mail.cancels(name));
            cancelled.for_each(|(.., run)| run.abort());
        }
    }
}

impl Shard {
    /// Unless there is no room, or the shard is being handed over. The row then stays due.
    pub(super) fn start_task(self: &Arc<Self>, key: &Arc<str>, task: Message) {
        let (tasks, (abort, registration)) = (&self.kind.tasks, AbortHandle::new_pair());
        let Some(hold) = self.outlet.hold() else { return };
        {
            let mut running = lock(&tasks.running);
            if tasks.room(&running, key) == 0 {
                return;
            }
            running.count += 1;
            running.by_key.entry(key.clone()).or_default().push((
                task.id,
                task.name.clone().unwrap_or_default(),
                abort,
            ));
        }
        let place = Place { shard: self.clone(), key: key.clone(), id: task.id };
        self.owner.term.spawn(async move { _ = Abortable::new(place.run(task, hold), registration).await });
    }
}

impl Place {
    async fn run(self, task: Message, hold: Hold) {
        let Self { shard, key, id } = &self;
        let (kind, lease) = (&shard.kind, shard.owner.term.name());
        let facts = RunFacts {
            key: key.clone(),
            id: task.task_id.clone().unwrap_or_default(),
            failures: task.failures,
            outlet: shard.outlet.clone(),
        };
        let (name, run) =
            kind.runner.task(task.task.as_deref().unwrap_or_default(), task.body.clone(), facts);
        let span = tracing::info_span!(
            target: TARGET, parent: None, "entity.task",
            kind = &*kind.name, %lease, task = name, outcome = Empty, otel.status_code = Empty, otel.status_description = Empty,
        );
        let span = kind.continue_trace(span, &task, task.failures == 0);
        kind.instruments.entity_attempt(kind.layout.name(), "task", task.failures);
        let mut report = Report { shard, span: &span, task: name, outcome: "dropped", began: Instant::now() };
        let result = run.instrument(span.clone()).await;
        report.outcome = if result.is_ok() { "ok" } else { "failed" };
        drop(report);

        let fail = |error: String| {
            let failures = task.failures.saturating_add(1);
            span.record("otel.status_code", "ERROR").record("otel.status_description", &error);
            tracing::warn!(target: TARGET, %lease, task = name, error, failures, "a task has failed, and will run again");
            Update::failure(*id, failures, &error, Some(retry_pause(task.failures)))
        };
        let commit = async |update| {
            let mail = Mail {
                update: Some(update),
                trace: trace_text(&kind.instruments.context_of(&span)),
                ..Mail::default()
            };
            let writes = Writes { mail: Some(mail.into()), ..Writes::default() };
            shard.owner.commit(&Lineage::new(key.clone()), writes).await
        };
        let mut committed = pin!(async {
            let update =
                result.map_or_else(fail, |(version, body)| Update::Result { id: *id, version, body });
            match commit(update).await {
                Err(crate::StorageError::Invalid(why)) => commit(fail(why)).await,
                other => other,
            }
        });
        let early = timeout(COMMIT_WITHIN, &mut committed).await;
        drop(hold);
        let committed = match early {
            Ok(committed) => committed,
            Err(_) => committed.await,
        };
        match committed {
            Ok(()) | Err(crate::StorageError::Invalid(_)) => {}
            Err(error) => shard.end(error),
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let kind = &self.shard.kind;
        let mut running = lock(&kind.tasks.running);
        if running.count == kind.tasks.most {
            kind.mailboxes.search_soon();
        }
        running.count -= 1;
        if let Some(of_key) = running.by_key.get_mut(&self.key) {
            of_key.retain(|(id, ..)| *id != self.id);
            if of_key.is_empty() {
                running.by_key.remove(&self.key);
            }
        }
        drop(running);
        // For its result, and for its tasks that wait.
        kind.mailboxes.wake([self.key.clone()]);
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        let kind = &self.shard.kind;
        self.span.record("outcome", self.outcome);
        kind.instruments.entity_task(kind.layout.name(), self.task, self.outcome, self.began.elapsed());
    }
}
