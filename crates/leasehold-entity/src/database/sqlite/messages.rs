//! Writes, reads, searches and counts messages, timers and tasks on SQLite.
//!
//! Timers and tasks have a `name`. The rows of a key without one are its *mailbox*. A row without `due_at` is
//! a *dead letter*, which is no longer delivered. A key's *slot* is a hash from which its shard is derived.
//!
//! All times are Unix milliseconds, and `now` is rounded up. To avoid early delivery, a row becomes due when
//! `due_at < now`, so one that must be due at once gets `now - 1`. As an exception, a message in a mailbox is
//! due regardless of the time, unless it has failed before.

use super::{execute, prepare, query_optional};
use crate::database::{
    duration_of,
    messages::{
        Backlog, Due, Erasure, Found, MAX_COUNTED, MAX_WAITING_PER_KEY, Mail, Mailbox, Message,
        MessageSearch, PAGE_BYTES, PAGE_ROWS, PageRead, Position, ROW_BYTES, RowType, Rows, TaskSearch,
        Update,
    },
    millis,
};
use rusqlite::{Connection, Error, Params, Result, Row, ffi, params};
use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

/// Builds a statement on the table of messages that uses the given index, whatever the statistics say.
macro_rules! sql {
    ($before:literal, $index:literal, $after:literal) => {
        concat!(
            $before,
            " FROM leasehold_entity_message INDEXED BY leasehold_entity_message_",
            $index,
            " WHERE ",
            $after
        )
    };
}

/// Applies one change of a key to the table of messages. An erasure also blanks the key's receipts.
pub(super) fn write(db: &Connection, kind: &str, key: &str, mail: &Mail, now: i64) -> Result<()> {
    update_row(db, mail, now)?;
    if let Some(id) = mail.handled {
        delete_handled_row(db, id)?;
    }
    if let Some(erasure) = &mail.erasure {
        erase(db, kind, key, erasure, now)?;
    }
    delete_cancelled_rows(db, kind, key, mail)?;
    insert_sent_rows(db, kind, key, mail, now)
}

/// Stores a failure or a task's result, unless an operator has made the row a dead letter since it was read.
fn update_row(db: &Connection, mail: &Mail, now: i64) -> Result<()> {
    match &mail.update {
        Some(Update::Failure { id, failures, error, pause }) => {
            let sql = "UPDATE leasehold_entity_message SET due_at = ?, failures = ?, error = ?,
                failing_since = coalesce(failing_since, ?) WHERE id = ? AND due_at IS NOT NULL";
            // Without a pause, `due_at` becomes NULL, which makes the row a dead letter.
            execute(db, sql, params![pause.map(|pause| now + millis(pause)), failures, error, now, id])?;
        }
        Some(Update::Result { id, version, body }) => {
            let sql = "UPDATE leasehold_entity_message
                SET due_at = ?, failures = 0, error = NULL, failing_since = NULL, task = NULL,
                    body = CAST(? AS TEXT), version = ?, trace = ?
                WHERE id = ? AND due_at IS NOT NULL";
            execute(db, sql, params![now - 1, &**body, version, mail.trace, id])?;
        }
        None => {}
    }
    Ok(())
}

/// Deletes the row that a handler has processed. If it is gone or a dead letter by now, this reports a
/// constraint violation, so that the change is rejected.
fn delete_handled_row(db: &Connection, id: i64) -> Result<()> {
    let deleted =
        execute(db, "DELETE FROM leasehold_entity_message WHERE id = ? AND due_at IS NOT NULL", [id])?;
    if deleted == 0 {
        let why = "a message was removed or set aside during its turn";
        return Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CONSTRAINT), Some(why.into())));
    }
    Ok(())
}

