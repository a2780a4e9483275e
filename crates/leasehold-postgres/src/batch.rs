//! Requests of different callers that wait together share one statement, and so one commit.
//!
//! Each statement here takes arrays, and begins each row of its answer with the place of the request that it belongs to. It skips
//! rows that are locked. The caller of such a row then waits for it alone.

use crate::{
    entry::{Keys, request_index},
    pool::{Answer, Pool, Slot},
    statements::{Effect, Statement, Statements},
};
use leasehold_core::{
    StoreErrorKind,
    driver::{
        DriverError, Key,
        link::{Batch, Batcher, Caller},
    },
};
use std::sync::Arc;
use tokio_postgres::types::ToSql;

/// The rows of one request; `None` if it was not carried out, and is to be sent alone.
pub(crate) type Outcome = Option<Result<Answer, DriverError>>;

type Arrays<'a> = Vec<Box<dyn ToSql + Send + Sync + 'a>>;

/// One caller's part of a statement.
pub(crate) trait Part: Sized + Send + Sync + 'static {
    fn statement(statements: &Statements) -> &Statement;

    /// The parameters of the statement.
    fn arrays(parts: &[Self]) -> Arrays<'_>;
}

/// The open batches of a store.
pub(crate) struct Batchers {
    pub(crate) gets: Batcher<Get, Outcome>,
    pub(crate) lists: Batcher<List, Outcome>,
    pub(crate) puts: Batcher<Put, Outcome>,
    pub(crate) deletes: Batcher<Delete, Outcome>,
    pub(crate) notifications: Batcher<Notify, Outcome>,
}

impl Batchers {
    pub(crate) fn new(connections: usize) -> Self {
        // A connection commits one statement at a time, and the first connection is kept for renewals and reads.
        let commits = connections.saturating_sub(1).max(1);
        Self {
            gets: Batcher::default(),
            lists: Batcher::default(),
            puts: Batcher::busy_with(commits),
            deletes: Batcher::busy_with(commits),
            notifications: Batcher::busy_with(1),
        }
    }
}

impl Pool {
    /// Sends a request in a batch, if there are other callers.
    pub(crate) async fn ask_in_batch<P: Part>(
        self: &Arc<Self>,
        caller: &Caller<'_, P, Outcome>,
        part: impl FnOnce() -> P,
    ) -> Outcome {
        if !caller.has_company() {
            return None;
        }
        let spawn = |batch| drop(self.server.runtime.spawn(self.clone().send_batch(batch)));
        caller.join(part(), spawn).await.unwrap_or_else(|error| Some(Err(error)))
    }

    /// Sends a request as a batch of its own.
    pub(crate) async fn ask_apart<P: Part>(&self, part: P) -> Outcome {
        let seat = self.seat_for_batch(P::statement(&self.server.statements), 1).await;
        self.ask_parts(seat.as_ref().map(|seat| seat.slot), &[part]).await.pop().flatten()
    }

    async fn send_batch<P: Part>(self: Arc<Self>, mut batch: Batch<P, Outcome>) {
        let size = batch.gather().await;
        let seat = self.seat_for_batch(P::statement(&self.server.statements), size).await;
        let slot = seat.as_ref().map(|seat| seat.slot);
        batch.send(async |parts: Vec<P>| self.ask_parts(slot, &parts).await).await;
    }

    async fn ask_parts<P: Part>(&self, slot: Result<&Slot, &DriverError>, parts: &[P]) -> Vec<Outcome> {
        let slot = match slot {
            Ok(slot) => slot,
            Err(error) => return parts.iter().map(|_| Some(Err(error.clone()))).collect(),
        };
        let (statement, arrays) = (P::statement(&self.server.statements), P::arrays(parts));
        let values: Vec<&(dyn ToSql + Sync)> = arrays.iter().map(|array| &**array as _).collect();
        let Answer { rows, earlier } = match self.ask(slot, statement, &values).await {
            Ok(answer) => answer,
            Err(error) => return parts.iter().map(|_| outcome_of_error(&error, statement)).collect(),
        };
        let mut answers: Vec<_> =
            parts.iter().map(|_| Answer { rows: Vec::new(), earlier: earlier.clone() }).collect();
        for row in rows {
            if let Some(answer) = request_index(&row).ok().and_then(|at| answers.get_mut(at)) {
                answer.rows.push(row);
            }
        }
        answers.into_iter().map(|answer| Some(Ok(answer))).collect()
    }
}

