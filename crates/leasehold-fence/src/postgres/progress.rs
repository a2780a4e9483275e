//! The statements that keep the offsets of consumers, for both clients, and their use through tokio-postgres.
//!
//! All are unnamed, because a pooler may send the next statement to another session.

use super::{
    Database, Opened, Transaction, outage::is_outdated, statements::Statements, trigger::quote_literal,
};
use leasehold_core::{
    BoxFuture, FencedError,
    error::chain,
    feed::destination::{Destination, Key, Row, Session, UNDECIDED},
    resource::Access,
};
use leasehold_postgres_locks::said as describe_error;
use std::{error::Error, time::Duration};
use tokio_postgres::{
    Client,
    error::{DbError, SqlState},
    types::{ToSql, Type},
};

pub(super) const TABLE: &str = include_str!("progress.sql");

/// A query for the first schema of the `search_path` that exists, if there is one. It leaves out those of the system:
/// all environments share `pg_catalog`, and the temporary schema has another name in each session.
pub(crate) const CURRENT_SCHEMA: &str = "SELECT name::pg_catalog.text \
    FROM pg_catalog.unnest(pg_catalog.current_schemas(false)) WITH ORDINALITY AS path (name, place) \
    WHERE NOT pg_catalog.starts_with(name, 'pg_') ORDER BY place LIMIT 1";

const COLUMNS: &str = Row::COLUMNS;
/// How long a statement waits for a row that an operator's open transaction has locked. It keeps a connection of
/// the pool meanwhile, which all other partitions need too.
const LOCK_TIMEOUT: &str = "500ms";
const EQUALS: &str = "OPERATOR(pg_catalog.=)";

/// Returns a statement that creates a missing table if the session may. A program without a consumer must not need it.
pub(super) fn create_progress_if_allowed(quoted_schema: &str) -> String {
    let name = quote_literal(&format!("{quoted_schema}.progress"));
    let create = TABLE.replace("@schema@", quoted_schema);
    unless(
        &format!("IF pg_catalog.to_regclass({name}) IS NULL THEN {create} END IF;"),
        "insufficient_privilege OR read_only_sql_transaction",
    )
}

/// Returns a statement that grants the rights of a consumer, if the schema has the table.
///
/// Another role's `install` may have added it. That must not break the owner's script, and a consumer names the
/// right that it lacks.
pub(super) fn grant(quoted_schema: &str, quoted_role: &str) -> String {
    unless(
        &format!("GRANT SELECT, INSERT, UPDATE ON {quoted_schema}.progress TO {quoted_role};"),
        "invalid_schema_name OR undefined_table OR insufficient_privilege",
    )
}

pub(super) fn unless(statement: &str, conditions: &str) -> String {
    format!(
        "DO {};\n",
        quote_literal(&format!("BEGIN {statement} EXCEPTION WHEN {conditions} THEN NULL; END"))
    )
}

pub(crate) fn peek(quoted_schema: &str) -> String {
    format!(
        "SELECT {COLUMNS} FROM {quoted_schema}.progress WHERE consumer {EQUALS} $1 AND source {EQUALS} $2"
    )
}

/// Returns a query that finds no row if it has just created it.
pub(crate) fn load(quoted_schema: &str) -> String {
    format!(
        "WITH new AS (INSERT INTO {quoted_schema}.progress (consumer, source) \
           SELECT $1, $2 FROM pg_catalog.set_config('lock_timeout', '{LOCK_TIMEOUT}', true) ON CONFLICT DO NOTHING) {}",
        peek(quoted_schema)
    )
}

/// Returns a query whose first value is `true` if it has replaced the row. Otherwise it must be rolled back.
///
/// An `UPDATE` would scan this small table, and so make all partitions conflict at `SERIALIZABLE`. Only a row that
/// existed before has an `xmax`. The values are literals, because each batch sends this, and sqlx needs a second
/// round trip for an unnamed statement with parameters. The handler gets the session's own lock timeout back.
pub(crate) fn swap(quoted_schema: &str, key: &Key, from: &str, to: &Row) -> String {
    let [consumer, source, from] = [key.consumer.as_str(), &key.source, from].map(quote_literal);
    let values = to.values().map(|text| text.map_or_else(|| "NULL".to_owned(), quote_literal)).join(", ");
    format!(
        "WITH own AS MATERIALIZED (SELECT pg_catalog.current_setting('lock_timeout') AS timeout) \
         INSERT INTO {quoted_schema}.progress AS p (consumer, source) SELECT {consumer}, {source} \
         FROM own, pg_catalog.set_config('lock_timeout', '{LOCK_TIMEOUT}', own.timeout IS NOT NULL) \
         ON CONFLICT (consumer, source) DO UPDATE SET ({COLUMNS}, written_at) = ({values}, pg_catalog.now()) \
         WHERE p.position {EQUALS} {from} \
         RETURNING NOT pg_catalog.xideq(p.xmax, '0'), pg_catalog.set_config('lock_timeout', (SELECT timeout FROM own), true)"
    )
}

/// Returns a query for the rows of a source, each followed by its column `consumer`.
pub(crate) fn consumers_of(quoted_schema: &str, source: &str) -> String {
    let source = quote_literal(source);
    format!(
        "SELECT {COLUMNS}, consumer FROM {quoted_schema}.progress WHERE source {EQUALS} {source} ORDER BY consumer"
    )
}

