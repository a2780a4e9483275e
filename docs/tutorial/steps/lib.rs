use leasehold::BoxError;
use leasehold_fence::sqlite::{Database, Opened};
use std::time::Duration;
use tokio::time::sleep;

/// Stands for a broker, which delivers the record at any offset again on request.
pub async fn next_record(offset: i64) -> String {
    sleep(Duration::from_secs(1)).await;
    format!("record {offset}")
}

pub fn connect(path: &str) -> Result<Database, BoxError> {
    let connection = rusqlite::Connection::open(path)?;
    connection.execute_batch(
        "CREATE TABLE IF NOT EXISTS record (feed TEXT, body TEXT);
         CREATE TABLE IF NOT EXISTS progress (feed TEXT PRIMARY KEY, next INTEGER);",
    )?;
    Ok(Database::new(connection))
}

pub async fn read_offset(ledger: &Opened, feed: &str) -> Result<i64, BoxError> {
    let tx = ledger.begin().await?;
    let sql = "SELECT coalesce(max(next), 0) FROM progress WHERE feed = ?1";
    Ok(tx.query_row(sql, [feed], |row| row.get(0))?)
}

/// Commits a record together with the offset of the next one.
pub async fn commit(ledger: &Opened, feed: &str, record: &str, next: i64) -> Result<(), BoxError> {
    let tx = ledger.begin().await?;
    tx.execute("INSERT INTO record VALUES (?1, ?2)", (feed, record))?;
    tx.execute("REPLACE INTO progress VALUES (?1, ?2)", (feed, next))?;
    Ok(tx.commit().await?)
}
