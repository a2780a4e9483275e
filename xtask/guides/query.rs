//! Prints the text that a query returns. Its arguments are a SQLite file and the query.

use rusqlite::{Connection, OpenFlags};

fn main() -> Result<(), leasehold::BoxError> {
    let arguments = Vec::from_iter(std::env::args());
    let file = Connection::open_with_flags(&arguments[1], OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    print!("{}", file.query_row(&arguments[2], [], |row| row.get::<_, String>(0))?);
    Ok(())
}
