//! Builds `leasehold` commands that the user can copy into a shell.

use crate::escape;
use std::fmt::Write;

/// Builds a command line. The `operands` are quoted here, but `options` is inserted verbatim. If an operand looks
/// like an option, the operands go last, after `--`.
pub(crate) fn build(subcommand: &str, operands: &[&str], options: &str) -> String {
    let quoted_operands = operands.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");
    let mut parts = vec!["leasehold", subcommand];
    if operands.iter().any(|word| word.starts_with('-')) {
        parts.extend([options.trim(), "--", quoted_operands.as_str()]);
    } else {
        parts.extend([quoted_operands.as_str(), options.trim()]);
    }
    parts.retain(|part| !part.is_empty());
    parts.join(" ")
}

/// Quotes a word for any POSIX shell.
///
/// A pasted control character acts on the terminal even between quotes, so `printf` makes a word that has one from
/// octal escapes. dash does not know `$'…'`.
pub(crate) fn quote(word: &str) -> String {
    /// A command substitution drops the newlines at its end. The default `IFS` has one after a space and a tab.
    const NEWLINE: &str = "${IFS#??}";

    if escape::line(word) == word
        && let Ok(quoted) = shlex::try_quote(word)
    {
        return quoted.into_owned();
    }
    let body = word.trim_end_matches('\n');
    let mut format = String::new();
    for byte in body.bytes() {
        if byte.is_ascii_alphanumeric() {
            format.push(byte.into());
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(format, "\\{byte:03o}");
        }
    }
    format!("\"$(printf '{format}'){}\"", NEWLINE.repeat(word.len() - body.len()))
}

#[test]
fn quotes_operands_and_separates_them_from_options() {
    let line = |name| build("release", &[name], "--force");
    assert_eq!(line("job/shard/1"), "leasehold release job/shard/1 --force");
    assert_eq!(line("a b; $(c)"), "leasehold release 'a b; $(c)' --force");
    assert_eq!(line("--help"), "leasehold release --force -- --help");
    assert_eq!(line("a'\n1"), r#"leasehold release "$(printf 'a\047\0121')" --force"#);
}

#[test]
fn each_shell_reads_a_quoted_word_as_it_was() {
    for shell in ["sh", "bash"] {
        for word in ["a'\n1", "-%s\\\t\"!é", "\u{1b}[2J$(false)", "a\n\n", "\n", "\u{202e}", "it's"] {
            let script = format!("printf '<%s>' {}", quote(word));
            let output = std::process::Command::new(shell).args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("<{word}>"), "{shell}: {script}");
        }
    }
}
