//! The rare statements of [`Database::query`](crate::database::Database::query).

use super::{PREFIX, exists, inode, prepare};
use crate::database::expand;
use rusqlite::{Connection, Error, Result, params_from_iter, types::ValueRef};

pub(super) fn run(db: &Connection, sql: &str, mut values: Vec<String>, now: i64) -> Result<Vec<Vec<String>>> {
    let translated = translate(db, sql, now)?;
    if !sql.contains("@each(") {
        return rows(db, &translated, &values);
    }
    let array = values.pop().unwrap_or_default();
    let numbers: Vec<i64> =
        serde_json::from_str(&array).map_err(|error| Error::ToSqlConversionFailure(error.into()))?;
    let mut all = Vec::new();
    for number in numbers {
        values.push(number.to_string());
        all.extend(rows(db, &translated, &values)?);
        values.pop();
    }
    Ok(all)
}

/// Puts the SQL of SQLite in place of each `@`.
fn translate(db: &Connection, sql: &str, now: i64) -> Result<String> {
    let sql = expand(sql, "@numbers(", |array| format!("SELECT value FROM json_each({array})"));
    let sql = expand(&sql, "@each(", |number| format!("CAST({number} AS bigint)"));
    let sql = name_indexes(db, sql)?
        .replace("@instance", &format!("'{}'", inode(db)))
        .replace("@now", &now.to_string())
        .replace("@millis", "")
        .replace("@epoch", "0")
        .replace('@', PREFIX)
        .replace('$', "?");
    Ok(sql)
}

fn name_indexes(db: &Connection, mut sql: String) -> Result<String> {
    while let Some((before, rest)) = sql.split_once("@indexed_by(")
        && let Some((index, after)) = rest.split_once(')')
    {
        sql = format!("{before}{}{after}", indexed_by(db, index)?);
    }
    Ok(sql)
}

/// The file of an earlier release may lack the index. The statement is right without it.
///
/// An error must end the request. On a full disk, even a read can roll the transaction back, and each later statement would then be
/// committed by itself.
pub(super) fn indexed_by(db: &Connection, index: &str) -> Result<String> {
    let name = match index.strip_suffix("_pkey") {
        Some(table) => format!("sqlite_autoindex_{PREFIX}{table}_1"),
        None => format!("{PREFIX}{index}"),
    };
    let has_index = exists(db, "SELECT 1 FROM sqlite_schema WHERE name = ?", [&name])?;
    Ok(if has_index { format!("INDEXED BY {name}") } else { String::new() })
}

fn rows(db: &Connection, sql: &str, values: &[String]) -> Result<Vec<Vec<String>>> {
    let mut statement = prepare(db, sql)?;
    let columns = statement.column_count();
    statement
        .query_map(params_from_iter(values), |row| {
            (0..columns).map(|at| row.get_ref(at).map(text)).collect()
        })?
        .collect()
}

fn text(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Integer(number) => number.to_string(),
        // A damaged text must not hide the other rows.
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
    }
}

#[test]
fn a_failed_lookup_of_an_index_does_not_pass_for_a_missing_index() {
    let open = || Connection::open("file:failed-lookup?mode=memory&cache=shared").unwrap();
    let db = open();
    let sql = "@alarm @indexed_by(alarm_failing)";
    assert_eq!(translate(&db, sql, 0).unwrap(), "leasehold_entity_alarm ");

    // While another connection changes the schema, nobody can read it.
    let other = open();
    other.execute_batch("BEGIN; CREATE TABLE other (id)").unwrap();
    assert!(translate(&db, sql, 0).is_err());
}
