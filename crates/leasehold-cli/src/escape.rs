//! Escapes control characters, so that a stored name or reason cannot move a terminal's cursor, add a line,
//! or reverse the text's direction.
//!
//! JSON escape sequences are used, so escaping a line of JSON does not change what it parses to.

use std::fmt::Write;

/// Escapes text that must stay on one line.
pub(crate) fn line(text: &str) -> String {
    escape_except(text, &[])
}

/// Escapes text, but keeps its newlines and tabs.
pub(crate) fn lines(text: &str) -> String {
    escape_except(text, &['\n', '\t'])
}

fn escape_except(text: &str, exceptions: &[char]) -> String {
    // Fast path: printable ASCII needs no escaping.
    let is_plain =
        |byte: u8| matches!(byte, b' '..=b'~') || (byte.is_ascii() && exceptions.contains(&byte.into()));
    if text.bytes().all(is_plain) {
        return text.to_owned();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if !needs_escape(c) || exceptions.contains(&c) => escaped.push(c),
            '\n' => escaped.push_str(r"\n"),
            _ => _ = write!(escaped, "\\u{:04x}", u32::from(c)),
        }
    }
    escaped
}

/// Like `char::is_control`, but includes Unicode's `Bidi_Control` and its line and paragraph separators.
fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