/// Deletes the mailbox and the dead letters of a key, and blanks the replies in its receipts, except that of
/// the erasing call. Those receipts then expire within `erasure.keep`.
fn erase(db: &Connection, kind: &str, key: &str, erasure: &Erasure, now: i64) -> Result<()> {
    let sql = sql!(
        "DELETE",
        "mailbox",
        "kind = ? AND slot = ? AND key = ? AND name IS NULL AND due_at IS NOT NULL"
    );
    execute(db, sql, params![kind, erasure.slot, key])?;
    execute(db, sql!("DELETE", "dead", "kind = ? AND key = ? AND due_at IS NULL"), [kind, key])?;
    let sql = "UPDATE leasehold_entity_receipt INDEXED BY leasehold_entity_receipt_key SET reply = '', expires_at = min(expires_at, ?)
            WHERE key = ? AND kind = ? AND call_id IS NOT ?";
    execute(db, sql, params![now + millis(erasure.keep), key, kind, erasure.call_id.as_deref()])?;
    Ok(())
}

/// Deletes the timers and tasks that `mail` cancels.
fn delete_cancelled_rows(db: &Connection, kind: &str, key: &str, mail: &Mail) -> Result<()> {
    if mail.cancels_all {
        execute(db, sql!("DELETE", "name", "kind = ? AND key = ? AND name IS NOT NULL"), [kind, key])?;
    }
    for name in &mail.cancelled {
        execute(db, sql!("DELETE", "name", "kind = ? AND key = ? AND name = ?"), [kind, key, name])?;
    }
    Ok(())
}

/// Inserts the new rows of `mail`. `kind` and `key` name their sender.
fn insert_sent_rows(db: &Connection, kind: &str, key: &str, mail: &Mail, now: i64) -> Result<()> {
    for row in &mail.sent {
        let sql = "INSERT INTO leasehold_entity_message
            (kind, key, slot, name, task, task_id, sender_kind, sender_key, version, body, trace, hops, sent_at, due_at)
            VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, CAST(? AS TEXT), ?, ?, ?, ?)";
        let due_at = match row.due {
            Due::After(delay) if delay.is_zero() => Some(now - 1),
            Due::After(delay) => Some(now + millis(delay)),
            Due::At(_) => row.due.millis(),
            Due::Never => None,
        };
        let (task, task_id) = row.task.as_ref().map(|(task, id)| (task, id)).unzip();
        let name = row.name.as_deref();
        #[rustfmt::skip]
        execute(db, sql, params![
            row.kind, &*row.key, row.slot, name, task, task_id, kind, key,
            row.version, &*row.body, mail.trace, mail.hops, now, due_at,
        ])?;
    }
    Ok(())
}

/// The two types of rows with a name. The discriminant is their value of the indexed expression
/// `task IS NULL`. A task's result counts as a timer, because storing it clears `task`.
#[derive(Clone, Copy)]
enum NamedRows {
    Tasks = 0,
    Timers = 1,
}

/// The query for one section of a page: the messages, the timers, or the tasks of one type.
struct PageQuery<'a> {
    sql: &'static str,
    /// The value of the index column between the kind and the key: the slot for a mailbox, and otherwise a
    /// [`NamedRows`].
    selector: u32,
    /// If set and not empty, only tasks of this type are returned.
    task_type: Option<&'a str>,
    max_rows: u32,
}

fn page_queries(page: &PageRead) -> Vec<PageQuery<'_>> {
    let mailbox = sql!(
        "SELECT *",
        "mailbox",
        "kind = ? AND slot = ? AND key = ? AND name IS NULL AND due_at IS NOT NULL ORDER BY id"
    );
    let named_sql = sql!(
        "SELECT *",
        "due_of_key",
        "kind = ? AND (task IS NULL) = ? AND key = ? AND name IS NOT NULL AND due_at IS NOT NULL ORDER BY due_at"
    );
    let mut queries = vec![
        PageQuery { sql: mailbox, selector: page.slot, task_type: None, max_rows: PAGE_ROWS },
        PageQuery {
            sql: named_sql,
            selector: NamedRows::Timers as u32,
            task_type: None,
            max_rows: PAGE_ROWS,
        },
    ];
    for (task_type, max_rows) in &page.tasks {
        queries.push(PageQuery {
            sql: named_sql,
            selector: NamedRows::Tasks as u32,
            task_type: Some(&**task_type),
            max_rows: *max_rows,
        });
    }
    queries
}

