//! Runs a task in its place, and commits its result. That makes the row a due timer, so a handler that fails does not repeat the
//! work, and the result of a cancelled task finds no row.

use super::{
    Keys,
    after_commit::{REJECTED_PAUSE, log_put_off, log_set_aside, log_suspect},
    handler::{RunEvents, RunFacts, TaskCode, TaskError},
    row::{self, Verdict},
    steps::Steps,
};
use crate::{
    StorageError, TARGET,
    commit::{Lineage, Rejection, Sort, Writes},
    database::messages::{Mail, Message, Update, trace_text},
    lock,
    shard::{Running, Shard, Suspect, TaskPlace, Wanted},
};
use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable};
use leasehold::store::AttemptId;
use leasehold_service::extension::Hold;
use std::{pin::pin, sync::Arc, task::Poll, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tracing::{Span, field::Empty};

/// How long a result that is not committed delays a handoff.
const COMMIT_WITHIN: Duration = Duration::from_secs(2);

struct TaskRun {
    keys: Arc<Keys>,
    key: Arc<str>,
    row: Message,
    timeout: Duration,
}

/// Reports a run, also one that is dropped.
struct Report<'a> {
    shard: &'a Shard,
    span: &'a Span,
    task: &'static str,
    outcome: &'static str,
    began: Instant,
}

/// Unless the shard is being handed over. The row then stays due.
pub(super) fn start(
    keys: &Arc<Keys>,
    key: &Arc<str>,
    row: Message,
    mut place: TaskPlace,
    suspect: Option<Suspect>,
) {
    let shard = &keys.shard;
    let Some(hold) = shard.outlet.hold().filter(|_| !shard.kind.places.running(key).contains(&row.id)) else {
        return;
    };
    let ((abort, registration), name) = (AbortHandle::new_pair(), row.name.clone().unwrap_or_default());
    let events = RunEvents::new(shard.outlet.clone(), key.clone(), name.clone());
    let closed = events.clone();
    let cancel = Box::new(move || {
        closed.close();
        abort.abort();
    });
    let timeout = keys.common.runner.task_timeout(row.task.as_deref().unwrap_or_default());
    place.occupy(Running {
        row: row.id,
        name,
        failures: row.failures,
        began: Instant::now(),
        timeout,
        cancel,
    });
    let (run, due, key) =
        (TaskRun { keys: keys.clone(), key: key.clone(), row, timeout }, shard.kind.due.clone(), key.clone());
    shard.owner.term.spawn(async move {
        let has_result = Abortable::new(run.run(events, suspect, hold), registration).await;
        // A page leaves out the rows that have a place.
        drop(place);
        if has_result == Ok(true) {
            due.wake(Sort::Announced, key, Wanted::rows());
        }
    });
}

impl TaskRun {
    /// Returns whether a result was committed.
    async fn run(mut self, events: RunEvents, suspect: Option<Suspect>, hold: Hold) -> bool {
        let (keys, body) = (self.keys.clone(), std::mem::take(&mut self.row.body));
        let (Self { key, row, .. }, shard) = (&self, &*keys.shard);
        match suspect.as_ref().map(|suspect| (suspect, row::verdict(suspect.counts()))) {
            None => {}
            Some((suspect, Verdict::Run)) => log_suspect(shard, row, suspect),
            Some((suspect, Verdict::RunAfter(precaution))) => {
                log_suspect(shard, row, suspect);
                let writes = row::put_off(key, row, &precaution.error, precaution.pause, AttemptId::random);
                if self.commit_once(writes).await.is_err() {
                    return false;
                }
            }
            Some((_, Verdict::SetAside(cause))) => {
                log_set_aside(shard, row, &cause);
                let written =
                    self.commit(|| row::dead_letter(shard.kind.settings.kind, key, row, &cause)).await;
                // A crash before the commit must find the verdict still there.
                if written.is_ok()
                    && let Some(suspect) = suspect
                {
                    suspect.clear();
                }
                return false;
            }
        }

        let pause = Arc::default();
        let facts = RunFacts {
            key: key.clone(),
            id: row.task_id.clone().unwrap_or_default(),
            failures: row.failures,
            events,
            pause: Arc::clone(&pause),
        };
        let code = keys.common.runner.task(row.task.as_deref().unwrap_or_default(), body, facts);
        let (task, span) = (code.kind, shard.kind.instruments.own(self.span(code.kind)));
        shard.kind.instruments.entity_attempt(shard.kind.layout.name(), "task", row.failures);
        let mut report = Report { shard, span: &span, task, outcome: "dropped", began: Instant::now() };
        let result = run_in_steps(code, self.timeout, suspect.as_ref(), &span).await;
        report.outcome = if result.is_ok() { "ok" } else { "failed" };
        drop(report);
        suspect.into_iter().for_each(Suspect::clear);

        let pause = *lock(&pause);
        let mut stored = pin!(self.store(result, pause, task, &span));
        let early = timeout(COMMIT_WITHIN, &mut stored).await;
        drop(hold);
        match early {
            Ok(has_result) => has_result,
            Err(_) => stored.await,
        }
    }

