//! Completes a turn when its commit has ended. After a success, it sends the reply and the events, and
//! schedules the new tasks and timers. After a rejection, it tells the caller, or records the failure of the
//! row.
//!
//! A *turn* is one run of a handler, for a call or a *row* (a stored message, timer, task result or alarm).
//! The [parent module](super) defines pages, tickets and lineages.

use super::{
    Keys,
    call::Call,
    machine::{CommitResult, Ending, FollowUp},
    row,
};
use crate::{
    StorageError, TARGET,
    commit::{Lineage, Rejection, WorkClass},
    database::messages::{Mail, Message},
    error::turn_error,
    shard::{CrashCounts, LONGEST_PAUSE, PageRequest, PageTicket, Shard, Suspect},
};
use bytes::Bytes;
use leasehold_core::AttemptId;
use leasehold_runtime::log_or_count;
use leasehold_service::Reason;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

/// How long a row waits after its commit was rejected. Each rejection also fails the batch that it shares
/// with other keys, so it must not be retried at once.
pub(super) const REJECTED_PAUSE: Duration = Duration::from_secs(1);
/// The extra delay before a key is woken for its timer. The database rounds both the due time and the current
/// time to milliseconds. A key that is woken too early finds nothing.
const TIMER_MARGIN: Duration = Duration::from_millis(2);
/// Work is logged once this many crashes have interrupted it. A single interruption means little, because a
/// crash interrupts all work that is running.
const MIN_INTERRUPTIONS_TO_LOG: i64 = 2;

/// The state of the callback that the batcher runs when a turn's commit has ended.
pub(super) struct AfterCommit {
    pub(super) keys: Arc<Keys>,
    pub(super) lineage: Arc<Lineage>,
    /// The turn's changes to messages, timers and tasks.
    pub(super) mail: Option<Arc<Mail>>,
    pub(super) events: Vec<Bytes>,
    pub(super) source: TurnSource,
}

/// What the turn was for.
pub(super) enum TurnSource {
    /// A call, and its answer.
    Call(Box<Call>, Result<Bytes, Reason>),
    /// A stored row.
    Row {
        row: Box<Message>,
        /// Held until the commit ends, to stop the key from reading another page that would contain this row.
        ticket: Option<Arc<PageTicket>>,
        /// Set if the turn makes the row a dead letter for crashing the process. Its crash count is cleared
        /// after the commit.
        set_aside: Option<Suspect>,
    },
}

/// Records the failure of a row whose commit was rejected. The key's driver waits meanwhile. The wait ends
/// when this is dropped, so that it also ends if the task is aborted.
struct Recovery {
    keys: Arc<Keys>,
    rejected: Arc<Lineage>,
    /// The driver waits until this is dropped.
    _signal: watch::Sender<()>,
}

/// Classifies the result of a commit. `Invalid` is a definite rejection, and any other error is treated as an
/// unknown outcome.
pub(super) const fn commit_result_of(result: &Result<(), StorageError>) -> CommitResult {
    match result {
        Ok(()) => CommitResult::Committed,
        Err(StorageError::Invalid(_)) => CommitResult::Rejected,
        Err(_) => CommitResult::Unknown,
    }
}

impl AfterCommit {
    /// Completes the turn, given the `result` of its commit.
    pub(super) fn run(self, result: Result<(), StorageError>) {
        let Self { keys, lineage, mail, events, source } = self;
        let shard = &keys.shard;
        let key = &lineage.key;
        let commit_result = commit_result_of(&result);
        let committed_mail = if commit_result == CommitResult::Committed { mail } else { None };
        // Cancel tasks before publishing, so that no event of a cancelled task follows this turn's events.
        if let Some(mail) = &committed_mail {
            shard.kind.places.cancel(key, mail);
        }
        publish_events(shard, key, &events, commit_result);
        let (follow_up, recovery) = end_submission(&keys, &lineage, commit_result);
        // The new rows are announced only now, because a page leaves out the timers and tasks that an
        // uncommitted turn has set.
        if let Some(mail) = committed_mail {
            shard.kind.places.add_started(key, &mail);
            wake_for_timers(shard, key, &mail);
        }
        match source {
            TurnSource::Call(call, answer) => answer_call(shard, &lineage, call, answer, result),
            TurnSource::Row { row, ticket, set_aside } => {
                if follow_up == FollowUp::ClearMark
                    && let Some(set_aside) = set_aside
                {
                    set_aside.clear();
                }
                if let Some(recovery) = recovery {
                    shard.owner.term.spawn(recovery.run(row, ticket));
                }
            }
        }
    }
}

