//! Reads and writes the rows of the table `entry` within one transaction.
//!
//! An entry is *expired* if its deadline had passed when the transaction began, or was set during an earlier
//! boot of the host. An ephemeral entry names a *session*, a file that its writer keeps locked. It is
//! *orphaned* once that process has exited, which releases the lock. Any other entry is *live*.
//!
//! A key consists of a collection, a group (the column `name`) and an item. In a watched collection, each
//! write of a value gives the row a new, higher `number`, by which subscriptions find the changes.

use crate::{
    error::{Fault, isolate_entry_fault},
    platform::SessionState,
    session,
    shared::Shared,
};
use leasehold_core::{
    Clock, LeaseName, Moment, StoreErrorKind,
    driver::{
        Attachment, Collection, Condition, DriverError, Entry, Key, Listed, Liveness, Selection, SessionId,
        Swap, Swapped, Version, Write,
    },
    internal::timing::MAX_TTL,
};
use rusqlite::{Connection, OptionalExtension, Row, Statement};
use std::{borrow::Cow, cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

/// Builds a query for whole entries, followed by the given clauses.
macro_rules! select {
    ($clauses:literal) => {
        concat!(
            "SELECT collection, name, item, number, ifnull(created, number), version, value, boot, until, \
             session FROM entry ",
            $clauses
        )
    };
}
const GET: &str = select!("WHERE collection = ?1 AND name = ?2 AND item = ?3");
const LIST: &str = select!("WHERE collection = ?1 AND name >= ?2 ORDER BY name");
const SINCE: &str = select!("WHERE number > ?1 ORDER BY number");
const LAST_NUMBER: &str = "SELECT ifnull(max(number), 0) FROM entry";
const COUNT_BY_SESSION: &str = "SELECT count(*) FROM entry WHERE session = ?1 AND boot = ?2 AND until > ?3";
const PUT: &str = "INSERT OR REPLACE INTO entry \
                   (number, created, collection, name, item, value, boot, until, session) \
                   VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9) RETURNING version";
/// Sets the expiry of a row that has been read and checked. [`RENEW`] is the fast path without that read.
const EXTEND: &str = "UPDATE entry SET boot = ?2, until = ?3 WHERE number = ?1";
/// Extends a live row. It must match only rows that `Entries::liveness` calls live, or it could revive a term
/// that has ended.
const RENEW: &str = "UPDATE entry SET until = ?9 \
                     WHERE collection = ?1 AND name = ?2 AND item = ?3 AND version = ?4 \
                     AND boot = ?5 AND until > ?6 AND until <= ?7 AND (session IS NULL OR session = ?8)";
const DELETE: &str = "DELETE FROM entry WHERE collection = ?1 AND name = ?2 AND item = ?3";
/// Deletes expired rows. Its condition must match that of the partial index exactly, or SQLite does not use
/// the index.
const PURGE: &str = "DELETE FROM entry WHERE collection NOT IN ('lease', 'fence') AND until <= ?1";
const ATTACHMENT: &str = "SELECT bytes FROM attachment WHERE collection = ?1 AND name = ?2 AND item = ?3";
const ATTACH: &str =
    "INSERT OR REPLACE INTO attachment (collection, name, item, bytes) VALUES (?1, ?2, ?3, ?4)";
const DETACH: &str = "DELETE FROM attachment WHERE collection = ?1 AND name = ?2 AND item = ?3";

/// All statements. They are prepared when the file is opened, so a missing table or column is detected then.
pub(crate) const STATEMENTS: [&str; 13] = [
    GET,
    LIST,
    SINCE,
    LAST_NUMBER,
    COUNT_BY_SESSION,
    PUT,
    EXTEND,
    RENEW,
    DELETE,
    PURGE,
    ATTACHMENT,
    ATTACH,
    DETACH,
];

/// The positions of the columns that `select!` returns.
mod column {
    pub(super) const COLLECTION: usize = 0;
    pub(super) const NAME: usize = 1;
    pub(super) const ITEM: usize = 2;
    pub(super) const NUMBER: usize = 3;
    pub(super) const CREATED: usize = 4;
    pub(super) const VERSION: usize = 5;
    pub(super) const VALUE: usize = 6;
    pub(super) const BOOT: usize = 7;
    pub(super) const UNTIL: usize = 8;
    pub(super) const SESSION: usize = 9;
}

/// The positions of the parameters of [`RENEW`].
mod renew_param {
    pub(super) const COLLECTION: usize = 1;
    pub(super) const NAME: usize = 2;
    pub(super) const ITEM: usize = 3;
    pub(super) const VERSION: usize = 4;
    pub(super) const BOOT: usize = 5;
    pub(super) const NOW: usize = 6;
    pub(super) const MAX_UNTIL: usize = 7;
    pub(super) const SESSION: usize = 8;
    pub(super) const NEW_UNTIL: usize = 9;
}

/// The collection in which a trigger leaves a tombstone for each deleted lease.
const REMOVED: &str = "removed";

/// The placeholder version returned for a deletion, since no row remains to supply a real one.
const DELETED_VERSION: i64 = 0;

/// Changed keys with their current entries. `None` stands for a deleted or unreadable row.
pub(crate) type Changes = Vec<(Key, Option<Entry>)>;

/// The entries of one transaction.
pub(crate) struct Entries<'c> {
    conn: &'c Connection,
    shared: &'c Shared,
    now: Moment,
    /// This store's session, which its ephemeral entries name. `None` for reads, or if it has no session.
    own_session: Option<SessionId>,
    /// Whether other sessions have ended. Cached, because a process may hold thousands of leases.
    ended_by_session: RefCell<BTreeMap<SessionId, bool>>,
}

