//! The connections of one run to PostgreSQL. They live on a thread with the real clock and real sockets, and
//! execute what the parent module decides.
//!
//! To keep a commit open, a deferred trigger makes it wait for an advisory lock, which is called the *gate*.
//!
//! A *rival* is a transaction that a fault keeps open: that commit, or a user's transaction that locks rows.

use super::Result;
use crate::{
    faults::{Host, LockedTable},
    trial::Template,
};
use futures_util::future::BoxFuture;
use leasehold_entity::extension::relay::{Driver, Run};
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};
use tokio::{task::JoinHandle, time::timeout};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// The driver's timeouts run in real time, so they are set to the longest that it allows.
const DRIVER_TIMEOUTS: &str = "response_timeout=60s&connect_timeout=60";
/// How often the server's locks are polled. Most requests end before the first poll.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How a request interacts with other transactions.
#[derive(Clone, Copy)]
pub(super) struct LockPolicy {
    /// Whether the request blocks at the gate just before it commits, if it has written an owner row. Such a
    /// row records which replica owns a shard, and its table has the trigger.
    pub(super) stays_open: bool,
    pub(super) wait: LockWait,
}

/// What happens when a request needs a lock that a rival holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockWait {
    /// The request fails.
    TimeOut,
    /// The rivals are ended, so that the request can finish.
    EndRivals,
}

/// The settings that the SQL functions of the simulation read.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Settings {
    time: SystemTime,
    wait: LockWait,
}

/// How far a request has got when [`Backend::run`] returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestOutcome {
    Succeeded,
    Failed,
    /// The request has waited for a lock, and the rivals were ended to let it finish. It may have failed.
    Waited,
    /// The request is a commit that now waits at the gate.
    Open,
}

impl RequestOutcome {
    const fn from_success(has_succeeded: bool) -> Self {
        if has_succeeded { Self::Succeeded } else { Self::Failed }
    }
}

/// The database of one run, with the connections to it and the rivals that are open.
pub(super) struct Backend {
    url: String,
    /// The connection for the settings of the run, the gate, and the statements of the workload.
    control: Client,
    /// A user's transaction that locks rows.
    locker: Client,
    has_locked_rows: bool,
    drivers: BTreeMap<Host, Driver>,
    /// The commit that waits at the gate. Its task returns whether it has succeeded.
    open_commit: Option<JoinHandle<bool>>,
    /// The settings last sent to the database.
    settings: Settings,
    /// Holds the advisory lock that reserves this database for the run.
    _reservation: Client,
    /// Holds a snapshot, which prevents the pruning of old rows. Pruning depends on the transactions of the
    /// whole server. It would change the positions of rows, which break ties in an index.
    _snapshot: Client,
}

/// Connects without TLS, and spawns the connection's task on the current runtime.
pub(super) async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Runs `sql`, and returns the first column of the first row of its last statement.
async fn select(client: &Client, sql: &str) -> Result<Option<String>> {
    let messages = client.simple_query(sql).await?;
    let is_end = |message: &SimpleQueryMessage| matches!(message, SimpleQueryMessage::CommandComplete(_));
    let last_statement = messages.split_inclusive(is_end).next_back().unwrap_or_default();
    for message in last_statement {
        if let SimpleQueryMessage::Row(row) = message {
            return Ok(row.get(0).map(str::to_owned));
        }
    }
    Ok(None)
}

