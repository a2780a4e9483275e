//! Runs a stored task, and commits its result. The task holds a [`TaskPlace`], which limits how many run at
//! once.
//!
//! The commit turns the task's row into a due timer that carries the result. If the entity's handler then
//! fails, only the delivery is retried, and not the task. If the task was cancelled, its row is gone, and the
//! result is discarded.
//!
//! A *suspect* is a task that may have crashed a process. Its crash counts decide whether it runs again.

use super::{
    Keys,
    after_commit::{REJECTED_PAUSE, log_postponed, log_set_aside, log_suspect},
    handler::{RunContext, RunEvents, TaskCode, TaskError, TaskOutput},
    row::{self, Precaution, Verdict},
    steps::Steps,
};
use crate::{
    StorageError, TARGET,
    commit::{Lineage, Rejection, WorkClass, Writes},
    database::messages::{Mail, Message, RowType, Update, trace_text},
    lock,
    shard::{PageRequest, RunningTask, Shard, Suspect, TaskPlace},
};
use futures_util::future::{AbortHandle, Abortable};
use leasehold_core::AttemptId;
use leasehold_service::extension::Hold;
use std::{pin::pin, sync::Arc, task::Poll, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tracing::{Span, field::Empty};

/// How long an uncommitted result may delay the handoff of its shard. The batcher allows a failing change the
/// same time.
const MAX_HANDOFF_DELAY: Duration = Duration::from_secs(2);

/// One run of a task. It writes only the task's own row, so it commits independently of the key's state
/// machine, which may be idle meanwhile.
struct TaskRun {
    keys: Arc<Keys>,
    key: Arc<str>,
    row: Message,
    /// The type of the task.
    task_type: String,
    /// The idempotency key of the task.
    id: String,
    time_limit: Duration,
}

/// Records a run's outcome and duration on drop, so that a cancelled run is reported too.
struct RunReport<'a> {
    shard: &'a Shard,
    span: &'a Span,
    /// The task's label in metrics, from [`TaskCode::kind`].
    task: &'static str,
    outcome: &'static str,
    began: Instant,
}

/// Spawns a run of the task in `row`. Does nothing if the task is already running or the shard is being
/// handed over, in which case the row stays due.
pub(super) fn start(
    keys: &Arc<Keys>,
    key: &Arc<str>,
    row: Message,
    mut place: TaskPlace,
    suspect: Option<Suspect>,
) {
    let shard = &keys.shard;
    let Some(handoff_guard) = shard.outlet.hold() else { return };
    if shard.kind.places.running(key).contains(&row.id) {
        return;
    }

    let RowType::Task { name, kind, id } = &row.row_type else { return };
    let name = name.clone();
    let task_type = kind.clone();
    let id = id.clone();
    let events = RunEvents::new(shard.outlet.clone(), key.clone(), name.clone());
    let events_to_close = events.clone();
    let (abort, registration) = AbortHandle::new_pair();
    let cancel = Box::new(move || {
        events_to_close.close();
        abort.abort();
    });

    let time_limit = keys.common.runner.task_timeout(&task_type);
    place.occupy(RunningTask {
        row: row.id,
        name,
        failures: row.failures,
        began: Instant::now(),
        timeout: time_limit,
        cancel,
    });

    let run = TaskRun { keys: keys.clone(), key: key.clone(), row, task_type, id, time_limit };
    let due = shard.kind.due.clone();
    let key = key.clone();
    shard.spawn_while_owner(async move {
        let has_result = Abortable::new(run.run(events, suspect, handoff_guard), registration).await;
        // Free the place before waking the key, whose read skips the rows of running tasks.
        drop(place);
        if has_result == Ok(true) {
            due.wake(WorkClass::Announced, key, PageRequest::rows());
        }
    });
}

