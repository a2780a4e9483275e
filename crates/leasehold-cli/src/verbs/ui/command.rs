//! Renders `leasehold` commands that the user can copy into a shell. The console itself changes nothing.

use super::sources::Sources;
use crate::escape;
use maud::{Markup, html};
use std::fmt::Write;

/// Renders commands that act on either the store of leases or the database of entities.
pub(super) struct Commands {
    /// The name of the option that takes the address: `store` or `database`.
    option: &'static str,
    /// The address, if it is an SQLite file. A server's address is left out, because it may need a secret.
    file: Option<String>,
}

impl Commands {
    pub(super) fn of_store(sources: &Sources) -> Self {
        Self { option: "store", file: sources.store.as_ref().and_then(|store| store.file()) }
    }

    pub(super) fn of_database(sources: &Sources) -> Self {
        Self { option: "database", file: sources.database.as_ref().and_then(|database| database.file()) }
    }

    /// Renders one command with its purpose, and a button that copies it. The `operands` are shell-quoted
    /// here, but `options` is inserted verbatim, so the caller must quote any values in it.
    pub(super) fn show(&self, purpose: &str, subcommand: &str, operands: &[&str], options: &str) -> Markup {
        html! {
            div.command {
                span { (purpose) }
                code { (self.line(subcommand, operands, options)) }
                button.copy type="button" aria-label={ "Copy the command: " (purpose) } { "Copy" }
            }
        }
    }

    /// Renders a note on which environment variable must hold the address. Empty if the commands include it.
    pub(super) fn hint(&self) -> Markup {
        html! {
            @if self.file.is_none() {
                p.note {
                    "Run these commands where " code { "LEASEHOLD_" (self.option.to_uppercase()) }
                    " is set to an address that may write."
                }
            }
        }
    }

    /// Builds the command line. If an operand looks like an option, the operands go last, after `--`.
    fn line(&self, subcommand: &str, operands: &[&str], options: &str) -> String {
        let mut all_options = options.to_owned();
        if let Some(file) = &self.file {
            all_options += &format!(" --{} {}", self.option, quote(file));
        }
        let quoted_operands = operands.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");

        let mut parts = vec!["leasehold", subcommand];
        if operands.iter().any(|word| word.starts_with('-')) {
            parts.extend([all_options.trim(), "--", quoted_operands.as_str()]);
        } else {
            parts.extend([quoted_operands.as_str(), all_options.trim()]);
        }
        parts.retain(|part| !part.is_empty());
        parts.join(" ")
    }
}

/// Quotes a word for a shell.
///
/// A pasted control character acts on the terminal even between quotes, so a word that has one is written as
/// `$'…'` with octal escapes.
pub(super) fn quote(word: &str) -> String {
    if escape::line(word) == word
        && let Ok(quoted) = shlex::try_quote(word)
    {
        return quoted.into_owned();
    }
    let mut quoted = String::from("$'");
    for byte in word.bytes() {
        if byte.is_ascii_alphanumeric() {
            quoted.push(byte.into());
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(quoted, "\\{byte:03o}");
        }
    }
    quoted + "'"
}

#[test]
fn quotes_operands_and_separates_them_from_options() {
    let line = |name| Commands { option: "store", file: None }.line("release", &[name], "--force");
    assert_eq!(line("job/shard/1"), "leasehold release job/shard/1 --force");
    assert_eq!(line("a b; $(c)"), "leasehold release 'a b; $(c)' --force");
    assert_eq!(line("--help"), "leasehold release --force -- --help");
    assert_eq!(line("a'\n1"), r"leasehold release $'a\047\0121' --force");
}