impl Backend {
    /// Recreates the first database that no other run uses, and connects to it. Reusing the names also cleans
    /// up after killed runs.
    pub(super) async fn open(template: &Template, seed: u64) -> Result<Self> {
        let reservation = connect(&template.server).await?;
        let first_free = "SELECT 'leasehold_run_' || n FROM generate_series(1, 10000) n \
                          WHERE pg_try_advisory_lock(n) LIMIT 1";
        let name = select(&reservation, first_free).await?.ok_or("too many runs use the server")?;
        reservation.batch_execute(&format!("DROP DATABASE IF EXISTS {name} (FORCE)")).await?;
        reservation.batch_execute(&format!("CREATE DATABASE {name} TEMPLATE {}", template.name)).await?;

        let url = template.url_of(&name);
        let control = connect(&url).await?;
        // The database derives its random numbers from the sequence `simulation.draws`. Give each seed its
        // own range of 2^24 values.
        let first_draw = (seed & 0xffff_ffff) << 24;
        let prepare =
            format!("SET search_path = leasehold_entity; SELECT setval('simulation.draws', {first_draw})");
        control.batch_execute(&prepare).await?;
        let snapshot = connect(&url).await?;
        snapshot.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
        Ok(Self {
            locker: connect(&url).await?,
            url,
            control,
            has_locked_rows: false,
            drivers: BTreeMap::new(),
            open_commit: None,
            settings: Settings { time: SystemTime::UNIX_EPOCH, wait: LockWait::EndRivals },
            _reservation: reservation,
            _snapshot: snapshot,
        })
    }

    /// Sends the simulated time and the lock timeout to the database, if either has changed.
    async fn apply_settings(&mut self, settings: Settings) -> Result<()> {
        if self.settings != settings {
            self.settings = settings;
            let micros = settings.time.duration_since(SystemTime::UNIX_EPOCH)?.as_micros();
            // In PostgreSQL, 1 ms is the shortest timeout, and 0 disables it.
            let lock_timeout_ms = match settings.wait {
                LockWait::TimeOut => 1,
                LockWait::EndRivals => 0,
            };
            let sql = format!(
                "SELECT setval('simulation.micros', {micros}), \
                 setval('simulation.lock_timeout', {lock_timeout_ms})"
            );
            self.control.batch_execute(&sql).await?;
        }
        Ok(())
    }

    /// Returns the driver of `host`, and opens it on first use.
    pub(super) async fn driver(&mut self, host: Host) -> Result<Driver> {
        if !self.drivers.contains_key(&host) {
            self.drivers.insert(host, Driver::open(&format!("{}?{DRIVER_TIMEOUTS}", self.url)).await?);
        }
        Ok(self.drivers[&host].clone())
    }

    /// Drops the driver of `host`, so that its next request opens a new one. An open commit keeps its
    /// connection.
    pub(super) fn disconnect(&mut self, host: Host) {
        self.drivers.remove(&host);
    }

    /// Runs a request on the driver of `host`, at the simulated `time`. Depending on `policy`, this may leave
    /// it waiting at the gate, or end the rivals that block it.
    pub(super) async fn run(
        &mut self,
        host: Host,
        time: SystemTime,
        start_request: Run,
        policy: LockPolicy,
    ) -> Result<RequestOutcome> {
        self.apply_settings(Settings { time, wait: policy.wait }).await?;
        let request = start_request(self.driver(host).await?);
        if policy.stays_open {
            return self.run_up_to_gate(request).await;
        }

        let has_rival = self.open_commit.is_some() || self.has_locked_rows;
        if policy.wait == LockWait::TimeOut || !has_rival {
            return Ok(RequestOutcome::from_success(request.await));
        }

        let mut task = tokio::spawn(request);
        // Advisory locks are left out, because the open commit is itself waiting for one: the gate.
        let lock_types = "'transactionid', 'tuple', 'relation'";
        if let Some(outcome) = self.wait_until_done_or_blocked(&mut task, lock_types).await? {
            return Ok(outcome);
        }
        self.end_rivals().await?;
        task.await?;
        Ok(RequestOutcome::Waited)
    }

