//! What the rest of this module needs of a client of PostgreSQL.
//!
//! Each statement of offsets, topics and relays is written once, as a method of
//! [`GenericDatabase`](super::GenericDatabase), and is sent through [`Client`]. The clients differ only in how they
//! borrow a connection, in what a dropped future leaves behind on it, and in how they report a failed commit.
//!
//! All parameters and columns are text, in forms that no setting changes. So a client needs to know no other type.

use leasehold_core::{FencedError, internal::feed::destination::Session, resource::Request};
use std::{error::Error, str::FromStr};
use tokio_postgres::error::SqlState;

/// Returns what mends an error with this code, if anything does.
pub type Remedy<'a> = &'a (dyn Fn(Option<&SqlState>) -> Option<String> + Sync);

/// For statements whose errors need no remedy.
pub(crate) const NO_REMEDY: Remedy<'static> = &|_| None;

/// The text of a request, and its parameters.
///
/// Without parameters, it is one simple query, which may have several statements. With them, it is one unnamed
/// statement, because a pooler may send the next request to another session.
#[derive(Debug)]
pub struct Query {
    pub(crate) sql: String,
    pub(crate) parameters: Vec<Option<String>>,
}

impl Query {
    pub(crate) fn new(sql: String, parameters: impl IntoIterator<Item = Option<String>>) -> Self {
        Self { sql, parameters: parameters.into_iter().collect() }
    }
}

impl From<String> for Query {
    fn from(sql: String) -> Self {
        Self::new(sql, [])
    }
}

/// Why a statement in a fenced transaction has failed.
#[derive(Debug)]
pub struct StatementError {
    pub(crate) code: Option<SqlState>,
    pub(crate) message: String,
}

/// A pool of connections of one client.
pub trait Client: Clone + Send + Sync + 'static {
    /// A fenced transaction, as users get it.
    type Transaction: Send + 'static;
    /// A row of an answer.
    type Row: TextRow + Send + Sync;

    /// Runs a whole transaction, and discards a connection that is silent or cannot write. An outage is `Unknown`.
    ///
    /// If `query` has parameters, the simple query `begin` may open a transaction for it, which is then committed.
    fn query(
        &self,
        begin: Option<String>,
        query: Query,
        remedy: Remedy<'_>,
    ) -> impl Future<Output = Result<Vec<Self::Row>, FencedError>> + Send;

    /// Runs the simple query `begin`, which leaves a transaction open, and then the one that `end` makes of its rows.
    fn converse<A: Send>(
        &self,
        begin: String,
        end: impl FnOnce(&[Self::Row]) -> (String, A) + Send,
        remedy: Remedy<'_>,
    ) -> impl Future<Output = Result<A, FencedError>> + Send;

    /// Runs a whole transaction ahead of the callers that wait for the pool.
    fn run_out_of_turn(&self, sql: String) -> impl Future<Output = Result<(), FencedError>> + Send;

    /// Runs the query of a health check. A pool that is only busy passes it.
    fn probe(&self, sql: String) -> impl Future<Output = Result<(), FencedError>> + Send;

    /// Begins the transaction of `request` with the simple query `sql`.
    fn begin(
        &self,
        sql: String,
        request: Request,
    ) -> impl Future<Output = Result<Self::Transaction, FencedError>> + Send;

    /// Returns the number of the request that has begun `tx`.
    fn request_of(tx: &Self::Transaction) -> u64;

    /// Runs a query in a fenced transaction.
    fn query_in(
        tx: &mut Self::Transaction,
        query: Query,
    ) -> impl Future<Output = Result<Vec<Self::Row>, StatementError>> + Send;

    /// Is `Destination::commit`.
    fn commit(tx: Self::Transaction) -> impl Future<Output = Result<(), FencedError>> + Send;

    /// Is `Destination::roll_back`.
    fn roll_back(
        tx: Self::Transaction,
        error: &(dyn Error + Send + Sync + 'static),
    ) -> impl Future<Output = Session> + Send;

    /// Returns the server's code in an error of [`query`](Self::query).
    fn code_of(error: &FencedError) -> Option<SqlState>;
}

/// A row whose columns are text.
pub trait TextRow {
    /// Returns `None` for `NULL`.
    fn text(&self, column: usize) -> Result<Option<&str>, FencedError>;

    /// Parses a column that may be `NULL`.
    fn optional<T: FromStr>(&self, column: usize) -> Result<Option<T>, FencedError> {
        self.text(column)?.map(parse).transpose()
    }

    /// Parses a column that is never `NULL`.
    fn required<T: FromStr>(&self, column: usize) -> Result<T, FencedError> {
        self.optional(column)?.ok_or_else(unexpected)
    }

    /// Reads a boolean of a simple query.
    fn is_true(&self, column: usize) -> bool {
        matches!(self.text(column), Ok(Some("t")))
    }
}

pub(super) fn parse<T: FromStr>(text: &str) -> Result<T, FencedError> {
    text.parse().map_err(|_| unexpected())
}

/// Returns the only value of an answer.
pub(crate) fn value<T: FromStr>(rows: &[impl TextRow]) -> Result<T, FencedError> {
    rows.first().ok_or_else(unexpected)?.required(0)
}

/// Returns whether an answer begins with the boolean `true`.
pub(super) fn is_true(rows: &[impl TextRow]) -> bool {
    rows.first().is_some_and(|row| row.is_true(0))
}

pub(super) fn unexpected() -> FencedError {
    FencedError::failed(
        "a function of topics has given an unexpected answer; run `leasehold doctor --migrate --store URL`",
    )
}
