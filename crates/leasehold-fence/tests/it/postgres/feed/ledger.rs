//! A handler that copies numbered records into a table, and its consumer on either client.

use super::streams;
use crate::postgres::support::{Adapter, deadpool};
use deadpool_postgres::Object;
use leasehold::{
    BoxError, Term,
    feed::{Consumer, Handler, Record},
};
use leasehold_core::internal::{
    feed::destination::{Destination, Key, Row},
    sync::lock,
};
use leasehold_fence::{
    postgres::{self, Identifier},
    redis::{Connection, Entry, Stream},
};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{sync::RwLock, time::sleep};
use tokio_postgres::SimpleQueryMessage;

const NAME: &str = "ledger";

/// No constraint refuses a wrong record, so that the check finds it. `remembered` is the handler's own count.
pub(super) const TABLE: &str = "CREATE TABLE entry (id bigserial, shard int, n int, remembered int);
    GRANT ALL ON entry, entry_id_seq TO PUBLIC";

#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// How long `prepare` takes for each record.
    pub(super) call: Duration,
    /// Whether `prepare` always fails.
    pub(super) is_broken: bool,
    /// What `write` also does if its batch has an even number.
    pub(super) in_write: Vec<Action>,
    pub(super) in_resume: Vec<Action>,
    pub(super) shared: Arc<Shared>,
    shard: u32,
    count: usize,
}