/// Publishes the turn's events if it was committed. A known outcome also settles the *promise* made at
/// submission, which records that events are pending.
fn publish_events(shard: &Shard, key: &str, events: &[Bytes], commit_result: CommitResult) {
    if events.is_empty() {
        return;
    }
    match commit_result {
        CommitResult::Committed => shard.outlet.settle(key, events),
        CommitResult::Rejected => shard.outlet.settle(key, &[]),
        // The promise stays open, so subscribers are told that events may be missing when the term ends.
        CommitResult::Unknown => {}
    }
}

/// Tells the machine that its oldest submission has ended, and begins the recovery that it may ask for.
fn end_submission(
    keys: &Arc<Keys>,
    lineage: &Arc<Lineage>,
    commit_result: CommitResult,
) -> (FollowUp, Option<Recovery>) {
    keys.update(&lineage.key, |active| {
        let follow_up = active.machine.end(commit_result);
        if follow_up != FollowUp::Recover {
            return (follow_up, None);
        }
        let (signal, receiver) = watch::channel(());
        active.recovery = Some(receiver);
        (follow_up, Some(Recovery { keys: keys.clone(), rejected: lineage.clone(), _signal: signal }))
    })
}

/// Sends the handler's `answer` if the commit's `result` is `Ok`, and refuses the call after a rejection.
fn answer_call(
    shard: &Shard,
    lineage: &Lineage,
    call: Box<Call>,
    answer: Result<Bytes, Reason>,
    result: Result<(), StorageError>,
) {
    match (result, answer) {
        (Ok(()), Ok(reply)) if call.header.watch => call.inner.answer(shard.outlet.with_position(&reply)),
        (Ok(()), Ok(reply)) => call.inner.answer(reply),
        (Ok(()), Err(reason)) => call.inner.refuse(reason),
        (Err(StorageError::Invalid(why)), _) => {
            let reason = lineage.rejection.get().map_or_else(|| turn_error(why), Rejection::reason);
            call.inner.refuse(reason);
        }
        // The term ends after any other error. The call is dropped, so that the caller's proxy retries it.
        (Err(_), _) => {}
    }
}

impl Recovery {
    /// Stores a failed attempt for the row if its turn's writes caused the rejection. Then delays the key's
    /// next page by [`REJECTED_PAUSE`].
    async fn run(self, row: Box<Message>, ticket: Option<Arc<PageTicket>>) {
        let shard = &self.keys.shard;
        let key = &self.rejected.key;
        if let Some(rejection) = self.rejected.rejection.get() {
            let failure_writes = self.keys.update(key, |active| {
                active.machine.submit_recovery(&row, rejection, &shard.kind.settings, AttemptId::random)
            });
            if let Some(writes) = failure_writes {
                log_failure(shard, &row, &rejection.why);
                // An error needs no handling: the batcher logs it, and the row is retried unchanged.
                let _ = shard.owner.commit(&Lineage::new(key.clone(), self.rejected.class), writes).await;
            }
        }
        // Let the driver go on with calls.
        drop(self);
        // The ticket is held through the sleep. The key reads no page meanwhile, so the row is delayed even
        // if nothing was written. Only the permit is released, for other keys.
        if let Some(ticket) = &ticket {
            ticket.release_permit();
        }
        sleep(REJECTED_PAUSE).await;
    }
}

