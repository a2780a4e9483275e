//! Topics in PostgreSQL, for both clients: the statements, and what their answers mean.
//!
//! ```text
//!  append, in the producer's transaction ──► topic_pending ── look, by any replica ──► topic_record ── read
//! ```
//! A record gets its number after its commit, so an open transaction delays no other, and no number appears late.
//! The rules are in the SQL functions, which other languages call too.
//!
//! Each request is one simple query that begins with `READ COMMITTED`. So a client that hangs keeps no lock, a
//! pooler keeps the request on one session, and no serializable transaction of the user's conflicts with it.
//!
//! An append has parameters, because clients and servers log the text of a statement. It reads nothing, and takes
//! no lock that a consumer needs. The statements of a [`relay`] that name keys have parameters too.

mod client;
pub(crate) mod decode;
pub(crate) mod install;
pub(crate) mod offsets;
pub(crate) mod relay;

pub(crate) use decode::TextRow;

use super::{
    Isolation, progress,
    statements::{SKIP_FLUSH, check_writable},
    trigger::quote_literal,
};
use leasehold_core::{
    FencedError,
    feed::{
        destination::Row,
        relay::PREFIX,
        topic::{Lag, Look, MAX_TRIM_RECORDS, Offset, Read, Shard, Start},
    },
};
use leasehold_postgres_locks::work::FLUSH;
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// Lets the server end a wait for a lock before the client gives up.
const LIMIT_WAIT: &str = "pg_catalog.set_config('lock_timeout', '15s', true)";

/// The pool of one client.
pub(crate) trait Server: Sync {
    type Row: TextRow + Send;

    /// Returns the quoted name of the schema.
    fn schema(&self) -> &str;

    /// Runs a simple query that is a whole transaction, and discards a connection that is silent or cannot write.
    fn query(&self, sql: String) -> impl Future<Output = Result<Vec<Self::Row>, FencedError>> + Send;
}

/// Writes the methods of `Log` that need only a [`Server`].
macro_rules! log_methods {
    () => {
        async fn subscribe(
            &self,
            name: &str,
            who: &str,
            count: u32,
            start: Start,
        ) -> Result<(), FencedError> {
            topic::subscribe(self, name, who, count, start).await
        }

        async fn count(&self, name: &str, who: &str) -> Result<Option<u32>, FencedError> {
            topic::count(self, name, who).await
        }

        async fn split(&self, name: &str, who: &str, count: u32) -> Result<(), FencedError> {
            topic::split(self, name, who, count).await
        }

        async fn rename(&self, name: &str, who: &str, to: &str) -> Result<(), FencedError> {
            topic::rename(self, name, who, to).await
        }

        async fn unsubscribe(&self, name: &str, who: &str) -> Result<bool, FencedError> {
            topic::unsubscribe(self, name, who).await
        }

        async fn revive(&self, name: &str, who: &str) -> Result<bool, FencedError> {
            topic::revive(self, name, who).await
        }

        async fn trim(&self, name: &str, age: Duration) -> Result<u64, FencedError> {
            topic::trim(self, name, age).await
        }

        async fn look(&self, topics: &[(String, u64)]) -> Result<Vec<Look>, FencedError> {
            topic::look(self, topics).await
        }

        async fn number_all(&self, name: &str) -> Result<u64, FencedError> {
            topic::number_all(self, name).await
        }

        async fn read(&self, shard: &Shard, after: Offset, limit: usize) -> Result<Read, FencedError> {
            topic::read(self, shard, after, limit).await
        }

        async fn lags(&self) -> Result<Vec<Lag>, FencedError> {
            topic::lags(self).await
        }
    };
}
pub(crate) use log_methods;

/// Returns the rows of `SELECT {select}`, under these further `settings`. It fails on a standby, whose rows may be old.
async fn ask<S: Server>(server: &S, settings: &[&str], select: String) -> Result<Vec<S::Row>, FencedError> {
    let first = settings.iter().fold(check_writable(), |sql, setting| sql + ", " + setting);
    // sqlx leaves a connection in a transaction if a user's `begin` is dropped, so the commit is explicit. A late
    // `BEGIN` adopts the statements before it, and a refusal leaves no aborted transaction.
    let sql = format!("{first}; SELECT {select}; BEGIN; END");
    // The box keeps the client's large future out of those of users.
    let rows = Box::pin(server.query(sql)).await?;
    Ok(rows.into_iter().skip(1).collect())
}

