//! The statements for entries, notifications and sessions. Each is its own transaction, and has the same
//! meaning under every `search_path`, because functions, operators and tables are written with their schema.
//!
//! An entry is *live* if it has not expired and its session, if it has one, has not ended. A *session* is an
//! advisory lock that the writing process holds for as long as it runs.

mod head;

use crate::{channel, config::Schema, error::LOCK_TIMEOUT};
use leasehold_postgres_locks::work::FLUSH;
use tokio_postgres::types::Type;

/// The capacity of a connection's cache of prepared statements. Only frequent statements are prepared.
pub(crate) const MAX_PREPARED: usize = 16;

/// How long a batch waits for a transaction that is inserting one of its keys, which it cannot skip. Its
/// requests are then sent one by one.
const BATCH_LOCK_TIMEOUT: &str = "20ms";

const EQ: &str = "OPERATOR(pg_catalog.=)";
const NE: &str = "OPERATOR(pg_catalog.<>)";
const GT: &str = "OPERATOR(pg_catalog.>)";
const GE: &str = "OPERATOR(pg_catalog.>=)";
const LE: &str = "OPERATOR(pg_catalog.<=)";
const PLUS: &str = "OPERATOR(pg_catalog.+)";
const NOW: &str = "pg_catalog.clock_timestamp()";

// A group is identified by its collection and name, and an entry also by its item.
const GROUP_TYPES: [Type; 2] = [Type::TEXT, Type::TEXT];
const KEY_TYPES: [Type; 3] = [Type::TEXT, Type::TEXT, Type::TEXT];
const GROUP_ARRAY_TYPES: [Type; 2] = [Type::TEXT_ARRAY, Type::TEXT_ARRAY];
const KEY_ARRAY_TYPES: [Type; 3] = [Type::TEXT_ARRAY, Type::TEXT_ARRAY, Type::TEXT_ARRAY];

/// A statement, and the types of its parameters.
#[derive(Clone)]
pub(crate) struct Statement {
    pub(crate) sql: String,
    pub(crate) types: Vec<Type>,
    /// The index in a connection's cache of prepared statements; `None` if the statement is never prepared.
    pub(crate) prepared_index: Option<usize>,
    pub(crate) effect: Effect,
}

impl Statement {
    /// Creates a statement that is not prepared.
    fn new(effect: Effect, sql: String, types: &[Type]) -> Self {
        Self { sql, types: types.to_vec(), prepared_index: None, effect }
    }
}

/// What a statement does. This decides whether it may be repeated after its answer was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The statement changes nothing.
    None,
    /// A repetition has the same result.
    Idempotent,
    /// The statement must not be repeated if it may have been committed.
    Once,
}

/// What the store does with a table.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Read,
    ReadWrite,
}

/// Returns an SQL condition that is true if row-level security may hide rows of a table from the current
/// role. `table` is an SQL expression for the table's OID.
///
/// The condition is false if row-level security does not apply to the role. It is also false if the role has
/// a `USING (true)` policy for each command, and no restrictive policy.
#[must_use]
pub fn may_hide_rows(table: &str) -> String {
    may_hide_rows_from(Access::ReadWrite, table)
}

fn may_hide_rows_from(access: Access, table: &str) -> String {
    leasehold_fence::postgres::may_hide_rows(table, matches!(access, Access::Read))
}

/// Returns a clause to end a query of `table`. The query then fails with [`HIDDEN`](crate::error::HIDDEN) if
/// rows may be hidden, so that such a row is never taken for a missing one. Writes need no such clause,
/// because a write that finds no row is followed by a read.
///
/// The failure comes from a negative `OFFSET`. The setting `row_security = off` would not reach a session
/// behind a pooler, and the planner would drop a `WHERE` condition if a policy is always false.
pub(crate) fn unless_hidden(access: Access, table: &str) -> String {
    let is_hidden = may_hide_rows_from(access, &format!("'{table}'::pg_catalog.regclass::pg_catalog.oid"));
    format!("OFFSET CASE WHEN {is_hidden} THEN '-1' ELSE 0 END")
}

/// Returns an always-true condition that changes a setting for the transaction. It is evaluated before any
/// row is read, and also works behind a pooler.
fn set_local(name: &str, value: &str) -> String {
    format!("(SELECT pg_catalog.set_config('{name}', '{value}', true)) IS NOT NULL")
}

