//! Checks the query plans of the statements that rename a kind. Both names are equal here, so that the rows
//! stay as the other requests need them.

use super::{
    Observer,
    requests::{LOOKUP, Requests},
    sources,
    tables::{HOT, ROWS},
};

const FILE: &str = "database/rename.rs";

impl<O: Observer> Requests<'_, O> {
    pub(super) async fn renaming(&mut self) {
        // An `UPDATE` has no `ORDER BY` to favour the primary key, so misleading statistics can make
        // PostgreSQL choose another index.
        let wrong_index_bound = if O::IS_POSTGRES { 4 * ROWS } else { LOOKUP };
        // SQLite ignores a range of ids in a table that had one row at its last analysis.
        let id_scan_bound = if O::IS_POSTGRES { LOOKUP } else { ROWS };
        // The name of each SQL constant, the bound on its reads, and its parameters.
        let statements: [(&str, u64, &[&str]); 22] = [
            ("KINDS", LOOKUP, &["group"]),
            ("RESERVE", LOOKUP, &["new", "mark"]),
            ("MARK", LOOKUP, &["new", "mark", "mark"]),
            ("RELEASE", LOOKUP, &["new", "mark"]),
            ("FENCE", LOOKUP, &["absent"]),
            ("COPY_STORE", LOOKUP, &["absent", "new"]),
            ("DELETE_STORE", LOOKUP, &["absent"]),
            ("COPY_SUSPECTS", LOOKUP, &["absent", "new"]),
            ("DELETE_SUSPECTS", LOOKUP, &["absent"]),
            ("DELETE_RUNS", LOOKUP, &["absent"]),
            ("STATES", LOOKUP, &["k", "5", "4"]),
            ("MOVE_STATES", LOOKUP, &["k", "k", "555", "556"]),
            ("ALARMS", LOOKUP, &["k", "5", "4"]),
            ("MOVE_ALARMS", wrong_index_bound, &["k", "k", "555", "556"]),
            ("MESSAGES", id_scan_bound, &["700", "4"]),
            ("MOVE_MESSAGES", LOOKUP, &["k", "k", "[700, 702]"]),
            ("RECEIPTS", LOOKUP, &["welcome", "k", "5", "4"]),
            ("RECEIPTS_WITHIN", wrong_index_bound, &["k", "k", "welcome", "555", "556"]),
            ("RECEIPTS_BETWEEN", LOOKUP, &["k", "k", "555", "556"]),
            ("ENTRIES", LOOKUP, &["k", HOT, "700", "4"]),
            ("ENTRIES_WITHIN", LOOKUP, &["k", "k", "k", HOT, "700", "702"]),
            ("ENTRIES_BETWEEN", LOOKUP, &["k", "k", "k", "555", "556"]),
        ];
        for (name, max_reads, values) in statements {
            self.query(&format!("{name} in {FILE}"), max_reads, sources::constant(FILE, name), values).await;
        }
    }
}