/// Is [`ask`] for what people and gauges read, and so also works in a read-only session.
async fn inspect<S: Server>(server: &S, select: String) -> Result<Vec<S::Row>, FencedError> {
    let sql = format!("{}SELECT {select}; BEGIN; END", Isolation::ReadCommitted.as_statement());
    Box::pin(server.query(sql)).await
}

/// Calls one of our functions that write, and returns once that is on disk.
async fn change<S: Server>(server: &S, call: String) -> Result<Vec<S::Row>, FencedError> {
    ask(server, &[FLUSH, LIMIT_WAIT], format!("{}.{call}", server.schema())).await
}

/// Is [`change`] for a function that retires a name. Those of revision 1 would succeed without doing so. That revision
/// lacks the function that takes the topic's lock here, so the request fails until the schema is migrated.
async fn retire<S: Server>(server: &S, topic: &str, call: String) -> Result<Vec<S::Row>, FencedError> {
    change(server, format!("{call} FROM {}.topic_lock_history({})", server.schema(), text(topic))).await
}

/// Returns a literal of this type. Without its type, a function of the same name in the schema could be preferred.
fn text(value: &str) -> String {
    quote_literal(value) + "::pg_catalog.text"
}

fn or_null(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "NULL".to_owned(), |value| value.to_string())
}

/// Returns the query for the id of a new record. Its parameters are the topic, the key, the value and the trace.
pub(crate) fn append_query(quoted_schema: &str) -> String {
    format!("SELECT {quoted_schema}.append($1, $2, $3::pg_catalog.json, $4)::pg_catalog.text")
}

/// Like [`append_query`], for a transaction of our own.
pub(crate) fn send_query(quoted_schema: &str) -> String {
    format!("{}, {FLUSH} FROM {LIMIT_WAIT}", append_query(quoted_schema))
}

pub(crate) async fn subscribe(
    server: &impl Server,
    topic: &str,
    consumer: &str,
    shards: u32,
    start: Start,
) -> Result<(), FencedError> {
    let after = if start == Start::First { Some(0) } else { None };
    // The function would number the whole backlog of a topic that nobody has read, and could outlast its timeout.
    if after.is_none() && count(server, topic, consumer).await?.is_none() {
        let topics = [(topic.to_owned(), 0)];
        while look(server, &topics).await?.iter().any(|look| look.has_more) {}
    }
    let call = match consumer.strip_prefix(PREFIX) {
        Some(relay) if shards == 1 => {
            format!("subscribe_relay({}, {}, {})", text(topic), text(relay), or_null(after))
        }
        _ => format!("subscribe({}, {}, {shards}, {})", text(topic), text(consumer), or_null(after)),
    };
    change(server, call).await.map(drop)
}

pub(crate) async fn count(
    server: &impl Server,
    topic: &str,
    consumer: &str,
) -> Result<Option<u32>, FencedError> {
    let call = format!("{}.topic_shards({}, {})", server.schema(), text(topic), text(consumer));
    ask(server, &[], call).await?.first().map_or(Ok(None), |row| row.optional(0))
}

pub(crate) async fn split(
    server: &impl Server,
    topic: &str,
    consumer: &str,
    shards: u32,
) -> Result<(), FencedError> {
    change(server, format!("split({}, {}, {shards})", text(topic), text(consumer))).await.map(drop)
}

pub(crate) async fn rename(
    server: &impl Server,
    topic: &str,
    consumer: &str,
    to: &str,
) -> Result<(), FencedError> {
    retire(server, topic, format!("rename({}, {}, {})", text(topic), text(consumer), text(to)))
        .await
        .map(drop)
}

pub(crate) async fn unsubscribe(
    server: &impl Server,
    topic: &str,
    consumer: &str,
) -> Result<bool, FencedError> {
    let rows = retire(server, topic, format!("unsubscribe({}, {})", text(topic), text(consumer))).await?;
    Ok(rows.first().is_some_and(|row| row.is_true(0)))
}

pub(crate) async fn revive(server: &impl Server, topic: &str, consumer: &str) -> Result<bool, FencedError> {
    let rows = change(server, format!("revive({}, {})", text(topic), text(consumer))).await?;
    Ok(rows.first().is_some_and(|row| row.is_true(0)))
}