impl TaskRun {
    /// Runs the task, and stores its outcome. Returns `true` if a result was committed.
    async fn run(mut self, events: RunEvents, suspect: Option<Suspect>, handoff_guard: Hold) -> bool {
        let body = std::mem::take(&mut self.row.body);
        let Self { keys, key, row, .. } = &self;
        let shard = &*keys.shard;
        if let Some(counts) = suspect.as_ref().map(Suspect::counts) {
            match row::verdict(counts) {
                Verdict::Run => log_suspect(shard, row, counts),
                Verdict::RunAfter(precaution) => {
                    log_suspect(shard, row, counts);
                    let committed = self.commit_precaution(&precaution).await;
                    if committed.is_err() {
                        return false;
                    }
                }
                Verdict::SetAside(cause) => {
                    self.set_aside(&cause, suspect).await;
                    return false;
                }
            }
        }

        let pause_slot = Arc::default();
        let context = RunContext {
            key: key.clone(),
            id: self.id.clone(),
            failures: row.failures,
            events,
            pause: Arc::clone(&pause_slot),
        };
        let code = keys.common.runner.task(&self.task_type, body, context);
        let task = code.kind;
        let span = shard.kind.instruments.own(self.span(task));
        shard.kind.instruments.entity_attempt(shard.kind.layout.name(), "task", row.failures);

        let mut report = RunReport { shard, span: &span, task, outcome: "dropped", began: Instant::now() };
        let result = run_in_steps(code, self.time_limit, suspect.as_ref(), &span).await;
        report.outcome = if result.is_ok() { "ok" } else { "failed" };
        drop(report);
        if let Some(suspect) = suspect {
            suspect.clear();
        }

        let chosen_pause = *lock(&pause_slot);
        // A handoff of the shard waits for the commit, so that the successor need not repeat the task. After
        // `MAX_HANDOFF_DELAY`, the handoff is let through, and the commit goes on.
        let mut store_future = pin!(self.store(result, chosen_pause, task, &span));
        let timeout_result = timeout(MAX_HANDOFF_DELAY, &mut store_future).await;
        drop(handoff_guard);
        match timeout_result {
            Ok(has_result) => has_result,
            Err(_) => store_future.await,
        }
    }

    /// Postpones the task's row before the run, so that it is not retried at once after another crash.
    async fn commit_precaution(&self, precaution: &Precaution) -> Result<(), StorageError> {
        let writes =
            row::postpone(&self.key, &self.row, &precaution.error, precaution.pause, AttemptId::random);
        self.keys.shard.owner.commit(&self.new_lineage(), writes).await
    }

    /// Makes a task that keeps crashing the process a dead letter.
    async fn set_aside(&self, cause: &str, suspect: Option<Suspect>) {
        let shard = &self.keys.shard;
        log_set_aside(shard, &self.row, cause);
        let outcome =
            self.commit(|| row::dead_letter(shard.kind.settings.kind, &self.key, &self.row, cause)).await;
        // Clear the crash counts only after the commit. Until then, they keep the task from running again.
        if outcome.is_ok()
            && let Some(suspect) = suspect
        {
            suspect.clear();
        }
    }