/// An entry with its row numbers.
struct StoredEntry {
    number: i64,
    /// The number that the row had when it was first written.
    created: i64,
    entry: Entry,
}

impl StoredEntry {
    /// Whether the entry counts as present. An expired entry that is not permanent counts as absent, even
    /// before it is removed.
    fn exists(&self, collection: Collection) -> bool {
        collection.is_permanent() || self.entry.liveness.is_live()
    }
}

/// A row of a listing, before it is sorted.
struct ListedRow {
    /// The sort key within a group.
    created: i64,
    key: Key,
    entry: Result<Entry, DriverError>,
}

impl ListedRow {
    /// A row that cannot be read. Row numbers begin at 1, so it sorts first in its group.
    fn unreadable(key: Key, error: StoreErrorKind) -> Self {
        Self { created: 0, key, entry: Err(error.into()) }
    }
}

impl<'c> Entries<'c> {
    pub(crate) fn new(conn: &'c Connection, shared: &'c Shared, own_session: Option<SessionId>) -> Self {
        Self {
            conn,
            shared,
            now: shared.config.clock.now(),
            own_session,
            ended_by_session: RefCell::default(),
        }
    }

    pub(crate) fn get(&self, key: &Key) -> Result<Option<Entry>, Fault> {
        Ok(self.find(key)?.map(|stored| stored.entry))
    }

    /// Reads the row of `key`, unless it is missing or [counts as absent](StoredEntry::exists).
    fn find(&self, key: &Key) -> Result<Option<StoredEntry>, Fault> {
        let mut select = self.conn.prepare_cached(GET)?;
        let mut rows = select.query(key_params(key))?;
        let Some(row) = rows.next()? else { return Ok(None) };
        let stored = self.read_row(key, row).map_err(Fault::Entry)?;
        Ok(Some(stored).filter(|stored| stored.exists(key.collection)))
    }

    /// Reads the bytes stored beside an entry, such as the note of a lease.
    pub(crate) fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, Fault> {
        let mut select = self.conn.prepare_cached(ATTACHMENT)?;
        Ok(select.query_row(key_params(key), |row| row.get(0)).optional()?)
    }

    /// The entries of a collection, by group, and within a group in the order of their creation.
    pub(crate) fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, Fault> {
        let (Selection::Prefix(first) | Selection::Group(first)) = selection;
        let (listed, _next_group) = self.page(collection, selection, first, usize::MAX)?;
        Ok(listed)
    }

