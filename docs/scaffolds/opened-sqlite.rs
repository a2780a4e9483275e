#[tokio::main]
async fn main() -> Result<(), leasehold::BoxError> {
let dir = tempfile::tempdir()?;
std::env::set_current_dir(&dir)?;
for _ in 0..2 {
// The example goes here.
}
let db = rusqlite::Connection::open("ledger.db")?;
assert_eq!(db.query_row("SELECT group_concat(number) FROM invoice", [], |row| row.get::<_, String>(0))?, "1,2");
Ok(())
}
