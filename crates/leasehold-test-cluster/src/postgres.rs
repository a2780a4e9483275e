//! Runs the database of a test cluster on a real PostgreSQL server, in simulated time, with the real driver
//! and SQL.
//!
//! The simulation thread blocks while a second thread executes each request, so no simulated time passes.
//! Transactions overlap only when a fault creates a *rival*: a commit that stays open, or a user's
//! transaction that locks rows. The fault also determines whether a request blocked by a rival times out or
//! proceeds, which keeps the run deterministic.
//!
//! A *claim* is the commit by which a replica records itself in the *owner row* of a shard. That row fences
//! off stale commits, which this module tests by sending *duplicates* of earlier ones.

mod backend;
mod template;

use crate::{
    aim,
    database::RESPONSE_TIMEOUT,
    faults::{ActiveFaults, CLIENT, Host, Kind, random_millis},
    lock,
    log::LOG,
    moment::Moment,
    replay,
    trial::Template,
};
use backend::{Backend, LockPolicy, LockWait, RequestOutcome};
use futures_util::future::LocalBoxFuture;
use leasehold::BoxError;
use leasehold_core::{TestWallClock, WallClock};
use leasehold_entity::{
    Storage, StorageError,
    extension::{
        Sql, Verb,
        relay::{Duplicate, Job, Run, relayed},
    },
};
use rand::{SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::{Duration, SystemTime},
};
use tokio::{
    runtime::{self, Handle},
    time::sleep,
};

type Result<T> = std::result::Result<T, BoxError>;
/// Work for the thread that talks to the server.
type Command = Box<dyn for<'a> FnOnce(&'a mut Backend) -> LocalBoxFuture<'a, ()> + Send>;

/// The names of the counters for rare states that only runs on PostgreSQL reach.
pub(crate) const COUNTERS: [&str; 7] = [
    COMMIT_WAITS,
    NON_COMMIT_WAITS,
    TIMES_OUT_FOR_COMMIT,
    TIMES_OUT_FOR_ROWS,
    OUTLASTS_SENDER,
    DUPLICATE,
    UPGRADE,
];
const COMMIT_WAITS: &str = "a commit that waits for an open commit";
const NON_COMMIT_WAITS: &str = "a repair or upkeep that waits for another transaction";
const TIMES_OUT_FOR_COMMIT: &str = "a commit that fails beside an open commit";
const TIMES_OUT_FOR_ROWS: &str = "a commit that fails beside locked rows";
const OUTLASTS_SENDER: &str = "an open commit that its sender has given up";
const DUPLICATE: &str = "a commit that arrives again";
const UPGRADE: &str = "an upgrade of the tables";

/// The simulated time after which a wait for a lock fails. The real SQL functions allow 10 ms to 500 ms.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);
/// With this many duplicates pending, only claims are still duplicated, because each duplicate costs as much
/// as a commit.
const MAX_DUPLICATES: usize = 16;
/// The duplicate of a claim is delayed by this factor, so that it can arrive after the next term's claim.
const CLAIM_DELAY_FACTOR: u32 = 10;
/// The latest time in a run at which the tables are upgraded.
const MAX_UPGRADE_DELAY_MILLIS: u64 = 90_000;

/// Opens a storage on a new copy of the template. Returns it with its simulated clock, and a function that
/// runs raw SQL on it.
pub(crate) fn open(
    template: &Template,
    seed: u64,
    faults: ActiveFaults,
    start: SystemTime,
) -> Result<(Storage, Arc<dyn WallClock>, Sql)> {
    let clock: Arc<dyn WallClock> = Arc::new(TestWallClock::starting_at(start));
    // Most workloads last long enough for the upgrade. The others run on the old tables throughout.
    let upgrade_after = random_millis(&mut StdRng::seed_from_u64(seed), 0..=MAX_UPGRADE_DELAY_MILLIS);
    let server = Server {
        command_tx: start_backend(template.clone(), seed)?,
        faults,
        clock: clock.clone(),
        runtimes: BTreeMap::new(),
        open_commit: None,
        has_locked_rows: false,
        duplicates: Vec::new(),
        upgrade_at: if template.has_upgrade { Some(start + upgrade_after) } else { None },
    };

    // The storage uses this driver only for the names of the tables. All requests go through `relay`.
    let schema_driver = server.call_backend(async |backend| backend.driver(CLIENT).await)?;
    let server = Arc::new(Mutex::new(server));
    let relay_server = server.clone();
    let storage =
        relayed(schema_driver, clock.clone(), move |job| Box::pin(relay(relay_server.clone(), job)));
    let sql = move |statements: &[&str]| {
        lock(&server).execute(statements).map_err(|error| StorageError::Database(format!("{error:?}")))
    };
    Ok((storage, clock, Box::new(sql)))
}

