//! Where consumers keep their offsets. Only our own crates implement this, so it may change.

use crate::{
    BoxFuture, FencedError,
    resource::{Access, Resource},
};
use std::{error::Error, time::Duration};

/// The position of a row for which nobody has chosen a start.
pub const UNDECIDED: &str = "?";
/// The position before the oldest record.
pub const OLDEST: &str = "";
/// Precedes the position of a paused row. A source that compares offsets as texts takes it to be beyond its end.
pub const PAUSED: &str = "~paused ";
/// The position of a former name begins with this, and ends with the new name.
pub const RENAMED: &str = "~renamed ";

/// Identifies the row of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The name of the consumer.
    pub consumer: String,
    /// The name of the source.
    pub source: String,
}

/// The kinds of obstacle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The handler or its commit has failed for a batch.
    Record,
    /// The handler's `resume` has failed.
    Resume,
    /// The source does not continue at the offset, or has broken its contract.
    Gap,
    /// The feed is not new, and nobody has said where to start.
    Start,
    /// The offset is that of another environment.
    Shared,
    /// The source cannot be read.
    Source,
    /// One of the consumer's own statements has failed, or the connection of a transaction.
    Database,
}

impl Cause {
    /// Returns the value for the row, logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Record => "record",
            Self::Resume => "resume",
            Self::Gap => "gap",
            Self::Start => "start",
            Self::Shared => "shared",
            Self::Source => "source",
            Self::Database => "database",
        }
    }

    /// Returns `None` for a value that only a later release knows.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let all =
            [Self::Record, Self::Resume, Self::Gap, Self::Start, Self::Shared, Self::Source, Self::Database];
        all.into_iter().find(|cause| cause.as_str() == text)
    }

    /// Returns whether the user's handler has failed.
    #[must_use]
    pub const fn is_handler(self) -> bool {
        matches!(self, Self::Record | Self::Resume)
    }

    /// Returns whether the fault usually hits all partitions at once.
    #[must_use]
    pub const fn is_outage(self) -> bool {
        matches!(self, Self::Source | Self::Database)
    }
}

/// What is stored about one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The offset of the last committed record, [`OLDEST`] or [`UNDECIDED`]. It may be [`PAUSED`].
    pub position: String,
    /// The position that passes over the obstacle of a stall, and repeats no record.
    pub skip_to: Option<String>,
    /// The kind of that obstacle.
    pub cause: Option<String>,
    /// Why the partition is stalled, and what to do.
    pub error: Option<String>,
    /// The last replicas that have met the obstacle, one on each line.
    pub failed_on: Option<String>,
    /// Identifies the batch that has written the row, so that its consumer knows its own commit. It also says
    /// whose row this is, in a form that only the consumer interprets.
    pub batch_id: Option<String>,
}

impl Row {
    /// The columns, in the order of [`values`](Self::values).
    pub const COLUMNS: &str = "position, skip_to, cause, error, failed_on, batch_id";

    /// Returns a row without a stall.
    #[must_use]
    pub fn at(position: impl Into<String>) -> Self {
        Self {
            position: position.into(),
            skip_to: None,
            cause: None,
            error: None,
            failed_on: None,
            batch_id: None,
        }
    }

    /// Reads a row, given a function that returns the value of each column by its index.
    ///
    /// # Errors
    /// That of `value`.
    pub fn decode<E>(value: impl Fn(usize) -> Result<Option<String>, E>) -> Result<Self, E> {
        Ok(Self {
            position: value(0)?.unwrap_or_else(|| UNDECIDED.to_owned()),
            skip_to: value(1)?,
            cause: value(2)?,
            error: value(3)?,
            failed_on: value(4)?,
            batch_id: value(5)?,
        })
    }

    /// Returns the values of the columns.
    #[must_use]
    pub fn values(&self) -> [Option<&str>; 6] {
        [
            Some(&self.position),
            self.skip_to.as_deref(),
            self.cause.as_deref(),
            self.error.as_deref(),
            self.failed_on.as_deref(),
            self.batch_id.as_deref(),
        ]
    }

    /// Returns whether an operator has paused the partition.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.position.starts_with(PAUSED)
    }

    /// Returns the position that the row has after any pause.
    #[must_use]
    pub fn unpaused_position(&self) -> &str {
        self.position.strip_prefix(PAUSED).unwrap_or(&self.position)
    }

    /// Returns the name to which an operator has moved the offset.
    #[must_use]
    pub fn new_name(&self) -> Option<&str> {
        self.position.strip_prefix(RENAMED)
    }

    /// Returns the kind of the obstacle, if there is one and this release knows it.
    #[must_use]
    pub fn known_cause(&self) -> Option<Cause> {
        Cause::parse(self.cause.as_deref()?)
    }

    /// Returns whether the handlers of several replicas have failed at this position, which is then the fault
    /// of none. An operator's skip leaves the report of the previous position in the row.
    #[must_use]
    pub fn has_failed_in_several_handlers(&self) -> bool {
        self.known_cause().is_some_and(Cause::is_handler)
            && self.skip_to.as_ref() != Some(&self.position)
            && self.failed_on.as_ref().is_some_and(|replicas| replicas.lines().count() > 1)
    }
}