#[derive(Clone)]
pub(super) enum Action {
    Sql(String),
    /// A statement that the connection keeps prepared.
    Cached(&'static str),
    Call(Arc<dyn Fn() + Send + Sync>),
    Hang,
    Fail(&'static str),
}

async fn perform(actions: &[Action], tx: &mut impl Sql) -> Result<(), BoxError> {
    for action in actions {
        match action {
            Action::Sql(sql) => drop(tx.sql(sql.clone()).await?),
            Action::Cached(sql) => tx.cached(sql).await?,
            Action::Call(call) => call(),
            Action::Hang => std::future::pending().await,
            Action::Fail(error) => return Err((*error).into()),
        }
    }
    Ok(())
}

/// What the clones of a ledger share with the test.
#[derive(Default)]
pub(super) struct Shared {
    /// The size of each batch that `prepare` has got.
    pub(super) prepared: Mutex<Vec<usize>>,
    /// The records that `committed` has got.
    pub(super) committed: Mutex<Vec<String>>,
    pub(super) resumed_at: Mutex<Vec<Option<String>>>,
    /// The shard in which `prepare` fails.
    pub(super) fails_in: Mutex<Option<u32>>,
    /// `prepare` waits while this is locked for writing.
    pub(super) gate: RwLock<()>,
    /// Runs at the end of the next `write`.
    pub(super) before_commit: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

/// Simple queries work behind any pooler.
trait Sql: Send {
    /// Returns the first value, if there is one.
    fn sql(&mut self, sql: String) -> impl Future<Output = Result<Option<String>, BoxError>> + Send;

    fn cached(&mut self, sql: &'static str) -> impl Future<Output = Result<(), BoxError>> + Send;
}

impl Sql for postgres::Transaction<Object> {
    async fn sql(&mut self, sql: String) -> Result<Option<String>, BoxError> {
        Ok(self.simple_query(&sql).await?.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        }))
    }

    async fn cached(&mut self, sql: &'static str) -> Result<(), BoxError> {
        self.execute(&self.prepare_cached(sql).await?, &[]).await?;
        Ok(())
    }
}

#[cfg(feature = "sqlx")]
impl Sql for leasehold_fence::sqlx::Transaction {
    async fn sql(&mut self, sql: String) -> Result<Option<String>, BoxError> {
        let rows = sqlx::Executor::fetch_all(&mut **self, sqlx::AssertSqlSafe(sql)).await?;
        Ok(rows.first().map(|row| sqlx::Row::get_unchecked(row, 0)))
    }

    async fn cached(&mut self, sql: &'static str) -> Result<(), BoxError> {
        sqlx::query(sql).execute(&mut **self).await?;
        Ok(())
    }
}

impl<Tx: Sql> Handler<Tx, Entry, Vec<String>> for Ledger {
    async fn prepare(&self, records: &[Record<Entry>]) -> Result<Vec<String>, BoxError> {
        lock(&self.shared.prepared).push(records.len());
        if self.is_broken || *lock(&self.shared.fails_in) == Some(self.shard) {
            return Err("this replica lacks a secret".into());
        }
        drop(self.shared.gate.read().await);
        if !self.call.is_zero() {
            sleep(self.call * u32::try_from(records.len())?).await;
        }
        Ok(records.iter().map(|record| record.value.text("n").unwrap().to_owned()).collect())
    }

    async fn write(&self, tx: &mut Tx, _: &[Record<Entry>], work: &mut Vec<String>) -> Result<(), BoxError> {
        let row = |(n, remembered)| format!("({}, '{n}', {remembered})", self.shard);
        let rows: Vec<_> = work.iter().zip(self.count + 1..).map(row).collect();
        tx.sql(format!("INSERT INTO entry (shard, n, remembered) VALUES {}", rows.join(","))).await?;
        if work.iter().any(|n| n.ends_with(['0', '2', '4', '6', '8'])) {
            perform(&self.in_write, tx).await?;
        }
        if let Some(hook) = lock(&self.shared.before_commit).take() {
            hook();
        }
        Ok(())
    }

    async fn committed(&mut self, work: Vec<String>) -> Result<(), BoxError> {
        self.count += work.len();
        lock(&self.shared.committed).extend(work);
        Ok(())
    }

    async fn resume(&mut self, tx: &mut Tx, offset: Option<&str>) -> Result<(), BoxError> {
        perform(&self.in_resume, tx).await?;
        let count = tx.sql(format!("SELECT count(*) FROM entry WHERE shard = {}", self.shard)).await?;
        self.count = count.unwrap().parse()?;
        lock(&self.shared.resumed_at).push(offset.map(str::to_owned));
        Ok(())
    }
}

/// All that one replica needs to consume any shard.
#[derive(Clone)]
pub(super) struct Worker {
    db: Db,
    redis: Connection,
    pub(super) ledger: Ledger,
    /// The name of the consumer.
    pub(super) name: &'static str,
    pub(super) starts_at_oldest: bool,
    pub(super) timeout: Duration,
}

#[derive(Clone)]
enum Db {
    Tokio(postgres::Database<Object>),
    #[cfg(feature = "sqlx")]
    Sqlx(leasehold_fence::sqlx::Database),
}

impl Worker {
    /// Connects as the role `app`, with a pool of 8.
    pub(super) fn new(adapter: Adapter, postgres: SocketAddr, redis_url: &str) -> Self {
        Self::of_role("app", adapter, postgres, redis_url)
    }

    pub(super) fn of_role(role: &str, adapter: Adapter, postgres: SocketAddr, redis_url: &str) -> Self {
        let url = format!("postgres://{role}@{postgres}/postgres?sslmode=disable");
        let db = match adapter {
            Adapter::Tokio => Db::Tokio(deadpool(&url, 8)),
            #[cfg(feature = "sqlx")]
            Adapter::Sqlx => {
                let pool = sqlx::postgres::PgPoolOptions::new().max_connections(8).connect_lazy(&url);
                Db::Sqlx(leasehold_fence::sqlx::Database::new(pool.unwrap()))
            }
        };
        let redis = Connection::from_url(redis_url).unwrap();
        let timeout = Duration::from_secs(30);
        Self { db, redis, ledger: Ledger::default(), name: NAME, starts_at_oldest: false, timeout }
    }

    pub(super) fn in_schema(self, schema: &Identifier) -> Self {
        let db = match self.db {
            Db::Tokio(db) => Db::Tokio(db.in_schema(schema)),
            #[cfg(feature = "sqlx")]
            Db::Sqlx(db) => Db::Sqlx(db.in_schema(schema)),
        };
        Self { db, ..self }
    }

    pub(super) async fn consume(self, shard: u32, term: Term) -> Result<(), BoxError> {
        let stream = Stream::new(self.redis, streams::key(shard));
        let ledger = Ledger { shard, ..self.ledger };
        match self.db {
            Db::Tokio(db) => {
                let consumer = Consumer::new(term, self.name, stream, db, ledger).timeout(self.timeout);
                if self.starts_at_oldest { consumer.start_at_oldest() } else { consumer }.run().await
            }
            #[cfg(feature = "sqlx")]
            Db::Sqlx(db) => {
                let consumer = Consumer::new(term, self.name, stream, db, ledger).timeout(self.timeout);
                if self.starts_at_oldest { consumer.start_at_oldest() } else { consumer }.run().await
            }
        }
    }

    pub(super) async fn peek(&self, shard: u32) -> Option<Row> {
        let key = Key { consumer: self.name.to_owned(), source: streams::key(shard) };
        match &self.db {
            Db::Tokio(db) => db.peek(&key).await.unwrap(),
            #[cfg(feature = "sqlx")]
            Db::Sqlx(db) => Box::pin(db.peek(&key)).await.unwrap(),
        }
    }

    pub(super) fn prepared(&self) -> Vec<usize> {
        lock(&self.ledger.shared.prepared).clone()
    }

    pub(super) fn committed(&self) -> Vec<String> {
        lock(&self.ledger.shared.committed).clone()
    }
}