    /// Reads whole groups from `first` on, until there are at least `min_entries`. Also returns the name of
    /// the next group, if there is one.
    pub(crate) fn page(
        &self,
        collection: Collection,
        selection: Selection<'_>,
        first: &str,
        min_entries: usize,
    ) -> Result<(Listed, Option<String>), Fault> {
        let mut select = self.conn.prepare_cached(LIST)?;
        let mut rows = select.query((collection.as_str(), first))?;
        let mut listing = Vec::<ListedRow>::new();
        let mut next = None;
        while let Some(row) = rows.next()? {
            let name = row.get_ref(column::NAME)?.as_bytes().map(String::from_utf8_lossy).unwrap_or_default();
            // Names are sorted by bytes, so the selected ones are adjacent.
            if !selection.covers(&name) {
                break;
            }
            let mut key =
                Key { collection, group: (*name).into(), item: row.get(column::ITEM).unwrap_or_default() };
            // The lossy conversion allocates only if it had to replace bytes.
            let is_invalid_utf8 = matches!(name, Cow::Owned(_));
            if is_invalid_utf8 || LeaseName::from_stored(key.group.clone()).is_err() {
                // An invalid name is shown in quoted form.
                key.group = format!("{name:?}").into();
                let problem = "leasehold does not write such names";
                let error = corrupt_error(&key, problem.into());
                listing.push(ListedRow::unreadable(key, error));
                continue;
            }
            let is_page_full = listing.len() >= min_entries;
            if is_page_full && listing.last().is_some_and(|last| last.key.group != key.group) {
                next = Some(name.into_owned());
                break;
            }
            match self.read_row(&key, row) {
                Ok(stored) if !stored.exists(collection) => {}
                Ok(stored) => {
                    listing.push(ListedRow { created: stored.created, key, entry: Ok(stored.entry) });
                }
                Err(kind) => listing.push(ListedRow::unreadable(key, kind)),
            }
        }
        for group in listing.chunk_by_mut(|a, b| a.key.group == b.key.group) {
            group.sort_by_key(|row| row.created);
        }
        Ok((listing.into_iter().map(|row| (row.key, row.entry)).collect(), next))
    }

    /// The highest number in use.
    pub(crate) fn last_number(&self) -> Result<i64, Fault> {
        Ok(self.conn.prepare_cached(LAST_NUMBER)?.query_row((), |row| row.get(0))?)
    }

    /// Returns the highest row number seen, and the changes in all rows numbered above `number`.
    pub(crate) fn since(&self, mut number: i64) -> Result<(i64, Changes), Fault> {
        let mut select = self.conn.prepare_cached(SINCE)?;
        let mut rows = select.query([number])?;
        let mut changes = Vec::new();
        while let Some(row) = rows.next()? {
            number = row.get(column::NUMBER)?;
            // Invalid names are skipped here. `list` reports them.
            let (Ok(collection), Ok(name), Ok(item)) = (
                row.get::<_, Arc<str>>(column::COLLECTION),
                row.get::<_, Arc<str>>(column::NAME),
                row.get::<_, Arc<str>>(column::ITEM),
            ) else {
                continue;
            };
            if &*collection == REMOVED {
                changes.push((Key::new(Collection::Lease, &name, ""), None));
            } else if let Some(collection) = Collection::named(&collection) {
                let key = Key { collection, group: name, item };
                let entry = self.read_row(&key, row).ok().map(|stored| stored.entry);
                changes.push((key, entry));
            }
        }
        Ok((number, changes))
    }

    /// Applies each swap whose condition holds. Returns one result per swap, in order.
    pub(crate) fn swap_all(&self, swaps: &[&Swap]) -> Result<Vec<Result<Swapped, DriverError>>, Fault> {
        // A transaction may have thousands of renewals, so what they have in common is bound once.
        let mut renew = self.conn.prepare_cached(RENEW)?;
        renew.raw_bind_parameter(renew_param::BOOT, self.shared.boot())?;
        renew.raw_bind_parameter(renew_param::NOW, nanos(self.now))?;
        renew.raw_bind_parameter(renew_param::MAX_UNTIL, self.expiry(MAX_TTL))?;
        renew.raw_bind_parameter(renew_param::SESSION, self.own_session.as_deref())?;
        swaps.iter().map(|swap| isolate_entry_fault(self.swap(swap, &mut renew))).collect()
    }

    /// Applies one swap if its condition holds. A renewal first tries the prepared statement `renew`.
    fn swap(&self, swap: &Swap, renew: &mut Statement<'_>) -> Result<Swapped, Fault> {
        let key = &swap.key;
        if swap.write == Write::Extend
            && let Condition::Unchanged { version, live: true } = &swap.condition
            && let Some(ttl) = swap.ttl
            && self.try_renew(renew, key, version, ttl)?
        {
            return Ok(Swapped::Done(version.clone()));
        }
        let existing = self.find(key)?;
        if !swap.condition.holds(existing.as_ref().map(|stored| &stored.entry)) {
            return Ok(Swapped::Conflict(existing.map(|stored| stored.entry)));
        }
        self.write(swap, existing)
    }