    /// Closes the gate, and runs a commit until it waits there. If the commit ends without reaching the gate,
    /// the gate is opened again.
    async fn run_up_to_gate(&mut self, request: BoxFuture<'static, bool>) -> Result<RequestOutcome> {
        self.control
            .batch_execute("SELECT pg_advisory_lock(1), setval('simulation.is_gate_armed', 1)")
            .await?;
        let mut task = tokio::spawn(request);
        let Some(outcome) = self.wait_until_done_or_blocked(&mut task, "'advisory'").await? else {
            self.open_commit = Some(task);
            return Ok(RequestOutcome::Open);
        };
        self.control
            .batch_execute("SELECT pg_advisory_unlock(1), setval('simulation.is_gate_armed', 0)")
            .await?;
        Ok(outcome)
    }

    /// Returns the outcome of the task, or `None` as soon as any session of this database waits for a lock of
    /// one of `lock_types`, a list of SQL string literals.
    async fn wait_until_done_or_blocked(
        &self,
        task: &mut JoinHandle<bool>,
        lock_types: &str,
    ) -> Result<Option<RequestOutcome>> {
        let waiter_query = format!(
            "SELECT 1 FROM pg_locks WHERE NOT granted AND locktype IN ({lock_types})
              AND (SELECT datid FROM pg_stat_get_activity(pid)) = \
              (SELECT oid FROM pg_database WHERE datname = real_current_database())"
        );
        loop {
            if let Ok(result) = timeout(LOCK_POLL_INTERVAL, &mut *task).await {
                return Ok(Some(RequestOutcome::from_success(result?)));
            }
            if select(&self.control, &waiter_query).await?.is_some() {
                return Ok(None);
            }
        }
    }

    /// Opens the gate, and waits for the commit behind it, if there is one.
    pub(super) async fn end_open_commit(&mut self) -> Result<()> {
        if let Some(task) = self.open_commit.take() {
            self.control.batch_execute("SELECT pg_advisory_unlock(1)").await?;
            task.await?;
        }
        Ok(())
    }

    /// Locks the rows of a key, except those that an open commit holds. Returns whether it has locked any.
    ///
    /// For [`LockedTable::Owner`], `key` is ignored, and the first available owner row is locked.
    pub(super) async fn lock_rows(&mut self, table: LockedTable, key: &str) -> Result<bool> {
        let key_filter = format!("kind <> 'checkpoint' AND key = '{}'", key.replace('\'', "''"));
        let rows = match table {
            LockedTable::State => format!("state WHERE {key_filter}"),
            LockedTable::Alarm => format!("alarm WHERE {key_filter}"),
            LockedTable::Receipt => format!("receipt WHERE {key_filter}"),
            LockedTable::Message => format!("message WHERE {key_filter}"),
            LockedTable::History => format!("history WHERE {key_filter}"),
            LockedTable::Owner => "owner WHERE kind <> 'checkpoint' ORDER BY kind, lease LIMIT 1".to_owned(),
        };
        let sql = format!("BEGIN; SELECT 1 FROM leasehold_entity.{rows} FOR UPDATE SKIP LOCKED");
        self.has_locked_rows = select(&self.locker, &sql).await?.is_some();
        if !self.has_locked_rows {
            self.locker.batch_execute("ROLLBACK").await?;
        }
        Ok(self.has_locked_rows)
    }

    /// Rolls back the transaction of [`Self::lock_rows`], if it is open.
    pub(super) async fn unlock_rows(&mut self) -> Result<()> {
        if self.has_locked_rows {
            self.has_locked_rows = false;
            self.locker.batch_execute("ROLLBACK").await?;
        }
        Ok(())
    }

    /// Ends the open commit, and unlocks the rows. The commit ends first, so that a request which waits for
    /// the rows cannot race with it.
    pub(super) async fn end_rivals(&mut self) -> Result<()> {
        self.end_open_commit().await?;
        self.unlock_rows().await
    }

    /// Executes `sql` at the simulated `time`, and returns the number that its last statement selects.
    pub(super) async fn execute(&mut self, time: SystemTime, sql: &str) -> Result<Option<i64>> {
        self.apply_settings(Settings { time, wait: LockWait::EndRivals }).await?;
        Ok(select(&self.control, sql).await?.map(|number| number.parse()).transpose()?)
    }
}