/// Returns a condition that makes a read fail on a demoted primary, with SQLSTATE 25001. Such a server keeps
/// its sessions, and would otherwise answer with stale entries forever.
fn primary_condition(needs_primary: bool, allows_read_only: bool) -> String {
    if !needs_primary {
        return "true".to_owned();
    }
    let require_writable = set_local("transaction_read_only", "off");
    if !allows_read_only {
        return require_writable;
    }

    // A read-only role is accepted. Only recovery or the configuration file shows that the server itself is
    // read-only.
    format!(
        "(SELECT CASE WHEN pg_catalog.current_setting('transaction_read_only') {EQ} 'off' THEN true \
           WHEN pg_catalog.pg_is_in_recovery() OR EXISTS (SELECT FROM pg_catalog.pg_settings \
             WHERE name {EQ} 'default_transaction_read_only' AND source {EQ} 'configuration file') \
           THEN {require_writable} ELSE true END)"
    )
}

/// The statements for one schema.
pub(crate) struct Statements {
    /// Reads entries. `$1`, `$2` and `$3` are arrays of collections, names and items.
    pub(crate) get: Statement,
    /// Reads the blob that is stored beside the value of one entry.
    pub(crate) attachment: Statement,
    /// Lists the entries of collection `$1` with the name `$2`, oldest first.
    pub(crate) list_group: Statement,
    /// Lists several groups. `$1` and `$2` are arrays of collections and names.
    pub(crate) list_groups: Statement,
    /// Lists the entries of collection `$1` whose name starts with `$2`, oldest first.
    pub(crate) list_prefix: Statement,
    /// Lists the head of the roster `$1` for `$2` nodes, oldest first. Two further columns have the rank at
    /// which it was cut, or null, and the number of entries that were left out.
    pub(crate) head: Statement,
    /// Removes candidates, and wakes the heads of their rosters. `$1` to `$4` are arrays of collections,
    /// names, items and numbers of nodes, and `$5` is the prefix of the names of channels.
    pub(crate) delete_and_wake: Statement,
    /// Reads up to `$4` entries after the name `$2` and the item `$3`, or from that name on if `$3` is null.
    pub(crate) page: Statement,
    /// Overwrites an entry that has not changed since it was read. Returns the new version, and whether there
    /// are listeners.
    ///
    /// `$1` to `$10` are the collection, name, item, value, stamp (a random id of the write), ttl, session,
    /// whether to keep the attachment, the new attachment, and the channel. `$11` and `$12` are the expected
    /// version and liveness.
    pub(crate) replace: Statement,
    /// Writes an entry that does not exist, or any entry if `$11` is true. `$12` says whether the collection
    /// is permanent, so that an expired entry still exists. The other parameters and the result are those of
    /// `replace`.
    pub(crate) create: Statement,
    /// Writes a message, as `create` does. It is not repeated after an unknown outcome, because the message
    /// may have been read and removed already.
    pub(crate) send: Statement,
    /// Writes many entries; see [`Put`](crate::batch::Put) for the parameters. It returns:
    ///
    /// - for a written entry, a row with a null value. The last column says whether there are listeners, and
    ///   is null if that is unknown;
    /// - for any other entry, the row that `get` would return.
    ///
    /// Concurrent executions cannot deadlock. Each first inserts, in the order of the keys, and then updates
    /// the rows that are not locked.
    pub(crate) put_all: Statement,
    /// Extends entries; see [`change_types`] for the parameters. Skips those that another transaction has
    /// locked. Returns the position and version of each entry that it has changed.
    pub(crate) extend: Statement,
    /// Removes entries. The parameters, the skipped rows and the result are as for `extend`.
    pub(crate) delete: Statement,
    /// Confirms an earlier write by rewriting its entry unchanged, if the entry has the stamp `$4`. Standbys
    /// receive commits in order, so once they have acknowledged this one, they have the earlier write too.
    pub(crate) confirm: Statement,
    /// Sends notifications. `$1` and `$2` are arrays of channels and payloads.
    pub(crate) notify: Statement,
    /// Reads how full the notification queue is, from 0 to 1. Like all reads of entries, it fails on a former
    /// primary.
    pub(crate) check: Statement,
    /// Reads which of the sessions in the array `$1` have ended. Do not use the connection that holds one of
    /// them: a session never conflicts with its own locks.
    pub(crate) ended_sessions: Statement,
    /// Removes the expired entries of the collections in the array `$1`, except for locked rows.
    pub(crate) sweep: Statement,
    /// The first query of a connection. Reads the backend's pid, the server's time, the `leasehold.session`
    /// marker of the login, the server's start time, whether the session is read-only, and whether the server
    /// is a standby. The clock's function is volatile, so a proxy that balances reads sends this to the primary.
    pub(crate) greeting: Statement,
    /// Terminates a server process, unless its pid now belongs to another one.
    pub(crate) terminate_backend: Statement,
    /// Terminates every other process that holds the advisory lock of our session or waits for it. It does
    /// nothing until our new connection (pid `$3`) is waiting for the lock, so that the lock passes to that
    /// connection without ever being free.
    pub(crate) end_other_holders: Statement,
}