/// The state of the session in which a call of the handler, or its commit, has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Session {
    /// It works, so the failure is that of the handler.
    Intact,
    /// A change of the schema has outdated its prepared statements. It was ended, and another may succeed.
    Outdated,
    /// Its connection is closed or silent.
    Lost,
}

/// A database in which a consumer keeps its offsets: a `Database` of `leasehold::fence` for PostgreSQL or SQLite,
/// or a `TestResource` of `leasehold-test-cluster`.
///
/// Use it as a bound, to run the same code on several of them. Do not implement it, because its hidden methods
/// may change in any release.
#[diagnostic::on_unimplemented(
    message = "a consumer cannot keep its offsets in `{Self}`",
    note = "pass a `Database` of `leasehold::fence` for PostgreSQL or SQLite, and do not open it first"
)]
pub trait Destination: Resource<Handle: Sync> + Clone {
    /// What the handler writes through. Dropping it rolls it back.
    type Transaction: Send + 'static;

    /// Begins a fenced transaction, in which each earlier commit has taken effect or never will. If the database
    /// can, it ends each statement that takes longer than `timeout`.
    #[doc(hidden)]
    fn begin(
        opened: &Self::Handle,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<Self::Transaction, FencedError>> + Send;

    /// Returns a handle on which each [`begin`](Self::begin) does the work of [`Resource::open`] too, if it can.
    #[doc(hidden)]
    fn open_lazily(&self, _access: Access) -> Option<Self::Handle> {
        None
    }

    /// Returns the row, and creates it as [`UNDECIDED`] if there is none.
    ///
    /// From this and from `swap`, [`FencedError::Unknown`] means that another attempt may succeed. Any other
    /// error is a mistake in the set-up, names its remedy, and ends the consumer.
    #[doc(hidden)]
    fn load(
        &self,
        tx: &mut Self::Transaction,
        key: &Key,
    ) -> impl Future<Output = Result<Row, FencedError>> + Send;

    /// Returns the name and the row of each consumer of a source, ordered by name. Its errors are those of `load`.
    ///
    /// It may scan the whole table, so a transaction that calls it should write nothing.
    #[doc(hidden)]
    fn consumers_of(
        &self,
        tx: &mut Self::Transaction,
        source: &str,
    ) -> impl Future<Output = Result<Vec<(String, Row)>, FencedError>> + Send;

    /// Returns the schema that the handler's statements use by default, if the database has such a thing. Its
    /// errors are those of `load`.
    #[doc(hidden)]
    fn current_schema(
        &self,
        _tx: &mut Self::Transaction,
    ) -> impl Future<Output = Result<Option<String>, FencedError>> + Send {
        async { Ok(None) }
    }

    /// Returns whether a schema exists. Its errors are those of `load`.
    #[doc(hidden)]
    fn has_schema(
        &self,
        _tx: &mut Self::Transaction,
        _name: &str,
    ) -> impl Future<Output = Result<bool, FencedError>> + Send {
        async { Ok(true) }
    }

    /// Replaces the row if its position is `from`, and returns whether it was. Nobody else can then change it
    /// before the commit.
    #[doc(hidden)]
    fn swap(
        &self,
        tx: &mut Self::Transaction,
        key: &Key,
        from: &str,
        to: &Row,
    ) -> impl Future<Output = Result<bool, FencedError>> + Send;

    /// Commits. After any error but [`FencedError::Unknown`], the transaction is rolled back.
    #[doc(hidden)]
    fn commit(tx: Self::Transaction) -> impl Future<Output = Result<(), FencedError>> + Send;

    /// Rolls back after the handler has failed with `error`, and waits for up to a minute for the answer.
    #[doc(hidden)]
    fn roll_back(
        tx: Self::Transaction,
        _error: &(dyn Error + Send + Sync + 'static),
    ) -> impl Future<Output = Session> + Send {
        drop(tx);
        async { Session::Intact }
    }

    /// Returns a future that ends `tx` on the server, through another connection, and then says whether the server
    /// was still working on it. It does nothing unless it is polled, and waits out an outage as `begin` does.
    #[doc(hidden)]
    fn terminate<'a>(_opened: &'a Self::Handle, _tx: &Self::Transaction) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// Reads the row without a term. The result may be out of date.
    #[doc(hidden)]
    fn peek(&self, key: &Key) -> impl Future<Output = Result<Option<Row>, FencedError>> + Send;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_several_handlers_at_the_present_position_share_a_failure() {
        let is_shared = |position: &str, cause: &str, failed_on: &str| {
            let (cause, failed_on) = (Some(cause.to_owned()), Some(failed_on.to_owned()));
            Row { skip_to: Some("8".to_owned()), cause, failed_on, ..Row::at(position) }
                .has_failed_in_several_handlers()
        };
        assert!(is_shared("7", "record", "a\nb") && is_shared("7", "resume", "a\nb"));
        assert!(!is_shared("7", "record", "a"));
        assert!(!is_shared("8", "record", "a\nb"), "the record was skipped");
        for cause in ["gap", "start", "shared", "source", "database", "of a later release"] {
            assert!(!is_shared("7", cause, "a\nb"), "{cause}");
        }
    }
}