/// Returns a query that has a row if the schema exists, whatever the role's rights to it.
pub(crate) fn find_schema(name: &str) -> String {
    format!("SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname {EQUALS} {}", quote_literal(name))
}

/// Converts the error of one of these statements. Only a missing table or right is final.
pub(crate) fn failure(quoted_schema: &str, code: Option<&SqlState>, message: &str) -> FencedError {
    let remedy = match code {
        Some(&SqlState::UNDEFINED_TABLE) => format!(
            "create the table {quoted_schema}.progress: as the owner of that schema, run `leasehold doctor \
             --migrate --store URL` or call `install`"
        ),
        Some(&SqlState::UNDEFINED_COLUMN) => {
            format!(
                "{quoted_schema}.progress is not leasehold's table: rename it, and run `leasehold doctor \
                 --migrate --store URL`"
            )
        }
        Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            format!(
                "GRANT SELECT, INSERT, UPDATE ON {quoted_schema}.progress TO this role, and under row security give it a \
                 policy with USING (true)"
            )
        }
        Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            return FencedError::unknown(format!(
                "another transaction has locked its row in {quoted_schema}.progress; commit it, or roll it back"
            ));
        }
        _ => return FencedError::unknown(message.to_owned()),
    };
    FencedError::failed(format!("{message}; {remedy}"))
}

impl<C: Send + 'static> Destination for Database<C> {
    type Transaction = Transaction<C>;

    async fn begin(opened: &Opened<C>, timeout: Option<Duration>) -> Result<Transaction<C>, FencedError> {
        opened.begin_at(None, timeout).await
    }

    fn open_lazily(&self, access: Access) -> Option<Opened<C>> {
        let statements = Statements::raising(&self.schema, access);
        Some(Opened::new(self.pool.clone(), statements))
    }

    async fn load(&self, tx: &mut Transaction<C>, key: &Key) -> Result<Row, FencedError> {
        let row = self.query_row(tx.client(), &load(&self.schema), key).await?;
        Ok(row.unwrap_or_else(|| Row::at(UNDECIDED)))
    }

    async fn swap(
        &self,
        tx: &mut Transaction<C>,
        key: &Key,
        from: &str,
        to: &Row,
    ) -> Result<bool, FencedError> {
        let rows = tx.client().query_typed(&swap(&self.schema, key, from, to), &[]).await;
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        rows.first().map_or(Ok(false), |row| row.try_get(0)).map_err(FencedError::failed)
    }

    async fn consumers_of(
        &self,
        tx: &mut Transaction<C>,
        source: &str,
    ) -> Result<Vec<(String, Row)>, FencedError> {
        let rows = tx.client().query_typed(&consumers_of(&self.schema, source), &[]).await;
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        let consumers =
            rows.iter().map(|row| Ok((row.try_get("consumer")?, Row::decode(|index| row.try_get(index))?)));
        consumers.collect::<Result<_, tokio_postgres::Error>>().map_err(FencedError::failed)
    }

    async fn current_schema(&self, tx: &mut Transaction<C>) -> Result<Option<String>, FencedError> {
        let rows = tx.client().query_typed(CURRENT_SCHEMA, &[]).await;
        let rows = rows.map_err(|error| self.progress_failure(&error))?;
        rows.first().map_or(Ok(None), |row| row.try_get(0)).map_err(FencedError::failed)
    }

    async fn has_schema(&self, tx: &mut Transaction<C>, name: &str) -> Result<bool, FencedError> {
        let rows = tx.client().query_typed(&find_schema(name), &[]).await;
        Ok(!rows.map_err(|error| self.progress_failure(&error))?.is_empty())
    }

    async fn commit(tx: Transaction<C>) -> Result<(), FencedError> {
        tx.commit().await
    }

    async fn roll_back(tx: Transaction<C>, error: &(dyn Error + Send + Sync + 'static)) -> Session {
        let is_outdated = chain(error)
            .any(|cause| is_outdated(&cause.to_string(), cause.downcast_ref().and_then(DbError::routine)));
        tx.abandon(is_outdated).await
    }

    fn terminate<'a>(opened: &'a Opened<C>, tx: &Transaction<C>) -> BoxFuture<'a, bool> {
        opened.terminate(tx)
    }

    async fn peek(&self, key: &Key) -> Result<Option<Row>, FencedError> {
        let mut borrowed = self.pool.get().await?;
        let row = self.query_row(borrowed.client(), &peek(&self.schema), key).await?;
        borrowed.give_back();
        Ok(row)
    }
}

impl<C> Database<C> {
    async fn query_row(&self, client: &Client, sql: &str, key: &Key) -> Result<Option<Row>, FencedError> {
        let values: [(&(dyn ToSql + Sync), Type); 2] =
            [(&key.consumer, Type::TEXT), (&key.source, Type::TEXT)];
        let rows = client.query_typed(sql, &values).await.map_err(|error| self.progress_failure(&error))?;
        rows.first()
            .map(|row| Row::decode(|index| row.try_get(index)))
            .transpose()
            .map_err(FencedError::failed)
    }

    fn progress_failure(&self, error: &tokio_postgres::Error) -> FencedError {
        failure(&self.schema, error.code(), &describe_error(error))
    }
}