impl Statements {
    pub(crate) fn new(schema: &Schema, needs_primary: bool, allows_read_only: bool) -> Self {
        let builder = Builder::new(schema, needs_primary, allows_read_only);
        let mut indexes = 0..MAX_PREPARED;
        let mut prepared = |statement: Statement| Statement { prepared_index: indexes.next(), ..statement };

        let create = prepared(builder.create());
        Self {
            get: prepared(builder.get()),
            attachment: prepared(builder.attachment()),
            list_group: prepared(builder.list_group()),
            list_groups: prepared(builder.list_groups()),
            list_prefix: prepared(builder.list_prefix()),
            head: prepared(builder.head()),
            delete_and_wake: prepared(builder.delete_and_wake()),
            page: builder.page(),
            replace: prepared(builder.replace()),
            // The SQL is the same, so the two share one prepared statement.
            send: Statement { effect: Effect::Once, ..create.clone() },
            create,
            put_all: prepared(builder.put_all()),
            extend: prepared(builder.extend()),
            delete: prepared(builder.delete()),
            confirm: builder.confirm(),
            check: builder.check(),
            notify: prepared(notify()),
            ended_sessions: prepared(builder.ended_sessions()),
            sweep: builder.sweep(),
            greeting: greeting(),
            terminate_backend: terminate_backend(),
            end_other_holders: end_other_holders(),
        }
    }

    /// Creates a statement without parameters that only reads.
    pub(crate) const fn read(sql: String) -> Statement {
        Statement { sql, types: Vec::new(), prepared_index: None, effect: Effect::None }
    }
}

/// Builds the statements that depend on the store's settings, from SQL fragments that they share. In all
/// fragments, `e` is the table of entries.
struct Builder {
    table: String,
    /// The last clause of a read; see [`unless_hidden`].
    fail_if_hidden: String,
    /// The first key of the notification channels' advisory locks.
    class: i32,
    /// The condition that `e` has the key in `$1` to `$3`.
    key: String,
    /// The condition that `e` is live.
    live: String,
    /// An always-true condition that makes the commit wait for the disk, and the server send warnings.
    write_settings: String,
    /// Like `write_settings`, but also limits the wait for locks.
    limit_wait: String,
    /// See [`primary_condition`].
    require_primary: String,
    /// The condition that channel `$10` may have listeners.
    has_listeners: String,
    /// The columns that describe an entry.
    columns: String,
}

impl Builder {
    fn new(schema: &Schema, needs_primary: bool, allows_read_only: bool) -> Self {
        let table = format!("{}.entry", schema.quoted());
        let fail_if_hidden = unless_hidden(Access::ReadWrite, &table);
        let class = channel::lock_class(schema);
        let key = format!("e.collection {EQ} $1 AND e.name {EQ} $2 AND e.item {EQ} $3");
        let live = format!("((e.expires_at {GT} {NOW}) IS TRUE AND {})", session_is_alive("e.session"));

        // Only a warning shows that a commit has stopped waiting for a standby.
        let write_settings = format!("{} AND {FLUSH}", set_local("client_min_messages", "warning"));
        let limit_wait = format!(
            "{} AND {write_settings}",
            set_local("lock_timeout", &LOCK_TIMEOUT.as_millis().to_string())
        );

        let require_primary = primary_condition(needs_primary, allows_read_only);

        // Listeners hold the channel's lock in shared mode. If it can be taken exclusively, there is no
        // listener, and it is kept until the change is committed. So a listener that starts later reads the
        // change.
        let has_listeners = format!("pg_catalog.pg_try_advisory_xact_lock({class}, $10) IS FALSE");
        let columns = format!(
            "e.version, e.value, e.expires_at, {NOW}, e.session, \
             pg_catalog.pg_try_advisory_xact_lock_shared(e.session)"
        );
        Self {
            table,
            fail_if_hidden,
            class,
            key,
            live,
            write_settings,
            limit_wait,
            require_primary,
            has_listeners,
            columns,
        }
    }

