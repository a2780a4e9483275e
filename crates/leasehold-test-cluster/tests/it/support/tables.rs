//! Looks at the tables of either database, past all faults.

use leasehold_test_cluster::extension::{is_postgres, sql};

/// `rows` is what follows `FROM`.
pub(crate) fn count(rows: &str) -> usize {
    number(&format!("SELECT count(*) FROM {rows}")).unwrap().try_into().unwrap()
}

/// `None` if the statement selects no row.
pub(crate) fn number(statement: &str) -> Option<i64> {
    sql(&[statement]).unwrap()
}

pub(crate) fn execute(statement: &str) {
    sql(&[statement]).unwrap();
}

/// The SQL for a time, which is given in milliseconds since 1970.
pub(crate) fn time(millis: i64) -> String {
    if is_postgres() {
        format!("(timestamptz 'epoch' + {millis} * interval '1 ms')")
    } else {
        millis.to_string()
    }
}

/// The beginning of a statement that has the numbers from 1 to `last` as `n` in the table `numbers`.
pub(crate) fn with_numbers(last: usize) -> String {
    format!("WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {last})")
}