/// Starts the thread that talks to the server. It is idle between two commands, so its tasks and random
/// numbers do not race with those of the run.
fn start_backend(template: Template, seed: u64) -> Result<mpsc::Sender<Command>> {
    let (command_tx, command_rx) = mpsc::channel::<Command>();
    let (started_tx, started_rx) = mpsc::channel();
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    thread::spawn(move || {
        // Seed this thread too, because a driver may be the first to draw the random id of the process.
        replay::seed_randomness(!seed);
        match runtime.block_on(Backend::open(&template, seed)) {
            Ok(mut backend) => {
                let _ = started_tx.send(Ok(()));
                for command in command_rx {
                    runtime.block_on(command(&mut backend));
                }
            }
            Err(error) => {
                let _ = started_tx.send(Err(format!("the run has no database: {error:?}")));
            }
        }
    });

    started_rx.recv()??;
    Ok(command_tx)
}

/// Executes a request, then sleeps for the simulated delay that faults add to it.
async fn relay(server: Arc<Mutex<Server>>, job: Job) {
    let duration = lock(&server).run(job).unwrap_or_else(|error| fail_run(&error));
    if !duration.is_zero() {
        sleep(duration).await;
        lock(&server).apply_due_changes().unwrap_or_else(|error| fail_run(&error));
    }
}

fn fail_run(error: &BoxError) -> ! {
    panic!(
        "the PostgreSQL server of this run has failed or is gone, which says nothing about the seed: \
         {error:?}"
    )
}

/// The state of the server, as tracked on the thread of the run.
struct Server {
    command_tx: mpsc::Sender<Command>,
    faults: ActiveFaults,
    clock: Arc<dyn WallClock>,
    /// For each host, the runtime of the process that owns the host's driver.
    runtimes: BTreeMap<Host, runtime::Id>,
    /// The commit that a fault keeps open. It can outlive the process that sent it.
    open_commit: Option<OpenCommit>,
    /// Whether a user's transaction holds row locks, under a `LockedRows` fault.
    has_locked_rows: bool,
    /// Commits that have been answered, and when each arrives again.
    duplicates: Vec<(SystemTime, Run)>,
    /// When the tables are upgraded. `None` if there is no upgrade, or it is done.
    upgrade_at: Option<SystemTime>,
}

/// A commit that a fault keeps open, with all its locks.
#[derive(Clone, Copy)]
struct OpenCommit {
    host: Host,
    until: SystemTime,
    /// Whether this commit ends as soon as another waits for it.
    yields: bool,
    /// Whether this commit still occupies the connection that its host uses for commits.
    blocks_driver: bool,
}

/// The parameters of an active [`Kind::OpenCommits`] fault.
#[derive(Clone, Copy)]
struct OpenCommitFault {
    length: Duration,
    yields: bool,
}

/// Increments a coverage counter of the run.
fn count(counter: &str) {
    LOG.with_borrow_mut(|log| log.count(counter));
}

