//! Implements [`Driver`] with one table row for each entry. This file reads and lists entries; `swap` changes
//! them.
//!
//! In a *permanent* collection, such as that of leases, an entry still exists after it has expired. In the
//! others, it then counts as missing, and a *sweep* eventually deletes its row.

use crate::{
    PostgresSubscription,
    batch::{Get, List},
    channel,
    config::Config,
    connection::Values,
    diagnose,
    entry::{Keys, StoredEntry, request_index},
    error::Fault,
    layout,
    pool::{BatchOutcome, Pool},
    server::Server,
    session::Session,
    statements::Statement,
};
use futures_util::future::{join_all, try_join};
use leasehold_core::{
    BootClock, Capabilities, Clock, DriverStore, Durability, Finding, Moment, Reach, StoreErrorKind,
    driver::{
        Collection, Condition, Connect, Driver, DriverError, Found, Key, Listed, Pages, Selection, Swap,
        Swapped, Write, pages_by_cursor,
    },
    internal::{
        head::{Cut, Head},
        link::Limits,
        page_size,
    },
};
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The minimum time between the background sweeps that writes start.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The expected time until a subscriber is notified of a change: about a millisecond on one host, plus an
/// allowance for the network.
const NOTIFICATION_LATENCY: Duration = Duration::from_millis(5);
/// The expected time until a subscriber finds a change without notifications, at its next periodic check.
const POLLING_LATENCY: Duration = Duration::from_secs(1);

// Listings append these two columns to those that `StoredEntry::read` parses.
const NAME_COLUMN: usize = 7;
const ITEM_COLUMN: usize = 8;
// The head of a roster has two more.
const CUT_RANK_COLUMN: usize = 9;
const OMITTED_COLUMN: usize = 10;

/// A store that keeps leases in a PostgreSQL database. See [`PostgresDriver`] for the connections that it
/// opens.
///
/// ```no_run
/// # async fn example() -> Result<(), leasehold_core::StoreError> {
/// use leasehold_postgres::PostgresStore;
///
/// let store = PostgresStore::open("postgres://app@db.example/app?migrate=true").await?;
/// # Ok(()) }
/// ```
pub type PostgresStore = DriverStore<PostgresDriver>;

/// The driver behind [`PostgresStore`]. It stores each entry as a row of a table.
///
/// The driver opens these connections:
///
/// - a pool for requests, whose maximum size is the `connections` parameter of the address;
/// - one for notifications, while anything is being watched;
/// - one for the crash witness, if that is used. When this connection closes, other replicas conclude that
///   the process has died.
///
/// All connections run on the tokio runtime on which the driver was opened, and close when it shuts down.
pub struct PostgresDriver {
    pub(crate) pool: Arc<Pool>,
    pub(crate) session: Session,
    address: Arc<str>,
    capabilities: Capabilities,
    /// When the last background sweep started, in nanoseconds of [`BootClock`].
    last_sweep: AtomicU64,
}

