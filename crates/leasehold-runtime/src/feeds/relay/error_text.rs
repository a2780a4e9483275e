//! Makes the error of a call fit to be stored, logged and traced.
//!
//! The URL of a webhook is often its only secret, and it appears in errors most often when it is not valid. So nothing
//! is parsed as a URL. Each word is cut where a path, a query or a fragment would begin, unless it is clearly harmless.
//! Each cut is marked, because what is left of a word such as `100/minute` would mislead.

use leasehold_core::internal::feed::relay::MAX_ERROR_BYTES;

/// Stands in for each part that is left out.
const HIDDEN: &str = "<hidden>";
/// The longest second part of a harmless word, such as `I/O`, `HTTP/1.1` or `application/json`.
const MAX_HARMLESS_BYTES: usize = 5;
/// The fields of a URL's `Debug` that do not look like one. A panic of `unwrap` can show them.
const SECRET_FIELDS: [&str; 5] = ["username:", "password:", "path:", "query:", "fragment:"];
const OPENING: [char; 7] = ['(', '[', '{', '<', '"', '\'', '`'];
const CLOSING: [char; 13] = [')', ']', '}', '>', '"', '\'', '`', ',', '.', ':', ';', '!', '?'];

/// Returns the text with only the origin of each URL, without NUL, and within the limit of its column.
pub(super) fn storable(error: &str) -> String {
    let mut text = String::new();
    let mut previous = "";
    for piece in error.split_inclusive(char::is_whitespace) {
        if text.len() > MAX_ERROR_BYTES {
            break;
        }
        let word = piece.trim_end().trim_end_matches(CLOSING);
        if SECRET_FIELDS.contains(&previous) && word.contains('"') && !word.ends_with('(') {
            text.push_str(HIDDEN);
        } else {
            let inner = word.trim_start_matches(OPENING);
            text.push_str(&word[..word.len() - inner.len()]);
            push_origin(&mut text, inner);
        }
        text.push_str(&piece[word.len()..]);
        // The pretty form has a field's value on a line of its own.
        if !matches!(word, "" | "Some(") {
            previous = piece.trim_end();
        }
    }
    shortened(text.replace('\0', "\\0"))
}

fn shortened(mut text: String) -> String {
    const CUT: &str = "...";
    if text.len() > MAX_ERROR_BYTES {
        text.truncate(text.floor_char_boundary(MAX_ERROR_BYTES - CUT.len()));
        text.push_str(CUT);
    }
    text
}

/// Appends a word, or only its origin if it may be a URL.
fn push_origin(text: &mut String, word: &str) {
    let (head, tail) = word.split_at(find_separator(word));
    let after_slashes = tail.trim_start_matches(['/', '\\']);
    let slashes = &tail[..tail.len() - after_slashes.len()];
    // The scheme may be missing or mistyped. After a host, two slashes begin a path.
    let follows_scheme = head.ends_with(':') && !slashes.is_empty()
        || slashes.matches('/').count() > 1
            && head.chars().all(|c| c.is_ascii_alphabetic())
            && head.len() <= 5;
    if follows_scheme && !head.contains('@') {
        text.extend([head, slashes]);
        let (authority, rest) = after_slashes.split_at(find_separator(after_slashes));
        push_host(text, authority, rest, |c| c.is_alphanumeric() || "-._:[]".contains(c));
    } else if is_harmless(head, tail) {
        text.push_str(word);
    } else {
        push_host(text, head, tail, |_| true);
    }
}

/// Returns where a path, a query or a fragment begins, also if it is escaped as in JSON or in another URL.
fn find_separator(word: &str) -> usize {
    let after_host_from = word.find(['.', ':']).unwrap_or(word.len());
    let end = word.find(['/', '?', '#']).unwrap_or(word.len());
    // A user and a password have escapes of their own.
    let host_from = word[..end].rfind('@').unwrap_or(0);
    let is_separator = |index: &usize| match &word.as_bytes()[*index..] {
        [b'%', b'2' | b'3', b'f' | b'F', ..] => *index >= host_from,
        // Other escapes of `Debug`, such as that of a quotation mark, begin no path.
        [b'\\', next, ..] => *next != b'"' && *index > after_host_from || *next == b'/',
        _ => false,
    };
    (0..end).find(is_separator).unwrap_or(end)
}

/// Appends the host in `authority`, and marks what is left out: a user and a password, and all after the host.
fn push_host(text: &mut String, authority: &str, rest: &str, is_in_host: fn(char) -> bool) {
    let host = match authority.rsplit_once('@') {
        Some((_, host)) => {
            text.extend([HIDDEN, "@"]);
            host
        }
        // A password with a slash in it ends only in `rest`, so that no host is known.
        None if rest.contains('@') && authority.contains(':') => return text.push_str(HIDDEN),
        None => authority,
    };
    if let Some(end) = host.find(|c| !is_in_host(c)) {
        return text.extend([&host[..end], HIDDEN]);
    }
    let secret = rest.strip_prefix(['/', '?', '#']).unwrap_or(rest);
    text.extend([host, &rest[..rest.len() - secret.len()]]);
    if !secret.is_empty() {
        text.push_str(HIDDEN);
    }
}