/// Large values end a transaction of the function early, so a step can take several.
pub(crate) async fn trim(server: &impl Server, topic: &str, age: Duration) -> Result<u64, FencedError> {
    let age = format!("pg_catalog.make_interval(secs => {})", age.as_secs_f64());
    let mut left = MAX_TRIM_RECORDS;
    while left > 0 {
        match decode::value(&change(server, format!("trim({}, {age}, {left})", text(topic))).await?)? {
            0 => break,
            deleted => left = left.saturating_sub(deleted),
        }
    }
    Ok(MAX_TRIM_RECORDS - left)
}

pub(crate) async fn look(server: &impl Server, topics: &[(String, u64)]) -> Result<Vec<Look>, FencedError> {
    let names: Vec<_> = topics.iter().map(|(name, _)| quote_literal(name)).collect();
    let heads: Vec<_> = topics.iter().map(|(_, head)| head.to_string()).collect();
    let select = format!(
        "{} FROM {}.topic_look(ARRAY[{}]::pg_catalog.text[], '{{{}}}')",
        decode::LOOK_COLUMNS,
        server.schema(),
        names.join(", "),
        heads.join(",")
    );
    // A numbering does not wait for the disk. If it is lost, its stamp shows that, and no offset after it survives.
    ask(server, &[SKIP_FLUSH], select).await?.iter().map(decode::look).collect()
}

pub(crate) async fn number_all(server: &impl Server, topic: &str) -> Result<u64, FencedError> {
    let call = format!("{}.topic_number_next({})", server.schema(), text(topic));
    loop {
        let rows = ask(server, &[SKIP_FLUSH, LIMIT_WAIT], call.clone()).await?;
        if let Some(head) = rows.first().ok_or_else(decode::unexpected)?.optional(0)? {
            return Ok(head);
        }
    }
}

pub(crate) async fn read(
    server: &impl Server,
    shard: &Shard,
    after: Offset,
    limit: usize,
) -> Result<Read, FencedError> {
    let select = format!(
        "{} FROM {}.topic_read({}, {}, {}, {}, {}, {})",
        decode::READ_COLUMNS,
        server.schema(),
        text(&shard.topic),
        shard.index,
        shard.count,
        after.number,
        or_null(after.stamp),
        i64::try_from(limit).unwrap_or(i64::MAX)
    );
    decode::read(&ask(server, &[], select).await?)
}

pub(crate) async fn lags(server: &impl Server) -> Result<Vec<Lag>, FencedError> {
    let select = format!("{} FROM {}.topic_lags()", decode::LAG_COLUMNS, server.schema());
    inspect(server, select).await?.iter().map(decode::lag).collect()
}

/// Returns the simple query that stores an offset, and confirms it. [`has_advanced`] reads its answer.
pub(crate) fn advance(quoted_schema: &str, shard: &Shard, offset: Offset, from: &str, to: &Row) -> String {
    format!(
        "{}; SELECT {quoted_schema}.topic_confirm({}, {}, {}, {}, {})",
        progress::swap(quoted_schema, &shard.key(), from, to),
        text(&shard.topic),
        text(&shard.consumer),
        shard.count,
        offset.number,
        or_null(offset.stamp)
    )
}

/// A swap that finds another position returns no row.
pub(crate) fn has_advanced(rows: &[impl TextRow]) -> bool {
    matches!(rows, [swap, confirmation] if swap.is_true(0) && confirmation.is_true(0))
}

/// Converts the error of [`advance`], or of a relay's round.
pub(crate) fn advance_failure(quoted_schema: &str, code: Option<&SqlState>, message: &str) -> FencedError {
    match remedy(quoted_schema, code) {
        Some(remedy) => FencedError::failed(format!("{message}; {remedy}")),
        None => progress::failure(quoted_schema, code, message),
    }
}

/// Returns what mends a missing object or right. The other errors of our functions name their own remedy.
pub(crate) fn remedy(quoted_schema: &str, code: Option<&SqlState>) -> Option<String> {
    match *code? {
        SqlState::INVALID_SCHEMA_NAME | SqlState::UNDEFINED_FUNCTION | SqlState::UNDEFINED_TABLE => {
            Some(format!(
                "create or upgrade the tables of topics in the schema {quoted_schema}: as its owner, run `leasehold doctor \
                 --migrate --store URL` or call `install`"
            ))
        }
        SqlState::INSUFFICIENT_PRIVILEGE => Some(format!(
            "grant this role what `leasehold doctor --print-sql --role NAME --database URL` prints; a producer \
             needs only USAGE ON SCHEMA {quoted_schema}, and EXECUTE ON FUNCTION {quoted_schema}.append"
        )),
        _ => None,
    }
}
