//! The kinds of request that concurrent callers can combine into one statement, and so into one commit.
//!
//! Each statement here takes arrays, and begins each row of its answer with the position of the request that
//! it belongs to. Those that write skip locked rows. A skipped request is then sent on its own, and waits for
//! the lock. The pool gathers and sends the batches.

use crate::{
    entry::Keys,
    statements::{Statement, Statements},
};
use leasehold_core::driver::Key;
use std::sync::Arc;
use tokio_postgres::types::ToSql;

/// The parameters of a batch: one array for each column, with one element for each request.
type Arrays<'a> = Vec<Box<dyn ToSql + Send + Sync + 'a>>;

/// One caller's request within a batch.
pub(crate) trait BatchRequest: Sized + Send + Sync + 'static {
    /// Selects the statement that executes a batch of these requests.
    fn statement(statements: &Statements) -> &Statement;

    /// Returns the parameters of the statement: one array for each column.
    fn arrays(requests: &[Self]) -> Arrays<'_>;
}

/// Splits keys into three array parameters, one for each column of a key.
fn key_arrays<'a>(keys: impl Iterator<Item = &'a Key>) -> Arrays<'a> {
    let Keys { collections, names, items } = keys.collect();
    vec![Box::new(collections), Box::new(names), Box::new(items)]
}

/// Collects one field of all requests into an array parameter.
fn array<'a, R, T: ToSql + Send + Sync + 'a>(
    requests: &'a [R],
    field: impl Fn(&'a R) -> T,
) -> Box<dyn ToSql + Send + Sync + 'a> {
    Box::new(requests.iter().map(field).collect::<Vec<_>>())
}

/// Reads an entry.
pub(crate) struct Get(pub(crate) Key);

impl BatchRequest for Get {
    fn statement(statements: &Statements) -> &Statement {
        &statements.get
    }

    fn arrays(requests: &[Self]) -> Arrays<'_> {
        key_arrays(requests.iter().map(|Self(key)| key))
    }
}

/// Lists all entries that have the same collection and group as this key.
pub(crate) struct List(pub(crate) Key);

impl BatchRequest for List {
    fn statement(statements: &Statements) -> &Statement {
        &statements.list_groups
    }

    fn arrays(requests: &[Self]) -> Arrays<'_> {
        vec![array(requests, |Self(key)| key.collection.as_str()), array(requests, |Self(key)| &*key.group)]
    }
}

/// The state that an entry must be in for a conditional change to apply.
#[derive(Clone, Copy)]
pub(crate) struct ExpectedState {
    pub(crate) version: i64,
    pub(crate) is_live: bool,
}

/// Writes a value. The entry's attachment, a blob stored beside the value, can be kept or removed, but not
/// replaced.
#[derive(Clone)]
pub(crate) struct Put {
    pub(crate) key: Key,
    pub(crate) value: Arc<str>,
    /// A random number stored with the write, by which the writer recognizes it if the answer is lost.
    pub(crate) stamp: i64,
    /// The ttl in seconds.
    pub(crate) ttl: Option<f64>,
    /// The advisory lock key of the writer's session, if the entry is to end with that session.
    pub(crate) session: Option<i64>,
    pub(crate) keeps_attachment: bool,
    /// The notification channel for changes of this entry, if it has one.
    pub(crate) channel: Option<i32>,
    /// With `None`, the entry must be absent, unless the write is unconditional.
    pub(crate) expected: Option<ExpectedState>,
    /// Whether the write applies whatever the state of the entry.
    pub(crate) is_unconditional: bool,
}

impl BatchRequest for Put {
    fn statement(statements: &Statements) -> &Statement {
        &statements.put_all
    }

    fn arrays(requests: &[Self]) -> Arrays<'_> {
        let mut arrays = key_arrays(requests.iter().map(|request| &request.key));
        arrays.extend([
            array(requests, |request| &*request.value),
            array(requests, |request| request.stamp),
            array(requests, |request| request.ttl),
            array(requests, |request| request.session),
            array(requests, |request| request.keeps_attachment),
            array(requests, |request| request.channel),
            array(requests, |request| request.expected.map(|state| state.version)),
            array(requests, |request| request.expected.map(|state| state.is_live)),
            array(requests, |request| request.is_unconditional),
            array(requests, |request| request.key.collection.is_permanent()),
        ]);
        arrays
    }
}

/// Removes an entry, whatever its version.
pub(crate) struct Delete(pub(crate) Key);

impl BatchRequest for Delete {
    fn statement(statements: &Statements) -> &Statement {
        &statements.delete
    }

    fn arrays(requests: &[Self]) -> Arrays<'_> {
        let mut arrays = key_arrays(requests.iter().map(|Self(key)| key));
        // The statement also serves conditional removals. Nulls turn its conditions off.
        let versions = array(requests, |_| None::<i64>);
        let live_flags = array(requests, |_| None::<bool>);
        let ttls = array(requests, |_| None::<f64>);
        arrays.extend([versions, live_flags, ttls]);
        arrays
    }
}

/// Announces a change on a channel.
#[derive(Clone)]
pub(crate) struct Notify {
    pub(crate) channel: String,
    pub(crate) text: String,
}

impl BatchRequest for Notify {
    fn statement(statements: &Statements) -> &Statement {
        &statements.notify
    }

    fn arrays(requests: &[Self]) -> Arrays<'_> {
        vec![array(requests, |request| &*request.channel), array(requests, |request| &*request.text)]
    }
}
