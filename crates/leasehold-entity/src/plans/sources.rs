//! Extracts the SQL statements from this crate's source, so that the test of query plans fails if it has not
//! run one of them.

use super::{one_line, tables};
use crate::database::expand;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A string literal that contains one of these is SQL, or a fragment that a macro assembles into SQL.
const SIGNS_OF_SQL: [&str; 8] =
    ["SELECT ", "INSERT ", "UPDATE ", "DELETE ", "WHERE ", " AND ", " NULL", " > "];

/// A text with one of these has no plan that matters, unless it also names a large table.
const EXEMPT: &[&str] = &[
    // Statements that read the catalog.
    "to_reg",
    "pg_",
    "current_setting",
    "sqlite_schema",
    // Statements that read the one row of `layout` or `revision`.
    "_revision",
    "_layout",
    "@layout",
    ".layout",
    // The wrapper of other statements.
    "run_statement",
    // SQL that is only shown to people.
    "DELETE ON ALL TABLES",
    "and run: DELETE",
    // The statement that asks whether the database answers.
    "SELECT ''",
];

fn src_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in folder.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// Returns the string literals in `code`, each on one line. This is no full lexer: it only removes the
/// backslash of an escape, and knows neither raw strings nor block comments.
fn literals(code: &str) -> Vec<String> {
    let mut literals = Vec::new();
    // A double quote in a character literal must not start a string.
    let code = code.replace("'\"'", "");
    let mut chars = code.chars().peekable();
    while let Some(next) = chars.next() {
        if next == '/' && chars.peek() == Some(&'/') {
            chars.find(|c| *c == '\n');
        } else if next == '"' {
            let mut literal = String::new();
            loop {
                match chars.next().expect("a literal ends") {
                    '"' => break,
                    '\\' => literal.extend(chars.next()),
                    other => literal.push(other),
                }
            }
            literals.push(one_line(&literal));
        }
    }
    literals
}

/// Reads the private string constant `name` from `file`. The text is leaked, because drivers take static SQL.
pub(super) fn constant(file: &str, name: &str) -> &'static str {
    let code = fs::read_to_string(src_dir().join(file)).unwrap();
    let (_, rest) =
        code.split_once(&format!("const {name}: &str")).unwrap_or_else(|| panic!("{file} has no {name}"));
    literals(rest).swap_remove(0).leak()
}

/// Returns the SQL statements whose plans matter, each split into its [`pieces`]. Tests and the modules in
/// `skipped` are left out. `prefix` is the driver's prefix for table names.
pub(super) fn statements(skipped: &[&str], prefix: &str) -> Vec<Vec<String>> {
    let mut statements = Vec::new();
    for file in files_in(&src_dir()) {
        let module = file.strip_prefix(src_dir()).unwrap().with_extension("");
        let is_test = module.starts_with("plans") || module.ends_with("tests");
        if is_test || skipped.iter().any(|skipped| module.starts_with(skipped)) {
            continue;
        }
        for literal in literals(&fs::read_to_string(&file).unwrap()) {
            let has_any = |words: &[&str]| words.iter().any(|word| literal.contains(word));
            if names_large_table(&literal) || (has_any(&SIGNS_OF_SQL) && !has_any(EXEMPT)) {
                statements.push(pieces(&literal, prefix));
            }
        }
    }
    assert!(!statements.is_empty());
    statements
}

fn names_large_table(text: &str) -> bool {
    tables::large().any(|table| {
        text.contains(&format!(" @{table}")) || text.contains(&format!(" leasehold_entity_{table}"))
    })
}

/// Splits `sql` at the placeholders that a driver expands, and returns the fixed text between them.
fn pieces(sql: &str, prefix: &str) -> Vec<String> {
    const GAP: &str = "\0";
    let mut sql = sql.to_owned();
    for with_argument in ["@numbers(", "@each(", "@indexed_by("] {
        sql = expand(&sql, with_argument, |_| GAP.to_owned());
    }
    for placeholder in ["@now", "@instance", "@transaction", "@epoch", "@millis(", "{array}"] {
        sql = sql.replace(placeholder, GAP);
    }
    sql.replace('@', prefix).split(GAP).map(|piece| piece.trim().to_owned()).collect()
}