impl Drop for Recovery {
    fn drop(&mut self) {
        self.keys.update(&self.rejected.key, |active| {
            active.machine.end_recovery();
            active.recovery = None;
        });
    }
}

/// Wakes the key for those new timers that may be due before the next periodic search of the database.
fn wake_for_timers(shard: &Shard, key: &Arc<str>, mail: &Mail) {
    for timer in mail.sent.iter().filter(|new| new.name.is_some() && new.task.is_none()) {
        let delay = timer.due.delay(shard.kind.backend.database.clock().time());
        if delay.is_zero() {
            shard.kind.due.wake(WorkClass::Announced, key.clone(), PageRequest::rows());
        } else if delay <= LONGEST_PAUSE {
            let due = shard.kind.due.clone();
            let key = key.clone();
            shard.owner.term.spawn(async move {
                sleep(delay + TIMER_MARGIN).await;
                due.wake(WorkClass::Announced, key, PageRequest::rows());
            });
        }
    }
}

/// Logs the ending of a row's turn if it was unsuccessful, because no caller would learn of it.
pub(super) fn log_ending(shard: &Shard, row: &Message, ending: &Ending) {
    match ending {
        Ending::Failed { error, .. } => log_failure(shard, row, error),
        Ending::Postponed { error, .. } => log_postponed(shard, row, error),
        Ending::SetAside(cause) => log_set_aside(shard, row, cause),
        Ending::Done(_) | Ending::Repeated(_) => {}
    }
}

fn log_failure(shard: &Shard, row: &Message, error: &str) {
    let lease = shard.owner.term.name();
    let incidents = shard.kind.instruments.incidents();
    let failures = row.failures.saturating_add(1);
    let trigger = row.trigger();
    let cause = format!("{trigger}: {error}");
    if row.is_alarm() {
        log_or_count!(
            warn, target: TARGET, incidents, lease, cause: cause,
            "an alarm has failed, and will come again", error, failures
        );
    } else if row::is_last_try(row, shard.kind.settings.max_failures) {
        log_or_count!(
            error, target: TARGET, incidents, lease, cause: cause,
            "a message has become a dead letter", error, trigger, failures, id = row.id
        );
    } else {
        log_or_count!(
            warn, target: TARGET, incidents, lease, cause: cause,
            "a message has failed, and will come again", error, trigger, failures, id = row.id
        );
    }
}

pub(super) fn log_postponed(shard: &Shard, row: &Message, error: &str) {
    let lease = shard.owner.term.name();
    let incidents = shard.kind.instruments.incidents();
    let trigger = row.trigger();
    let cause = format!("{trigger}: {error}");
    log_or_count!(
        warn, target: TARGET, incidents, lease, cause: cause,
        "work waits for a program that can read it", error, trigger, id = row.id
    );
}

pub(super) fn log_set_aside(shard: &Shard, row: &Message, error: &str) {
    let lease = shard.owner.term.name();
    let trigger = row.trigger();
    let id = logged_id(row);
    tracing::error!(
        target: TARGET, %lease, error, trigger, id,
        "work that ends its process has become a dead letter"
    );
}

/// Warns before running work that several crashes have interrupted, since it may crash the process again.
pub(super) fn log_suspect(shard: &Shard, row: &Message, counts: CrashCounts) {
    let crashes = counts.interruptions;
    if crashes >= MIN_INTERRUPTIONS_TO_LOG {
        let lease = shard.owner.term.name();
        let trigger = row.trigger();
        let id = logged_id(row);
        tracing::warn!(
            target: TARGET, %lease, trigger, id, crashes,
            "work that was under way at several crashes runs again"
        );
    }
}

/// The id of a row for the log. A row of the alarm table has none that an operator could use.
const fn logged_id(row: &Message) -> Option<i64> {
    if row.is_in_alarm_table() { None } else { Some(row.id) }
}
