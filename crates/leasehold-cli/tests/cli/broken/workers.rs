//! The user's code, written as the manual teaches. Each kind of work adds one record a second to its lanes.

use super::{case::Client, journal::Journal};
use leasehold::{LeaderElector, shards::Layout};
use leasehold_entity::prelude::*;
use leasehold_fence::{postgres, redis, sqlx as fenced_sqlx};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{sleep, timeout};

const PAUSE: Duration = Duration::from_secs(1);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const POOL_SIZE: u32 = 4;

const READ: &str = "SELECT last FROM progress WHERE lane = $1";
const WRITE: &str =
    "WITH added AS (INSERT INTO entry VALUES ($1, $2)) UPDATE progress SET last = $2 WHERE lane = $1";

#[derive(Clone)]
pub enum Database {
    Sqlx(fenced_sqlx::Database),
    Deadpool(postgres::Database<deadpool_postgres::Object>),
    Redis(redis::Database),
}

enum Opened {
    Sqlx(fenced_sqlx::Opened),
    Deadpool(postgres::Opened<deadpool_postgres::Object>),
    Redis(redis::Opened),
}

impl Database {
    pub fn new(client: Client, url: &str) -> Self {
        match client {
            Client::Sqlx => {
                let pool = sqlx::postgres::PgPoolOptions::new().max_connections(POOL_SIZE).connect_lazy(url);
                Self::Sqlx(fenced_sqlx::Database::new(pool.unwrap()))
            }
            Client::Deadpool => {
                let mut config: tokio_postgres::Config = url.parse().unwrap();
                config.connect_timeout(CONNECT_TIMEOUT);
                let manager = deadpool_postgres::Manager::new(config, tokio_postgres::NoTls);
                let pool = deadpool_postgres::Pool::builder(manager).max_size(POOL_SIZE as usize).build();
                Self::Deadpool(
                    postgres::Database::new(
                        pool.unwrap(),
                        async |pool| pool.get().await,
                        |connection| connection,
                    )
                    .discard_with(|connection| drop(deadpool_postgres::Object::take(connection))),
                )
            }
            _ => Self::Redis(redis::Database::from_url(url).unwrap()),
        }
    }

    async fn open(&self, term: &Term) -> Result<Opened, BoxError> {
        Ok(match self.clone() {
            Self::Sqlx(db) => Opened::Sqlx(term.open("ledger", db).await?),
            Self::Deadpool(db) => Opened::Deadpool(term.open("ledger", db).await?),
            Self::Redis(db) => Opened::Redis(term.open("ledger", db).await?),
        })
    }
}

impl Opened {
    async fn read_offset(&self, lane: &str) -> Result<i64, BoxError> {
        match self {
            Self::Sqlx(ledger) => {
                let mut tx = ledger.begin().await?;
                let read = sqlx::query_scalar(READ).bind(lane).fetch_one(&mut *tx);
                Ok(timeout(STATEMENT_TIMEOUT, read).await??)
            }
            Self::Deadpool(ledger) => {
                let tx = ledger.begin().await?;
                Ok(timeout(STATEMENT_TIMEOUT, tx.query_one(READ, &[&lane])).await??.get(0))
            }
            Self::Redis(ledger) => Ok(ledger.get::<Option<i64>>(lane).await?.unwrap_or(0)),
        }
    }

    async fn commit(&self, lane: &str, number: i64) -> Result<(), BoxError> {
        match self {
            Self::Sqlx(ledger) => {
                let mut tx = ledger.begin().await?;
                let write = sqlx::query(WRITE).bind(lane).bind(number).execute(&mut *tx);
                timeout(STATEMENT_TIMEOUT, write).await??;
                timeout(STATEMENT_TIMEOUT, tx.commit()).await??;
            }
            Self::Deadpool(ledger) => {
                let tx = ledger.begin().await?;
                timeout(STATEMENT_TIMEOUT, tx.execute(WRITE, &[&lane, &number])).await??;
                timeout(STATEMENT_TIMEOUT, tx.commit()).await??;
            }
            Self::Redis(ledger) => {
                let save = redis::FencedScript::new(
                    "redis.call('RPUSH', KEYS[2], ARGV[1]) redis.call('SET', KEYS[1], ARGV[1])",
                );
                ledger.run(&save, &[lane, &format!("{lane}:entries")], &[number]).await?;
            }
        }
        Ok(())
    }
}