    /// Returns a `WITH` clause that locks the requested entries that are in their expected state, and names
    /// them `free`. It skips rows that are already locked.
    fn unlocked_rows(&self) -> String {
        let Self { table, live, write_settings, .. } = self;
        format!(
            "WITH free AS MATERIALIZED (SELECT a.place, a.ttl, e.collection, e.name, e.item \
               FROM unnest($1, $2, $3, $4, $5, $6) WITH ORDINALITY AS a (collection, name, item, version, live, ttl, place) \
               JOIN {table} e ON {} \
               WHERE (a.version IS NULL OR e.version {EQ} a.version AND {live} {EQ} a.live) AND {write_settings} \
               FOR NO KEY UPDATE OF e SKIP LOCKED)",
            same_key("a")
        )
    }

    fn get(&self) -> Statement {
        let Self { table, fail_if_hidden, require_primary, columns, .. } = self;
        Statement::new(
            Effect::None,
            format!(
                "SELECT a.place, {columns} FROM unnest($1, $2, $3) WITH ORDINALITY AS a (collection, name, item, place) \
                 JOIN {table} e ON {} WHERE {require_primary} {fail_if_hidden}",
                same_key("a")
            ),
            &KEY_ARRAY_TYPES,
        )
    }

    fn attachment(&self) -> Statement {
        let Self { table, fail_if_hidden, key, require_primary, .. } = self;
        Statement::new(
            Effect::None,
            format!("SELECT e.attachment FROM {table} e WHERE {key} AND {require_primary} {fail_if_hidden}"),
            &KEY_TYPES,
        )
    }

    fn list_group(&self) -> Statement {
        let Self { table, fail_if_hidden, require_primary, columns, .. } = self;
        Statement::new(
            Effect::None,
            format!(
                "SELECT e.created, {columns}, e.name, e.item FROM {table} e \
                 WHERE e.collection {EQ} $1 AND e.name {EQ} $2 AND {require_primary} ORDER BY e.created {fail_if_hidden}"
            ),
            &GROUP_TYPES,
        )
    }

    fn list_groups(&self) -> Statement {
        let Self { table, fail_if_hidden, require_primary, columns, .. } = self;
        Statement::new(
            Effect::None,
            format!(
                "SELECT a.place, {columns}, e.name, e.item FROM unnest($1, $2) WITH ORDINALITY AS a (collection, name, place), \
                   LATERAL (SELECT * FROM {table} e WHERE e.collection {EQ} a.collection AND e.name {EQ} a.name OFFSET 0) e \
                 WHERE {require_primary} ORDER BY e.created {fail_if_hidden}"
            ),
            &GROUP_ARRAY_TYPES,
        )
    }

    fn list_prefix(&self) -> Statement {
        let Self { table, fail_if_hidden, require_primary, columns, .. } = self;
        Statement::new(
            Effect::None,
            format!(
                "SELECT e.created, {columns}, e.name, e.item FROM {table} e \
                 WHERE e.collection {EQ} $1 AND e.name {GE} $2 AND pg_catalog.starts_with(e.name, $2) AND {require_primary} \
                 ORDER BY e.created {fail_if_hidden}"
            ),
            &GROUP_TYPES,
        )
    }