/// Reads a page of a key's due rows. The byte limit `allowance` applies to each section (see [`PageQuery`])
/// separately.
pub(super) fn read(
    db: &Connection,
    kind: &str,
    key: &str,
    page: &PageRead,
    allowance: usize,
    now: i64,
) -> Result<Rows> {
    let mut due_rows = Rows::default();
    for query in page_queries(page) {
        let mut statement = prepare(db, query.sql)?;
        let mut rows = statement.query(params![kind, query.selector, key])?;
        let mut count = 0;
        let mut bytes = 0;
        while count < query.max_rows as usize
            && bytes < PAGE_BYTES as usize
            && let Some(row) = rows.next()?
        {
            let due_at: i64 = row.get("due_at")?;
            let message = parse_message(row, duration_of(now - 1 - due_at))?;
            // A message that has never failed is due, even if the clock has stepped back.
            let is_due = due_at < now || (message.is_message() && message.failures == 0);
            if !is_due {
                break;
            }
            let is_of_type =
                query.task_type.is_none_or(str::is_empty) || message.task_kind() == query.task_type;
            if !is_of_type || page.running.contains(&message.id) {
                continue;
            }

            count += 1;
            bytes += message.body.len();
            if bytes + count * ROW_BYTES > allowance {
                due_rows.withhold(message.body.len(), message.task_kind().is_some());
                break;
            }
            due_rows.rows.push(message);
        }
    }
    Ok(due_rows)
}

/// Converts a row of the table of messages. `late` is how long it has been due.
fn parse_message(row: &Row<'_>, late: Duration) -> Result<Message> {
    let shared_text = |column: &str| Ok::<_, Error>(row.get::<_, Option<String>>(column)?.map(Arc::from));
    Ok(Message {
        id: row.get("id")?,
        row_type: RowType::of(shared_text("name")?, row.get("task")?, row.get("task_id")?),
        sender: shared_text("sender_kind")?.zip(shared_text("sender_key")?),
        version: row.get("version")?,
        // The body is read as bytes, so that invalid UTF-8 fails only this message.
        body: row.get_ref("body")?.as_bytes().unwrap_or_default().to_vec().into(),
        trace: row.get("trace")?,
        hops: row.get("hops")?,
        failures: row.get("failures")?,
        late,
        sent_at: UNIX_EPOCH.checked_add(duration_of(row.get("sent_at")?)),
    })
}

/// Finds the mailboxes and the due timers in the searched shards.
pub(super) fn search(db: &Connection, search: MessageSearch, now: i64) -> Result<Found> {
    let MessageSearch { kind, shard_count, shards, mut after, except, limit } = search;
    let shards: HashSet<_> = shards.into_iter().collect();
    let mut due_work = Found::default();
    let is_searched = |slot: u32| shards.contains(&i64::from(slot % shard_count));

    // Seek to the next mailbox. No key contains a NUL, so appending one gives the lowest string after the
    // previous key. With a plain `>`, SQLite would step through all messages of that key.
    let next_mailbox = sql!(
        "SELECT slot, key, failures = 0 OR due_at < ?",
        "mailbox",
        "kind = ? AND (slot, key) >= (?, ? || char(0)) AND name IS NULL AND due_at IS NOT NULL ORDER BY slot, key, id LIMIT 1"
    );
    while due_work.mailboxes.len() < limit as usize {
        let mailbox = query_optional(db, next_mailbox, params![now, &*kind, after.slot, after.key], |row| {
            <(u32, String, bool)>::try_from(row)
        })?;
        let Some((slot, key, is_due)) = mailbox else { break };
        if is_searched(slot) {
            after = Position { slot, key };
            due_work.mailboxes.push(Mailbox { position: after.clone(), is_due });
        } else {
            // Skip the whole slot, because its shard is not searched.
            after = Position { slot: slot + 1, key: String::new() };
        }
    }

    let except: HashSet<_> = except.iter().collect();
    let timers = select_due_rows(db, &kind, NamedRows::Timers, now, limit, |row| {
        is_searched(row.slot) && !except.contains(&row.key)
    })?;
    due_work.timers = timers.into_iter().map(|row| row.key).collect();
    Ok(due_work)
}