/// What the workers of one replica share.
#[derive(Clone)]
pub struct Program {
    pub replica: &'static str,
    pub case_id: String,
    pub db: Database,
    pub is_failing: Arc<AtomicBool>,
    pub journal: Journal,
}

impl Program {
    fn check_disk(&self) -> Result<(), BoxError> {
        if self.is_failing.load(Relaxed) { Err("the disk is full".into()) } else { Ok(()) }
    }

    /// The worker loop. Its own errors are no warnings, because leasehold must name the cause.
    pub async fn work(self, term: Term, lane: u32) -> Result<(), BoxError> {
        self.check_disk()?;
        let ledger = Box::pin(self.db.open(&term)).await?;
        while let Err(error) = Box::pin(self.copy(&term, &ledger, lane)).await {
            self.check_disk()?;
            tracing::info!(replica = self.replica, "reading the offset again: {error}");
            tokio::select! {
                _ = term.quiescing() => break,
                () = sleep(PAUSE) => {}
            }
        }
        Ok(())
    }

    async fn copy(&self, term: &Term, ledger: &Opened, lane: u32) -> Result<(), BoxError> {
        let name = format!("{}/{lane}", self.case_id);
        let mut offset = ledger.read_offset(&name).await?;
        loop {
            self.check_disk()?;
            offset += 1;
            ledger.commit(&name, offset).await?;
            self.journal.on_record(self.replica, lane, offset, None);
            tokio::select! {
                biased;
                _ = term.quiescing() => return Ok(()),
                () = sleep(PAUSE) => {}
            }
        }
    }

    /// A round under a guard, or the job of a slot.
    pub async fn add_one(&self, term: &Term, slot: Option<String>) -> Result<(), BoxError> {
        self.check_disk()?;
        let name = format!("{}/0", self.case_id);
        let ledger = Box::pin(self.db.open(term)).await?;
        let number = Box::pin(ledger.read_offset(&name)).await? + 1;
        Box::pin(ledger.commit(&name, number)).await?;
        self.journal.on_record(self.replica, 0, number, slot);
        Ok(())
    }

    pub async fn run_rounds(self, elector: Arc<LeaderElector>) {
        loop {
            if let Some(guard) = elector.try_guard()
                && let Err(error) = self.add_one(guard.term(), None).await
            {
                tracing::info!(replica = self.replica, "the round has failed: {error}");
            }
            sleep(PAUSE).await;
        }
    }
}

#[derive(Serialize, Deserialize)]
pub enum Msg {
    /// Replies with the name of the owner.
    Add(i64, Reply<String>),
}
protocol!(Msg, name = "tally");

#[derive(Default, Serialize, Deserialize)]
pub struct Tally {
    pub numbers: Vec<i64>,
}

impl Entity for Tally {
    const KIND: &str = "tally";
    type Protocol = Msg;
    type Shared = &'static str;

    async fn handle(&mut self, Msg::Add(number, reply): Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        self.numbers.push(number);
        reply.send((*turn.shared()).to_owned());
        Ok(())
    }
}

/// Returns a key in the shard `lane`.
pub fn key_of(group: &str, lane: u32) -> String {
    let layout = Layout::new(group, super::case::Work::Entities.lanes()).unwrap();
    (0..1000).map(|number| format!("key-{number}")).find(|key| layout.shard_of(key) == lane).unwrap()
}

/// Calls an entity for ever, and repeats each failed call under its id.
pub async fn call_tally(tally: EntityRef<Msg>, lane: u32, journal: Journal) {
    let mut number = 1_i64;
    loop {
        match call!(tally.once(number.to_string()), Msg::Add, number) {
            Ok(owner) => {
                journal.on_record(&owner, lane, number, None);
                number += 1;
            }
            Err(error) => tracing::info!("calling again: {error}"),
        }
        sleep(PAUSE).await;
    }
}
