//! [`Session`]: opens the store and the events file for a subcommand, and turns the store's errors into exit
//! statuses.

mod names;
mod retries;

use crate::{
    cli::Common, closing, config, events::Events, exit::Exit, observed::Observed, say, signals::Signals,
};
use leasehold::{Node, ReplicaId, SharedStore, StartError, Stopped, StoreHandle, observe::Measurement};
use leasehold_core::{
    MemoryStore, Reach, StoreError, StoreErrorKind, Verb,
    driver::address::{Parameters, normalize},
    internal::{name::masked_address, sync::lock},
};
use retries::{Retries, StoreKind};
use rustix::fs::{Access, access};
use std::{
    fmt::Display,
    future::Future,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// The time limit of one attempt to open a store. Each step of an attempt has a shorter limit.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// How many round trips a shutdown allows for: a renewal in flight, the record of a slot, a release, and the
/// withdrawal of a candidate, plus two to spare.
const SHUTDOWN_ROUND_TRIPS: u32 = 6;

/// How often `watch` looks for a SQLite file that does not exist yet.
const CREATION_POLL: Duration = Duration::from_millis(100);

/// How long a slow reader of `--events` may delay the exit.
const EVENTS_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The time limit of a subcommand that does not wait for its store to come up.
const NO_WAIT: Option<Duration> = Some(Duration::ZERO);

/// An open store, and this process's identity in it.
#[derive(Debug)]
pub(crate) struct Session {
    /// The address, secrets included: for the command's environment, never for a message.
    pub(crate) url: String,
    pub(crate) replica: ReplicaId,
    pub(crate) store: SharedStore,
    /// The same store, with a time limit on each request.
    pub(crate) handle: StoreHandle,
    pub(crate) events: Events,
    /// The latency of the last acquisition attempt or renewal that got a regular response.
    latency: Arc<Mutex<Duration>>,
}

impl Session {
    /// Opens the store and the events file, and reports a failure on stderr.
    ///
    /// A missing SQLite file is treated as an empty store, and is not created unless the address has
    /// `mode=rwc`: a file created by root would lock out the service's user. Similarly, a PostgreSQL store is
    /// created if the address has `migrate=yes`.
    pub(crate) async fn open(common: Common) -> Result<Self, Exit> {
        let url = store_url(common.store.clone())?;
        let missing_path = if asks_to_create_file(&url) { None } else { absent_file(&url) };
        let empty = missing_path.map(|path| empty_store(&path)).transpose()?;
        Self::open_at(url, empty, common, NO_WAIT).await
    }

    /// Like [`open`](Self::open), but also accepts a read-only PostgreSQL connection.
    pub(crate) async fn open_to_read(mut common: Common) -> Result<Self, Exit> {
        common.store = common.store.map(|url| allow_read_only(&url));
        Self::open(common).await
    }

    /// Like [`open`](Self::open), but creates a missing SQLite file.
    pub(crate) async fn open_or_create(common: Common) -> Result<Self, Exit> {
        Self::open_within(common, NO_WAIT).await
    }

    /// If the store did not exist when it was opened, waits until another process has created it, and opens
    /// it.
    pub(crate) async fn wait_until_created(&mut self) -> Result<(), Exit> {
        if self.is_substitute() {
            while absent_file(&self.url).is_some() {
                sleep(CREATION_POLL).await;
            }
            self.store = connect(&self.url, None).await?;
            self.handle = StoreHandle::new(self.store.clone());
        }
        Ok(())
    }

    /// Returns the address of the store for messages, without secrets.
    pub(crate) fn address(&self) -> String {
        if self.is_substitute() {
            masked_address(&self.url).to_string()
        } else {
            self.store.address().to_string()
        }
    }

    /// Returns whether the store is the empty in-memory one that stands in for a missing SQLite file.
    fn is_substitute(&self) -> bool {
        self.store.capabilities().reach == Reach::Process
    }

    /// Opens or creates the store, and waits at most `max_wait` for it to come up; `None` is no limit. A
    /// termination signal ends the wait.
    pub(crate) async fn open_when_available(
        common: Common,
        max_wait: Option<Duration>,
        signals: &mut Signals,
    ) -> Result<Self, Exit> {
        tokio::select! {
            biased;
            opened = Self::open_within(common, max_wait) => opened,
            signal = signals.next_end() => Err(Exit::Signalled(signal.as_raw())),
        }
    }

    /// Opens or creates the store, retrying for `max_wait`; `None` is no limit.
    async fn open_within(common: Common, max_wait: Option<Duration>) -> Result<Self, Exit> {
        Self::open_at(store_url(common.store.clone())?, None, common, max_wait).await
    }

    /// Opens the events file, and connects to `url` unless a `substitute` for that store is given.
    async fn open_at(
        url: String,
        substitute: Option<SharedStore>,
        common: Common,
        max_wait: Option<Duration>,
    ) -> Result<Self, Exit> {
        let replica = common.replica.unwrap_or_else(config::default_replica);
        let events = Events::open(common.events.as_deref(), &replica, common.log.level).map_err(|error| {
            say::note(error);
            Exit::Usage
        })?;
        let store = match substitute {
            Some(store) => store,
            None => connect(&url, max_wait).await?,
        };
        Ok(Self {
            url,
            replica,
            handle: StoreHandle::new(store.clone()),
            store,
            events,
            latency: Arc::default(),
        })
    }

    /// Starts a node on the store, and reports a failure on stderr. The node's events go to `--events` and to
    /// telemetry, and its latency is recorded for [`shut_down`](Self::shut_down).
    pub(crate) async fn node(&self, exporters: &Observed) -> Result<Node, Exit> {
        let events = self.events.clone();
        let latency = self.latency.clone();
        let result = exporters
            .observe(Node::builder(self.store.clone()))
            .replica(self.replica.clone())
            // This program words all errors of its workers and jobs itself, and quotes no output of a command.
            .keep_errors(true)
            .observe(move |event| events.observe(event))
            .measure(move |measurement| {
                if let Measurement::Acquire { outcome: "granted" | "held", took, .. }
                | Measurement::Renewal { outcome: "renewed", took, .. } = measurement
                {
                    *lock(&latency) = *took;
                }
            })
            .start()
            .await;
        result.map_err(|error| {
            say::note(&error);
            match error {
                StartError::Store(_) => Exit::Unreachable,
                _ => Exit::Internal,
            }
        })
    }

    /// Shuts down `node`, allowing `stop_time` for its work to stop. The timeout grows with the store's
    /// latency, to leave time for releasing the leases.
    pub(crate) async fn shut_down(&self, node: &Node, stop_time: Duration) {
        let latency = *lock(&self.latency);
        let extra = (latency * SHUTDOWN_ROUND_TRIPS).min(self.store.time_limit());
        let outcome = node.shutdown(stop_time + closing::CLOSE_TIMEOUT + extra).await;
        if outcome >= Stopped::Unconfirmed {
            say::note("the store did not confirm the end in time, so a lease may stay held until it expires");
        }
    }

    /// Runs a request within the time limit of `operation`, and reports a failure on stderr.
    pub(crate) async fn request<T>(
        &self,
        operation: Verb,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, Exit> {
        self.handle.ask(operation, || request).await.map_err(|error| report_store_error(&error))
    }

    /// Flushes the events, and reports how many were dropped.
    pub(crate) fn finish(&self) {
        let dropped = self.events.finish(EVENTS_FLUSH_TIMEOUT);
        if dropped > 0 {
            say::note(format_args!("{dropped} events could not be written"));
        }
    }
}

/// Returns `address` with its paths made absolute. A missing, empty or `memory:` address is reported as a
/// usage error.
pub(crate) fn store_url(address: Option<String>) -> Result<String, Exit> {
    match address {
        Some(url) if url.is_empty() => {
            say::note("the store's address is empty: check where LEASEHOLD_STORE or --store is set");
            Err(Exit::Usage)
        }
        Some(url) if url.starts_with("memory:") => {
            say::note(
                "a store in the memory of one process cannot exclude other processes: use a store that \
                 all replicas can reach",
            );
            Err(Exit::Usage)
        }
        Some(url) => Ok(config::anchored(&url)),
        None => {
            say::note(format_args!(
                "no store is given: set LEASEHOLD_STORE or --store to the store that all hosts share \
                 (cron and sudo do not pass your variables on); for this host alone, add --store {}",
                config::local_store()
            ));
            Err(Exit::Usage)
        }
    }
}

/// Returns the path of the SQLite file that a valid address names.
#[cfg(feature = "sqlite")]
pub(crate) fn sqlite_path(url: &str) -> Option<PathBuf> {
    if !url.starts_with("sqlite:") {
        return None;
    }
    let config = leasehold_sqlite::Config::parse(url).ok()?;
    Some(config.path().to_owned())
}

#[cfg(not(feature = "sqlite"))]
pub(crate) const fn sqlite_path(_: &str) -> Option<PathBuf> {
    None
}

/// Like [`sqlite_path`], but only if the file does not exist.
pub(crate) fn absent_file(url: &str) -> Option<PathBuf> {
    sqlite_path(url).filter(|path| matches!(path.try_exists(), Ok(false)))
}

/// Returns whether a valid address of SQLite has a `mode`, which can only be `rwc`: read, write and create.
fn asks_to_create_file(url: &str) -> bool {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    Parameters::read("", query).is_ok_and(|mut parameters| parameters.take("mode").is_some())
}

/// Returns an empty store in place of a SQLite file that does not exist yet. Fails if this user could not
/// create the file, because the address is then probably wrong.
fn empty_store(path: &Path) -> Result<SharedStore, Exit> {
    let nearest = path.ancestors().find_map(|folder| Some((folder, folder.metadata().ok()?)));
    if let Some((folder, metadata)) = nearest
        && (metadata.permissions().readonly() || access(folder, Access::WRITE_OK).is_err())
    {
        let path = path.display();
        let folder = folder.display();
        say::note(format_args!(
            "the store {path} does not exist, and {folder} is not writable: check the address"
        ));
        return Err(Exit::Unreachable);
    }
    say::to_a_person(format_args!("the store {} does not exist yet", path.display()));
    Ok(Arc::new(MemoryStore::default()))
}

/// Removes `migrate=yes` from a PostgreSQL address. Returns `None` for other stores, or unless that parameter
/// occurs exactly once.
pub(crate) fn without_migration(url: &str) -> Option<String> {
    if !url.starts_with("postgres") {
        return None;
    }
    let (database, query) = url.split_once('?')?;
    let migrates = |pair: &&str| {
        Parameters::read("", pair).is_ok_and(|mut pair| matches!(pair.flag("migrate"), Ok(Some(true))))
    };
    let (migrate_pairs, other_pairs): (Vec<_>, Vec<_>) = query.split('&').partition(migrates);
    (migrate_pairs.len() == 1).then(|| format!("{database}?{}", other_pairs.join("&")))
}

/// Adds `allow_read_only=true` to a PostgreSQL address that does not set it, so that a role with
/// `default_transaction_read_only` can connect. Other addresses are returned unchanged.
pub(crate) fn allow_read_only(url: &str) -> String {
    // An invalid address is refused when it is opened.
    let Some(url) = normalize(url).ok().filter(|url| url.starts_with("postgres")) else {
        return url.to_owned();
    };
    match url.split_once('?') {
        None => format!("{url}?allow_read_only=true"),
        Some((_, query)) if query.split('&').any(|pair| pair.starts_with("allow_read_only=")) => url,
        Some(_) => format!("{url}&allow_read_only=true"),
    }
}

/// Opens a store, retrying transient failures as [`Retries`] decides. Prints the error if it gives up.
async fn connect(url: &str, max_wait: Option<Duration>) -> Result<SharedStore, Exit> {
    let store_kind = if url.starts_with("sqlite:") { StoreKind::File } else { StoreKind::Server };
    let mut retries = Retries::new(max_wait, store_kind);
    let mut was_reported = false;
    loop {
        let attempt_start = Instant::now();
        let error = match timeout(OPEN_TIMEOUT, leasehold::connect(url)).await {
            Ok(Ok(store)) => return Ok(store),
            Ok(Err(error)) => error,
            Err(_) => {
                StoreError::new(StoreErrorKind::TimedOut(OPEN_TIMEOUT), Verb::Connect, &*masked_address(url))
            }
        };
        let Some(retry) = retries.after(error.kind(), attempt_start.elapsed()) else {
            return Err(report_store_error(&error));
        };
        if retry.is_waiting && !was_reported {
            was_reported = true;
            say::note(format_args!("{error}; retrying until the store answers"));
        }
        sleep(retry.pause).await;
    }
}

/// Prints a failure of the store, and returns the exit status. An invalid configuration and a fencing token
/// that was never issued are usage errors.
pub(crate) fn report_store_error(error: &StoreError) -> Exit {
    say::note(error);
    match error.kind() {
        StoreErrorKind::Config(_) | StoreErrorKind::NeverIssued { .. } => Exit::Usage,
        _ => Exit::Unreachable,
    }
}

/// Reports a failed change, and whether it may have been made. `change` is the clause that follows "it is
/// unknown whether" in the message.
pub(crate) fn report_change_error(error: &StoreError, change: impl Display) -> Exit {
    let exit = report_store_error(error);
    if error.is_unknown() {
        return report_unknown(change);
    }
    say::note("nothing was changed");
    exit
}

/// Reports that a change may have been made.
pub(crate) fn report_unknown(change: impl Display) -> Exit {
    say::note(format_args!("it is unknown whether {change}; check with `leasehold status`"));
    Exit::Unknown
}
