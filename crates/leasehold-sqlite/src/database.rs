//! One thread's access to the database: its connection, and the transactions that run on it.
//!
//! A *session* is a file that a process keeps locked. Ephemeral entries name their writer's session, and end
//! early once that file is found unlocked.

use crate::{
    busy_wait::BusyWait,
    entries::{Changes, Entries},
    error::{Fault, isolate_entry_fault},
    open,
    platform::{self, FileId},
    session::{self, Session},
    shared::Shared,
    wake::Notifier,
};
use leasehold_core::driver::{Condition, DriverError, Found, Key, SessionId, Swap, Swapped, Write};
use rusqlite::{Connection, TransactionBehavior, config::DbConfig};
use std::{sync::Arc, time::Duration};

/// One thread's connection. It is reopened if the file was removed or replaced.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) shared: Arc<Shared>,
    /// How long the present request waits for other processes.
    pub(crate) busy_wait: BusyWait,
    connection: Option<OpenConnection>,
    /// Counts the connections opened. Each may be to a new file, so row numbers are comparable only within
    /// one generation.
    generation: u64,
    /// Opened at the first write of an ephemeral entry.
    session: Option<Session>,
    notifier: Notifier,
}

/// A connection and what is known about its state.
#[derive(Debug)]
struct OpenConnection {
    conn: Connection,
    /// The identity of the file when it was opened, to detect its replacement.
    file: Option<FileId>,
    /// Whether `PRAGMA synchronous` is currently `FULL`.
    is_durable: bool,
}

/// How far a subscription has read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    generation: u64,
    /// The highest row number read. Each write of a watched entry gives it a new, higher number.
    number: i64,
}

/// The result of [`Database::compare_and_swap`].
pub(crate) enum BatchOutcome {
    /// One answer for each swap, in order.
    Answered(Vec<Result<Swapped, DriverError>>),
    /// A caller gave up before the commit, so nothing was changed.
    Cancelled,
}

