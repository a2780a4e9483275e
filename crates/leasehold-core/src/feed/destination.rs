//! Where consumers keep their offsets. Only our own crates implement this, so it may change.

use crate::{FencedError, resource::Resource};

/// The position of a row for which nobody has chosen a start.
pub const UNDECIDED: &str = "?";
/// The position before the oldest record.
pub const OLDEST: &str = "";

/// Identifies the row of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The name of the consumer.
    pub consumer: String,
    /// The name of the source.
    pub source: String,
}

/// What is stored about one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The offset of the last committed record, [`OLDEST`] or [`UNDECIDED`].
    pub position: String,
    /// The position that passes over the obstacle of a stall, and repeats no record.
    pub skip_to: Option<String>,
    /// The kind of that obstacle.
    pub cause: Option<String>,
    /// Why the partition is stalled, and what to do.
    pub error: Option<String>,
    /// The last replicas that have met the obstacle, one on each line.
    pub failed_on: Option<String>,
    /// Identifies the batch that has written the row, so that its consumer knows its own commit.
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

    /// Returns whether several replicas have met the obstacle, which is then the fault of none.
    #[must_use]
    pub fn has_failed_on_several(&self) -> bool {
        self.failed_on.as_ref().is_some_and(|replicas| replicas.lines().count() > 1)
    }
}

/// A database in which a consumer keeps its offsets: a `Database` of `leasehold-fence` for PostgreSQL or SQLite,
/// or a `TestResource` of `leasehold-test-cluster`.
///
/// Use it as a bound, to run the same code on several of them. Do not implement it, because its hidden methods
/// may change in any release.
#[diagnostic::on_unimplemented(
    message = "a consumer cannot keep its offsets in `{Self}`",
    note = "pass a `Database` of leasehold-fence for PostgreSQL or SQLite, and do not open it first"
)]
pub trait Destination: Resource<Handle: Sync> + Clone {
    /// What the handler writes through. Dropping it rolls it back.
    type Transaction: Send + 'static;

    /// Begins a fenced transaction, in which each earlier commit has taken effect or never will.
    #[doc(hidden)]
    fn begin(opened: &Self::Handle) -> impl Future<Output = Result<Self::Transaction, FencedError>> + Send;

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

    /// Reads the row without a term. The result may be out of date.
    #[doc(hidden)]
    fn peek(&self, key: &Key) -> impl Future<Output = Result<Option<Row>, FencedError>> + Send;
}