    /// Commits the result, or else the failure. `chosen_pause` is the retry delay that the task asked for, if
    /// any, and `task` is its label in logs. Returns `true` if a result was committed.
    async fn store(
        &self,
        result: Result<TaskOutput, TaskError>,
        chosen_pause: Option<Duration>,
        task: &'static str,
        span: &Span,
    ) -> bool {
        let Self { key, row, .. } = self;
        let Shard { kind, owner, .. } = &*self.keys.shard;
        let error = match result {
            Ok(TaskOutput { version, body }) => {
                let writes = || {
                    let update = Some(Update::Result { id: row.id, version, body: body.clone() });
                    let trace = trace_text(&kind.instruments.context_of(span));
                    let mail = Mail { update, trace, ..Mail::default() };
                    Writes { mail: Some(mail.into()), ..Writes::default() }
                };
                match self.commit(writes).await {
                    // A result that the database refuses is a failure of the run.
                    Err(StorageError::Invalid(why)) => why,
                    outcome => return outcome.is_ok(),
                }
            }
            Err(TaskError::Failed(error)) => error,
            // Another version of the program may be able to read the task, so no failure is counted.
            Err(TaskError::Unreadable(error)) => {
                leasehold_runtime::extension::record_error(span, "unreadable", &error);
                log_postponed(&self.keys.shard, row, &error);
                let pause = row::unreadable_pause(row, kind.backend.database.clock().time());
                self.commit_pause(|| row::postpone(key, row, &error, pause, AttemptId::random)).await;
                return false;
            }
        };

        let lease = owner.term.name();
        let failures = row.failures.saturating_add(1);
        leasehold_runtime::extension::record_error(span, "failed", &error);
        let cause = format!("{task}: {error}");
        leasehold_runtime::log_or_count!(
            warn, target: TARGET, kind.instruments.incidents(), lease, cause: cause,
            "a task has failed, and will run again", task, error, failures
        );
        let failure = || match chosen_pause {
            Some(pause) => row::failure_with_pause(key, row, &error, pause, AttemptId::random),
            None => row::failure(key, row, &error, kind.settings.max_failures, AttemptId::random),
        };
        self.commit_pause(failure).await;
        false
    }

    /// Commits the delay before the next run. If the commit fails, this sleeps while the run still holds its
    /// [`TaskPlace`], so that the task is not restarted immediately.
    async fn commit_pause(&self, writes: impl Fn() -> Writes) {
        let committed = self.commit(writes).await;
        if committed.is_err() {
            sleep(REJECTED_PAUSE).await;
        }
    }

    /// Commits `writes`. A rejection for any reason other than their content is retried, because giving up
    /// would run the task again.
    async fn commit(&self, writes: impl Fn() -> Writes) -> Result<(), StorageError> {
        loop {
            let lineage = self.new_lineage();
            let outcome = self.keys.shard.owner.commit(&lineage, writes()).await;
            if lineage.rejection.get().is_none_or(Rejection::is_caused_by_content) {
                return outcome;
            }
            sleep(REJECTED_PAUSE).await;
        }
    }

    /// Starts a new *lineage*, a chain of commits that depend on each other. Each commit gets its own,
    /// because no commit of a run builds on another.
    fn new_lineage(&self) -> Arc<Lineage> {
        Lineage::new(self.key.clone(), WorkClass::Announced)
    }

    /// Creates the span of this run. It is a child of the turn that stored the task, or only linked to that
    /// turn if the task has failed before.
    fn span(&self, task: &'static str) -> Span {
        let Shard { kind, owner, .. } = &*self.keys.shard;
        let span = tracing::info_span!(
            target: TARGET, parent: None, "entity.task",
            kind = &*kind.name, lease = %owner.term.name(), task, key = kind.key_for_span(&self.key),
            outcome = Empty, otel.status_code = Empty, otel.status_description = Empty, "error.type" = Empty,
        );
        kind.continue_trace(span, &self.row, self.row.failures == 0)
    }
}

/// Polls a task until it completes or exceeds `time_limit`. A crash during a poll counts against `suspect`.
async fn run_in_steps(
    code: TaskCode,
    time_limit: Duration,
    suspect: Option<&Suspect>,
    span: &Span,
) -> Result<TaskOutput, TaskError> {
    let mut steps = Steps::new(code.run, time_limit);
    loop {
        let step = if let Some(suspect) = suspect { suspect.step().await } else { None };
        let (poll, _) = span.in_scope(|| steps.step());
        if let Poll::Ready(result) = poll {
            return result;
        }
        drop(step);
        let waits_for_commit = || false;
        steps.until_ready(waits_for_commit).await.map_err(TaskError::Failed)?;
    }
}

impl Drop for RunReport<'_> {
    fn drop(&mut self) {
        let kind = &self.shard.kind;
        // Enter the span once more, because the exporter takes the last exit from a span as its end.
        self.span.in_scope(|| self.span.record("outcome", self.outcome));
        kind.instruments.entity_task(kind.layout.name(), self.task, self.outcome, self.began.elapsed());
    }
}