    fn page(&self) -> Statement {
        let Self { table, fail_if_hidden, require_primary, columns, .. } = self;
        // The subquery hides the limit from the planner. With outdated statistics, it would sort all rows
        // for each page.
        Statement::new(
            Effect::None,
            format!(
                "SELECT e.created, {columns}, e.name, e.item FROM {table} e \
                 WHERE e.collection {EQ} $1 AND e.name {GE} $2 AND ($3 IS NULL OR e.name {GT} $2 OR e.item {GT} $3) \
                 AND {require_primary} ORDER BY e.name, e.item LIMIT (SELECT $4) {fail_if_hidden}"
            ),
            &[&KEY_TYPES[..], &[Type::INT8]].concat(),
        )
    }

    fn replace(&self) -> Statement {
        let Self { table, key, live, limit_wait, has_listeners, .. } = self;
        Statement::new(
            Effect::Idempotent,
            format!(
                "UPDATE {table} e SET value = $4, stamp = $5, expires_at = {}, session = $7, \
                   attachment = CASE WHEN $8 THEN e.attachment ELSE $9 END \
                 WHERE {key} AND e.version {EQ} $11 AND {live} {EQ} $12 AND {} AND {limit_wait} \
                 RETURNING e.version, {has_listeners}",
                // A release sets the expiry to now, so that `prune` knows when the lease was last used.
                now_plus(&format!("COALESCE($6, CASE WHEN $1 {EQ} 'lease' THEN 0 END)")),
                session_is_alive("$7")
            ),
            &write_types([Type::INT8, Type::BOOL]),
        )
    }

    fn create(&self) -> Statement {
        let Self { table, key, live, limit_wait, has_listeners, .. } = self;
        // `NOT EXISTS` checks for the entry without locking it. `ON CONFLICT` alone would lock the row even
        // if it changes nothing, and the holder's renewal would then skip that row.
        Statement::new(
            Effect::Idempotent,
            format!(
                "INSERT INTO {table} AS e (collection, name, item, value, stamp, expires_at, session, attachment) \
                 SELECT $1, $2, $3, $4, $5, {}, $7, $9 \
                   WHERE ($11 OR NOT EXISTS (SELECT FROM {table} e WHERE {key} AND ($12 OR {live}))) AND {} AND {limit_wait} \
                 ON CONFLICT (collection, name, item) DO UPDATE SET value = excluded.value, stamp = excluded.stamp, \
                   expires_at = excluded.expires_at, session = excluded.session, \
                   attachment = CASE WHEN $8 AND ($12 OR {live}) THEN e.attachment ELSE excluded.attachment END, \
                   created = CASE WHEN $12 OR {live} THEN e.created ELSE excluded.created END \
                 WHERE $11 OR NOT ($12 OR {live}) \
                 RETURNING e.version, {has_listeners}",
                now_plus("$6"),
                session_is_alive("$7")
            ),
            &write_types([Type::BOOL, Type::BOOL]),
        )
    }

