//! Reads the rows that [`Database::query`](super::Database::query) returns.

use std::str::FromStr;

/// The columns of a row, from left to right.
pub(crate) struct Columns(std::vec::IntoIter<String>);

impl Columns {
    pub(crate) fn read_all<T>(rows: Vec<Vec<String>>, read: impl Fn(&mut Self) -> T) -> Vec<T> {
        rows.into_iter().map(|row| read(&mut Self(row.into_iter()))).collect()
    }

    pub(crate) fn optional<T: FromStr>(&mut self) -> Option<T> {
        self.0.next().filter(|text| !text.is_empty())?.parse().ok()
    }

    pub(crate) fn get<T: FromStr + Default>(&mut self) -> T {
        self.optional().unwrap_or_default()
    }
}
