//! What an operator needs of a database with offsets. Only our own crates implement this, so it may change.
//!
//! The rules are in the runtime's `admin`. No method needs a term, and each has the errors of a [topic](super::topic).

use super::destination::{Destination, Key, Row};
use crate::FencedError;
use std::time::{SystemTime, UNIX_EPOCH};

/// A list of skips ends after this many.
pub const MAX_LISTED_SKIPS: usize = 1000;

/// One row of `progress`.
#[derive(Debug, Clone)]
pub struct StoredRow {
    /// Its key.
    pub key: Key,
    /// Its content.
    pub row: Row,
    /// When it was last written, if the database knows that.
    pub written_at: Option<SystemTime>,
}

/// A record or a gap that an operator has passed over.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skip {
    /// The name that the consumer had.
    pub consumer: String,
    /// The partition.
    pub source: String,
    /// The position before the skip. It is empty for the call of a relay.
    pub from: String,
    /// The position after it, which is the offset of a skipped record. For the call of a relay, it is the record's id.
    pub to: String,
    /// The kind of the obstacle: `record`, `gap`, or `call` for a relay.
    pub cause: String,
    /// The last error.
    pub error: String,
    /// Who has skipped it, in that caller's own words.
    pub by: String,
    /// When, by that caller's clock.
    pub at: SystemTime,
}

impl Skip {
    /// The columns of text, in the order of [`texts`](Self::texts).
    #[doc(hidden)]
    pub const COLUMNS: &str = "consumer, source, from_position, to_position, cause, error, skipped_by";

    #[doc(hidden)]
    #[must_use]
    pub fn new([consumer, source, from, to, cause, error, by]: [String; 7], at: SystemTime) -> Self {
        Self { consumer, source, from, to, cause, error, by, at }
    }

    /// Reads a row, given a function that returns the value of each column of text by its index.
    #[doc(hidden)]
    pub fn decode<E>(text: impl Fn(usize) -> Result<String, E>, at: SystemTime) -> Result<Self, E> {
        Ok(Self::new([text(0)?, text(1)?, text(2)?, text(3)?, text(4)?, text(5)?, text(6)?], at))
    }

    /// Returns the time in microseconds since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn micros(&self) -> i64 {
        self.at.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as i64
    }

    #[doc(hidden)]
    #[must_use]
    pub fn texts(&self) -> [&str; 7] {
        [&self.consumer, &self.source, &self.from, &self.to, &self.cause, &self.error, &self.by]
    }
}

/// The cause of a [`FencedError::Failed`] for a read that may lack rows.
#[derive(Debug, thiserror::Error)]
#[error(
    "row security could hide rows of {table} from this role; drop any restrictive policy, and let the owner run: \
     CREATE POLICY {role} ON {table} TO {role} USING (true)"
)]
pub struct HiddenRows {
    /// The quoted name of the table.
    pub table: String,
    /// The quoted name of the role.
    pub role: String,
}

/// What one transaction of an operator has found under its locks.
#[derive(Debug)]
pub struct Locked {
    /// The rows, in the order of their keys. A missing one has the position `?`.
    pub rows: Vec<Row>,
    /// How many records of the topic were trimmed, or 0 without a topic.
    pub trimmed: u64,
}

/// What one transaction of an operator writes.
#[derive(Debug, Default)]
pub struct Edit {
    /// The rows to store.
    pub rows: Vec<(Key, Row)>,
    /// The skip to remember.
    pub skip: Option<Skip>,
}

/// A database whose offsets an operator can read and change.
pub trait Offsets: Destination {
    /// Returns the rows of one consumer, or all. Without their table, there are none. It works in a read-only session.
    /// It fails with [`HiddenRows`] instead of leaving any out.
    fn rows(
        &self,
        consumer: Option<&str>,
    ) -> impl Future<Output = Result<Vec<StoredRow>, FencedError>> + Send;

    /// Is like [`rows`](Self::rows) for the last [`MAX_LISTED_SKIPS`] skips, the newest first.
    fn skips(&self, consumer: Option<&str>) -> impl Future<Output = Result<Vec<Skip>, FencedError>> + Send;

    /// Returns whether the lags of topics can be asked for. A program without topics may lack their functions, or the
    /// right to them.
    fn may_list_topics(&self) -> impl Future<Output = Result<bool, FencedError>> + Send {
        async { Ok(true) }
    }

    /// Returns whether new records of topics would overtake older ones, because their sequence is behind. It is `None` if
    /// the role cannot find that out. It works in a read-only session.
    fn is_sequence_behind(&self) -> impl Future<Output = Result<Option<bool>, FencedError>> + Send {
        async { Ok(Some(false)) }
    }

    /// Returns whether the database has a schema of this name. One without schemas has all.
    fn schema_exists(&self, _name: &str) -> impl Future<Output = Result<bool, FencedError>> + Send {
        async { Ok(true) }
    }

    /// Returns whether a name is known to be retired in a topic. It changes nothing.
    fn is_retired(
        &self,
        topic: &str,
        consumer: &str,
    ) -> impl Future<Output = Result<bool, FencedError>> + Send;

    /// Locks rows, which waits for their open batches, and stores what `decide` makes of them in the same transaction.
    ///
    /// `keys` are distinct. With a `topic`, it first waits for the trims of that topic, and each later one sees the edit.
    fn edit<A: Send + 'static>(
        &self,
        keys: Vec<Key>,
        topic: Option<String>,
        decide: impl FnOnce(Locked) -> (Edit, A) + Send + 'static,
    ) -> impl Future<Output = Result<A, FencedError>> + Send;
}