impl PostgresDriver {
    /// Runs a read on the renewal connection, which it may share because it waits for no row lock.
    async fn query_rows(
        &self,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Vec<tokio_postgres::Row>, DriverError> {
        Ok(self.pool.query(self.pool.renewal_slot(), statement, values).await?.rows)
    }

    /// Reads entries, with one result for each key, in order. The read of a single key may join a batch with
    /// those of other callers.
    pub(crate) async fn read(&self, keys: &[Key]) -> Vec<Result<Option<StoredEntry>, DriverError>> {
        let mut results: Vec<_> = keys.iter().map(|_| Ok(None)).collect();
        let sent_at = BootClock.now();
        let caller = self.pool.batchers.gets.enter();
        if let [key] = keys {
            match self.pool.query_in_batch(&caller, || Get(key.clone())).await {
                BatchOutcome::Answered(answer) => {
                    let Some(row) = answer.rows.first() else { return vec![Ok(None)] };
                    return vec![self.read_row(key.collection, row, sent_at).map_err(DriverError::from)];
                }
                // A read changes nothing, so its outcome is never unknown.
                BatchOutcome::Failed(error) => return vec![Err(error.with_unknown(false))],
                BatchOutcome::NotExecuted => {}
            }
        }

        let Keys { collections, names, items } = keys.iter().collect();
        match self.query_rows(&self.pool.server.statements.get, &[&collections, &names, &items]).await {
            Ok(rows) => {
                for row in &rows {
                    let Ok(index) = request_index(row) else { continue };
                    let Some(key) = keys.get(index) else { continue };
                    results[index] = self.read_row(key.collection, row, sent_at).map_err(DriverError::from);
                }
            }
            Err(error) => results.fill_with(|| Err(error.clone())),
        }
        results
    }

    async fn query_entries(
        &self,
        collection: Collection,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Listed, DriverError> {
        let sent_at = BootClock.now();
        self.parse_entries(collection, &self.query_rows(statement, values).await?, sent_at)
    }

    /// Lists the entries of one group, oldest first. The request may join a batch with those of other
    /// callers.
    async fn list_group(&self, collection: Collection, group: &str) -> Result<Listed, DriverError> {
        let sent_at = BootClock.now();
        let caller = self.pool.batchers.lists.enter();
        let statement = &self.pool.server.statements.list_group;
        match self.pool.query_in_batch(&caller, || List(Key::new(collection, group, ""))).await {
            BatchOutcome::Answered(answer) => self.parse_entries(collection, &answer.rows, sent_at),
            BatchOutcome::Failed(error) => Err(error.with_unknown(false)),
            BatchOutcome::NotExecuted => {
                self.query_entries(collection, statement, &[&collection.as_str(), &group]).await
            }
        }
    }

    /// Parses the rows of a listing. An unreadable entry is listed with its error, so that it does not hide
    /// the others.
    fn parse_entries(
        &self,
        collection: Collection,
        rows: &[tokio_postgres::Row],
        sent_at: Moment,
    ) -> Result<Listed, DriverError> {
        let mut entries = Vec::with_capacity(rows.len());
        for row in rows {
            let name = row.try_get(NAME_COLUMN).map_err(Fault::from)?;
            let item = row.try_get(ITEM_COLUMN).map_err(Fault::from)?;
            let entry = match self.read_row(collection, row, sent_at) {
                Ok(Some(stored)) => Ok(stored.entry),
                Ok(None) => continue,
                Err(fault) => Err(DriverError::from(fault)),
            };
            entries.push((Key::new(collection, name, item), entry));
        }
        Ok(entries)
    }

    /// Parses a row, and records the server's time. An expired entry that is not permanent counts as missing,
    /// even before it is swept.
    pub(crate) fn read_row(
        &self,
        collection: Collection,
        row: &tokio_postgres::Row,
        sent_at: Moment,
    ) -> Result<Option<StoredEntry>, Fault> {
        let stored = StoredEntry::read(row)?;
        self.pool.server.record_time(stored.now, sent_at);
        if collection.is_permanent() || stored.entry.liveness.is_live() { Ok(Some(stored)) } else { Ok(None) }
    }

    /// Applies swaps that all have the same kind of [`Write`]. A chunk of extensions or of removals is sent
    /// as one statement, whereas puts are separate, concurrent requests.
    async fn swap_chunk(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let statements = &self.pool.server.statements;
        let statement = match swaps {
            [swap @ Swap { write: Write::Put(value), .. }] => return vec![self.put(swap, value).await],
            [swap @ Swap { write: Write::Delete, condition: Condition::Always, .. }] => {
                return self.delete(swap).await;
            }
            [Swap { write: Write::Extend, .. }, ..] => &statements.extend,
            [Swap { write: Write::Delete, .. }, ..] => &statements.delete,
            _ => {
                let puts = swaps.iter().map(async |swap| match &swap.write {
                    Write::Put(value) => self.put(swap, value).await,
                    // Cannot happen: this chunk starts with a put, so it contains only puts.
                    Write::Extend | Write::Delete => Err(StoreErrorKind::Other.into()),
                });
                return join_all(puts).await;
            }
        };
        self.change_all(statement, &swaps.iter().collect::<Vec<_>>()).await
    }

    /// Starts a background task that removes expired entries, unless one was started within
    /// [`SWEEP_INTERVAL`].
    fn sweep_if_due(&self) {
        let last_sweep = self.last_sweep.load(Ordering::Relaxed);
        let now = BootClock.now();
        if now.since(Moment::from_nanos(last_sweep)) < SWEEP_INTERVAL {
            return;
        }
        self.last_sweep.store(now.as_nanos(), Ordering::Relaxed);
        let pool = self.pool.clone();
        self.pool.server.runtime.spawn(async move { sweep(&pool).await });
    }
}

fn to_sql_count(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Removes expired entries. A failure is only logged, because reads ignore such entries anyway.
async fn sweep(pool: &Arc<Pool>) {
    let expiring_collections: Vec<&str> = Collection::ALL
        .into_iter()
        .filter(|collection| !collection.is_permanent())
        .map(Collection::as_str)
        .collect();
    if let Err(error) =
        pool.query(pool.renewal_slot(), &pool.server.statements.sweep, &[&expiring_collections]).await
    {
        tracing::debug!(error = %error.kind(), "expired entries were not removed");
    }
}

impl Driver for PostgresDriver {
    type Subscription = PostgresSubscription;

    fn address(&self) -> &str {
        &self.address
    }

    fn limits(&self) -> Option<&Limits> {
        Some(&self.pool.server.limits)
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.pool.server.clock.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        let results = self.read(keys).await;
        results.into_iter().map(|result| Ok(result?.map(|stored| stored.entry))).collect()
    }

    async fn used_until(&self, keys: &[Key]) -> Result<Vec<Option<u64>>, DriverError> {
        self.read(keys)
            .await
            .into_iter()
            .map(|read| Ok(read?.and_then(|stored| stored.expires_at_ms)))
            .collect()
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let collection = key.collection.as_str();
        let name = &*key.group;
        let item = &*key.item;
        let rows =
            self.query_rows(&self.pool.server.statements.attachment, &[&collection, &name, &item]).await?;
        let bytes = rows.first().map_or(Ok(None), |row| row.try_get::<_, Option<&[u8]>>(0));
        Ok(bytes.map_err(Fault::from)?.map(Into::into))
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        if swaps.iter().any(|swap| !swap.key.collection.is_permanent()) {
            self.sweep_if_due();
        }

        let chunks =
            swaps.chunk_by(|a, b| std::mem::discriminant(&a.write) == std::mem::discriminant(&b.write));
        join_all(chunks.map(async |chunk| self.swap_chunk(chunk).await)).await.into_iter().flatten().collect()
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        let statements = &self.pool.server.statements;
        // Sweeps are normally started by writes, but `prune` must clean an idle store too. Only `prune` lists
        // all gates (locks on resources), so such a listing triggers a sweep.
        if selection == Selection::Prefix("") && collection == Collection::Gate {
            sweep(&self.pool).await;
        }
        match selection {
            Selection::Group(group) => self.list_group(collection, group).await,
            Selection::Prefix(prefix) => {
                self.query_entries(collection, &statements.list_prefix, &[&collection.as_str(), &prefix])
                    .await
            }
        }
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        // The cursor is the last key of the previous page, or `None` for the first page.
        pages_by_cursor(None, move |last: Option<Key>| async move {
            let (name, item) = last.as_ref().map_or((prefix, None), |last| (&*last.group, Some(&*last.item)));
            let statement = &self.pool.server.statements.page;
            let size = page_size();
            let limit = size as i64;
            let mut page = self
                .query_entries(collection, statement, &[&collection.as_str(), &name, &item, &limit])
                .await?;
            // The prefix is checked here. In the statement, it would make the server read all rows after the
            // last match.
            page.retain(|(key, _)| key.group.starts_with(prefix));
            // Only a full page can have a successor, which starts after this page's last key.
            let next = page.get(size - 1).map(|(last, _)| Some(last.clone()));
            Ok((page, next))
        })
    }

    fn can_wake(&self) -> bool {
        self.pool.server.has_notifications()
    }

    async fn head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        let sent_at = BootClock.now();
        let rows =
            self.query_rows(&self.pool.server.statements.head, &[&group, &to_sql_count(nodes)]).await?;
        let entries = self.parse_entries(Collection::Candidate, &rows, sent_at)?;
        let Some(row) = rows.first() else { return Ok(Head { entries, cut: None }) };
        let rank: Option<String> = row.try_get(CUT_RANK_COLUMN).map_err(Fault::from)?;
        let omitted: i64 = row.try_get(OMITTED_COLUMN).map_err(Fault::from)?;
        Ok(Head { entries, cut: rank.map(|rank| Cut { rank, omitted: omitted as usize }) })
    }

    async fn delete_and_wake(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        let Keys { collections, names, items } = leavers.iter().map(|(key, _)| key).collect();
        let nodes: Vec<_> = leavers.iter().map(|(_, nodes)| to_sql_count(*nodes)).collect();
        let prefix = channel::name_prefix(self.pool.server.config.schema());
        let statement = &self.pool.server.statements.delete_and_wake;
        match self.pool.query_blocking(statement, &[&collections, &names, &items, &nodes, &prefix]).await {
            Err(error) if !error.is_unknown() => {}
            result => return result.map(drop),
        }
        // The server may have refused only the notifications, for example because their queue is full.
        let swaps: Vec<_> =
            leavers.iter().map(|(key, _)| Swap::delete(key.clone(), Condition::Always)).collect();
        self.compare_and_swap(&swaps).await.into_iter().try_for_each(|result| result.map(drop))
    }

    async fn subscribe(&self) -> Result<PostgresSubscription, DriverError> {
        PostgresSubscription::open(&self.pool).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        diagnose::diagnose(&self.pool).await
    }
}

impl Connect for PostgresDriver {
    type Config = Config;

    const KIND: &'static str = "postgres";

    fn parse(address: &str) -> Result<Config, StoreErrorKind> {
        Config::parse(address)
    }

    fn shown(config: &Config) -> String {
        config.address().to_string()
    }

    async fn connect(config: &Config) -> Result<Self, DriverError> {
        let pool = Arc::new(Pool::new(Arc::new(Server::new(config)?)));
        if config.migrates {
            layout::lay_out(&pool.server).await?;
        }
        layout::check_tables(&pool).await?;

        // The diagnosis also detects a pooler. It is sent second, so that it cannot delay the version check.
        // Its findings are only logged, so its failure does not keep the store from opening.
        let diagnosis = async { Ok(diagnose::diagnose(&pool).await.unwrap_or_default()) };
        let ((), findings) = Box::pin(try_join(layout::check_version(&pool), diagnosis)).await?;
        for finding in findings {
            finding.log(&config.address());
        }

        let mut capabilities = Capabilities::new(Self::KIND, Reach::Network, Durability::PowerLoss);
        capabilities.crash_witness = true;
        // A promoted standby may lack the latest changes, unless replication is synchronous.
        capabilities.failover_may_lose = true;
        capabilities.wake_up =
            if pool.server.has_notifications() { NOTIFICATION_LATENCY } else { POLLING_LATENCY };

        let session = Session::new(pool.clone());
        Ok(Self { pool, session, address: config.address(), capabilities, last_sweep: AtomicU64::new(0) })
    }
}

impl fmt::Debug for PostgresDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PostgresStore({})", self.address)
    }
}
