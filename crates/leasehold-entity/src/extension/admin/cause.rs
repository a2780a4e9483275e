//! Tells which failures have the same cause.

use super::Work;
use leasehold::store::format::checksum;

/// Stands for an id or a number.
const PLACEHOLDER: char = '#';
/// A stored error is cut after 500 bytes, at a place that depends on the length of its ids. So only its beginning is compared.
const COMPARED_BYTES: usize = 200;
/// A shorter word of the letters a to f may be English.
const SHORTEST_HEX_ID: usize = 8;
/// Fewer random letters would not make an id unique.
const SHORTEST_TOKEN: usize = 10;

/// What the work of one group has in common.
pub(super) struct Cause {
    /// A hash of the trigger, the variant and the error. Operators copy it between commands, so it must not change in a release.
    pub(super) id: String,
    /// The error, with placeholders.
    pub(super) error: String,
}

impl Cause {
    pub(super) fn of(work: &Work) -> Self {
        let error = pattern(work.error.as_deref().unwrap_or_default(), &work.key);
        let variant = work.variant.as_deref().unwrap_or_default();
        let id = format!("{:08x}", checksum(&format!("{}\n{variant}\n{error}", work.trigger)));
        Self { id, error }
    }
}

/// Replaces the key of the entity, and each word that looks like an id or a number.
fn pattern(error: &str, key: &str) -> String {
    let mut pattern = String::new();
    let mut rest = error;
    while let Some(first) = rest.chars().next() {
        let word_bytes = rest.find(|c| !is_in_word(c)).unwrap_or(rest.len());
        let bytes = if let Some(key_bytes) = key_at_start(rest, key) {
            push_placeholder(&mut pattern);
            key_bytes
        } else if word_bytes == 0 {
            pattern.push(first);
            first.len_utf8()
        } else if is_id(&rest[..word_bytes]) {
            push_placeholder(&mut pattern);
            word_bytes
        } else {
            pattern.push_str(&rest[..word_bytes]);
            word_bytes
        };
        rest = &rest[bytes..];
    }
    pattern.truncate(pattern.floor_char_boundary(COMPARED_BYTES));
    pattern
}

/// The length of the key, if the text begins with it, and no word goes on behind it.
fn key_at_start(text: &str, key: &str) -> Option<usize> {
    let behind = text.strip_prefix(key)?;
    // A key of only punctuation would be found in any text.
    let is_whole = key.contains(char::is_alphanumeric) && !behind.starts_with(is_in_word);
    is_whole.then_some(key.len())
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '-' || c == '_'
}

fn is_id(word: &str) -> bool {
    let is_hex = word.len() >= SHORTEST_HEX_ID && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex || word.bytes().any(|byte| byte.is_ascii_digit()) || is_prefixed_token(word)
}

/// Whether a word is like `cus_NffrFeUfNVxHib`. One in twelve of such random ids has no digit. Names have no mixed case behind an underscore.
fn is_prefixed_token(word: &str) -> bool {
    let Some((_, token)) = word.rsplit_once('_') else { return false };
    let has_mixed_case = token.contains(char::is_uppercase) && token.contains(char::is_lowercase);
    has_mixed_case && token.len() >= SHORTEST_TOKEN
}

/// Decimals, times, addresses and lists have several numbers in a row, which become one placeholder.
fn push_placeholder(pattern: &mut String) {
    let before_separators = pattern.trim_end_matches(['.', ',', ':', '/', '+', ' ']);
    if before_separators.ends_with(PLACEHOLDER) {
        pattern.truncate(before_separators.len());
    } else {
        pattern.push(PLACEHOLDER);
    }
}

#[cfg(test)]
mod tests {
    use super::pattern;

    #[test]
    fn ids_numbers_and_the_key_become_placeholders() {
        for (error, expected) in [
            ("order o-17 has 3 items", "order # has # items"),
            ("timed out after 1.5s", "timed out after #"),
            ("timed out after 20ms", "timed out after #"),
            ("no route to 10.0.0.7:5432.", "no route to #."),
            ("550e8400-e29b-41d4-a716-446655440000 or deadbeef", "# or #"),
            ("items [1, -2, 3] at 2026-12-30T04:40:30Z", "items [#] at #"),
            ("no account `ada@example.com`", "no account `#`"),
            ("ada@example.community is a façade", "ada@example.community is a façade"),
            ("no customer 'cus_NffrFeUfNVxHib'", "no customer '#'"),
            ("ConnectionRefused in send_notification", "ConnectionRefused in send_notification"),
            ("missing field `name`", "missing field `name`"),
        ] {
            assert_eq!(pattern(error, "ada@example.com"), expected);
        }
        assert_eq!(pattern("a bad cart: a", "a"), "# bad cart: #");
        assert_eq!(pattern("a: b", ":"), "a: b");
    }

    #[test]
    fn the_place_where_a_long_error_was_cut_does_not_matter() {
        let cut =
            |id: &str| format!("order {id}: {}", "é, ".repeat(200)).chars().take(350).collect::<String>();
        assert_eq!(pattern(&cut("7"), "k"), pattern(&cut("7000"), "k"));
    }
}