    /// Applies a swap whose condition holds for `existing`.
    fn write(&self, swap: &Swap, existing: Option<StoredEntry>) -> Result<Swapped, Fault> {
        let key = &swap.key;
        let until = swap.ttl.map(|ttl| self.expiry(ttl));
        let boot = if until.is_some() { Some(self.shared.boot()) } else { None };
        match &swap.write {
            Write::Extend => {
                let Some(stored) = existing else { return Ok(Swapped::Conflict(None)) };
                self.conn.prepare_cached(EXTEND)?.execute((stored.number, boot, until))?;
                Ok(Swapped::Done(stored.entry.version))
            }
            Write::Delete => {
                self.delete(key)?;
                Ok(Swapped::Done(DELETED_VERSION.to_string().into()))
            }
            Write::Put(value) => self.put(swap, value, existing.as_ref(), boot, until).map(Swapped::Done),
        }
    }

    /// Inserts or replaces an entry that expires at `until` on the clock of `boot`. Returns its new version.
    ///
    /// Also updates its attachment. Adding an entry that is not permanent first purges expired ones.
    fn put(
        &self,
        swap: &Swap,
        value: &str,
        existing: Option<&StoredEntry>,
        boot: Option<&str>,
        until: Option<i64>,
    ) -> Result<Version, Fault> {
        let key = &swap.key;
        // Purging whenever a temporary entry is added keeps the expired ones from piling up.
        if existing.is_none() && !key.collection.is_permanent() {
            self.conn.prepare_cached(PURGE)?.execute([nanos(self.now)])?;
        }
        let created = existing.map(|stored| stored.created);
        // For NULL, SQLite assigns a new number, which makes subscriptions see the write.
        let number = match existing {
            Some(stored) if !key.collection.is_watched() => Some(stored.number),
            _ => None,
        };
        let session = if swap.ephemeral { self.own_session.as_deref() } else { None };
        let (collection, name, item) = key_params(key);
        let params = (number, created, collection, name, item, value, boot, until, session);
        let version: i64 = self.conn.prepare_cached(PUT)?.query_row(params, |row| row.get(0))?;
        match &swap.attachment {
            Attachment::Put(bytes) => {
                self.conn.prepare_cached(ATTACH)?.execute((collection, name, item, &**bytes))?;
            }
            Attachment::Keep if existing.is_some() => {}
            // A new entry must not inherit the attachment of an earlier one with the same key.
            Attachment::Keep | Attachment::Delete => self.detach(key)?,
        }
        Ok(version.to_string().into())
    }

    /// Deletes an entry and its attachment.
    fn delete(&self, key: &Key) -> Result<(), Fault> {
        self.conn.prepare_cached(DELETE)?.execute(key_params(key))?;
        if key.collection == Collection::Lease {
            // The deletion has triggered a tombstone, which exists to tell subscriptions of manual deletions.
            // leasehold itself deletes only vacant leases, so there is nothing to tell.
            self.conn.prepare_cached(DELETE)?.execute((REMOVED, &*key.group, ""))?;
        }
        self.detach(key)
    }

    fn detach(&self, key: &Key) -> Result<(), Fault> {
        self.conn.prepare_cached(DETACH)?.execute(key_params(key))?;
        Ok(())
    }

    /// Extends a live entry without reading it. Returns false if the row must be read to decide.
    fn try_renew(
        &self,
        statement: &mut Statement<'_>,
        key: &Key,
        version: &Version,
        ttl: Duration,
    ) -> Result<bool, Fault> {
        let Ok(version) = version.parse::<i64>() else { return Ok(false) };
        let (collection, name, item) = key_params(key);
        statement.raw_bind_parameter(renew_param::COLLECTION, collection)?;
        statement.raw_bind_parameter(renew_param::NAME, name)?;
        statement.raw_bind_parameter(renew_param::ITEM, item)?;
        statement.raw_bind_parameter(renew_param::VERSION, version)?;
        statement.raw_bind_parameter(renew_param::NEW_UNTIL, self.expiry(ttl))?;
        Ok(statement.raw_execute()? == 1)
    }

    /// When an entry that is written now expires. The ttl is capped, because [`Self::liveness`] reports a
    /// later expiry as corrupt.
    fn expiry(&self, ttl: Duration) -> i64 {
        nanos(self.now.after(ttl.min(MAX_TTL)))
    }

