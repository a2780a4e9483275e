//! What follows when the committer is done with a turn: its reply, its events, its tasks and timers, or the count of its failure.

use super::{Keys, call::Call, machine::Ending, row};
use crate::{
    StorageError, TARGET,
    commit::{Lineage, Rejection, Sort},
    database::messages::{Mail, Message},
    error::turn_error,
    shard::{LONGEST_PAUSE, Shard, Suspect, Ticket, Wanted},
};
use bytes::Bytes;
use leasehold_service::Reason;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

/// How long a row waits after its commit was rejected. Each attempt costs the other keys a batch.
pub(super) const REJECTED_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct AfterCommit {
    pub(super) keys: Arc<Keys>,
    pub(super) lineage: Arc<Lineage>,
    pub(super) mail: Option<Arc<Mail>>,
    pub(super) events: Vec<Bytes>,
    pub(super) concern: Concern,
}

pub(super) enum Concern {
    /// With its answer.
    Call(Box<Call>, Result<Bytes, Reason>),
    Row {
        row: Box<Message>,
        ticket: Option<Arc<Ticket>>,
        /// Set if the turn sets the row aside.
        convict: Option<Suspect>,
    },
}

impl AfterCommit {
    /// After an error other than a rejection, the term ends. A call is then dropped, so that its proxy repeats it.
    pub(super) fn run(self, result: Result<(), StorageError>) {
        let Self { keys, lineage, mail, events, concern } = self;
        let (shard, key) = (&keys.shard, &lineage.key);
        let is_rejected = matches!(result, Err(StorageError::Invalid(_)));
        let blame = if is_rejected { lineage.take_blame() } else { None };
        // Before the events, so that a cancelled task publishes nothing after them.
        let mail = mail.filter(|_| result.is_ok());
        mail.iter().for_each(|mail| shard.kind.places.cancel(key, mail));
        if !events.is_empty() && (result.is_ok() || is_rejected) {
            shard.outlet.settle(key, if is_rejected { &[] } else { &events });
        }
        let needs_recovery = blame.is_some() && matches!(concern, Concern::Row { .. });
        let recovery = needs_recovery.then(|| watch::Sender::new(()));
        keys.update(key, |active| {
            active.key.end();
            if let Some(recovery) = &recovery {
                active.recovery = Some(recovery.subscribe());
            }
        });
        // Only now, because a page leaves out the names that an uncommitted turn has set.
        if let Some(mail) = mail {
            shard.kind.places.add_started(key, &mail);
            wake_for_timers(shard, key, &mail);
        }
        match (concern, result) {
            (Concern::Call(call, Ok(reply)), Ok(())) if call.header.watch => {
                call.inner.answer(shard.outlet.with_position(&reply));
            }
            (Concern::Call(call, Ok(reply)), Ok(())) => call.inner.answer(reply),
            (Concern::Call(call, Err(reason)), Ok(())) => call.inner.refuse(reason),
            (Concern::Call(call, _), Err(StorageError::Invalid(why))) => {
                call.inner.refuse(lineage.rejection.get().map_or_else(|| turn_error(why), Rejection::reason));
            }
            (Concern::Row { convict: Some(convict), .. }, Ok(())) => convict.clear(),
            (Concern::Row { row, ticket, .. }, Err(_))
                if let Some((blame, recovery)) = blame.zip(recovery) =>
            {
                let error = blame.is_of_content().then(|| blame.why.clone());
                shard.owner.term.spawn(recover(keys.clone(), lineage.clone(), row, error, ticket, recovery));
            }
            _ => {}
        }
    }
}

/// Follows the rejection of a row's turn. That is a failure only if there is an `error` in what it has written.
async fn recover(
    keys: Arc<Keys>,
    rejected: Arc<Lineage>,
    row: Box<Message>,
    error: Option<String>,
    ticket: Option<Arc<Ticket>>,
    recovery: watch::Sender<()>,
) {
    let (shard, key) = (&keys.shard, &rejected.key);
    if let Some(error) = error {
        log_failure(shard, &row, &error);
        let writes = row::failure(key, &row, &error, shard.kind.settings.max_failures);
        // If this is rejected too, the committer has logged that, and the row comes again as it was.
        let _ = shard.owner.commit(&Lineage::new(key.clone(), rejected.sort), writes).await;
    }
    keys.update(key, |active| active.recovery = None);
    drop(recovery);
    ticket.iter().for_each(|ticket| ticket.step_aside());
    sleep(REJECTED_PAUSE).await;
}

/// For those that the search would find too late.
fn wake_for_timers(shard: &Shard, key: &Arc<str>, mail: &Mail) {
    let timers = mail.sent.iter().filter(|new| new.name.is_some() && new.task.is_none());
    let delays = timers.map(|new| new.due.delay(shard.kind.backend.database.clock().time()));
    for delay in delays.filter(|delay| *delay <= LONGEST_PAUSE) {
        let (due, key) = (shard.kind.due.clone(), key.clone());
        let wake = move || due.wake(Sort::Announced, key, Wanted::rows());
        if delay.is_zero() {
            wake();
            continue;
        }
        shard.owner.term.spawn(async move {
            // The database rounds its times.
            sleep(delay + Duration::from_millis(2)).await;
            wake();
        });
    }
}

/// A row has no caller who would learn of its failure.
pub(super) fn log_ending(shard: &Shard, row: &Message, ending: &Ending) {
    match ending {
        Ending::Failed { error, .. } => log_failure(shard, row, error),
        Ending::PutOff { error, .. } => log_put_off(shard, row, error),
        Ending::SetAside(cause) => log_set_aside(shard, row, cause),
        Ending::Done(_) | Ending::Repeated(_) => {}
    }
}

fn log_failure(shard: &Shard, row: &Message, error: &str) {
    let (lease, failures) = (shard.owner.term.name(), row.failures.saturating_add(1));
    if row.is_alarm() {
        tracing::warn!(target: TARGET, %lease, error, failures, "an alarm has failed, and will come again");
    } else if row::is_last_try(row, shard.kind.settings.max_failures) {
        tracing::error!(target: TARGET, %lease, error, failures, id = row.id, "a message has become a dead letter");
    } else {
        tracing::warn!(target: TARGET, %lease, error, failures, id = row.id, "a message has failed, and will come again");
    }
}

pub(super) fn log_put_off(shard: &Shard, row: &Message, error: &str) {
    let lease = shard.owner.term.name();
    tracing::warn!(target: TARGET, %lease, error, trigger = row.trigger(), id = row.id, "work waits for a program that can read it");
}

pub(super) fn log_set_aside(shard: &Shard, row: &Message, error: &str) {
    let (lease, trigger, id) =
        (shard.owner.term.name(), row.trigger(), (!row.is_set_alarm()).then_some(row.id));
    tracing::error!(target: TARGET, %lease, error, trigger, id, "work that ends its process has become a dead letter");
}

/// Names work that has been under way at several crashes, before it may cause the next.
pub(super) fn log_suspect(shard: &Shard, row: &Message, suspect: &Suspect) {
    let (lease, trigger, id) =
        (shard.owner.term.name(), row.trigger(), (!row.is_set_alarm()).then_some(row.id));
    if let crashes @ 2.. = suspect.interruptions() {
        tracing::warn!(target: TARGET, %lease, trigger, id, crashes, "work that was under way at several crashes runs again");
    }
}
