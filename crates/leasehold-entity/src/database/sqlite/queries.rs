//! Implements [`Database::query`](crate::database::Database::query) for SQLite: expands the placeholders of a
//! portable statement, runs it, and returns its columns as strings.

use super::{PREFIX, inode, prepare};
use crate::database::expand;
use rusqlite::{Connection, Error, Result, params_from_iter, types::ValueRef};

/// Runs a statement. If it has `@each`, it runs once for each number in the last value, which is a JSON
/// array.
pub(super) fn run(db: &Connection, sql: &str, mut values: Vec<String>, now: i64) -> Result<Vec<Vec<String>>> {
    let translated = translate(db, sql, now);
    if !sql.contains("@each(") {
        return query_rows(db, &translated, &values);
    }
    let array = values.pop().unwrap_or_default();
    let numbers: Vec<i64> =
        serde_json::from_str(&array).map_err(|error| Error::ToSqlConversionFailure(error.into()))?;
    let mut rows = Vec::new();
    for number in numbers {
        values.push(number.to_string());
        rows.extend(query_rows(db, &translated, &values)?);
        values.pop();
    }
    Ok(rows)
}

/// Replaces each `@` placeholder with its SQLite equivalent. Times are stored as Unix milliseconds, so
/// `@millis` needs no conversion. The rows of one transaction share their `sent_at`, which therefore stands
/// in for a transaction id.
fn translate(db: &Connection, sql: &str, now: i64) -> String {
    let sql = expand(sql, "@numbers(", |array| format!("SELECT value FROM json_each({array})"));
    let sql = expand(&sql, "@each(", |number| format!("CAST({number} AS bigint)"));
    expand(&sql, "@indexed_by(", indexed_by)
        .replace("@instance", &format!("'{}'", inode(db)))
        .replace("@transaction", "sent_at")
        .replace("@now", &now.to_string())
        .replace("@millis", "")
        .replace("@epoch", "0")
        .replace('@', PREFIX)
        .replace('$', "?")
}

/// Expands `@indexed_by`. The name `TABLE_pkey` becomes that of the index which SQLite creates for the
/// primary key.
fn indexed_by(index: &str) -> String {
    match index.strip_suffix("_pkey") {
        Some(table) => format!("INDEXED BY sqlite_autoindex_{PREFIX}{table}_1"),
        None => format!("INDEXED BY {PREFIX}{index}"),
    }
}

fn query_rows(db: &Connection, sql: &str, values: &[String]) -> Result<Vec<Vec<String>>> {
    let mut statement = prepare(db, sql)?;
    let column_count = statement.column_count();
    statement
        .query_map(params_from_iter(values), |row| {
            (0..column_count).map(|index| row.get_ref(index).map(value_to_string)).collect()
        })?
        .collect()
}

/// Converts a column to a string. NULL becomes the empty string.
fn value_to_string(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Integer(number) => number.to_string(),
        // Convert lossily, so that invalid UTF-8 in one row does not fail the whole query.
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
    }
}