    /// Whether an unexpired entry names this session. If so, the session's file must stay, because only that
    /// unlocked file shows that the entry is orphaned.
    pub(crate) fn references_session(&self, session: &SessionId) -> Result<bool, Fault> {
        let mut select = self.conn.prepare_cached(COUNT_BY_SESSION)?;
        let count: i64 =
            select.query_row((&**session, self.shared.boot(), nanos(self.now)), |row| row.get(0))?;
        Ok(count > 0)
    }

    /// The sessions that were found to have ended.
    pub(crate) fn ended_sessions(&self) -> Vec<SessionId> {
        let ended_by_session = self.ended_by_session.borrow();
        ended_by_session
            .iter()
            .filter(|(_, has_ended)| **has_ended)
            .map(|(session, _)| session.clone())
            .collect()
    }

    /// Decodes a row of a `select!` query. An invalid column gives `Corrupt`.
    fn read_row(&self, key: &Key, row: &Row<'_>) -> Result<StoredEntry, StoreErrorKind> {
        let unreadable = |error: rusqlite::Error| corrupt_error(key, error.to_string());
        let boot: Option<Arc<str>> = row.get(column::BOOT).map_err(unreadable)?;
        let until: Option<i64> = row.get(column::UNTIL).map_err(unreadable)?;
        let version: i64 = row.get(column::VERSION).map_err(unreadable)?;
        let value = row.get(column::VALUE).map_err(unreadable)?;
        let session: Option<SessionId> = row.get(column::SESSION).map_err(unreadable)?;
        let number = row.get(column::NUMBER).map_err(unreadable)?;
        let created = row.get(column::CREATED).map_err(unreadable)?;

        let liveness = self
            .liveness(boot.as_deref(), until, session.as_ref())
            .map_err(|problem| corrupt_error(key, problem))?;
        let entry = Entry { version: version.to_string().into(), value, liveness, session };
        Ok(StoredEntry { number, created, entry })
    }

    /// Decides whether a row is live. The error describes a value that no correct writer stores.
    fn liveness(
        &self,
        boot: Option<&str>,
        until: Option<i64>,
        session: Option<&SessionId>,
    ) -> Result<Liveness, String> {
        if let Some(session) = session
            && !session::is_id(session)
        {
            return Err(format!("{session:?} is not a session id"));
        }
        // The boot clock restarts with each boot, and the holders of an earlier boot have ended with it.
        if boot != Some(self.shared.boot()) {
            return Ok(Liveness::Expired);
        }
        let Some(until) = until else {
            return Ok(Liveness::Expired);
        };
        let until = u64::try_from(until).map_err(|_| format!("{until} is not a valid time"))?;
        let until = Moment::from_nanos(until);
        let mut remaining = until.since(self.now);
        if remaining > MAX_TTL {
            // A reader takes no lock, so the entry may have been written after `self.now`.
            remaining = until.since(self.shared.config.clock.now());
        }
        // No ttl is that long, so the value is wrong, and must not block the lease for years.
        if remaining > MAX_TTL {
            return Err(format!(
                "it expires in {remaining:?}, longer than any ttl: it was written with another clock"
            ));
        }
        Ok(match session {
            _ if remaining.is_zero() => Liveness::Expired,
            Some(session) if self.has_ended(session) => Liveness::Orphaned,
            _ => Liveness::Live(remaining),
        })
    }

    /// Returns whether the session's process is known to have exited, and caches the answer.
    fn has_ended(&self, session: &SessionId) -> bool {
        if self.own_session.as_ref() == Some(session) {
            return false;
        }
        let has_ended = || session::state(&self.shared.files, session) == SessionState::Ended;
        *self.ended_by_session.borrow_mut().entry(session.clone()).or_insert_with(has_ended)
    }
}

fn key_params(key: &Key) -> (&'static str, &str, &str) {
    (key.collection.as_str(), &key.group, &key.item)
}

fn corrupt_error(key: &Key, problem: String) -> StoreErrorKind {
    StoreErrorKind::Corrupt { key: key.to_string().into(), problem: problem.into() }
}

/// Converts a moment to SQLite's signed integer. A boot clock reaches 2^63 ns only after 292 years.
fn nanos(moment: Moment) -> i64 {
    i64::try_from(moment.as_nanos()).unwrap_or(i64::MAX)
}