    fn put_all(&self) -> Statement {
        let Self { table, class, live, write_settings, columns, .. } = self;
        // `a` holds the requests. `inserted` creates the missing entries, `free` locks the existing ones
        // whose condition holds, and `updated` overwrites those.
        //
        // `OFFSET 0` makes the planner look up each key, even if it planned for an empty table.
        //
        // If a channel's lock cannot be taken exclusively, either a listener holds it in shared mode, or a
        // concurrent writer holds it exclusively. A second try in shared mode tells the two apart.
        Statement::new(
            Effect::Idempotent,
            format!(
                "WITH a AS MATERIALIZED (SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13) WITH ORDINALITY \
                   AS a (collection, name, item, value, stamp, ttl, session, keeps, channel, version, live, always, permanent, place) \
                   WHERE {short_lock_timeout} AND {write_settings}), \
                 inserted AS (INSERT INTO {table} AS e (collection, name, item, value, stamp, expires_at, session) \
                   SELECT a.collection, a.name, a.item, a.value, a.stamp, {insert_expiry}, a.session FROM a \
                   WHERE a.version IS NULL AND NOT EXISTS (SELECT FROM {table} e WHERE {matches_key} OFFSET 0) AND {has_live_session} \
                   ORDER BY a.collection, a.name COLLATE pg_catalog.\"C\", a.item COLLATE pg_catalog.\"C\" \
                   ON CONFLICT DO NOTHING RETURNING pg_catalog.array_position($5, e.stamp) AS place, e.version), \
                 free AS MATERIALIZED (SELECT a.* FROM a, LATERAL (SELECT FROM {table} e WHERE {matches_key} \
                     AND CASE WHEN a.always THEN a.permanent OR {live} ELSE e.version {EQ} a.version AND {live} {EQ} a.live END \
                     FOR NO KEY UPDATE SKIP LOCKED) e \
                   WHERE (a.always OR a.version IS NOT NULL) AND {has_live_session}), \
                 updated AS (UPDATE {table} e SET value = a.value, stamp = a.stamp, expires_at = {update_expiry}, session = a.session, \
                     attachment = CASE WHEN a.keeps THEN e.attachment END \
                   FROM free a WHERE {matches_key} RETURNING a.place, e.version), \
                 written AS MATERIALIZED (SELECT * FROM inserted UNION ALL SELECT * FROM updated) \
                 SELECT w.place, w.version, NULL, NULL, NULL, NULL, NULL, \
                   CASE WHEN pg_catalog.pg_try_advisory_xact_lock({class}, $9[w.place]) IS NOT FALSE THEN false \
                     WHEN pg_catalog.pg_try_advisory_xact_lock_shared({class}, $9[w.place]) THEN true END FROM written w \
                 UNION ALL SELECT a.place, {columns}, NULL FROM a, LATERAL (SELECT * FROM {table} e WHERE {matches_key} OFFSET 0) e \
                   WHERE a.place {NE} ALL (ARRAY(SELECT place FROM written))",
                short_lock_timeout = set_local("lock_timeout", BATCH_LOCK_TIMEOUT),
                matches_key = same_key("a"),
                has_live_session = session_is_alive("a.session"),
                insert_expiry = now_plus("a.ttl"),
                update_expiry = now_plus(&format!(
                    "COALESCE(a.ttl, CASE WHEN a.collection {EQ} 'lease' AND NOT a.always THEN 0 END)"
                )),
            ),
            &[
                &KEY_ARRAY_TYPES[..],
                &[Type::TEXT_ARRAY, Type::INT8_ARRAY, Type::FLOAT8_ARRAY, Type::INT8_ARRAY, Type::BOOL_ARRAY],
                &[Type::INT4_ARRAY, Type::INT8_ARRAY, Type::BOOL_ARRAY, Type::BOOL_ARRAY, Type::BOOL_ARRAY],
            ]
            .concat(),
        )
    }

    fn extend(&self) -> Statement {
        let Self { table, .. } = self;
        let unlocked_rows = self.unlocked_rows();
        Statement::new(
            Effect::Idempotent,
            format!(
                "{unlocked_rows} UPDATE {table} e SET expires_at = {} FROM free f WHERE {} RETURNING f.place, e.version",
                now_plus("f.ttl"),
                same_key("f")
            ),
            &change_types(),
        )
    }

    fn delete(&self) -> Statement {
        let Self { table, .. } = self;
        let unlocked_rows = self.unlocked_rows();
        Statement::new(
            Effect::Once,
            format!(
                "{unlocked_rows} DELETE FROM {table} e USING free f WHERE {} RETURNING f.place, e.version",
                same_key("f")
            ),
            &change_types(),
        )
    }

    fn confirm(&self) -> Statement {
        let Self { table, key, limit_wait, .. } = self;
        Statement::new(
            Effect::Idempotent,
            format!(
                "UPDATE {table} e SET stamp = $4 WHERE {key} AND e.stamp {EQ} $4 AND {limit_wait} RETURNING e.version"
            ),
            &[&KEY_TYPES[..], &[Type::INT8]].concat(),
        )
    }

    fn ended_sessions(&self) -> Statement {
        let Self { require_primary, .. } = self;
        Statement::new(
            Effect::None,
            format!(
                "SELECT s FROM pg_catalog.unnest($1) AS s WHERE {require_primary} AND pg_catalog.pg_try_advisory_xact_lock_shared(s)"
            ),
            &[Type::INT8_ARRAY],
        )
    }

    fn sweep(&self) -> Statement {
        let Self { table, .. } = self;
        Statement::new(
            Effect::Idempotent,
            format!(
                "WITH gone AS MATERIALIZED (SELECT e.collection, e.name, e.item FROM {table} e \
                   WHERE e.collection {EQ} ANY ($1) AND e.expires_at {LE} {NOW} FOR UPDATE SKIP LOCKED) \
                 DELETE FROM {table} e USING gone g WHERE {}",
                same_key("g")
            ),
            &[Type::TEXT_ARRAY],
        )
    }