/// Returns the key and the type of the oldest due tasks in the searched shards.
pub(super) fn due_tasks(db: &Connection, search: &TaskSearch, now: i64) -> Result<Vec<(String, String)>> {
    let TaskSearch { kind, shard_count, shards, except, limit } = search;
    let shards: HashSet<_> = shards.iter().collect();
    let running: HashSet<_> = except.running.iter().collect();
    let excluded_pairs: HashSet<_> = except.of_keys.iter().map(|(task, key)| (task, key)).collect();
    let is_match = |DueRow { key, slot, id, task }: &DueRow| {
        let is_excluded =
            running.contains(id) || except.types.contains(task) || excluded_pairs.contains(&(task, key));
        shards.contains(&i64::from(slot % shard_count)) && !is_excluded
    };
    let tasks = select_due_rows(db, kind, NamedRows::Tasks, now, *limit, is_match)?;
    Ok(tasks.into_iter().map(|row| (row.key, row.task)).collect())
}

/// A due timer or task, without its body.
struct DueRow {
    key: String,
    slot: u32,
    id: i64,
    /// The type of a task. Empty for a timer.
    task: String,
}

/// Returns the `limit` oldest due timers or tasks that satisfy `is_match`.
fn select_due_rows(
    db: &Connection,
    kind: &str,
    named_rows: NamedRows,
    now: i64,
    limit: u32,
    is_match: impl Fn(&DueRow) -> bool,
) -> Result<Vec<DueRow>> {
    let mut statement = prepare(
        db,
        sql!(
            "SELECT key, slot, id, coalesce(task, '')",
            "due",
            "kind = ? AND (task IS NULL) = ? AND name IS NOT NULL AND due_at < ? ORDER BY due_at"
        ),
    )?;
    let read = |row: &Row<'_>| row.try_into().map(|(key, slot, id, task)| DueRow { key, slot, id, task });
    let rows = statement.query_map(params![kind, named_rows as u32, now], read)?;
    // Errors pass the filter, so that `collect` returns them.
    rows.filter(|row| row.as_ref().map_or(true, &is_match)).take(limit as usize).collect()
}

/// Measures the backlog of `kind`: its waiting messages, its dead letters, and how long its oldest message or
/// due timer has waited. No further mailbox is visited once [`MAX_COUNTED`] messages are counted.
pub(super) fn count(db: &Connection, kind: &str, now: i64) -> Result<Backlog> {
    let mut backlog = Backlog::default();
    let mut oldest_id = i64::MAX;
    let mut statement = prepare(
        db,
        sql!(
            "SELECT key, count(*), min(id)",
            "mailbox",
            "kind = ? AND name IS NULL AND due_at IS NOT NULL GROUP BY slot, key"
        ),
    )?;
    let mut mailboxes = statement.query([kind])?;
    while backlog.waiting < MAX_COUNTED.into()
        && let Some(row) = mailboxes.next()?
    {
        let (key, count, id): (String, i64, i64) = row.try_into()?;
        backlog.waiting += count;
        backlog.admitted += count.min(MAX_WAITING_PER_KEY.into());
        if count >= MAX_WAITING_PER_KEY.into() {
            backlog.full_keys.push(key);
        }
        oldest_id = oldest_id.min(id);
    }

    backlog.dead = query_integer(db, sql!("SELECT count(*)", "dead", "kind = ? AND due_at IS NULL"), [kind])?
        .unwrap_or(0);

    let timer = sql!(
        "SELECT due_at",
        "due",
        "kind = ? AND (task IS NULL) = 1 AND name IS NOT NULL AND due_at IS NOT NULL ORDER BY due_at LIMIT 1"
    );
    let times = [
        query_integer(db, "SELECT sent_at FROM leasehold_entity_message WHERE id = ?", [oldest_id])?,
        query_integer(db, timer, [kind])?,
    ];
    let earliest = times.into_iter().flatten().fold(now, i64::min);
    backlog.oldest = Duration::from_millis(now.abs_diff(earliest));
    Ok(backlog)
}

fn query_integer(db: &Connection, sql: &str, values: impl Params) -> Result<Option<i64>> {
    query_optional(db, sql, values, |row| row.get(0))
}