fn is_harmless(head: &str, tail: &str) -> bool {
    let Some(second) = tail.strip_prefix(['/', '#']) else {
        return tail.is_empty() && !head.split_once('@').is_some_and(|(user, _)| user.contains(':'));
    };
    let is_name = head.chars().all(char::is_alphanumeric) && head != "localhost";
    let is_short =
        second.len() <= MAX_HARMLESS_BYTES && second.chars().all(|c| c.is_alphanumeric() || c == '.');
    is_name && is_short && (!head.is_empty() || second.is_empty() || tail.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origin_of_a_url_is_left() {
        for (error, stored) in [
            (
                "for url (https://h.example/T0/secret): refused",
                "for url (https://h.example/<hidden>): refused",
            ),
            ("https://ann:secret@h.example:8443/a?b#c", "https://<hidden>@h.example:8443/<hidden>"),
            (
                "http://[::1]:80/secret and HTTPS://H?secret",
                "http://[::1]:80/<hidden> and HTTPS://H?<hidden>",
            ),
            (
                "\"https://h.example#secret\",\nhttp://b/secret.",
                "\"https://h.example#<hidden>\",\nhttp://b/<hidden>.",
            ),
            ("https://h.example;secret", "https://h.example<hidden>"),
            ("https://secret@h.example", "https://<hidden>@h.example"),
            ("https://ann:se/cret@h.example/a", "https://<hidden>"),
            ("https://se%2Fcret@h.example/a", "https://<hidden>@h.example/<hidden>"),
            ("se%2Fcret@h.example/a", "<hidden>@h.example/<hidden>"),
            ("https://ann:a@se%3Fcret@h.example%2Fsecret", "https://<hidden>@h.example<hidden>"),
            ("url=https://bücher.example/secret", "url=https://bücher.example/<hidden>"),
            (r#"{"url":"https:\/\/h.example\/secret"}"#, r#"{"url":"https:\/\/h.example<hidden>"}"#),
            (r"https:\\h.example\a@secret", r"https:\\h.example<hidden>"),
        ] {
            assert_eq!(storable(error), stored);
        }
    }

    #[test]
    fn a_url_needs_no_valid_scheme() {
        for (error, stored) in [
            ("builder error for url (h.example/T0/secret)", "builder error for url (h.example/<hidden>)"),
            ("htps:/h.example/secret", "htps:/h.example/<hidden>"),
            ("https//h.example/secret", "https//h.example/<hidden>"),
            ("://h.example/secret //h.example/secret", "://h.example/<hidden> //h.example/<hidden>"),
            ("h.example//secret", "h.example/<hidden>"),
            ("localhost:80/abc localhost/abc", "localhost:80/<hidden> localhost/<hidden>"),
            ("hooks/secret hooks/a/b", "hooks/<hidden> hooks/<hidden>"),
            ("h.example?key=secret", "h.example?<hidden>"),
            ("ann:secret@h.example ann:secret@h.example/a", "<hidden>@h.example <hidden>@h.example/<hidden>"),
            ("Cannot POST /hooks/secret or /abc", "Cannot POST /<hidden> or /<hidden>"),
            ("https%3A%2F%2Fh.example%2Fsecret", "https%3A<hidden>"),
        ] {
            assert_eq!(storable(error), stored);
        }
    }

    #[test]
    fn a_cut_in_a_word_that_is_no_url_is_marked_too() {
        assert_eq!(
            storable("only 100/minute, as DD/MM/YYYY; unknown zone Europe/Berlin"),
            "only 100/<hidden>, as DD/<hidden>; unknown zone Europe/<hidden>"
        );
    }

    #[test]
    fn the_debug_of_a_url_keeps_only_its_host() {
        for debug in [
            r#"Url { username: "secret", password: Some("secret"), host: "h", path: "/secret", query: Some("secret") }"#,
            r#"Url { scheme: "ann", password: None, host: "h", path: "secret@b.example" }"#,
            "Url {\n    password: Some(\n        \"secret\",\n    ),\n    host: \"h\",\n}",
        ] {
            let stored = storable(debug);
            assert!(!stored.contains("secret") && stored.contains(r#"host: "h""#), "{stored}");
        }
    }

    #[test]
    fn other_text_stays() {
        for error in [
            "",
            "an I/O error (os error 111): why? HTTP/1.1 503, application/json, try #2 of 1 / 2",
            "no route to https://h.example or http://h.example:80/",
            "550 <ann@h.example>: no such user",
            r#"the body is "a \"b\"\n" for `Vec<u8>`; query: none"#,
        ] {
            assert_eq!(storable(error), error);
        }
    }

    #[test]
    fn any_text_fits_its_column() {
        assert_eq!(storable("5\x003"), "5\\03");
        for error in ["é".repeat(600), "é ".repeat(60_000), "\0".repeat(600), "\\".repeat(1 << 20)] {
            let stored = storable(&error);
            assert!(stored.len() <= MAX_ERROR_BYTES && stored.ends_with("..."));
        }
    }
}