    /// Commits the result, or else the failure.
    async fn store(
        &self,
        result: Result<(i64, Bytes), TaskError>,
        pause: Option<Duration>,
        task: &'static str,
        span: &Span,
    ) -> bool {
        let (Self { key, row, .. }, Shard { kind, owner, .. }) = (self, &*self.keys.shard);
        let error = match result {
            Ok((version, body)) => {
                let writes = || {
                    let update = Some(Update::Result { id: row.id, version, body: body.clone() });
                    let trace = trace_text(&kind.instruments.context_of(span));
                    Writes {
                        mail: Some(Mail { update, trace, ..Mail::default() }.into()),
                        ..Writes::default()
                    }
                };
                match self.commit(writes).await {
                    Err(StorageError::Invalid(why)) => why,
                    written => return written.is_ok(),
                }
            }
            Err(TaskError::Failed(error)) => error,
            Err(TaskError::Unreadable(error)) => {
                span.record("otel.status_code", "ERROR").record("otel.status_description", &error);
                log_put_off(&self.keys.shard, row, &error);
                let pause = row::unreadable_pause(row, kind.backend.database.clock().time());
                self.commit_pause(|| row::put_off(key, row, &error, pause, AttemptId::random)).await;
                return false;
            }
        };
        let (lease, failures) = (owner.term.name(), row.failures.saturating_add(1));
        span.record("otel.status_code", "ERROR").record("otel.status_description", &error);
        tracing::warn!(target: TARGET, %lease, task, error, failures, "a task has failed, and will run again");
        let failure = || match pause {
            Some(pause) => row::failure_with_pause(key, row, &error, pause, AttemptId::random),
            None => row::failure(key, row, &error, kind.settings.max_failures, AttemptId::random),
        };
        self.commit_pause(failure).await;
        false
    }

    /// If the pause cannot be stored, the run keeps its place for a while, so that the task does not come again at once.
    async fn commit_pause(&self, writes: impl Fn() -> Writes) {
        if self.commit(writes).await.is_err() {
            sleep(REJECTED_PAUSE).await;
        }
    }

    /// Tries again while the cause of a rejection is not in what is written, because the run must not be repeated for that.
    async fn commit(&self, writes: impl Fn() -> Writes) -> Result<(), StorageError> {
        loop {
            let lineage = Lineage::new(self.key.clone(), Sort::Announced);
            let written = self.keys.shard.owner.commit(&lineage, writes()).await;
            if lineage.rejection.get().is_none_or(Rejection::is_of_content) {
                return written;
            }
            sleep(REJECTED_PAUSE).await;
        }
    }

    async fn commit_once(&self, writes: Writes) -> Result<(), StorageError> {
        self.keys.shard.owner.commit(&Lineage::new(self.key.clone(), Sort::Announced), writes).await
    }

    fn span(&self, task: &'static str) -> Span {
        let Shard { kind, owner, .. } = &*self.keys.shard;
        let span = tracing::info_span!(
            target: TARGET, parent: None, "entity.task",
            kind = &*kind.name, lease = %owner.term.name(), task, key = kind.key_for_span(&self.key), outcome = Empty,
            otel.status_code = Empty, otel.status_description = Empty,
        );
        kind.continue_trace(span, &self.row, self.row.failures == 0)
    }
}

async fn run_in_steps(
    code: TaskCode,
    timeout: Duration,
    suspect: Option<&Suspect>,
    span: &Span,
) -> Result<(i64, Bytes), TaskError> {
    let mut steps = Steps::new(code.run, timeout);
    loop {
        let step = if let Some(suspect) = suspect { suspect.step().await } else { None };
        if let Poll::Ready(result) = span.in_scope(|| steps.step()) {
            return result;
        }
        drop(step);
        steps.until_ready(|| false).await.map_err(TaskError::Failed)?;
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        let kind = &self.shard.kind;
        // The exporter takes the last exit from a span as its end.
        self.span.in_scope(|| self.span.record("outcome", self.outcome));
        kind.instruments.entity_task(kind.layout.name(), self.task, self.outcome, self.began.elapsed());
    }
}
