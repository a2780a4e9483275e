//! Tests that no query plan depends on statistics. Every statement runs on large tables, with `ANALYZE`
//! statistics that mislead the planner, and may read only what its request needs.
//!
//! * `tables`: the rows, and the analyses.
//! * `requests`: what the driver is asked, and how many rows each request may read.
//! * `rename`: the requests of a rename.
//! * `postgres` and `sqlite`: each database's own counts of what a statement has read.
//! * `sources`: the statements in the source code. One that no request runs fails the test.

#[cfg(feature = "_all-tests")]
mod postgres;
mod rename;
mod requests;
mod sources;
mod sqlite;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

/// One run of a statement.
struct Execution {
    sql: String,
    /// The rows that it has read, or a number that grows like them.
    reads: u64,
    plan: String,
    /// Whether no part of its plan was skipped.
    is_whole: bool,
}

/// Direct access to the database, to set it up and to see what the driver has run.
trait Observer {
    const IS_POSTGRES: bool;

    /// Runs a statement that is not measured.
    async fn run(&mut self, sql: &str);

    /// The statements that the driver has run since the last call.
    async fn take_executions(&mut self) -> Vec<Execution>;
}

#[derive(Default)]
struct Report {
    /// The texts of all statements that have run as a whole.
    statements: BTreeSet<String>,
    /// For each request and statement that has read too much, the first such plan and all circumstances.
    excesses: BTreeMap<(String, String), (String, Vec<String>)>,
}

impl Report {
    fn add(&mut self, circumstances: &str, request: &str, max_reads: u64, execution: Execution) {
        let Execution { sql, reads, plan, is_whole } = execution;
        if reads > max_reads {
            let key = (request.to_owned(), sql.clone());
            let (_, cases) = self.excesses.entry(key).or_insert_with(|| (plan, Vec::new()));
            cases.push(format!("{reads} > {max_reads} {circumstances}"));
        }
        if is_whole {
            self.statements.insert(sql);
        }
    }

    /// Fails if a statement has read too much, or an expected one has not run. Each of `expected` is a
    /// statement or a part of one, given as substrings that a single executed statement must all contain.
    fn assert_passed(&self, expected: &[Vec<String>]) {
        let mut failures = Vec::new();
        for ((request, sql), (plan, cases)) in &self.excesses {
            failures.push(format!("`{request}` reads too much:\n  {}\n{sql}\n{plan}", cases.join("\n  ")));
        }
        for pieces in expected {
            let is_match = |sql: &String| pieces.iter().all(|piece| sql.contains(piece));
            if !self.statements.iter().any(is_match) {
                failures.push(format!("No request in `plans/requests.rs` runs all of: {}", pieces.join("…")));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    }
}

/// Joins the words of `sql` with single spaces.
fn one_line(sql: &str) -> String {
    sql.split_whitespace().collect::<Vec<_>>().join(" ")
}
