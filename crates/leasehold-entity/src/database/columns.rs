//! Reads the rows that [`Database::query`](super::Database::query) returns.

use super::{Fault, FaultKind};
use std::{any::type_name, str::FromStr};

/// A cursor over the columns of a row, from left to right.
///
/// The getters return no errors, so that a struct can be built in one expression. They record the first
/// problem instead, and [`read_all`](Self::read_all) then fails.
pub(crate) struct Columns {
    texts: std::vec::IntoIter<String>,
    /// How many columns have been taken.
    taken: usize,
    /// What was wrong with the first unreadable column.
    problem: Option<String>,
}

impl Columns {
    /// Converts each row with `read`. Fails if a column is missing or cannot be parsed.
    pub(crate) fn read_all<T>(
        rows: Vec<Vec<String>>,
        read: impl Fn(&mut Self) -> T,
    ) -> Result<Vec<T>, Fault> {
        let mut values = Vec::with_capacity(rows.len());
        for row in rows {
            let mut columns = Self { texts: row.into_iter(), taken: 0, problem: None };
            values.push(read(&mut columns));
            if let Some(why) = columns.problem {
                // The outcome counts as unknown, because the statement has run and may have changed rows.
                return Err(Fault { kind: FaultKind::Unknown, why });
            }
        }
        Ok(values)
    }

    /// Takes a column that may be NULL or empty, in which case it returns `None`. An unreadable column also
    /// yields `None`, and makes [`read_all`](Self::read_all) fail.
    pub(crate) fn optional<T: FromStr>(&mut self) -> Option<T> {
        let text = self.take()?;
        if text.is_empty() {
            return None;
        }
        self.parse(&text)
    }

    /// Takes a required column. If it is unreadable, returns `T::default()` as a placeholder, and
    /// [`read_all`](Self::read_all) fails.
    pub(crate) fn get<T: FromStr + Default>(&mut self) -> T {
        let text = self.take();
        text.and_then(|text| self.parse(&text)).unwrap_or_default()
    }

    /// Advances to the next column, and records a problem if the row has no more.
    fn take(&mut self) -> Option<String> {
        self.taken += 1;
        let text = self.texts.next();
        if text.is_none() {
            self.record_problem("is missing");
        }
        text
    }

    fn parse<T: FromStr>(&mut self, text: &str) -> Option<T> {
        let value = text.parse().ok();
        if value.is_none() {
            // The text is left out, because it may be a user's value.
            self.record_problem(&format!("is no {}", type_name::<T>()));
        }
        value
    }

    /// Records a problem with the current column, unless the row already has one. `what` continues the
    /// sentence "column 2 …".
    fn record_problem(&mut self, what: &str) {
        let column = self.taken;
        self.problem.get_or_insert_with(|| {
            format!("the tables of the entities have an unreadable row: column {column} {what}")
        });
    }
}

#[test]
fn an_unreadable_column_fails_the_read() {
    let read = |texts: &[&str]| {
        let row = texts.iter().copied().map(str::to_owned).collect();
        let rows = Columns::read_all(vec![row], |row| (row.get::<u32>(), row.optional::<u32>()));
        rows.map_err(|fault| fault.why)
    };
    assert_eq!(read(&["1", "2"]), Ok(vec![(1, Some(2))]));
    assert_eq!(read(&["1", ""]), Ok(vec![(1, None)]));
    assert!(read(&["", "2"]).unwrap_err().ends_with("column 1 is no u32"));
    assert!(read(&["1", "-2"]).unwrap_err().ends_with("column 2 is no u32"));
    assert!(read(&["1"]).unwrap_err().ends_with("column 2 is missing"));
}