/// The server rolls back a whole statement for one of its rows, for example if a trigger refuses that row.
fn outcome_of_error(error: &DriverError, statement: &Statement) -> Outcome {
    let may_have_written = error.is_unknown() && statement.effect != Effect::None;
    let is_of_the_server = matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_));
    (may_have_written || is_of_the_server).then(|| Err(error.clone()))
}

fn keys<'a>(keys: impl Iterator<Item = &'a Key>) -> Arrays<'a> {
    let Keys { collections, names, items } = keys.collect();
    vec![Box::new(collections), Box::new(names), Box::new(items)]
}

fn array<'a, P, T: ToSql + Send + Sync + 'a>(
    parts: &'a [P],
    field: impl Fn(&'a P) -> T,
) -> Box<dyn ToSql + Send + Sync + 'a> {
    Box::new(parts.iter().map(field).collect::<Vec<_>>())
}

/// Reads an entry.
pub(crate) struct Get(pub(crate) Key);

impl Part for Get {
    fn statement(statements: &Statements) -> &Statement {
        &statements.get
    }

    fn arrays(parts: &[Self]) -> Arrays<'_> {
        keys(parts.iter().map(|part| &part.0))
    }
}

/// Lists the group of this key.
pub(crate) struct List(pub(crate) Key);

impl Part for List {
    fn statement(statements: &Statements) -> &Statement {
        &statements.list_groups
    }

    fn arrays(parts: &[Self]) -> Arrays<'_> {
        vec![array(parts, |part| part.0.collection.as_str()), array(parts, |part| &*part.0.group)]
    }
}

/// Writes a value, but no new attachment.
#[derive(Clone)]
pub(crate) struct Put {
    pub(crate) key: Key,
    pub(crate) value: Arc<str>,
    pub(crate) stamp: i64,
    /// In seconds.
    pub(crate) ttl: Option<f64>,
    pub(crate) session: Option<i64>,
    pub(crate) keeps_attachment: bool,
    pub(crate) channel: Option<i32>,
    /// The version that the entry must have, and whether it must be live.
    pub(crate) seen: Option<(i64, bool)>,
    /// Whether it overwrites any entry.
    pub(crate) always: bool,
}

impl Part for Put {
    fn statement(statements: &Statements) -> &Statement {
        &statements.put_all
    }

    fn arrays(parts: &[Self]) -> Arrays<'_> {
        let mut arrays = keys(parts.iter().map(|part| &part.key));
        arrays.extend([
            array(parts, |part| &*part.value),
            array(parts, |part| part.stamp),
            array(parts, |part| part.ttl),
            array(parts, |part| part.session),
            array(parts, |part| part.keeps_attachment),
            array(parts, |part| part.channel),
            array(parts, |part| part.seen.map(|(version, _)| version)),
            array(parts, |part| part.seen.map(|(_, live)| live)),
            array(parts, |part| part.always),
            array(parts, |part| part.key.collection.is_permanent()),
        ]);
        arrays
    }
}

/// Removes an entry, whatever its version.
pub(crate) struct Delete(pub(crate) Key);

impl Part for Delete {
    fn statement(statements: &Statements) -> &Statement {
        &statements.delete
    }

    fn arrays(parts: &[Self]) -> Arrays<'_> {
        let mut arrays = keys(parts.iter().map(|part| &part.0));
        arrays.extend([
            array(parts, |_| None::<i64>),
            array(parts, |_| None::<bool>),
            array(parts, |_| None::<f64>),
        ]);
        arrays
    }
}

/// Announces a change on a channel.
#[derive(Clone)]
pub(crate) struct Notify {
    pub(crate) channel: String,
    pub(crate) text: String,
}

impl Part for Notify {
    fn statement(statements: &Statements) -> &Statement {
        &statements.notify
    }

    fn arrays(parts: &[Self]) -> Arrays<'_> {
        vec![array(parts, |part| &*part.channel), array(parts, |part| &*part.text)]
    }
}
