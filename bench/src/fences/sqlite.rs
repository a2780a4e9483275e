//! Transactions of one write on SQLite.

use super::{ROUNDS, a_second, holder, mark};
use crate::table::Table;
use leasehold::store::{BootClock, Clock};
use leasehold_fence::sqlite;
use rusqlite::{Connection, TransactionBehavior};

const TIMES: u32 = 100;
const WRITE: &str = "UPDATE counter SET n = n + 1";

pub(super) fn run(table: &mut Table) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut db = Connection::open(dir.path().join("data.db"))?;
    db.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; CREATE TABLE counter AS SELECT 0 AS n",
    )?;
    let mark = mark()?;
    let holder = holder(&mark);
    let (mut fenced, mut bare) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let begun = BootClock.now();
        for _ in 0..TIMES {
            sqlite::write(&mut db, &mark, &holder, |tx| tx.execute(WRITE, []))?;
        }
        fenced.push(BootClock.now().since(begun));
        let begun = BootClock.now();
        for _ in 0..TIMES {
            let tx = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
            tx.execute(WRITE, [])?;
            tx.commit()?;
        }
        bare.push(BootClock.now().since(begun));
    }
    let [fenced, bare] = [fenced, bare].map(|turns| a_second(TIMES, turns));
    table.compare("fenced transactions, SQLite", fenced, "no fence", bare);
    Ok(())
}