impl Database {
    /// Creates the handle without opening the file.
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let busy_wait = BusyWait::new(Duration::ZERO, Arc::default());
        Self {
            shared,
            busy_wait,
            connection: None,
            generation: 0,
            session: None,
            notifier: Notifier::default(),
        }
    }

    /// Opens the database, creates it if it is missing, initializes the boot id, and removes unused session
    /// files of processes that have exited.
    pub(crate) fn open(&mut self) -> Result<(), Fault> {
        self.ensure_open()?;
        self.shared.init_boot_id(&self.busy_wait)?;
        self.remove_unused_sessions(&session::sweep_and_list_ended(&self.shared.files));
        Ok(())
    }

    /// Closes the connection. The next request opens a new one.
    pub(crate) fn close(&mut self) {
        self.connection = None;
    }

    /// Returns the connection, and opens it first if there is none or its file was removed or replaced.
    fn ensure_open(&mut self) -> Result<&mut OpenConnection, Fault> {
        let Shared { files, address, .. } = &*self.shared;
        // SQLite would continue to use a removed file, and grant leases that no other process sees.
        if self.connection.as_ref().is_some_and(|connection| connection.file != platform::file_id(&files.db))
        {
            tracing::warn!(store = %address, "the store's file was removed or replaced; reopening it");
            self.connection = None;
        }
        let connection = match self.connection.take() {
            Some(mut connection) => {
                open::set_busy_handler(&mut connection.conn, &self.busy_wait)?;
                connection
            }
            None => {
                let conn = open::connect(files, &self.busy_wait)?;
                self.generation += 1;
                OpenConnection { conn, file: platform::file_id(&files.db), is_durable: true }
            }
        };
        Ok(self.connection.insert(connection))
    }

    /// Runs one consistent read.
    pub(crate) fn read<T>(
        &mut self,
        read: impl FnOnce(&Entries<'_>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let shared = self.shared.clone();
        let tx = self.ensure_open()?.conn.transaction()?;
        read(&Entries::new(&tx, &shared, None))
    }

    /// Runs a `PRAGMA`, and returns the text in its first row.
    pub(crate) fn pragma(&mut self, pragma: &str) -> Result<String, Fault> {
        Ok(self.ensure_open()?.conn.query_row(&format!("PRAGMA {pragma}"), (), |row| row.get(0))?)
    }

    /// Reads entries: one answer for each.
    pub(crate) fn get<'k>(&mut self, keys: impl Iterator<Item = &'k Key>) -> Result<Vec<Found>, Fault> {
        self.read(|entries| keys.map(|key| isolate_entry_fault(entries.get(key))).collect())
    }

    /// Applies each swap whose condition holds, all in one transaction.
    ///
    /// Creates this store's session file if an ephemeral entry needs it. After the commit, wakes
    /// subscriptions if a watched entry was written, and removes the unused files of sessions that were found
    /// to have ended.
    pub(crate) fn compare_and_swap(&mut self, swaps: &[&Swap]) -> Result<BatchOutcome, Fault> {
        // A request to create an entry usually finds that it exists already. Checking that first needs no
        // write lock, and so does not delay the renewals of holders.
        if swaps.iter().all(|swap| swap.condition == Condition::Absent) {
            let lookups = self.get(swaps.iter().map(|swap| &swap.key))?;
            let is_any_absent = lookups.iter().any(|lookup| matches!(lookup, Ok(None)));
            if !is_any_absent {
                return Ok(BatchOutcome::Answered(
                    lookups.into_iter().map(|lookup| lookup.map(Swapped::Conflict)).collect(),
                ));
            }
        }

        if platform::HAS_CRASH_WITNESS && self.session.is_none() && swaps.iter().any(|swap| swap.ephemeral) {
            self.session = Some(Session::open(&self.shared.files)?);
        }
        let session = self.session.as_ref().map(|session| session.id().clone());
        let shared = self.shared.clone();
        let busy_wait = self.busy_wait.clone();

        let connection = self.ensure_open()?;
        connection.set_durable(swaps.iter().copied().any(must_be_durable))?;
        let tx = connection.conn.transaction_with_behavior(TransactionBehavior::Immediate)?;
        // The time is read under the write lock, so it never runs backwards from one change to the next.
        let entries = Entries::new(&tx, &shared, session);
        let answers = entries.swap_all(swaps)?;
        let ended_sessions = entries.ended_sessions();
        if busy_wait.has_lost_a_caller() {
            // Dropping `tx` rolls the batch back. Otherwise a caller that has given up could acquire a lease
            // that nobody uses or releases.
            return Ok(BatchOutcome::Cancelled);
        }
        tx.commit().map_err(Fault::Commit)?;

        if swaps.iter().zip(&answers).any(|(swap, answer)| wakes_subscriptions(swap, answer)) {
            self.notifier.notify(&shared.files);
        }
        self.remove_unused_sessions(&ended_sessions);
        Ok(BatchOutcome::Answered(answers))
    }

    /// Removes the files of ended sessions that no unexpired entry names. Errors are ignored, because the
    /// next `open` tries again.
    fn remove_unused_sessions(&mut self, ended_sessions: &[SessionId]) {
        // The process has ended, so no entry can start to need its file after the check.
        for session in ended_sessions {
            if matches!(self.read(|entries| entries.references_session(session)), Ok(false)) {
                session::remove(&self.shared.files, session);
            }
        }
    }

    /// The position after the latest change, from which a new subscription reads.
    pub(crate) fn progress(&mut self) -> Result<Progress, Fault> {
        let number = self.read(|entries| entries.last_number())?;
        Ok(Progress { generation: self.generation, number })
    }

    /// Returns the new progress, and the changes after `since`. The changes are `None` if the connection was
    /// reopened, since the file may have been replaced.
    pub(crate) fn changes_since(&mut self, since: Progress) -> Result<(Progress, Option<Changes>), Fault> {
        let (number, changes) = self.read(|entries| entries.since(since.number))?;
        if self.generation != since.generation {
            return Ok((self.progress()?, None));
        }
        Ok((Progress { number, ..since }, Some(changes)))
    }
}

/// Whether a swap has written a value that subscriptions must learn of. A renewal writes no value.
fn wakes_subscriptions(swap: &Swap, answer: &Result<Swapped, DriverError>) -> bool {
    matches!(answer, Ok(Swapped::Done(_)))
        && matches!(swap.write, Write::Put(_))
        && swap.key.collection.is_watched()
}

/// Whether a change must survive a power loss, as fencing tokens and changes of holder must. Renewals,
/// candidates and messages are obsolete after a reboot anyway.
fn must_be_durable(swap: &Swap) -> bool {
    swap.key.collection.is_permanent() && swap.write != Write::Extend
}

impl OpenConnection {
    /// Sets whether the next change must survive a power loss. Otherwise it is only guaranteed to survive a
    /// process crash.
    fn set_durable(&mut self, is_durable: bool) -> Result<(), Fault> {
        if self.is_durable != is_durable {
            let synchronous =
                if is_durable { "PRAGMA synchronous = FULL" } else { "PRAGMA synchronous = NORMAL" };
            self.conn.execute_batch(synchronous)?;
            self.is_durable = is_durable;
        }
        Ok(())
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        if platform::has_moved(&self.conn) {
            // The last connection to a file removes its write-ahead log by name. That name may belong to a
            // new database now, so the cleanup on close is turned off.
            drop(self.conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true));
        }
    }
}