impl Server {
    /// Runs `work` on the backend's thread. This blocks the thread of the run, and so all its processes.
    fn call_backend<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&mut Backend) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (result_tx, result_rx) = mpsc::channel();
        let command: Command =
            Box::new(move |backend| Box::pin(async move { _ = result_tx.send(work(backend).await) }));
        self.command_tx.send(command).map_err(|_| "the thread of the database has ended")?;
        result_rx.recv()?
    }

    /// Catches up with the simulated time: ends the rivals whose time or fault is over, delivers due
    /// duplicates, and upgrades the tables if that is due. Only a request can observe these changes, so they
    /// need no timer.
    fn apply_due_changes(&mut self) -> Result<()> {
        let now = self.clock.time();
        let is_over = |commit: OpenCommit| {
            now >= commit.until
                || !self.faults.has(commit.host, |kind| matches!(kind, Kind::OpenCommits { .. }))
        };
        if self.open_commit.is_some_and(is_over) {
            self.open_commit = None;
            self.call_backend(async |backend| backend.end_open_commit().await)?;
        }

        if self.has_locked_rows && !self.faults.has(CLIENT, |kind| matches!(kind, Kind::LockedRows(_))) {
            self.has_locked_rows = false;
            self.call_backend(async |backend| backend.unlock_rows().await)?;
        }

        let has_rival = self.open_commit.is_some() || self.has_locked_rows;
        if !has_rival {
            self.deliver_duplicates(now)?;
        }

        if self.upgrade_at.is_some_and(|at| now >= at) {
            // Clear this first, because `execute` calls this function again.
            self.upgrade_at = None;
            count(UPGRADE);
            LOG.with_borrow_mut(|log| log.note("the tables of the last release are upgraded"));
            let upgrade = "DO $$ BEGIN EXECUTE (SELECT statement FROM simulation.upgrade); END $$";
            self.execute(&[upgrade, "CALL simulation.remove_lock_timeouts()"])?;
        }
        Ok(())
    }

    /// Sends the duplicates that are due, and asserts that the database applies none of them.
    fn deliver_duplicates(&mut self, now: SystemTime) -> Result<()> {
        let due: Vec<_> = self.duplicates.extract_if(.., |(at, _)| now >= *at).collect();
        for (_, duplicate) in due {
            count(DUPLICATE);
            let policy = LockPolicy { stays_open: false, wait: LockWait::EndRivals };
            let outcome =
                self.call_backend(async move |backend| backend.run(CLIENT, now, duplicate, policy).await)?;
            // A duplicate reports success if the database has written no part of it.
            assert!(
                outcome == RequestOutcome::Succeeded,
                "I15, I18: the database has accepted a commit or a claim a second time"
            );
        }
        Ok(())
    }

    /// Executes a request under the active faults, which may create or end a rival, or schedule a duplicate.
    /// Returns the simulated time that the request takes.
    fn run(&mut self, job: Job) -> Result<Duration> {
        self.apply_due_changes()?;
        let host = LOG.with_borrow(|log| log.host);
        let is_commit = job.verb == Verb::Commit;
        self.reconnect_if_needed(host, is_commit)?;
        // New owner rows would accept an earlier claim again, so the pending duplicates must not be sent.
        if job.resets_owners {
            self.duplicates.clear();
        }
        if let Some(key) = job.key {
            self.lock_rows(key)?;
        }

        // Only one commit at a time is kept open. Only commits time out: any other request that needs the
        // locks of a rival ends that rival.
        let rival = self.open_commit;
        let open_commit_fault =
            if is_commit && rival.is_none() { self.open_commit_fault(host) } else { None };
        let rival_keeps_locks = self.has_locked_rows || rival.is_some_and(|commit| !commit.yields);
        let wait = if is_commit && rival_keeps_locks { LockWait::TimeOut } else { LockWait::EndRivals };
        let policy = LockPolicy { stays_open: open_commit_fault.is_some(), wait };
        let now = self.clock.time();
        let outcome =
            self.call_backend(async move |backend| backend.run(host, now, job.run, policy).await)?;

        // Duplicate only successful commits. The sender of a failed commit relies on it never taking effect.
        if let Some(duplicate) = job.duplicate
            && outcome == RequestOutcome::Succeeded
        {
            self.schedule_duplicate(host, duplicate);
        }

        match (outcome, open_commit_fault) {
            (RequestOutcome::Open, Some(fault)) => Ok(self.on_open_commit(host, now, fault)),
            (RequestOutcome::Waited, _) => {
                count(if is_commit { COMMIT_WAITS } else { NON_COMMIT_WAITS });
                // The backend has ended the rivals to let the request finish.
                self.open_commit = None;
                self.has_locked_rows = false;
                Ok(Duration::ZERO)
            }
            (RequestOutcome::Failed, _) if wait == LockWait::TimeOut => {
                count(if self.has_locked_rows { TIMES_OUT_FOR_ROWS } else { TIMES_OUT_FOR_COMMIT });
                Ok(LOCK_TIMEOUT)
            }
            _ if job.verb == Verb::SearchAlarms => Ok(self.search_delay(host)),
            _ => Ok(Duration::ZERO),
        }
    }

    /// Records that `fault` keeps a commit open from `now` on. Returns how long its sender waits for it.
    fn on_open_commit(&mut self, host: Host, now: SystemTime, fault: OpenCommitFault) -> Duration {
        let OpenCommitFault { length, yields } = fault;
        self.open_commit = Some(OpenCommit { host, until: now + length, yields, blocks_driver: true });
        aim::reach(Moment::OpenCommit);
        if length > RESPONSE_TIMEOUT {
            count(OUTLASTS_SENDER);
        }
        length.min(RESPONSE_TIMEOUT)
    }

    /// Returns by how much a fault delays the answers to the queries of `host` for due work.
    fn search_delay(&self, host: Host) -> Duration {
        let delay_of = |kind| if let Kind::LateSearches { by } = kind { Some(by) } else { None };
        self.faults.find(host, delay_of).unwrap_or_default()
    }

    /// Queues a commit to be sent again, if `host` has a `DuplicateCommits` fault.
    fn schedule_duplicate(&mut self, host: Host, duplicate: Duplicate) {
        let delay = self
            .faults
            .find(host, |kind| if let Kind::DuplicateCommits { after } = kind { Some(after) } else { None });
        let Some(delay) = delay else { return };
        let now = self.clock.time();
        if duplicate.has_claim {
            self.duplicates.push((now + delay * CLAIM_DELAY_FACTOR, duplicate.run));
        } else if self.duplicates.len() < MAX_DUPLICATES {
            self.duplicates.push((now + delay, duplicate.run));
        }
    }

    /// Returns how long a fault keeps the commits of `host` open, and whether they yield.
    fn open_commit_fault(&self, host: Host) -> Option<OpenCommitFault> {
        self.faults.find(host, |kind| match kind {
            Kind::OpenCommits { length, yields } => Some(OpenCommitFault { length, yields }),
            _ => None,
        })
    }

    /// Replaces the driver of `host` if its process has restarted, or if it sends a commit while an abandoned
    /// one still occupies its connection. A real driver would open a new connection in both cases.
    fn reconnect_if_needed(&mut self, host: Host, is_commit: bool) -> Result<()> {
        let runtime = Handle::current().id();
        let previous_runtime = self.runtimes.insert(host, runtime);
        let has_restarted = previous_runtime.is_some_and(|previous| previous != runtime);
        let blocking_commit =
            self.open_commit.as_mut().filter(|commit| commit.host == host && commit.blocks_driver);
        let is_connection_busy = is_commit && blocking_commit.is_some();
        if has_restarted || is_connection_busy {
            if let Some(commit) = blocking_commit {
                commit.blocks_driver = false;
            }
            self.call_backend(async move |backend| {
                backend.disconnect(host);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Locks the rows of `key` if a `LockedRows` fault is active and has not found any rows to lock yet.
    fn lock_rows(&mut self, key: Arc<str>) -> Result<()> {
        let table = self
            .faults
            .find(CLIENT, |kind| if let Kind::LockedRows(table) = kind { Some(table) } else { None });
        if let Some(table) = table
            && !self.has_locked_rows
        {
            self.has_locked_rows =
                self.call_backend(async move |backend| backend.lock_rows(table, &key).await)?;
        }
        Ok(())
    }

    /// Executes raw statements in one step, and returns the number that the last one selects. Unless they
    /// only select, this first discards the pending duplicates, and ends the rivals so that no statement
    /// waits for a lock.
    fn execute(&mut self, statements: &[&str]) -> Result<Option<i64>> {
        self.apply_due_changes()?;
        let only_selects = statements.iter().all(|statement| statement.trim_start().starts_with("SELECT"));
        if !only_selects {
            // The statements may restore a backup, whose owner rows would accept the duplicates.
            self.duplicates.clear();
            self.open_commit = None;
            self.has_locked_rows = false;
            self.call_backend(async |backend| backend.end_rivals().await)?;
        }
        // `@` stands for the prefix of the table names. None is needed here, because `search_path` is set.
        let sql = statements.join(";").replace('@', "");
        let now = self.clock.time();
        self.call_backend(async move |backend| backend.execute(now, &sql).await)
    }
}
