//! Writes to a SQLite file of the user's own.

mod fenced;
mod once;
mod opened;
mod transfers;
