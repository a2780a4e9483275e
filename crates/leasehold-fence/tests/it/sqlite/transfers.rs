//! Holds of several names, on a file whose transactions are slow.

use crate::transfers::{ACCOUNTS, Balances, Bank, COMMIT_DELAY, START_BALANCE, check};
use leasehold::{BoxError, Term};
use leasehold_fence::sqlite::Database;
use rusqlite::Connection;

impl Bank for Database {
    async fn read(&self, term: &Term) -> Result<Balances, BoxError> {
        let tx = term.open("bank", self.clone()).await?.begin().await?;
        let mut select = tx.prepare("SELECT cents FROM account ORDER BY id")?;
        Ok(select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?)
    }

    async fn write(&self, term: &Term, changes: [(usize, i64); 2]) -> Result<(), BoxError> {
        let tx = term.open("bank", self.clone()).await?.begin().await?;
        for (id, cents) in changes {
            tx.execute("UPDATE account SET cents = ?2 WHERE id = ?1", (id as i64, cents))?;
        }
        tokio::time::sleep(COMMIT_DELAY).await;
        Ok(tx.commit().await?)
    }
}

#[tokio::test]
#[ignore = "takes long"]
async fn the_sum_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let db = Connection::open(folder.path().join("bank.db")).unwrap();
    db.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; CREATE TABLE account (id, cents)")
        .unwrap();
    for id in 0..ACCOUNTS as i64 {
        db.execute("INSERT INTO account VALUES (?1, ?2)", (id, START_BALANCE)).unwrap();
    }
    check(Database::new(db)).await;
}