    fn check(&self) -> Statement {
        let Self { require_primary, .. } = self;
        Statements::read(format!("SELECT pg_catalog.pg_notification_queue_usage() WHERE {require_primary}"))
    }
}

fn notify() -> Statement {
    // The announced change is already on disk. Transactions that notify commit one after another, so
    // this one must not wait for long.
    Statement::new(
        Effect::Idempotent,
        "SELECT pg_catalog.set_config('synchronous_commit', 'off', true), \
           pg_catalog.set_config('lock_timeout', '100', true), pg_catalog.pg_notify(a.channel, a.payload) \
         FROM unnest($1, $2) AS a (channel, payload)"
            .to_owned(),
        &[Type::TEXT_ARRAY, Type::TEXT_ARRAY],
    )
}

fn greeting() -> Statement {
    // A null resets the marker to the value of the session's own login. So a marker does not count if a pooler has
    // set it in a session that it lends.
    Statement::new(
        Effect::None,
        format!(
            "SELECT pg_catalog.pg_backend_pid(), {NOW}, pg_catalog.set_config('leasehold.session', NULL, true), \
             pg_catalog.pg_postmaster_start_time(), \
             pg_catalog.current_setting('transaction_read_only') {EQ} 'on', pg_catalog.pg_is_in_recovery()"
        ),
        &[],
    )
}

fn terminate_backend() -> Statement {
    Statement::new(
        Effect::Idempotent,
        format!(
            "SELECT pg_catalog.pg_terminate_backend(a.pid) FROM pg_catalog.pg_stat_activity a \
             WHERE a.pid {EQ} $1 AND a.backend_start {LE} $2 AND pg_catalog.pg_postmaster_start_time() {EQ} $3"
        ),
        &[Type::INT4, Type::TIMESTAMPTZ, Type::TIMESTAMPTZ],
    )
}

fn end_other_holders() -> Statement {
    Statement::new(
        Effect::Idempotent,
        format!(
            "SELECT pg_catalog.pg_terminate_backend(l.pid) FROM pg_catalog.pg_locks l \
             JOIN pg_catalog.pg_database d ON d.oid {EQ} l.database AND d.datname {EQ} pg_catalog.current_database() \
             WHERE l.locktype {EQ} 'advisory' AND l.mode {EQ} 'ExclusiveLock' AND l.classid {EQ} $1 AND l.objid {EQ} $2 \
               AND l.objsubid {EQ} 1 AND l.pid {NE} $3 \
               AND EXISTS (SELECT FROM pg_catalog.pg_locks w \
                 WHERE w.pid {EQ} $3 AND w.locktype {EQ} 'advisory' AND NOT w.granted)"
        ),
        &[Type::OID, Type::OID, Type::INT4],
    )
}

fn now_plus(secs: &str) -> String {
    format!("{NOW} {PLUS} pg_catalog.make_interval(secs => {secs})")
}

/// Returns the condition that `e` and `other` have the same key.
fn same_key(other: &str) -> String {
    format!("e.collection {EQ} {other}.collection AND e.name {EQ} {other}.name AND e.item {EQ} {other}.item")
}

/// Returns the condition that `session` is null, or that its lock is still held.
fn session_is_alive(session: &str) -> String {
    format!("pg_catalog.pg_try_advisory_xact_lock_shared({session}) IS NOT TRUE")
}

/// Returns the parameter types of [`Builder::unlocked_rows`]: keys, expected versions, expected liveness, and
/// ttls.
fn change_types() -> Vec<Type> {
    [&KEY_ARRAY_TYPES[..], &[Type::INT8_ARRAY, Type::BOOL_ARRAY, Type::FLOAT8_ARRAY]].concat()
}

/// Returns the parameter types of a single write; see [`Statements::replace`].
fn write_types(condition: [Type; 2]) -> Vec<Type> {
    let values = [Type::TEXT, Type::INT8, Type::FLOAT8, Type::INT8, Type::BOOL, Type::BYTEA, Type::INT4];
    [&KEY_TYPES[..], &values, &condition].concat()
}
